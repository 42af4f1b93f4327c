//! Executes one slice of a run. The machine runs inside the panic guard, and the host is called outside it.

use ringfort_resp::{ReplyWriter, commands};

use super::{Engine, Phase, Step};
use crate::{
    error::{Exceeded, Failure},
    host::{Answered, Host},
    library::redis::Request,
    machine::Stop,
    value::Value,
};

/// Commands with up to this many arguments, including the name, are passed to the host without allocating.
const INLINE_ARGUMENTS_MAX: usize = 8;

impl Engine {
    /// Resumes the run for about `units` units. The last step of a run writes one reply to `out`; no other step touches
    /// it.
    pub fn step(&mut self, host: &mut dyn Host, units: u32, out: &mut Vec<u8>) -> Step {
        match self.phase {
            Phase::Idle | Phase::Ended => return Step::Done,
            Phase::Waiting => return Step::Waiting,
            _ => self.grant_slice(units),
        }
        loop {
            self.guarded(Self::advance);
            // Call the host outside the guard: a panic there may leave the store half changed, and must not be caught.
            let core = &mut self.machine.core;
            if !core.logged.is_empty() {
                core.logged.drain(..).for_each(|(level, text)| host.log(level, &text));
            }
            match self.phase {
                Phase::Waiting => match self.call_host(host) {
                    Answered::Now => self.phase = Phase::Reading,
                    Answered::Later => return Step::Waiting,
                },
                Phase::Ending if core.heap.free_some(self.baseline) => {
                    out.extend_from_slice(&self.reply);
                    self.phase = Phase::Ended;
                    return Step::Done;
                }
                _ => return Step::Paused,
            }
        }
    }

    /// Runs until the slice is used up, the host is needed, or the script's reply is complete.
    fn advance(&mut self) {
        loop {
            let phase = self.phase;
            let done = match phase {
                Phase::Running => self.run(),
                // A command that takes the run over its budget ends the run before the reply has any effect, because
                // another replica may have stopped inside that command.
                Phase::Reading if self.balance() < 0 && self.rules().charges_work() => Ok(()),
                Phase::Reading => self.read(),
                Phase::Writing => {
                    self.write();
                    Ok(())
                }
                Phase::Idle | Phase::Waiting | Phase::Ending | Phase::Ended => return,
            };
            match done {
                Err(failure) => self.fail(&failure),
                // Check the limits after every phase, so that a run over its budget never sends a pending command to
                // the host.
                Ok(()) if self.machine.core.heap.strings.is_overrun() => {
                    self.fail(&Failure::Limit(Exceeded::Operation))
                }
                Ok(()) if self.balance() < 0 => self.fail(&Failure::Limit(Exceeded::Units)),
                // A phase that returned without finishing has used up the slice.
                Ok(()) if self.phase == phase => return,
                Ok(()) => {}
            }
        }
    }

    fn run(&mut self) -> Result<(), Failure> {
        self.reply.clear();
        match self.machine.run() {
            Stop::Paused => {}
            Stop::Failed(failure) => return Err(failure),
            Stop::Command => {
                self.reader.start();
                self.phase = Phase::Waiting;
            }
            Stop::Done => {
                self.writer.start(self.machine.core.results.first().copied().unwrap_or(Value::Nil));
                self.phase = Phase::Writing;
            }
        }
        Ok(())
    }

    /// Converts the reply to a command into a Lua value, and returns it to the script or throws it.
    fn read(&mut self) -> Result<(), Failure> {
        let core = &mut self.machine.core;
        let Some(value) = self.reader.resume(&self.reply, &mut core.heap).transpose() else { return Ok(()) };
        self.phase = Phase::Running;
        let Some((return_to, request)) = core.waiting.take() else { return Ok(()) };
        let is_thrown = self.reply.first() == Some(&b'-') && request != Request::ProtectedCall;
        match value {
            Err(failure) => self.machine.catch(failure),
            Ok(error) if is_thrown => self.machine.catch(Failure::Thrown(error)),
            Ok(value) => {
                core.results.clear();
                core.results.push(value);
                core.deliver(return_to);
                Ok(())
            }
        }
    }

    fn write(&mut self) {
        match self.writer.resume(&self.machine.core, &mut ReplyWriter::new(&mut self.reply, self.protocol)) {
            Ok(false) => {}
            Ok(true) => self.phase = Phase::Ending,
            Err((exceeded, error)) => {
                self.exceeded = Some(exceeded);
                self.end(error.as_bytes());
            }
        }
    }

    /// Passes the command in `results` to the host.
    fn call_host(&mut self, host: &mut dyn Host) -> Answered {
        let core = &self.machine.core;
        let words = core.results.iter().map(|word| core.heap.strings.bytes(word));
        let (mut few, many): ([&[u8]; INLINE_ARGUMENTS_MAX], Vec<_>);
        let command = if words.len() <= INLINE_ARGUMENTS_MAX {
            few = [&[]; INLINE_ARGUMENTS_MAX];
            few.iter_mut().zip(words).for_each(|(place, word)| *place = word);
            &few[..core.results.len()]
        } else {
            many = words.collect();
            &many[..]
        };
        if let Some((_, Request::Permission)) = core.waiting {
            let has_wrong_arity = || match command {
                [name, arguments @ ..] if core.heap.rules.has_lua_errors_of_redis() => commands::lookup(name)
                    .is_some_and(|spec| spec.validate(arguments.iter().copied()).is_err()),
                _ => false,
            };
            self.reply.extend_from_slice(match host.may_call(command) {
                Some(_) if has_wrong_arity() => b"-ERR Wrong number of args for redis.acl_check_cmd()\r\n",
                Some(true) => b"#t\r\n",
                Some(false) => b"#f\r\n",
                None => b"-ERR Invalid command passed to redis.acl_check_cmd()\r\n",
            });
            core.heap.strings.spend(i64::from(host.take_units()));
            return Answered::Now;
        }
        let answered = host.call(command, core.is_resp3, &mut self.reply);
        core.heap.strings.spend(i64::from(host.take_units()));
        answered
    }
}
