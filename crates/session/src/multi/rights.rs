//! Judges the transaction of a restricted user again at EXEC, because its rights may have changed since a command was queued.

use super::transaction::{Step, Transaction};
use crate::Args;
use crate::connection::Connection;
use ringfort_resp::{Command, CommandDecoder, CommandSpec, Limits};
use ringfort_wire::acl::{Denial, Rights};
use ringfort_wire::request::CommandBody;
use ringfort_wire::transaction::{Commands, put_command};

/// Most comparisons for judging one transaction again, about 0.1 s. EXEC cannot yield meanwhile.
const WORK_MAX: usize = 32 << 20;
const TOO_MUCH_WORK: &str =
    "NOPERM the transaction is too large to be checked against the user's patterns again";

impl Connection {
    /// Replaces each command that `rights` deny by its error, as Redis does, and gives each script the rights.
    ///
    /// # Errors
    /// The whole transaction must be discarded. The text says why.
    pub(super) fn restrict(&self, multi: &mut Transaction, rights: &Rights) -> Result<(), String> {
        let (queued, mut encoded) = (multi.take_commands(), Vec::new());
        rights.encode(&mut encoded);
        let (mut commands, mut kept) = (Commands(&queued), Vec::with_capacity(queued.len()));
        let is_unchanged = multi.rights.as_deref().is_some_and(|at_multi| core::ptr::eq(at_multi, rights));
        let mut work = 0;
        for index in 0..multi.steps.len() {
            if work > WORK_MAX {
                return Err(TOO_MUCH_WORK.to_owned());
            }
            let (spec, step) = (multi.steps[index].0, &multi.steps[index].1);
            let command = matches!(step, Step::Partition).then(|| commands.next()).flatten();
            let verdict = match (step, command) {
                (Step::Connection(whole), _) => judge_received(rights, spec, whole, &mut work),
                (_, Some(command)) if !is_unchanged => judge_encoded(rights, spec, command, &mut work),
                _ => Ok(()),
            };
            if let Err(denial) = verdict {
                self.log_denial(rights.user().as_bytes(), &denial, "multi");
                // The other commands rely on these two: they would run without their lock, or in the denied database.
                // An import must store its place with all of its writes, or not at all.
                if matches!(spec.command, Command::LockFence | Command::Select) || self.import_mark != 0 {
                    return Err(denial.error(rights.user()));
                }
                multi.fail_step(index, &denial.error_in_exec(rights.user()))?;
            } else if let Some(command) = command {
                let is_script = spec.command.is_script();
                if is_script {
                    multi.reserve(encoded.len())?;
                }
                put_command(&mut kept, |out| {
                    let start = out.len();
                    out.extend_from_slice(command);
                    if is_script {
                        CommandBody::append_rights(out, start, &encoded);
                    }
                });
            }
        }
        multi.set_commands(kept);
        Ok(())
    }
}

fn judge_received(rights: &Rights, spec: &CommandSpec, whole: &[u8], work: &mut usize) -> Result<(), Denial> {
    let mut decoder = CommandDecoder::new(Limits::default());
    decoder.decode(whole).expect("it was decoded before");
    let args = Args::new(&decoder, whole, 0);
    rights.judge(spec, args.len(), &|i| args.get(i), work)
}

fn judge_encoded(
    rights: &Rights,
    spec: &CommandSpec,
    command: &[u8],
    work: &mut usize,
) -> Result<(), Denial> {
    let mut args =
        CommandBody::decode(command).and_then(|body| body.args()).expect("the session has encoded it");
    args.insert(0, &[]);
    let mut judge = |spec: &CommandSpec| rights.judge(spec, args.len(), &|i| args[i], work);
    // SORT without STORE was queued as SORT_RO, and GEORADIUS likewise. The right to either name is enough.
    let mut writers =
        [Command::Sort, Command::GeoRadius, Command::GeoRadiusByMember].map(Command::spec).into_iter();
    match writers.find(|writer| writer.without_destination() == Some(spec.command)) {
        Some(writer) => judge(spec).or_else(|_| judge(writer)),
        None => judge(spec),
    }
}
