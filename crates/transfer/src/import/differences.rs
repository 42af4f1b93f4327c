//! Reads the settings and users of the source: to take them over on request, or else to list how the cluster differs.

use anyhow::Context as _;
use ringfort_client::login;
use ringfort_client::terminal::escape;
use ringfort_cluster::config::settings::SettingValues;
use ringfort_toolkit::settings;
use ringfort_toolkit::terminal::progress::Progress;
use ringfort_toolkit::users::{Users, file_of};
use ringfort_wire::acl::DEFAULT_USER;
use ringfort_wire::feed::BACKLOG_SIZE;
use ringfort_wire::settings::{MAXMEMORY, PROTECTED_MODE, SENTINEL_NAMES};
use serde_json::json;

use super::Args;
use super::inspect::require;
use super::source::{Primary, Source};
use crate::load::{Setup, list_settings};

/// The first two depend on where a server runs. Redis's backlog of 1 MiB only bridges a broken link, but here every write
/// waits in it for a feed.
const NOT_COMPARED: [&str; 3] = [PROTECTED_MODE, SENTINEL_NAMES, BACKLOG_SIZE];

/// Returns what `args` asks to take over from the source's first primary. Compares the rest with the cluster, or with the
/// defaults if no cluster answers.
///
/// # Errors
/// The source does not show what is to be taken over.
pub(super) fn examine(source: &Source, args: &Args, progress: &Progress) -> anyhow::Result<Setup> {
    let mut cluster = args.target.connect_all().into_iter().flatten().find_map(|(_, client)| client.ok());
    let mut setup = Setup::default();
    // An import that reaches no cluster is about to fail, and a comparison with the defaults would mislead.
    // A feed shows neither settings nor users.
    let lists = (args.check || cluster.is_some()) && !source.is_feed();
    match settings_of(source) {
        wanted if args.load.settings => setup.settings = Some(wanted?),
        _ if !lists => {}
        Ok(wanted) => {
            let present = cluster.as_mut().and_then(|cluster| settings::read(cluster).ok());
            list_settings(&wanted, "at the source", present.as_ref(), progress);
        }
        Err(error) => progress.warn(&format!("{error:#}")),
    }
    let present = cluster.as_mut().and_then(|cluster| Users::read(cluster).ok()).unwrap_or_default();
    match users_of(source) {
        wanted if args.load.users && args.scan => setup.users = Some(wanted?.0),
        wanted if args.load.users => {
            // A live import opens new connections until it ends, so its own login must stay valid.
            let (file, wanted) = wanted?;
            let own = login().map_or_else(|| DEFAULT_USER.to_owned(), |(user, _)| user);
            let others = file.lines().filter(|line| line.split(' ').nth(1) != Some(own.as_str()));
            setup.users = Some(others.flat_map(|line| [line, "\n"]).collect());
            let names = wanted.differing_from(&present);
            if names.contains(&own) {
                progress.warn(&format!(
                    "the user {} stays as it is, because the import logs in as it: set RINGFORT_USER to another, or run \
                     `{}` after the cut-over",
                    escape(&own),
                    users_command(source, &names)
                ));
            }
        }
        _ if !lists => {}
        Ok((_, wanted)) => list_users(source, &wanted.differing_from(&present), progress),
        Err(error) => progress.warn(&format!("{error:#}")),
    }
    Ok(setup)
}

fn settings_of(source: &Source) -> anyhow::Result<SettingValues> {
    let read = |primary: &Primary| {
        primary.ask(|mut server| {
            settings::of_reply(&require(
                &mut server,
                &settings::GET_ALL,
                "compare its settings",
                "+config|get",
            )?)
        })
    };
    let mut all: Vec<SettingValues> = source.primaries.iter().map(read).collect::<anyhow::Result<_>>()?;
    // Each primary has its own limit, where 0 means none, and Ringfort has one for all data.
    let mut limits =
        all.iter().map(|values| values.get(MAXMEMORY)?.parse::<u64>().ok().filter(|bytes| *bytes != 0));
    let total = limits.try_fold(0_u64, |total, bytes| Some(total.saturating_add(bytes?)));
    let mut values = all.swap_remove(0);
    values.retain(|name, _| !NOT_COMPARED.contains(&name.as_str()));
    // A source without a limit, as Redis is by default, must not take the cluster's away.
    values.remove(MAXMEMORY);
    values.extend(total.map(|bytes| (MAXMEMORY.to_owned(), bytes.to_string())));
    Ok(values)
}

/// The source's users, as an ACL file and parsed.
fn users_of(source: &Source) -> anyhow::Result<(String, Users)> {
    source.primaries[0].ask(|mut server| {
        let file = file_of(&require(&mut server, &["ACL", "LIST"], "compare its users", "+acl|list")?)?;
        let users = Users::parse(&file, "ACL LIST").context("its users cannot be taken over as they are")?;
        Ok((file, users))
    })
}

fn list_users(source: &Source, names: &[String], progress: &Progress) {
    if !names.is_empty() {
        let command = users_command(source, names);
        let text = format!(
            "users that are missing or differ here: {}; --users or `{command}` takes them over",
            escape(&names.join(", "))
        );
        progress.say("users", &text, json!({ "names": names, "command": command }));
    }
}

/// The shell command that copies the source's users, of whom `names` differ.
fn users_command(source: &Source, names: &[String]) -> String {
    let has_default = names.iter().any(|name| name == DEFAULT_USER);
    let filter = if has_default { "" } else { " | grep -v '^user default '" };
    format!("redis-cli -u redis://{} ACL LIST{filter} | ringfort users -", source.primaries[0].address)
}
