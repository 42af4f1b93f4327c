//! Tells the user why a measurement says little, and what to do about it.

use std::fmt::Write as _;

use ringfort_client::Login;
use ringfort_resp::internal::ErrorClass;

use crate::load::Options;
use crate::load::stats::Counts;
use crate::load::workload::{Commands, ELEMENTS};
use crate::load::ycsb::Form;
use crate::server;
use crate::terminal::escape;

use super::load::{SEED, VALUE_BYTES};

/// Returns the lines that follow the figures of a run on `options.target`. `program` is the command to which `fill` is
/// appended. After a run of mostly errors, this asks the server whether it needs a password.
pub(super) fn after_run(program: &str, options: &Options, counts: &Counts) -> Vec<String> {
    let error = counts.first_error.as_deref();
    let mut lines = Vec::from_iter(error.map(|error| format!("first error: {}", escape(error))));
    let remedy = error.and_then(|error| of_error(error, options.is_cluster));
    if counts.has_mostly_failed() {
        // The first error does not always show the cause: a server may close the connection over a large command before
        // AUTH, and a client that gets no slot map sends nothing.
        lines.extend(remedy.or_else(|| server::needs_password(&options.target).then(set_password)));
        if lines.is_empty() && options.is_cluster && counts.broken == 0 {
            lines.push(
                "no slot map was found: leave out --cluster unless the target is part of a cluster"
                    .to_owned(),
            );
        }
        return lines;
    }
    lines.extend(remedy);
    let is_cache = matches!(&options.workload.commands, Commands::Mix(mix) if mix.has_write_on_miss());
    if counts.reads.have_mostly_missed() && !is_cache {
        lines.push(
            "most reads found nothing, and a miss is cheaper than a hit; write the keys first with:"
                .to_owned(),
        );
        lines.extend(fill_commands(program, options).iter().map(|command| format!("  {command}")));
    }
    lines
}

/// Returns the remedy for an error reply, if there is a known one.
pub(super) fn of_error(error: &str, is_cluster: bool) -> Option<String> {
    match ErrorClass::of_text(error.trim_start_matches('-')) {
        ErrorClass::NoAuth => Some(set_password()),
        ErrorClass::WrongPass => Some(Login::explain_refusal()),
        ErrorClass::Moved if !is_cluster => {
            Some("the target is a node of a cluster: use --cluster, or the address of a proxy".to_owned())
        }
        _ => None,
    }
}

pub(super) fn set_password() -> String {
    format!("the server requires a password: {}", Login::advice())
}

/// Returns the commands that write what the workload reads: one for each type.
fn fill_commands(program: &str, options: &Options) -> Vec<String> {
    let workload = &options.workload;
    let mut common = format!("{program} fill --at {} --keys {}", options.target, workload.keys);
    // The members of collections depend on these two, so a run finds them only after a fill with the same values.
    if workload.value_bytes != VALUE_BYTES {
        let _ = write!(common, " --value-bytes {}", workload.value_bytes);
    }
    if workload.seed != SEED {
        let _ = write!(common, " --seed {}", workload.seed);
    }
    if options.is_cluster {
        common.push_str(" --cluster");
    }
    match &workload.commands {
        Commands::Ycsb(ycsb) => {
            let records = if ycsb.form == Form::Hash { " --records hash" } else { "" };
            vec![format!("{common} --workload {}{records}", ycsb.letter.name())]
        }
        Commands::Mix(mix) => {
            let command = |kind| match (kind, mix.elements()) {
                ("string", _) => common.clone(),
                (_, ELEMENTS) => format!("{common} --type {kind}"),
                (_, elements) => format!("{common} --type {kind} --elements {elements}"),
            };
            mix.types_read().into_iter().map(command).collect()
        }
    }
}
