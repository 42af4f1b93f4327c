//! Runs consecutive scripts with few round trips, and with the result that they would have one after the other.
//!
//! A script does not wait for a write whose reply it cannot see; the [call](super::calls) travels with a later one. Scripts
//! that declare different keys run at the same time: each goes on until it needs a reply, and one round trip serves them all.
//!
//! Nor does a script wait for the deletion of a key that its last SCAN has found, which is taken to answer 1.
//!
//! All these are guesses, and a wrong one starts the transaction again at a slower [`Pace`].
//!
//! # Invariants
//! - Calls are executed in the order in which they are made.
//! - Of two scripts that use one key, and not both only to read it, the earlier makes all those calls first.

use super::calls::{Call, Calls};
use super::context::{CallMode, Context};
use super::script::{self, Ended, ProxyScriptRun, SLICE_UNITS, Waiting};
use super::{Pace, Request, Stop, commands};
use crate::transaction::plan::is_about_all_keys;
use ringfort_lua::Step;
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_resp::cost::{Cost, Label};
use ringfort_resp::{Command, reply};
use ringfort_session::{ClientCommand, OwnedCommand, Slots, script_client};
use twox_hash::XxHash3_64;

/// Most scripts that run at the same time. Each needs an engine.
const RUNS_MAX: usize = 64;
/// Most memory of scripts that run at the same time, in bytes. Larger ones take turns.
const CONCURRENT_BYTES_MAX: usize = 16 << 20;
/// Bytes that each key counts with which concurrent scripts have used.
const USE_BYTES: usize = 48;

/// The steps that each call adds to the cost of its script, for the way to its partition.
const CALL_STEPS: u64 = 128;

const IN_TURN: Stop = Stop::NeedsPace(Pace::Deferring);

/// Executes EVAL, EVALSHA, FCALL or one of their read-only forms, and returns its reply.
pub(super) async fn execute(context: &mut Context, command: &ClientCommand<'_>) -> Result<Vec<u8>, Stop> {
    let mut runs = Runs::default();
    runs.start(context, command, None).await?;
    let Ended { reply, published } = runs.finish(context).await?.pop().ok_or_else(Stop::malformed)?;
    runs.send_calls(context).await?;
    context.published.extend(published);
    Ok(reply)
}

enum State {
    Running(Box<ProxyScriptRun>),
    Ended(Ended),
}

/// The last of the concurrent scripts that has used a key, and the last that has written it.
#[derive(Default)]
struct LastUse {
    any: usize,
    write: usize,
}

/// The scripts that run at the same time, and the deferred calls of these and of earlier ones.
#[derive(Default)]
pub(super) struct Runs {
    states: Vec<State>,
    /// The label of each script, and the steps that it has caused, for the slow log.
    costs: Vec<(Label, u64)>,
    calls: Calls,
    /// The hashes of the scripts' declared keys.
    declared: OrderedSet<u64>,
    /// By the hash of a key. It leaves out the database, because MOVE uses its key in two.
    uses: OrderedMap<u64, LastUse>,
    /// The hashes of the keys that the last SCAN has found, and that no call with one slot has written since.
    scanned: OrderedSet<u64>,
    /// The work of partitions that no engine has been charged for yet, in steps.
    uncharged: u64,
    /// The units that the engines have used since the worker last served others.
    slice_units: u64,
}

impl Runs {
    /// Whether a script can run at the same time as those that are started.
    pub(super) fn admits(&self, context: &Context, script: &ClientCommand<'_>) -> bool {
        context.strategy.pace == Pace::Concurrent
            && self.states.len() < RUNS_MAX
            && !key_hashes(script).any(|key| self.declared.contains(&key))
    }

    /// Prepares a script for [`Self::finish`]. `member` is its position in its commit group, if it has one.
    pub(super) async fn start(
        &mut self,
        context: &mut Context,
        script: &ClientCommand<'_>,
        member: Option<usize>,
    ) -> Result<(), Stop> {
        self.declared.extend(key_hashes(script));
        self.costs.push((label_of(script), 0));
        self.states.push(match script::start(context, script).await? {
            Ok(run) => State::Running(Box::new(run.in_group(member))),
            Err(error) => State::Ended(Ended::with_error(&error)),
        });
        Ok(())
    }

    /// Runs the started scripts to their ends. Their results stand only after [`Self::send_calls`].
    pub(super) async fn finish(&mut self, context: &mut Context) -> Result<Vec<Ended>, Stop> {
        match self.run_all(context).await {
            // One after the other, the scripts may stay within the limit.
            Err(Stop::Refused(_)) if self.states.len() > 1 && context.check_duration().is_ok() => {
                return Err(IN_TURN);
            }
            result => result?,
        }
        (self.declared, self.uses, self.uncharged, context.script_bytes) = Default::default();
        self.costs.drain(..).for_each(|(label, steps)| report_cost(context, label, steps));
        let ended = |state| if let State::Ended(ended) = state { Some(ended) } else { None };
        Ok(self.states.drain(..).filter_map(ended).collect())
    }

    async fn run_all(&mut self, context: &mut Context) -> Result<(), Stop> {
        loop {
            for i in 0..self.states.len() {
                while self.step(context, i).await? {}
            }
            if self.states.iter().all(|state| matches!(state, State::Ended(_))) {
                return Ok(());
            }
            self.send_calls(context).await?;
        }
    }

    /// Runs script `i` up to its next call, or for one slice. Returns whether it can go on without a reply.
    async fn step(&mut self, context: &mut Context, i: usize) -> Result<bool, Stop> {
        let State::Running(run) = &mut self.states[i] else { return Ok(false) };
        let (step, units) = run.step();
        let waiting = run.take_waiting();
        context.work += units;
        self.slice_units += units;
        self.costs[i].1 += units;
        context.script_bytes = run.count_bytes(context.script_bytes);
        if self.states.len() > 1 {
            let bytes = context.script_bytes + self.uses.len() * USE_BYTES;
            if bytes > CONCURRENT_BYTES_MAX || context.work > context.limits.units {
                return Err(IN_TURN);
            }
        }
        if step == Step::Done {
            self.end(context, i).await?;
        } else {
            context.check_duration()?;
        }
        if step == Step::Paused {
            // A deferred call that fails must end a script that would go on for ever without another call.
            self.send_calls(context).await?;
        }
        if step == Step::Paused || self.slice_units > SLICE_UNITS.into() {
            self.slice_units = 0;
            context.script_bytes += self.calls.bytes();
            context.request(Request::Pause).await?;
            context.script_bytes -= self.calls.bytes();
        }
        let reply = match waiting {
            None => return Ok(step != Step::Done),
            Some(Waiting::Command(body)) => return self.call(context, i, body).await,
            Some(Waiting::Receivers(_)) if !self.running(i)?.is_reply_used() => b":0\r\n".to_vec(),
            Some(Waiting::Question(question) | Waiting::Receivers(question)) => {
                self.send_calls(context).await?;
                context.request(Request::Ask(question)).await?.concat()
            }
            Some(Waiting::TooManyMessages) => {
                self.send_calls(context).await?;
                return Err(Stop::at_limit(script_client::TOO_MANY_MESSAGES, "8 MiB of messages"));
            }
        };
        self.answer(i, &reply).map(|()| true)
    }

    async fn end(&mut self, context: &mut Context, i: usize) -> Result<(), Stop> {
        let State::Running(run) = core::mem::replace(&mut self.states[i], State::Ended(Ended::default()))
        else {
            return Ok(());
        };
        context.strategy.publishers.extend(run.as_publisher());
        match run.end() {
            Ok(ended) => self.states[i] = State::Ended(ended),
            // A deferred call that fails would have ended the script before it met its limit.
            Err(limit) => match self.send_calls(context).await {
                Ok(()) | Err(Stop::Refused(_)) => return Err(limit),
                Err(stop) => return Err(stop),
            },
        }
        Ok(())
    }

    /// Handles an encoded command of script `i`. Returns whether the script has its reply.
    async fn call(&mut self, context: &mut Context, i: usize, body: Vec<u8>) -> Result<bool, Stop> {
        let run = self.running(i)?;
        let owned =
            OwnedCommand::decode(context.map.implied_tags(), body, run.ticket).ok_or_else(Stop::malformed)?;
        let (command, is_admitted, is_reply_used) = (owned.command(), run.is_admitted, run.is_reply_used());
        let ClientCommand { spec, slots, protocol, .. } = command;
        run.is_writing = spec.is_write;
        run.record_slots(&command);
        let has_other_keys = slots == Slots::None
            || is_about_all_keys(&command)
            || matches!(spec.command, Command::Sort | Command::SortRo);
        if self.states.len() > 1 && (has_other_keys || !self.keeps_order(i, &command)) {
            return Err(IN_TURN);
        }
        let (Slots::One(slot), false) = (slots, has_other_keys) else {
            self.send_calls(context).await?;
            let work_before = context.work;
            let reply = call_alone(context, &command, is_admitted).await?;
            if spec.command == Command::Scan {
                self.scanned = scanned_hashes(&reply).unwrap_or_default();
            }
            self.uncharged += context.work - work_before;
            return self.answer(i, &reply).map(|()| true);
        };
        let was_scanned = spec.is_write
            && !self.scanned.is_empty()
            && key_hashes(&command).next().is_some_and(|key| self.scanned.remove(&key));
        let deletes_one = matches!(spec.command, Command::Del | Command::Unlink) && command.args.len() == 2;
        let guess = (is_reply_used && was_scanned && deletes_one).then_some(&b":1\r\n"[..]);
        // Thousands of ignored replies with data could exceed the limit on the replies of one round trip.
        let is_deferred = (!is_reply_used || guess.is_some())
            && spec.is_write
            && !spec.command.may_return_data()
            && context.strategy.pace != Pace::CallByCall;
        let call = Call {
            slot,
            body: owned.into_bytes(),
            protocol,
            is_admitted,
            waiter: (!is_deferred).then_some(i),
            guess,
        };
        if !self.calls.admits(&call) {
            self.send_calls(context).await?;
        }
        self.calls.push(call);
        if is_deferred {
            self.answer(i, guess.unwrap_or(b":0\r\n"))?;
        }
        Ok(is_deferred)
    }

    /// Records the keys of a command of script `i`. Returns `false` if a later script has used one of them too early.
    fn keeps_order(&mut self, i: usize, command: &ClientCommand<'_>) -> bool {
        key_hashes(command).all(|key| {
            let last = self.uses.entry(key).or_default();
            let conflicting = if command.spec.is_write { last.any } else { last.write };
            last.any = last.any.max(i);
            if command.spec.is_write {
                last.write = i;
            }
            conflicting <= i
        })
    }

    /// Executes all calls so far, and answers the scripts that wait for theirs.
    pub(super) async fn send_calls(&mut self, context: &mut Context) -> Result<(), Stop> {
        let work_before = context.work;
        let replies = self.calls.send(context).await?;
        // The budget of a script that starts later is what the context has left.
        if !self.states.is_empty() {
            self.uncharged += context.work - work_before;
        }
        replies.iter().try_for_each(|(i, reply)| self.answer(*i, reply))
    }

    /// Answers a script's call. The scripts share one budget, so it does not matter which is charged for the work.
    fn answer(&mut self, i: usize, reply: &[u8]) -> Result<(), Stop> {
        let work = core::mem::take(&mut self.uncharged);
        self.costs[i].1 += work + CALL_STEPS;
        self.running(i).map(|run| run.answer(reply, work))
    }

    fn running(&mut self, i: usize) -> Result<&mut ProxyScriptRun, Stop> {
        if let State::Running(run) = &mut self.states[i] { Ok(run) } else { Err(Stop::malformed()) }
    }
}

/// Executes a script's command that may need several holds.
async fn call_alone(
    context: &mut Context,
    command: &ClientCommand<'_>,
    is_admitted: bool,
) -> Result<Vec<u8>, Stop> {
    let outer_mode =
        core::mem::replace(&mut context.mode, CallMode { protocol: command.protocol, is_admitted });
    let reply = match commands::execute(context, command).await {
        // The script may catch the refusal of its first write, but only if a single `Try` was refused as a whole. Of a
        // command over several holds, such as LMOVE, the other part may have been kept.
        Err(Stop::Refused(refusal))
            if !is_admitted
                && commands::only_hold(context, command).is_some()
                && let Some(error) = script::out_of_memory(&refusal) =>
        {
            error
        }
        result => result?,
    };
    context.mode = outer_mode;
    Ok(reply)
}

/// The label under which the cost of a client's command is reported.
pub(super) fn label_of(command: &ClientCommand<'_>) -> Label {
    let name = command.spec.command;
    // A function call carries a last argument that the client did not send.
    let sent = command.args.len().saturating_sub(1 + usize::from(name.is_function_call()));
    Label::of(name, &mut command.args.rest().take(sent))
}

/// Tells the sessions of this worker of a command that it has executed itself, if that has taken many `steps`.
pub(super) fn report_cost(context: &Context, label: Label, steps: u64) {
    let steps = usize::try_from(steps).unwrap_or(usize::MAX);
    if steps >= Cost::STEPS_MIN {
        context.shared.clients.add_cost(Cost::of_start(label, steps));
    }
}

/// The hashes of the keys in a reply to SCAN; `None` for an error.
fn scanned_hashes(batch: &[u8]) -> Option<OrderedSet<u64>> {
    let keys = reply::array_elements(reply::array_elements(batch)?.pop()?)?;
    Some(keys.into_iter().filter_map(reply::bulk_content).map(XxHash3_64::oneshot).collect())
}

pub(super) fn key_hashes<'a>(command: &ClientCommand<'a>) -> impl Iterator<Item = u64> + use<'a> {
    command.args.keys(command.spec).map(XxHash3_64::oneshot)
}
