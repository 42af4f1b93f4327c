//! The subcommands of ACL. SETUSER and DELUSER change the cluster map; the others read it, or the process's own log.

use crate::clients::AclLog;
use crate::connection::{Connection, NOT_INTEGER, Outcome, integer, subcommand_error};
use crate::dispatch::Dispatch;
use crate::session::NO_MAP;
use crate::{Args, Host};
use ringfort_resp::commands::{self, acl_categories, write_help, wrong_arity_error};
use ringfort_resp::{Command, CommandSpec, ReplyWriter};
use ringfort_wire::acl::{Reason, Request, Selector, User};
use ringfort_wire::{ClusterMap, MetaChange};

const NO_FILE: &str =
    "ERR There is no ACL file to load: the cluster keeps its users itself. `ringfort users FILE` applies one";

/// Most bits of a password from ACL GENPASS.
const PASSWORD_BITS_MAX: i64 = 4096;

/// Sends SETUSER and DELUSER to the meta group, and leaves any other subcommand to the connection.
pub(crate) fn classify(spec: &'static CommandSpec, args: Args<'_>) -> Dispatch {
    let request = match spec.short_name() {
        "setuser" => Request::set(args.get(2), args.iter().skip(3)),
        "deluser" => Request::delete(args.iter().skip(2)),
        _ => return Dispatch::Connection(spec),
    };
    match request {
        Ok(request) => Dispatch::MetaRequest(spec, MetaChange::UserRequest(request)),
        Err(error) => Dispatch::error(spec, error),
    }
}

/// Executes a subcommand that changes no user.
pub(crate) fn execute(
    spec: &CommandSpec,
    args: Args<'_>,
    host: &dyn Host,
    connection: &Connection,
    out: &mut ReplyWriter<'_>,
) -> Outcome {
    let (map, option) = (host.map().ok_or(NO_MAP), args.iter().nth(2));
    match spec.short_name() {
        "cat" | "genpass" | "log" if args.len() > 3 => {
            return Err(subcommand_error("ACL", args.get(1)));
        }
        "cat" => write_names(&category(option)?, out),
        "dryrun" => dry_run(args, map?, out)?,
        "genpass" => out.bulk(new_password(option)?.as_bytes()),
        "getuser" => match user_named(args.get(2), map?) {
            Some(user) => write_user(&user, out),
            None => out.null(),
        },
        "list" => {
            let map = map?;
            let line = |name| format!("user {name} {}", map.user_line(name).unwrap_or_default());
            write_names(&map.user_names().into_iter().map(line).collect::<Vec<_>>(), out);
        }
        "load" => return Err(NO_FILE.to_owned()),
        "log" => {
            log(option, &mut connection.clients.all().acl_log(), connection.clients.wall_us() / 1000, out)?
        }
        "save" => out.ok(),
        "users" => write_names(&map?.user_names(), out),
        "whoami" => out.bulk(connection.record.admission.user_name().as_bytes()),
        _ => write_help(Command::Acl.spec(), out),
    }
    Ok(())
}

pub(crate) fn user_named(name: &[u8], map: &ClusterMap) -> Option<User> {
    map.user(str::from_utf8(name).ok()?)
}

fn write_names(names: &[impl AsRef<str>], out: &mut ReplyWriter<'_>) {
    out.array(names.len());
    names.iter().for_each(|name| out.bulk(name.as_ref().as_bytes()));
}

/// The commands of a category, or all categories.
fn category(name: Option<&[u8]>) -> Result<Vec<&'static str>, String> {
    let Some(name) = name else { return Ok(acl_categories().to_vec()) };
    let known = acl_categories().iter().find(|known| known.as_bytes().eq_ignore_ascii_case(name));
    let known = known.ok_or_else(|| format!("ERR Unknown category '{}'", shortened(name)))?;
    Ok(commands::rows()
        .filter(|spec| spec.categories().any(|of| of == *known))
        .map(|spec| spec.name)
        .collect())
}

/// `ACL DRYRUN user command [argument ...]`
fn dry_run(args: Args<'_>, map: &ClusterMap, out: &mut ReplyWriter<'_>) -> Outcome {
    let (name, argc, arg) = (shortened(args.get(2)), args.len() - 3, |i: usize| args.get(3 + i));
    let user = user_named(args.get(2), map).ok_or_else(|| format!("ERR User '{name}' not found"))?;
    let spec = commands::lookup(arg(0)).and_then(|spec| match spec.subcommands.is_empty() || argc == 1 {
        true => Some(spec),
        false => spec.subcommand(arg(1)),
    });
    let spec = spec.ok_or_else(|| format!("ERR Command '{}' not found", shortened(arg(0))))?;
    if !spec.is_arity_ok(argc) {
        return Err(wrong_arity_error(spec.name));
    }
    match user.restrictions(&name).map_or(Ok(()), |rights| rights.judge(spec, argc, &arg, &mut 0)) {
        Err(denial) if denial.reason != Reason::SortPattern => out.bulk(&denial.explanation(&name)),
        _ => out.ok(),
    }
    Ok(())
}

/// A client's word for an error text.
fn shortened(word: &[u8]) -> String {
    String::from_utf8_lossy(&word[..word.len().min(ringfort_wire::acl::NAME_BYTES_MAX)]).into_owned()
}

/// Draws `bits` bits, 256 by default, as hexadecimal digits. They come from the system and not from a seed, because nobody
/// may be able to predict them.
fn new_password(bits: Option<&[u8]>) -> Result<String, String> {
    let bits = bits.map_or(Some(256), integer).ok_or(NOT_INTEGER)?;
    if !(1..=PASSWORD_BITS_MAX).contains(&bits) {
        return Err(format!(
            "ERR ACL GENPASS argument must be the number of bits for the output password, a positive number up to \
             {PASSWORD_BITS_MAX}"
        ));
    }
    let mut bytes = vec![0; (bits as usize).div_ceil(4)];
    getrandom::fill(&mut bytes).map_err(|error| format!("ERR the system gives no random bytes: {error}"))?;
    Ok(bytes.into_iter().filter_map(|byte| char::from_digit((byte % 16).into(), 16)).collect())
}

fn write_user(user: &User, out: &mut ReplyWriter<'_>) {
    let write_rules = |selector: &Selector, out: &mut ReplyWriter<'_>| {
        let rules = [selector.command_rules(), selector.key_rules(), selector.channel_rules()];
        for (name, rules) in ["commands", "keys", "channels"].into_iter().zip(rules) {
            out.bulk(name.as_bytes());
            out.bulk(rules.as_bytes());
        }
    };
    out.map(6);
    out.bulk(b"flags");
    out.set(user.flags().len());
    user.flags().iter().for_each(|flag| out.bulk(flag.as_bytes()));
    out.bulk(b"passwords");
    write_names(&user.passwords().iter().map(ToString::to_string).collect::<Vec<_>>(), out);
    write_rules(user.root(), out);
    out.bulk(b"selectors");
    out.array(user.selectors().len());
    for selector in user.selectors() {
        out.map(3);
        write_rules(selector, out);
    }
}

/// `ACL LOG [count | RESET]`
fn log(option: Option<&[u8]>, log: &mut AclLog, now_ms: u64, out: &mut ReplyWriter<'_>) -> Outcome {
    if option.is_some_and(|option| option.eq_ignore_ascii_case(b"reset")) {
        log.entries.clear();
        out.ok();
        return Ok(());
    }
    let count = option.map_or(Some(10), integer).ok_or(NOT_INTEGER)?;
    let entries = log.entries.iter().take(usize::try_from(count).unwrap_or(0));
    out.array(entries.len());
    for entry in entries {
        let event = &entry.event;
        out.map(10);
        out.bulk(b"count");
        out.integer(entry.count.cast_signed());
        let texts = [event.reason.as_bytes(), event.context.as_bytes(), &event.object, &event.user];
        for (name, text) in ["reason", "context", "object", "username"].into_iter().zip(texts) {
            out.bulk(name.as_bytes());
            out.bulk(text);
        }
        out.bulk(b"age-seconds");
        out.double(now_ms.saturating_sub(entry.updated_ms) as f64 / 1000.0);
        out.bulk(b"client-info");
        out.bulk(entry.client.as_bytes());
        let numbers = [entry.id, entry.created_ms, entry.updated_ms];
        for (name, number) in
            ["entry-id", "timestamp-created", "timestamp-last-updated"].into_iter().zip(numbers)
        {
            out.bulk(name.as_bytes());
            out.integer(number.cast_signed());
        }
    }
    Ok(())
}

/// If the meta request is an ACL DELUSER, returns its reply: how many of the names this process knows as users.
pub(crate) fn deleted_users(write: &MetaChange, host: &dyn Host) -> Option<usize> {
    let (MetaChange::UserRequest(Request::Delete(names)), Some(map)) = (write, host.map()) else {
        return None;
    };
    Some(names.iter().filter(|name| map.user_line(name).is_some()).count())
}
