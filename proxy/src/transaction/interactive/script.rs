//! One run of a script or a function in the proxy. The engine is suspended at each `redis.call` that needs a partition, and
//! [`runs`](super::runs) answers it.
//!
//! As in a partition, a script's own error keeps the writes before it, and a limit undoes them. Nothing here is replicated:
//! the partitions log only the script's writes.

use super::context::{Context, Effect};
use super::{Request, Stop, commands};
use crate::transaction::attempt::Publisher;
use crate::transaction::plan::{is_about_all_keys, key_slots};
use core::sync::atomic::Ordering::Relaxed;
use ringfort_lua::{Answered, Engine, Flags, Host, Input, Limits, LogLevel, Pool, Sha, Step};
use ringfort_resp::reply::bulk_content;
use ringfort_resp::{
    Command, CommandSpec, ErrorClass, Protocol, ReplyWriter, Rules, Scope, discard_cause, error_reply, lock,
};
use ringfort_ring::{ImpliedTags, PartitionId, Slot};
use ringfort_session::script_client::{self, ScriptClient, ScriptPermissions};
use ringfort_session::{ClientCommand, Slots, Ticket, encode_command};
use ringfort_wire::carried::reports;
use ringfort_wire::frame::clock::AHEAD_MS_MAX;
use ringfort_wire::functions::NOT_FOUND;
use ringfort_wire::monitored::ListBuilder;
use ringfort_wire::script::{EVALUATED, NO_SCRIPT, count_keys, named_slot};
use ringfort_wire::settings::MAXMEMORY;
use std::sync::Arc;

/// Units of the engine after which a script lets the worker serve others: about half a millisecond.
pub(super) const SLICE_UNITS: u32 = 16_384;
/// Most bytes of a script's error that precede the name of a limit.
const ERROR_BYTES_MAX: usize = 1024;
/// Recorded slots beyond which a script counts as having used all that its group holds.
const RECORDED_SLOTS_MAX: usize = 4096;

/// The engine's [`Host`]. It answers what it can at once, and keeps any other command for [`ProxyScriptRun::take_waiting`].
struct ScriptHost {
    client: ScriptClient,
    tags: ImpliedTags,
    /// The commands so far, if MONITOR shows them.
    monitored: Option<ListBuilder>,
    waiting: Option<Waiting>,
}

/// What a suspended script waits for.
pub(super) enum Waiting {
    /// The reply to this encoded command, which needs partitions.
    Command(Vec<u8>),
    /// The reply to this encoded [question](crate::transaction::Question).
    Question(Vec<u8>),
    /// The number of a channel's receivers, which this encoded question asks for.
    Receivers(Vec<u8>),
    /// The script has published too much.
    TooManyMessages,
}

pub(super) struct ProxyScriptRun {
    engine: Box<Engine>,
    host: ScriptHost,
    pub(super) ticket: Ticket,
    /// Whether full memory no longer refuses commands. As in Redis, a script must not stop halfway for that reason.
    pub(super) is_admitted: bool,
    /// Whether the script waits for the reply to a write.
    pub(super) is_writing: bool,
    reply: Vec<u8>,
    /// The units that [`Self::step`] has returned or [`Self::answer`] has charged.
    counted_units: u64,
    counted_bytes: usize,
    /// The script's position in its commit group, if it has one.
    member: Option<usize>,
    /// The slots that such a member has used, some repeatedly. `None` if it may have used any.
    slots: Option<Vec<Slot>>,
}

/// The result of a script.
#[derive(Default)]
pub(super) struct Ended {
    pub(super) reply: Vec<u8>,
    /// The script's messages, encoded to travel in front of a reply.
    pub(super) published: Vec<u8>,
}

impl Ended {
    pub(super) fn with_error(error: &[u8]) -> Self {
        Self { reply: error_reply(error), published: Vec::new() }
    }
}

/// Sets up the engine. The inner error is the script's reply, and ends no EXEC.
pub(super) async fn start(
    context: &mut Context,
    command: &ClientCommand<'_>,
) -> Result<Result<ProxyScriptRun, Vec<u8>>, Stop> {
    let (name, rules) = (command.spec.command, context.map.rules());
    let mut args: Vec<_> = command.args.rest().collect();
    // The last argument of a function call is the version of the libraries that this proxy knew.
    args.truncate(args.len().saturating_sub(name.is_function_call().into()));
    let [script, numkeys, rest @ ..] = &args[..] else { return Err(Stop::malformed()) };
    let count = count_keys(numkeys, rest.len()).or_else(|error| named_slot(numkeys).map(|_| 0).ok_or(error));
    let (keys, arguments) = rest.split_at(count.map_err(Stop::refused)?);
    let input =
        Input { keys, arguments, seed: context.random.next(), is_resp3: command.protocol == Protocol::Resp3 };
    let limits = Limits { units: context.limits.units.saturating_sub(context.work), ..context.limits };
    let started = match name {
        _ if name.is_function_call() => start_function(context, script, &input, limits)?,
        Command::Eval | Command::EvalRo => {
            let sha = Sha::of(script);
            let started = start_script(rules, &sha, script, &input, limits);
            if started.is_ok() {
                context.shared.bodies().keep(sha, script, context.started_us);
                context.write_in_home(&context.encode(Command::ScriptKeep, 0, &[EVALUATED, script]))?;
            }
            started
        }
        _ => match find_body(context, script).await? {
            Some((sha, body)) => start_script(rules, &sha, &body, &input, limits),
            None => Err(NO_SCRIPT.into()),
        },
    };
    let flags = started.as_ref().ok().and_then(|(_, flags)| *flags);
    let permissions = ScriptPermissions::new(command.spec.command, flags);
    let run =
        started.and_then(|(engine, _)| ProxyScriptRun::new(context, command, keys, engine, permissions));
    if run.is_ok()
        && permissions.needs_free_memory()
        && let Some(error) = refusal_of_writes(context).await?
    {
        return Ok(Err(error[1..].trim_ascii_end().to_vec()));
    }
    Ok(run)
}

/// The error that a write gets in the home, if memory is full there.
async fn refusal_of_writes(context: &mut Context) -> Result<Option<Vec<u8>>, Stop> {
    let Some(home) = context.home().filter(|_| context.map.setting_integer(MAXMEMORY) != 0) else {
        return Ok(None);
    };
    // Memory is judged before the arguments, so an MSET without any asks without touching a key.
    let probe = vec![(Context::first_hold(home), context.encode(Command::MSet, 0, &[]))];
    match context.call_all(probe, Effect::Discard).await {
        Err(Stop::Refused(refusal)) if let Some(error) = out_of_memory(&refusal) => Ok(Some(error)),
        result => result.map(|_| None),
    }
}

/// An engine that is ready to run and the declared flags, or the error that the client gets.
type Started = Result<(Box<Engine>, Option<Flags>), Vec<u8>>;

fn start_script(rules: Rules, sha: &Sha, body: &[u8], input: &Input<'_>, limits: Limits) -> Started {
    let script = Pool::local(|pool| pool.script(sha, body))?;
    let mut engine = Pool::local(|pool| pool.take(rules));
    engine.start(&script, input, limits);
    Ok((engine, script.flags()))
}

fn start_function(
    context: &Context,
    name: &[u8],
    input: &Input<'_>,
    limits: Limits,
) -> Result<Started, Stop> {
    let Some((library, function)) = context.map.functions().library_of(name) else {
        return Ok(Err(NOT_FOUND.into()));
    };
    let sha = context.shared.bodies().sha_of(library);
    let compiled = match Pool::local(|pool| pool.library(&sha, &library.code)) {
        Ok(compiled) => compiled,
        Err(error) => return Ok(Err(error)),
    };
    let mut engine = Pool::local(|pool| pool.take(context.map.rules()));
    Ok(match engine.start_function(&compiled, name, input, limits) {
        Ok(()) => Ok((engine, Some(Flags::from_bits(function.flags)))),
        Err(error) => check_limits(&engine, &error).map(|()| Err(error))?,
    })
}

/// Finds the text of the script with the SHA1 `name`. The home usually has it, and otherwise any partition may.
async fn find_body(context: &mut Context, name: &[u8]) -> Result<Option<(Sha, Arc<[u8]>)>, Stop> {
    let Some(sha) = Sha::from_hex(name) else { return Ok(None) };
    let known = context.shared.bodies().get(&sha, context.started_us);
    if let Some(body) = known {
        return Ok(Some((sha, body)));
    }
    let partitions: Vec<PartitionId> =
        context.home().into_iter().chain(context.map.partitions.iter()).collect();
    for partition in partitions {
        let read = context.encode(Command::ScriptBody, 0, &[&sha.hex()]);
        let reply = context.request(Request::ScriptBody(partition, read)).await?.concat();
        if let Some(body) = bulk_content(&reply) {
            return Ok(Some((sha, context.shared.bodies().keep(sha, body, context.started_us))));
        }
        // Without this partition's answer, NOSCRIPT could be wrong.
        if !commands::is_nil(&reply) {
            return Err(Stop::Refused(reply));
        }
    }
    Ok(None)
}

/// Ends the whole transaction if a limit of the engine has ended its run with `error`.
fn check_limits(engine: &Engine, error: &[u8]) -> Result<(), Stop> {
    let Some(exceeded) = engine.exceeded() else { return Ok(()) };
    let error = error.strip_prefix(b"-").unwrap_or(error).trim_ascii_end();
    let limit = script_client::limit_name(exceeded);
    Err(Stop::refused(script_client::nothing_changed(&error[..error.len().min(ERROR_BYTES_MAX)], limit)))
}

impl ProxyScriptRun {
    fn new(
        context: &mut Context,
        command: &ClientCommand<'_>,
        keys: &[&[u8]],
        mut engine: Box<Engine>,
        permissions: ScriptPermissions,
    ) -> Result<Self, Vec<u8>> {
        if permissions.is_refused() {
            return Err(script_client::NOT_READ_ONLY.into());
        }
        engine.set_turn_units(script_client::STEPS_PER_UNIT as u8);
        // Scripts of one turn get distinct times, because rate limiters name their requests by them.
        let (wall_us, last_us) = (context.shared.clients.wall_us(), context.shared.time_us.load(Relaxed));
        let has_returned = last_us.saturating_sub(wall_us) > 1000 * AHEAD_MS_MAX;
        let time_us = if has_returned { wall_us } else { wall_us.max(last_us + 1) };
        context.shared.time_us.store(time_us, Relaxed);
        context.script_time_us = time_us;
        let may_write = permissions.may_write();
        let mut client = ScriptClient::new(context.map.rules(), command.database(), time_us, may_write);
        if let Some(rights) = command.args.rights() {
            client.restrict(rights).map_err(|error| format!("ERR {error}"))?;
        }
        if command.wants_report() {
            client.report_reads(keys);
        }
        let host = ScriptHost {
            client,
            tags: context.map.implied_tags().clone(),
            monitored: command.is_monitored().then(|| ListBuilder::new(context.monitored_bytes_max)),
            waiting: None,
        };
        Ok(Self {
            engine,
            host,
            ticket: command.ticket,
            is_admitted: permissions.allows_oom(),
            is_writing: false,
            reply: Vec::new(),
            counted_units: 0,
            counted_bytes: 0,
            member: None,
            slots: None,
        })
    }

    pub(super) fn in_group(self, member: Option<usize>) -> Self {
        Self { member, slots: member.map(|_| Vec::new()), ..self }
    }

    /// Records the slots of a call, so that the script's messages need not wait for those of its whole group.
    pub(super) fn record_slots(&mut self, call: &ClientCommand<'_>) {
        let Some(slots) = &mut self.slots else { return };
        match call.slots {
            _ if is_about_all_keys(call) || slots.len() > RECORDED_SLOTS_MAX => self.slots = None,
            Slots::One(slot) => slots.push(slot),
            _ => slots.extend(key_slots(call)),
        }
    }

    /// The position and the slots of a member of a commit group that has published.
    pub(super) fn as_publisher(&self) -> Option<(usize, Publisher)> {
        let (member, publishes) = (self.member?, reports::Publishes::of(&self.host.client.published)?);
        let slots = self.slots.as_ref().map(|slots| slots.iter().copied().collect());
        Some((member, Publisher { publishes, slots }))
    }

    /// Runs the script up to its next call, or for one slice. Returns the units that the engine itself has used for that.
    pub(super) fn step(&mut self) -> (Step, u64) {
        let step = self.engine.step(&mut self.host, SLICE_UNITS, &mut self.reply);
        let units = self.engine.units_used().saturating_sub(self.counted_units);
        self.counted_units += units;
        (step, units)
    }

    pub(super) fn take_waiting(&mut self) -> Option<Waiting> {
        self.host.waiting.take()
    }

    pub(super) fn is_reply_used(&self) -> bool {
        self.engine.is_reply_used()
    }

    /// Updates this run's share of the memory of all runs, which was `total` bytes, and returns the new total.
    pub(super) fn count_bytes(&mut self, total: usize) -> usize {
        let bytes = self.engine.bytes_used() + self.host.client.published.len() + self.reply.len();
        total + bytes - core::mem::replace(&mut self.counted_bytes, bytes)
    }

    /// Supplies the reply that the script waits for, and charges it for the `work` of partitions.
    pub(super) fn answer(&mut self, reply: &[u8], work: u64) {
        let units = u32::try_from(work).unwrap_or(u32::MAX);
        self.counted_units += u64::from(units);
        self.engine.charge(units);
        self.engine.answer(reply);
        let is_refused = matches!(ErrorClass::of(reply), Some(ErrorClass::OutOfMemory { .. }));
        self.is_admitted |= core::mem::take(&mut self.is_writing) && !is_refused;
    }

    /// Returns the result of a script that is done, unless a limit has ended it.
    pub(super) fn end(mut self) -> Result<Ended, Stop> {
        check_limits(&self.engine, &self.reply)?;
        self.host.monitored.iter().for_each(|list| list.append_to(&mut self.reply));
        let Self { engine, host, reply, .. } = self;
        Pool::local(|pool| pool.give_back(engine));
        Ok(Ended { reply, published: host.client.published })
    }
}

/// The error for a command, given the error of a `Try` that full memory has refused from its start. `None` for any other
/// error, also for that of a `Try` that has grown beyond its limit, which ends a script even inside `pcall`.
pub(super) fn out_of_memory(refusal: &[u8]) -> Option<Vec<u8>> {
    let error = str::from_utf8(discard_cause(refusal)?).ok()?;
    (ErrorClass::of_text(error) == ErrorClass::OutOfMemory { is_undone: false })
        .then(|| error_reply(error.trim_end()))
}

impl ScriptHost {
    /// Checks a command, and executes it if it needs nothing from outside.
    fn begin(
        &mut self,
        words: &[&[u8]],
        reply: &mut ReplyWriter<'_>,
    ) -> Result<Option<Waiting>, &'static str> {
        let spec = self.client.accept(words)?;
        if spec.scope != Scope::Connection {
            self.client.record_reads(&self.tags, spec, words);
            self.client.report_flush(spec.command);
        }
        let (args, protocol, database) = (&words[1..], reply.protocol(), self.client.database);
        let encode = |args: &[&[u8]]| encode_command(spec.command, protocol, database, args);
        match spec.command {
            Command::Info | Command::PubSub => Ok(Some(Waiting::Question(encode(args)))),
            Command::Publish | Command::SPublish => {
                match self.client.execute(
                    &self.tags,
                    spec.command,
                    args,
                    &mut ReplyWriter::new(&mut Vec::new(), protocol),
                ) {
                    Err(script_client::TOO_MANY_MESSAGES) => Ok(Some(Waiting::TooManyMessages)),
                    published => published.map(|()| Some(Waiting::Receivers(encode(&args[..1])))),
                }
            }
            command if spec.scope == Scope::Connection => {
                self.client.execute(&self.tags, command, args, reply).map(|()| None)
            }
            Command::Scan if let Some(count) = self.client.read_ahead(args) => {
                Ok(Some(Waiting::Command(encode(&[args, &[b"count", count.as_bytes()]].concat()))))
            }
            Command::Sort | Command::SortRo if let Some(args) = self.client.mark_sort(args) => {
                Ok(Some(Waiting::Command(encode(&args))))
            }
            Command::LockFence => Ok(Some(Waiting::Command(encode(&[args, &[lock::IN_PLACE]].concat())))),
            _ if !is_for_scripts(spec) => Err(script_client::NOT_ALLOWED),
            // The arity admits an incomplete pair, as in `MSET a 1 b`, which could not be split.
            command => Ok(match command.spec().validate(args.iter().copied()) {
                Ok(_) => Some(Waiting::Command(encode(args))),
                Err(error) => {
                    reply.error(&error);
                    None
                }
            }),
        }
    }
}

/// Whether a script may call a command that goes to partitions.
fn is_for_scripts(spec: &CommandSpec) -> bool {
    matches!(spec.scope, Scope::Slot | Scope::Split)
        || matches!(spec.command, Command::Keys | Command::Scan | Command::DbSize | Command::RandomKey)
        || super::databases::is_flush_or_swap(spec.command)
}

impl Host for ScriptHost {
    fn call(&mut self, words: &[&[u8]], is_resp3: bool, reply: &mut Vec<u8>) -> Answered {
        let writer = &mut ReplyWriter::new(reply, if is_resp3 { Protocol::Resp3 } else { Protocol::Resp2 });
        if self.client.deny(words, writer) {
            return Answered::Now;
        }
        match self.begin(words, writer) {
            Ok(waiting) => {
                self.monitored.iter_mut().for_each(|list| list.push(self.client.database, words));
                self.waiting = waiting;
            }
            Err(error) => writer.error(error),
        }
        if self.waiting.is_some() { Answered::Later } else { Answered::Now }
    }

    fn take_units(&mut self) -> u32 {
        u32::try_from(self.client.take_judging_steps()).unwrap_or(u32::MAX)
    }

    fn may_call(&mut self, words: &[&[u8]]) -> Option<bool> {
        self.client.may_call(words)
    }

    fn log(&mut self, level: LogLevel, text: &[u8]) {
        self.client.log(level, text);
    }
}
