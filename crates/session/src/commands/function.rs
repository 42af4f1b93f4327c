//! FUNCTION, and the lookup of FCALL's function. Libraries are stored in the cluster map, so changes are meta requests,
//! while LIST and DUMP read this process's map.

use super::script;
use crate::connection::{Outcome, subcommand_error};
use crate::dispatch::Dispatch;
use crate::functions::named;
use crate::session::NO_MAP;
use crate::{Args, Host, Mode, Slots};
use ringfort_lua::Flags;
use ringfort_rdb::{PayloadError, ReadError};
use ringfort_resp::glob::Glob;
use ringfort_resp::{CommandSpec, ReplyWriter, parse_i64};
use ringfort_wire::MetaChange;
use ringfort_wire::functions::{
    Action, Change, FUNCTIONS_MAX, Function, Functions, LIBRARIES_BYTES_MAX, Library, NOT_FOUND, TOO_LARGE,
    Text,
};

const ENGINE: &[u8] = b"LUA";

/// Most bytes of framing in a FUNCTION RESTORE payload, in addition to the libraries' code.
const FRAMING_BYTES: usize = 16 * FUNCTIONS_MAX;

/// Classifies FCALL or FCALL_RO.
pub(crate) fn classify_call(
    mode: Mode,
    spec: &'static CommandSpec,
    args: Args<'_>,
    host: &dyn Host,
) -> Dispatch {
    match host.map().and_then(|map| map.functions().find(args.get(1))) {
        None => Dispatch::Fails(spec, NOT_FOUND.to_owned()),
        Some(_) if parse_i64(args.get(2)).is_none() => {
            Dispatch::Fails(spec, "ERR Bad number of keys provided".to_owned())
        }
        Some(_) => script::classify_run(mode, spec, args, crate::dispatch::implied_tags(host)),
    }
}

/// Classifies a subcommand of FUNCTION.
pub(crate) fn classify(mode: Mode, spec: &'static CommandSpec, args: Args<'_>, host: &dyn Host) -> Dispatch {
    let wanted = match spec.short_name() {
        "help" | "list" | "dump" => return Dispatch::Connection(spec),
        _ if host.map().is_none() => Err(NO_MAP.to_owned()),
        "kill" | "stats" => return Dispatch::Host(spec, Slots::None),
        "load" => load(args),
        "restore" => restore(args),
        "flush" => flush(args),
        _ if LIBRARIES_BYTES_MAX / 4 < args.get(2).len() => Err("ERR Library not found".to_owned()),
        _ => Ok((Action::Delete(args.get(2).into()), Vec::new())),
    };
    match wanted {
        Err(error) => Dispatch::Fails(spec, error),
        Ok((action, libraries)) => {
            // `id` and `known_epoch` are filled in by the code that executes the meta request.
            let change = Change { id: 0, known_epoch: 0, may_repeat: mode == Mode::Node, action, libraries };
            Dispatch::MetaRequest(spec, MetaChange::Functions(Box::new(change)))
        }
    }
}

type Wanted = Result<(Action, Vec<Library>), String>;

fn load(args: Args<'_>) -> Wanted {
    let last = args.len() - 1;
    if let Some(option) = (2..last).map(|i| args.get(i)).find(|option| !is(option, "replace")) {
        return Err(format!("ERR Unknown option given: {}", Text::from(option)));
    }
    Ok((if last == 2 { Action::Load } else { Action::Replace }, vec![named(args.get(last))?]))
}

fn flush(args: Args<'_>) -> Wanted {
    if last_option(args, 2)?.is_some_and(|option| !is(option, "sync") && !is(option, "async")) {
        return Err("ERR FUNCTION FLUSH only supports SYNC|ASYNC option".to_owned());
    }
    Ok((Action::Flush, Vec::new()))
}

fn restore(args: Args<'_>) -> Wanted {
    let action = match last_option(args, 3)?.unwrap_or(b"append") {
        policy if is(policy, "append") => Action::Append,
        policy if is(policy, "replace") => Action::Replace,
        policy if is(policy, "flush") => Action::Flush,
        _ => {
            return Err(
                "ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.".to_owned()
            );
        }
    };
    if LIBRARIES_BYTES_MAX + FRAMING_BYTES < args.get(2).len() {
        return Err(TOO_LARGE.to_owned());
    }
    let codes = ringfort_rdb::functions::restore(args.get(2), FUNCTIONS_MAX, LIBRARIES_BYTES_MAX);
    let codes = codes.map_err(|error| match error {
        PayloadError::VersionOrChecksum => "ERR DUMP payload version or checksum are wrong",
        PayloadError::Value(ReadError::Unsupported(246)) => "ERR Pre-GA function format not supported",
        PayloadError::Value(ReadError::Unsupported(_)) => "ERR given type is not a function",
        PayloadError::Value(ReadError::TooLarge) => TOO_LARGE,
        PayloadError::Value(_) => "ERR Failed loading library payload",
    })?;
    Ok((action, codes.iter().map(|code| named(code)).collect::<Result<_, _>>()?))
}

/// Returns the optional argument `at`, or an error if more arguments follow it.
fn last_option(args: Args<'_>, at: usize) -> Result<Option<&[u8]>, String> {
    if at + 1 < args.len() {
        return Err(subcommand_error("FUNCTION", args.get(1)));
    }
    Ok(args.iter().nth(at))
}

fn is(arg: &[u8], word: &str) -> bool {
    arg.eq_ignore_ascii_case(word.as_bytes())
}

/// Executes FUNCTION LIST or DUMP.
pub(crate) fn execute(
    spec: &CommandSpec,
    args: Args<'_>,
    host: &dyn Host,
    out: &mut ReplyWriter<'_>,
) -> Outcome {
    let functions = host.map().ok_or(NO_MAP)?.functions();
    if spec.short_name() == "list" {
        return list(functions, args, out);
    }
    out.bulk(&ringfort_rdb::functions::dump(functions.libraries.iter().map(|library| &*library.code)));
    Ok(())
}

fn list(functions: &Functions, args: Args<'_>, out: &mut ReplyWriter<'_>) -> Outcome {
    let (mut options, mut has_code, mut pattern) = (args.iter().skip(2), false, None);
    while let Some(option) = options.next() {
        if !has_code && is(option, "withcode") {
            has_code = true;
        } else if pattern.is_none() && is(option, "libraryname") {
            pattern = Some(Glob::nocase(options.next().ok_or("ERR library name argument was not given")?));
        } else {
            return Err(format!("ERR Unknown argument {}", Text::from(option)));
        }
    }
    let is_asked =
        |library: &&Library| pattern.as_ref().is_none_or(|pattern| pattern.is_match(&library.name));
    let found: Vec<&Library> = functions.libraries.iter().filter(is_asked).collect();
    out.array(found.len());
    for library in found {
        out.map(3 + usize::from(has_code));
        for word in [b"library_name", &*library.name, b"engine", ENGINE, b"functions"] {
            out.bulk(word);
        }
        out.array(library.functions.len());
        library.functions.iter().for_each(|function| write_function(function, out));
        if has_code {
            out.bulk(b"library_code");
            out.bulk(&library.code);
        }
    }
    Ok(())
}

fn write_function(function: &Function, out: &mut ReplyWriter<'_>) {
    out.map(3);
    out.bulk(b"name");
    out.bulk(&function.name);
    out.bulk(b"description");
    match &function.description {
        Some(description) => out.bulk(description),
        None => out.null(),
    }
    out.bulk(b"flags");
    let flags = Flags::from_bits(function.flags);
    out.set(flags.names().count());
    flags.names().for_each(|name| out.simple(name));
}

/// Returns the numbers of libraries and of functions.
pub(crate) fn counts(host: &dyn Host) -> [usize; 2] {
    host.map().map_or([0; 2], |map| [map.functions().libraries.len(), map.functions().all().count()])
}

/// Writes the reply to FUNCTION STATS. `running` is a partition's encoded description of its running function, if any.
pub(crate) fn write_stats(running: Option<&[u8]>, counts: [usize; 2], out: &mut ReplyWriter<'_>) {
    out.map(2);
    out.bulk(b"running_script");
    match running {
        Some(running) => out.raw(running),
        None => out.null(),
    }
    out.bulk(b"engines");
    out.map(1);
    out.bulk(ENGINE);
    out.map(2);
    for (name, count) in [b"libraries_count", b"functions_count"].into_iter().zip(counts) {
        out.bulk(name);
        out.integer(count as i64);
    }
}

/// If the meta request is a FUNCTION LOAD, returns the library's name, which becomes the reply.
pub(crate) fn loaded_library(spec: &CommandSpec, write: &MetaChange) -> Option<Text> {
    let ("load", MetaChange::Functions(change)) = (spec.short_name(), write) else { return None };
    change.libraries.first().map(|library| library.name.clone())
}
