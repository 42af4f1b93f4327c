//! SLOWLOG, and RINGFORT SLOWLOG, which adds where each command waited.

use crate::Args;
use crate::clients::Clients;
use crate::connection::{Outcome, integer, subcommand_error};
use ringfort_resp::commands::wrong_arity_error;
use ringfort_resp::{CommandSpec, ReplyWriter};

/// Entries that SLOWLOG GET shows when no number is given.
const SHOWN: usize = 10;

pub(crate) fn execute(
    spec: &CommandSpec,
    args: Args<'_>,
    clients: &Clients,
    out: &mut ReplyWriter<'_>,
) -> Outcome {
    match spec.short_name() {
        "len" => out.integer(clients.slow_log().lock().len() as i64),
        "reset" => {
            clients.slow_log().lock().clear();
            out.ok();
        }
        _ => {
            let count = match args.len() {
                2 => SHOWN,
                3 => count_of(args.get(2))?,
                _ => return Err(subcommand_error("SLOWLOG", args.get(1))),
            };
            let entries = clients.slow_log().lock().newest(count);
            out.array(entries.len());
            for entry in entries {
                out.array(6);
                out.integer(entry.id.cast_signed());
                out.integer(entry.unix_s.cast_signed());
                out.integer(entry.us.cast_signed());
                out.array(entry.args.len());
                entry.args.iter().for_each(|arg| out.bulk(arg));
                out.bulk(entry.addr.as_bytes());
                out.bulk(entry.name.as_bytes());
            }
        }
    }
    Ok(())
}

/// Executes `RINGFORT SLOWLOG [count]`.
pub(crate) fn execute_with_waits(
    spec: &CommandSpec,
    args: Args<'_>,
    clients: &Clients,
    out: &mut ReplyWriter<'_>,
) -> Outcome {
    let count = match args.len() {
        2 => SHOWN,
        3 => count_of(args.get(2))?,
        _ => return Err(wrong_arity_error(spec.name)),
    };
    out.bulk(clients.slow_log_json(count).to_string().as_bytes());
    Ok(())
}

/// Parses the number of entries to show, of which -1 means all.
fn count_of(arg: &[u8]) -> Result<usize, &'static str> {
    match integer(arg) {
        Some(-1) => Ok(usize::MAX),
        Some(count @ 0..) => Ok(usize::try_from(count).unwrap_or(usize::MAX)),
        _ => Err("ERR count should be greater than or equal to -1"),
    }
}
