//! Tells the user why a measurement says little, and what to do about it.

use std::fmt::Write as _;

use ringfort_client::terminal::escape;
use ringfort_client::{Endpoint, Login};
use ringfort_resp::ErrorClass;

use ringfort_load::server;
use ringfort_load::workload::{Commands, ELEMENTS, Span};
use ringfort_load::ycsb::Form;
use ringfort_load::{Options, Summary, Target};

/// Returns the lines that follow the figures of a run. `program` is the command to which `fill` is appended. After a run
/// of mostly errors, this asks the server whether it needs a password.
pub(super) fn after_run(program: &str, options: &Options, target: &Target, summary: &Summary) -> Vec<String> {
    let remedy =
        summary.first_error.as_ref().and_then(|error| of_error(error, &target.endpoint, target.is_cluster));
    if summary.counts.has_mostly_failed() {
        // The first error does not always show the cause: a server may close the connection over a large command before
        // AUTH.
        return Vec::from_iter(remedy.or_else(|| if_password_is_needed(&target.endpoint)));
    }
    let mut lines = Vec::from_iter(remedy);
    let is_cache = matches!(&options.workload.commands, Commands::Mix(mix) if mix.has_write_on_miss);
    if summary.counts.reads.have_mostly_missed() && !is_cache {
        let fills = fill_commands(program, options, target);
        let remedy = if fills.is_empty() { "" } else { "; write the keys first with:" };
        lines.push(format!("most lookups found nothing, and a miss is cheaper than a hit{remedy}"));
        lines.extend(fills.iter().map(|command| format!("  {}", escape(command))));
    }
    lines
}

/// Returns the remedy for an error reply, if there is a known one.
pub(super) fn of_error(error: &str, endpoint: &Endpoint, is_cluster: bool) -> Option<String> {
    match ErrorClass::of_text(error.trim_start_matches('-')) {
        ErrorClass::NoAuth => Some(set_password()),
        ErrorClass::WrongPass => endpoint.login.as_ref().map(Login::possible_faults),
        ErrorClass::Moved if !is_cluster => {
            Some("the target is a node of a cluster: use --cluster, or the address of a proxy".to_owned())
        }
        _ => None,
    }
}

/// Asks the server whether it requires a password, and returns the remedy if so.
pub(super) fn if_password_is_needed(endpoint: &Endpoint) -> Option<String> {
    server::needs_password(endpoint).then(set_password)
}

pub(super) fn set_password() -> String {
    format!("the server requires a password: {}", Login::advice())
}

/// Returns the commands that write what the workload reads: one for each type.
fn fill_commands(program: &str, options: &Options, target: &Target) -> Vec<String> {
    let (workload, default) = (&options.workload, Options::default().workload);
    let mut common = format!("{program} fill --at {} --keys {}", target.endpoint.address, workload.keys);
    if !workload.key_prefix.is_empty() {
        let _ = write!(common, " --key-prefix '{}'", workload.key_prefix.replace('\'', r"'\''"));
    }
    if target.endpoint.database != 0 {
        let _ = write!(common, " --database {}", target.endpoint.database);
    }
    if let Some(Span { min, max }) = workload.ttl_ms {
        let _ = write!(common, " --ttl {min}ms-{max}ms");
    }
    // The members of collections depend on these two, so a run finds them only after a fill with the same values.
    if workload.value_bytes != default.value_bytes {
        let _ = write!(common, " --value-bytes {}", workload.value_bytes);
    }
    if workload.seed != default.seed {
        let _ = write!(common, " --seed {}", workload.seed);
    }
    if target.is_cluster {
        common.push_str(" --cluster");
    }
    match &workload.commands {
        Commands::Ycsb(ycsb) => {
            let records = if ycsb.form == Form::Hash { " --records hash" } else { "" };
            vec![format!("{common} --workload {}{records}", ycsb.letter)]
        }
        Commands::Mix(mix) => {
            let command = |kind| match (kind, workload.elements) {
                ("string", _) => common.clone(),
                (_, ELEMENTS) => format!("{common} --type {kind}"),
                (_, elements) => format!("{common} --type {kind} --elements {elements}"),
            };
            mix.types_needed().into_iter().map(command).collect()
        }
    }
}
