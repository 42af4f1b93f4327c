//! EVAL, EVALSHA, FCALL and SCRIPT in a session.
//!
//! A script that declares its keys, and whose partition is known to have its body, is sent like any command. So is one
//! without keys that cannot call a command. Everything else becomes a [`Job`]: a series of requests under one ticket.
//! The session decodes nothing meanwhile, so that no pipelined command overtakes a script. FCALL with keys is the
//! exception, because its job is a single request. While somebody monitors, every script is a job. So is each
//! script of a restricted user, whose rights travel with it, and each of a client that tracks keys.
//!
//! A proxy may have to send a script again as a distributed transaction, which no command may have overtaken. So there a script
//! is part of a [batch](crate::batch) under either order of its connection.
//!
//! On the node, `crates/engine/src/shard/machine/script.rs` runs the script.

mod job;
pub(crate) mod publishers;

pub(crate) use job::{Job, Request};

use crate::dispatch::distributed::can_distribute;
use crate::dispatch::{Dispatch, slots_of};
use crate::multi::transaction::Step;
use crate::script_cache::{ScriptKey, Traits};
use crate::session::{Due, NAMES_MAX, Next, Pending};
use crate::{Answer, Args, ClientCommand, Host, Mode, Session, Slots, Ticket};
use job::Progress;
use publishers::may_publish;
use ringfort_lua::{Flags, Sha};
use ringfort_resp::{Command, CommandSpec, ErrorClass};
use ringfort_ring::{ImpliedTags, unsharded_slot};
use ringfort_wire::script::{BODY_BYTES_MAX, BODY_TOO_LONG, NO_SCRIPT, count_keys};
use std::sync::LazyLock;

const NO_CLUSTER: &str = "ERR Can not run script on cluster, 'no-cluster' flag is set.";

/// The specs of EVAL, EVALSHA and FCALL marked as writes, for scripts that go through the log.
static WRITING: LazyLock<[CommandSpec; 3]> = LazyLock::new(|| {
    [Command::Eval, Command::EvalSha, Command::FCall].map(|command| {
        let mut spec = *command.spec();
        spec.is_write = true;
        spec
    })
});

/// Classifies a command that [runs Lua](Command::is_script). It counts as a write until its flags are known.
pub(crate) fn classify_run(
    mode: Mode,
    spec: &'static CommandSpec,
    args: Args<'_>,
    tags: &ImpliedTags,
) -> Dispatch {
    let checked = match (spec.command, args.get(1).len()) {
        (Command::EvalSha | Command::EvalShaRo, len) if len != 40 => Err(NO_SCRIPT),
        (Command::Eval | Command::EvalRo, len) if BODY_BYTES_MAX < len => {
            return Dispatch::error(spec, BODY_TOO_LONG);
        }
        _ => count_keys(args.get(2), args.len() - 3),
    };
    let spec = WRITING.iter().find(|writing| writing.command == spec.command).unwrap_or(spec);
    match checked.map(|_| slots_of(spec, args, tags)) {
        Err(error) => Dispatch::Fails(spec, error.to_owned()),
        Ok(Slots::Many) if mode == Mode::Node => Dispatch::CrossSlot(spec),
        Ok(slots) => Dispatch::Host(spec, slots),
    }
}

/// Classifies a subcommand of SCRIPT.
pub(crate) fn classify_script(spec: &'static CommandSpec, args: Args<'_>, host: &dyn Host) -> Dispatch {
    let is = |word: &str| args.len() == 3 && args.get(2).eq_ignore_ascii_case(word.as_bytes());
    let error = match spec.short_name() {
        "help" => return Dispatch::Connection(spec),
        "debug" if is("no") => return Dispatch::Reply(spec, b"+OK\r\n"),
        "debug" if is("yes") || is("sync") => "ERR Ringfort has no Lua debugger; use redis.log",
        "debug" => "ERR Use SCRIPT DEBUG YES/SYNC/NO",
        "flush" if 2 < args.len() && !is("sync") && !is("async") => {
            "ERR SCRIPT FLUSH only support SYNC|ASYNC option"
        }
        // Redis lacks these limits. They abort an open transaction, whose other commands must not run without this one.
        "load" if BODY_BYTES_MAX < args.get(2).len() => return Dispatch::error(spec, BODY_TOO_LONG),
        "exists" if NAMES_MAX < args.len() - 2 => {
            return Dispatch::error(spec, "ERR too many scripts; ask for at most 1024 at once");
        }
        _ if host.map().is_none() => crate::session::NO_MAP,
        _ => return Dispatch::Host(spec, Slots::None),
    };
    Dispatch::Fails(spec, error.to_owned())
}

/// Returns the spec under which a script with these traits is sent, or the error if it may not run on this port.
fn row_for(
    spec: &'static CommandSpec,
    traits: Traits,
    mode: Mode,
) -> Result<&'static CommandSpec, &'static str> {
    match traits {
        Traits { is_no_cluster: true, .. } if mode == Mode::Node => Err(NO_CLUSTER),
        Traits { is_read_only: true, .. } => Ok(spec.command.spec()),
        _ => Ok(spec),
    }
}

/// The first of the KEYS of a script command.
#[inline]
fn first_key(args: Args<'_>) -> Option<&[u8]> {
    (args.len() > 3 && args.get(2) != b"0").then(|| args.get(3))
}

/// The slots whose partition must have the body of a script with `slots`. For keys in several slots, the first one stands
/// for all, because a request about a script has no keys by which it could be split.
#[inline]
pub(crate) fn body_slots(slots: Slots, args: Args<'_>, tags: &ImpliedTags) -> Slots {
    match slots {
        Slots::Many => {
            first_key(args).map_or(Slots::None, |key| Slots::One(tags.slot_in(args.database, key)))
        }
        slots => slots,
    }
}

/// The cache key for "this script is loaded where a command with these slots runs".
#[inline]
fn loaded_key(name: &[u8], slots: Slots, host: &dyn Host) -> ScriptKey {
    let first_slot = match slots {
        Slots::One(slot) => host.map().map(|map| map.partitions.slots(map.partitions.of(slot)).0),
        Slots::None | Slots::Many => None,
    };
    ScriptKey::loaded(name, first_slot)
}

fn traits_of_function(name: &[u8], host: &dyn Host) -> Traits {
    let function = host.map().and_then(|map| map.functions().find(name));
    Traits::of_flags(Flags::from_bits(function.map_or(0, |function| function.flags)))
}

/// Marks a command if it is a script that the host can run as a distributed transaction.
#[inline]
pub(crate) fn mark<'a>(spec: &CommandSpec, args: Args<'a>, host: &dyn Host) -> Args<'a> {
    let may_cross_slots =
        spec.command.is_script() && unsharded_slot(args.database).is_none() && can_distribute(host);
    Args { may_cross_slots, ..args }
}

impl Session {
    /// Dispatches the command at `start`, which runs a script or is SCRIPT, FUNCTION KILL or FUNCTION STATS.
    pub(crate) fn script(
        &mut self,
        spec: &'static CommandSpec,
        slots: Slots,
        start: usize,
        host: &dyn Host,
    ) -> Option<Next> {
        let args = self.input.args(start, self.connection.database);
        if !spec.command.is_script() {
            let job = match spec.short_name() {
                "stats" => Job::stats(self.protocol(), super::function::counts(host)),
                _ => Job::of_script(spec, args),
            };
            return Some(self.start_job(Box::new(job), spec, start));
        }
        let line = self.connection.monitor_line(spec, args);
        let args = Args { is_monitored: line.is_some(), ..mark(spec, args, host) };
        if self.mode == Mode::Proxy {
            self.batch.require();
        }
        let rights = self.connection.rights.as_deref();
        let tags = &self.connection.tags;
        let (job, is_awaited) = match self.prepare(spec, body_slots(slots, args, tags), args, host) {
            Err(job) => (job.before(Request::copy(spec, slots, args).restricted(rights)), true),
            Ok(traits) => {
                let spec = match row_for(spec, traits, self.mode) {
                    Ok(spec) => spec,
                    Err(error) => {
                        self.refuse(Some(spec), error);
                        return None;
                    }
                };
                // A script without KEYS may still touch a key, and must then be sent again to that key's partition.
                let is_awaited = line.is_some() || slots == Slots::None && traits.may_call;
                if self.mode == Mode::Node && may_publish(spec, args, traits, host) {
                    self.publishers.add(Ticket(self.replies.last_ticket().0.wrapping_add(1)), slots);
                }
                let request = match spec.command.is_function_call() {
                    true => Request::call(spec, slots, args, host),
                    false if is_awaited || rights.is_some() || self.connection.is_tracking() => {
                        Request::copy(spec, slots, args)
                    }
                    false if args.may_cross_slots => return Some(Next::Script(spec, slots)),
                    false => return Some(Next::Decoded(spec, slots)),
                };
                (Job::run(request.restricted(rights).in_protocol(self.protocol())), is_awaited)
            }
        };
        let mut job = Box::new(job);
        job.monitor_line = line;
        let next = self.start_job(job, spec, start);
        // The script is a single request, or a step of a batch, so decoding may continue.
        if !is_awaited {
            self.awaited.cancel();
        }
        Some(next)
    }

    /// If the command just queued runs or loads a script, makes sure that EXEC will find its body.
    pub(crate) fn prepare_queued(
        &mut self,
        spec: &'static CommandSpec,
        start: usize,
        host: &dyn Host,
    ) -> Option<Next> {
        let multi = self.multi.transaction().filter(|multi| !multi.is_aborted)?;
        let args = self.input.args(start, multi.database);
        if !spec.command.is_script() {
            let (_, Step::Loaded(_)) = multi.steps.last()? else { return None };
            return Some(self.start_job(Box::new(Job::of_script(spec, args)), spec, start));
        }
        let slots = match classify_run(self.mode, spec, args, &self.connection.tags) {
            // A script without keys runs in the slot of its transaction's first key.
            Dispatch::Host(_, Slots::None) => multi.first_slot(),
            Dispatch::Host(_, slots) => body_slots(slots, args, &self.connection.tags),
            _ => return None,
        };
        let prepared = self.prepare(spec, slots, args, host);
        let may_publish = self.mode == Mode::Node
            && prepared.as_ref().map_or(true, |traits| may_publish(spec, args, *traits, host));
        let is_distributed = multi.slots() == Slots::Many;
        self.multi.transaction_mut()?.may_script_publish |= may_publish;
        let mut job = prepared.err()?;
        // The EVAL that brings the script may run in another partition.
        if matches!(spec.command, Command::EvalSha | Command::EvalShaRo)
            && is_distributed
            && let Some(body) = self.multi.transaction_mut()?.evaluated_body(args.get(1))
        {
            *job = Job::keep(body, slots, loaded_key(args.get(1), slots, host), Traits::of(body));
        }
        Some(self.start_job(job, spec, start))
    }

    /// Returns the script's traits if it can be sent now, or else the job that must run first.
    fn prepare(
        &self,
        spec: &CommandSpec,
        slots: Slots,
        args: Args<'_>,
        host: &dyn Host,
    ) -> Result<Traits, Box<Job>> {
        let (script, mut known) = (args.get(1), self.connection.clients.scripts());
        match spec.command {
            Command::EvalSha | Command::EvalShaRo => {
                known.expire(self.connection.clients.now_us(), || host.scripts()[1]);
                let script_key = loaded_key(script, slots, host);
                known.get(script_key).ok_or_else(|| Box::new(Job::probe(script, slots, script_key)))
            }
            Command::Eval | Command::EvalRo => {
                let traits =
                    if slots == Slots::None { Traits::of(script) } else { Traits::of_shebang(script) };
                if spec.is_write && !traits.is_read_only {
                    return Ok(traits);
                }
                // A read bypasses the log and so stores no body for a later EVALSHA. Store it separately, once.
                let script_key = ScriptKey::kept(&Sha::of(script).hex());
                known
                    .get(script_key)
                    .map(|_| traits)
                    .ok_or_else(|| Box::new(Job::keep(script, slots, script_key, traits)))
            }
            _ => Ok(traits_of_function(script, host)),
        }
    }

    /// Returns the traits of the script, SHA1 or function that `command` runs. `None` for a SHA1 that needs a
    /// [probe](Session::start_probe).
    pub(crate) fn known_traits(
        &self,
        command: Command,
        script: &[u8],
        slots: Slots,
        host: &dyn Host,
    ) -> Option<Traits> {
        match command {
            Command::Eval | Command::EvalRo => Some(Traits::of_shebang(script)),
            // The traits follow from the text, so it does not matter where they were learned.
            Command::EvalSha | Command::EvalShaRo => [slots, Slots::None]
                .into_iter()
                .find_map(|slots| self.connection.clients.scripts().get(loaded_key(script, slots, host))),
            _ => Some(traits_of_function(script, host)),
        }
    }

    /// Starts a job that learns the traits of the EVALSHA at `start`, and gives the client no reply.
    pub(crate) fn start_probe(&mut self, spec: &'static CommandSpec, start: usize, host: &dyn Host) -> Next {
        let args = self.input.args(start, self.database());
        let tags = &self.connection.tags;
        let (name, slots) = (args.get(1), body_slots(slots_of(spec, args, tags), args, tags));
        self.start_job(Box::new(Job::probe(name, slots, loaded_key(name, slots, host))), spec, start)
    }

    fn start_job(&mut self, job: Box<Job>, spec: &'static CommandSpec, start: usize) -> Next {
        let ticket = self.expect(spec, start);
        self.awaited.begin(ticket);
        self.keep_job(ticket, job);
        Next::Exec(ticket)
    }

    fn keep_job(&mut self, ticket: Ticket, job: Box<Job>) {
        self.executing_bytes += job.bytes();
        self.pending.insert(ticket, Pending::Script(job));
    }

    /// Drops the job of a script that the host has not had yet, so that the script can be refused. Returns `false` if the job
    /// only prepares a script, and must go on.
    pub(crate) fn cancel_job(&mut self, ticket: Ticket) -> bool {
        let Some(Pending::Script(job)) = self.pending.get(&ticket) else { return true };
        let is_cancelled = job.runs_script();
        if is_cancelled {
            self.executing_bytes -= job.bytes();
            self.pending.remove(&ticket);
        }
        is_cancelled
    }

    /// Builds the host's command for a pending job's current request.
    pub(crate) fn job_command(&self, ticket: Ticket) -> Option<ClientCommand<'_>> {
        let Pending::Script(job) = self.pending.get(&ticket)? else { return None };
        let request = &job.request;
        let wants_report = self.connection.tracks_script(ticket) && request.spec.command.is_script();
        let command =
            self.client_command(ticket, request.spec, request.slots, Args { wants_report, ..request.args() });
        Some(ClientCommand { protocol: request.protocol.unwrap_or(command.protocol), ..command })
    }

    /// Handles the reply to a job's request.
    pub(crate) fn answer_job(&mut self, ticket: Ticket, mut job: Box<Job>, answer: Answer<'_>) {
        self.executing_bytes -= job.bytes();
        let mut progress = job.advance(&answer.bytes(), self.mode, &self.connection.clients);
        // A queued SCRIPT LOAD has been answered with QUEUED, and EXEC needs its reply.
        if let Some((_, Step::Loaded(kept))) =
            self.multi.transaction_mut().and_then(|multi| multi.steps.last_mut())
            && self.replies.asked(ticket).is_some_and(|asked| asked.spec.name == "script|load")
            && !matches!(progress, Progress::Asks)
        {
            *kept =
                if let Progress::Answers(reply) = progress { reply.into() } else { answer.bytes().into() };
            progress = Progress::Answers(Vec::new());
        }
        let reply = match progress {
            Progress::Asks => {
                self.due = Some(Due::Again(ticket));
                return self.keep_job(ticket, job);
            }
            Progress::Passes => {
                return match job.monitor_line {
                    Some(line) => self.answer(ticket, self.connection.show_script(line, &answer.bytes())),
                    None => self.answer_with(ticket, answer),
                };
            }
            Progress::Answers(reply) => {
                self.connection.ask_in_place_of(&self.replies, ticket, &reply).unwrap_or(reply)
            }
        };
        if let Some(line) = job.monitor_line {
            self.connection.show([line]);
        }
        self.awaited.end(ticket);
        let is_next = self.replies.is_next(ticket);
        // An empty reply ends a job that only prepares a script, which is answered elsewhere. Nothing is counted.
        if let Some(asked) = self.replies.answer(ticket, Answer::Copied(&reply))
            && !reply.is_empty()
        {
            self.answered(ticket, &asked, reply.strip_prefix(b"-"), reply.len(), is_next);
        }
    }

    /// Clears the script caches if a partition's error is NOSCRIPT, which shows that scripts were evicted, or flushed
    /// through another process.
    #[inline]
    pub(crate) fn notice_flush(&self, error: Option<&[u8]>) {
        if error.is_some_and(|error| ErrorClass::of_text(error) == ErrorClass::NoScript) {
            self.connection.clients.all().forget_scripts();
        }
    }
}
