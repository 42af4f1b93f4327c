//! For `--check`: lists the settings and users of the source that the cluster lacks, since an import copies neither.

use anyhow::Context as _;
use ringfort_loadgen::terminal::escape;
use ringfort_resp::reply::Value;
use ringfort_wire::acl::DEFAULT_USER;
use ringfort_wire::settings::{self, Setting};
use serde_json::json;

use super::inspect::refusal;
use super::source::Source;
use crate::cli::access::client::Client;
use crate::cli::access::find::Target;
use crate::cli::admin::users::{Users, file_of};
use crate::cli::terminal::progress::Progress;

/// The password is shown nowhere and moves with the user `default`. The others depend on where a server runs.
const NOT_COMPARED: [&str; 3] = [settings::REQUIREPASS, settings::PROTECTED_MODE, settings::SENTINEL_NAMES];

/// Compares the source's first primary with the cluster, or with the defaults if no cluster answers.
pub(super) fn report(source: &Source, target: &Target, progress: &Progress) {
    let mut cluster = target.connect_all().into_iter().flatten().find_map(|(_, client)| client.ok());
    let address = &source.primaries[0].address;
    let settings =
        source.ask(address, |mut server| report_settings(source, &mut server, cluster.as_mut(), progress));
    let users =
        source.ask(address, |mut server| report_users(address, &mut server, cluster.as_mut(), progress));
    for error in [settings, users].into_iter().filter_map(Result::err) {
        progress.warn(&format!("{error:#}"));
    }
}

fn report_settings(
    source: &Source,
    server: &mut Client,
    cluster: Option<&mut Client>,
    progress: &Progress,
) -> anyhow::Result<()> {
    let all = ["CONFIG", "GET", "*"];
    let of_source =
        server.try_call(&all)?.map_err(|error| refusal("compare its settings", "+config|get", &error))?;
    let of_cluster = cluster.and_then(|cluster| cluster.call(&all).ok());
    let place = if of_cluster.is_some() { "in the cluster" } else { "by default" };
    let is_compared =
        |it: &&Setting| it.fixed.is_none() && it.name == it.kept_as && !NOT_COMPARED.contains(&it.name);
    for setting in settings::ALL.iter().filter(is_compared) {
        let name = setting.name;
        let Some(mut theirs) = value_of(&of_source, name).map(|value| changeable_part(name, value)) else {
            continue;
        };
        // Each primary has its own limit, and Ringfort has one for all data.
        if let (settings::MAXMEMORY, Ok(bytes)) = (name, theirs.parse::<u64>()) {
            theirs = bytes.saturating_mul(source.primaries.len() as u64).to_string();
        }
        let ours =
            of_cluster.as_ref().and_then(|all| value_of(all, name)).unwrap_or_else(|| setting.value(None));
        let ours = changeable_part(name, ours);
        match setting.parse(theirs.as_bytes()) {
            parsed if parsed == setting.parse(ours.as_bytes()) => {}
            Ok(_) => {
                let is_plain =
                    !theirs.is_empty() && theirs.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
                let quote = if is_plain { "" } else { "'" };
                let command = format!("CONFIG SET {name} {quote}{theirs}{quote}");
                let text = format!(
                    "{name} is '{theirs}' at the source and '{ours}' {place}: `{command}` takes it over"
                );
                progress.say("setting", &text, json!({ "name": name, "command": command }));
            }
            Err(why) => progress
                .warn(&format!("the source's {name} '{theirs}' cannot be taken over: {}", escape(&why))),
        }
    }
    Ok(())
}

fn report_users(
    address: &str,
    server: &mut Client,
    cluster: Option<&mut Client>,
    progress: &Progress,
) -> anyhow::Result<()> {
    let list = ["ACL", "LIST"];
    let theirs =
        server.try_call(&list)?.map_err(|error| refusal("compare its users", "+acl|list", &error))?;
    let theirs =
        Users::parse(&file_of(&theirs)?, "ACL LIST").context("its users cannot be taken over as they are")?;
    let ours = cluster.and_then(|cluster| cluster.call(&list).ok()).map(|list| file_of(&list)).transpose()?;
    let names = theirs.differing_from(&Users::parse(&ours.unwrap_or_default(), "the cluster's ACL LIST")?);
    if !names.is_empty() {
        let has_default = names.iter().any(|name| name == DEFAULT_USER);
        let filter = if has_default { "" } else { " | grep -v '^user default '" };
        let command = format!("redis-cli -u redis://{address} ACL LIST{filter} | ringfort users -");
        let text = format!(
            "users that are missing or differ here: {}; `{command}` takes them over",
            escape(&names.join(", "))
        );
        progress.say("users", &text, json!({ "names": names, "command": command }));
    }
    Ok(())
}

/// Looks up a setting in a reply to CONFIG GET.
fn value_of<'a>(pairs: &'a Value, name: &str) -> Option<&'a str> {
    str::from_utf8(super::inspect::text_of(pairs, name)?).ok()
}

/// The part of a value that CONFIG SET can change here, fit for printing.
fn changeable_part(name: &str, value: &str) -> String {
    let start = value.find("pubsub").filter(|_| name == settings::CLIENT_OUTPUT_BUFFER_LIMIT);
    escape(&value[start.unwrap_or(0)..])
}
