//! A job is the series of requests that one script command needs, sent one after the other.
//!
//! ```text
//!  first EVALSHA for a partition: Probe --not loaded there--> Find --body--> Keep (in all) --> Run --Elsewhere--> Run
//!  first EVAL that is a read:     Keep (in its own) --> Run
//!  SCRIPT LOAD:                   Check --not loaded in all--> Load
//! ```

use super::row_for;
use crate::client_command::Trailer;
use crate::clients::WorkerClients;
use crate::commands::function;
use crate::script_cache::{ScriptKey, Traits};
use crate::{Args, Host, Mode, Slots};
use core::ops::Range;
use ringfort_lua::Sha;
use ringfort_resp::{Command, CommandSpec, ErrorClass, Protocol, ReplyWriter, error_reply, reply};
use ringfort_wire::acl::Rights;
use ringfort_wire::request::put_rights;
use ringfort_wire::script::{EVALUATED, LOADED, NO_SCRIPT, elsewhere, name_slot, named_slot};

/// Most redirections of a script without KEYS to its first key. The script starts again each time, and may derive that
/// key from the clock. After that the script crosses slots, if it may.
const REDIRECTS_MAX: u8 = 3;

const NOT_BUSY: &str = "NOTBUSY No scripts in execution right now.";
const UNKILLABLE: &str = "UNKILLABLE Sorry the script may write, so every replica runs it. It ends at its budget, the setting 'script-units'.";

/// A command that owns its arguments.
#[derive(Debug)]
pub(crate) struct Request {
    pub(super) spec: &'static CommandSpec,
    pub(super) slots: Slots,
    database: u8,
    is_monitored: bool,
    may_cross_slots: bool,
    /// What ends `bytes`.
    trailer: Trailer,
    /// The protocol of the reply, if that may no longer be the connection's.
    pub(super) protocol: Option<Protocol>,
    bytes: Vec<u8>,
    ranges: Vec<Range<usize>>,
}

impl Request {
    pub(super) fn new<'a>(command: Command, slots: Slots, args: impl IntoIterator<Item = &'a [u8]>) -> Self {
        let mut bytes = Vec::new();
        let ranges = [&[][..]].into_iter().chain(args).map(|arg| {
            bytes.extend_from_slice(arg);
            bytes.len() - arg.len()..bytes.len()
        });
        Self {
            spec: command.spec(),
            slots,
            database: 0,
            is_monitored: false,
            may_cross_slots: false,
            trailer: Trailer::None,
            protocol: None,
            ranges: ranges.collect(),
            bytes,
        }
    }

    /// Copies the client's command.
    pub(super) fn copy(spec: &'static CommandSpec, slots: Slots, args: Args<'_>) -> Self {
        let Args { database, is_monitored, may_cross_slots, .. } = args;
        Self { spec, database, is_monitored, may_cross_slots, ..Self::new(spec.command, slots, args.rest()) }
    }

    /// Copies the client's FCALL, and appends the version of the functions that this process knows.
    pub(crate) fn call(spec: &'static CommandSpec, slots: Slots, args: Args<'_>, host: &dyn Host) -> Self {
        let mut call = Self::copy(spec, slots, args);
        let (start, version) = (call.bytes.len(), host.map().map_or(0, |map| map.functions().version));
        call.bytes.extend_from_slice(&version.to_le_bytes());
        call.ranges.push(start..call.bytes.len());
        call
    }

    pub(super) fn in_protocol(self, protocol: Protocol) -> Self {
        Self { protocol: Some(protocol), ..self }
    }

    /// Lets a script's commands be judged by `rights`, if there are any.
    pub(super) fn restricted(mut self, rights: Option<&Rights>) -> Self {
        if let Some(rights) = rights {
            let mut encoded = Vec::new();
            rights.encode(&mut encoded);
            self.append_rights(Some(&encoded));
        }
        self
    }

    fn append_rights(&mut self, encoded: Option<&[u8]>) {
        if let Some(encoded) = encoded {
            put_rights(&mut self.bytes, encoded);
            self.trailer = Trailer::Rights;
        }
    }

    fn replace_arg(&mut self, i: usize, arg: &[u8]) {
        // The rights must stay at the end.
        let rights = self.args().rights().map(<[u8]>::to_vec);
        self.ranges[i] = self.bytes.len()..self.bytes.len() + arg.len();
        self.bytes.extend_from_slice(arg);
        self.append_rights(rights.as_deref());
    }

    pub(crate) fn args(&self) -> Args<'_> {
        Args {
            is_monitored: self.is_monitored,
            may_cross_slots: self.may_cross_slots,
            trailer: self.trailer,
            ..Args::from_ranges(&self.bytes, &self.ranges, self.database)
        }
    }
}

/// The purpose of a job's current request.
#[derive(Debug, Clone, Copy)]
enum Stage {
    /// Asks whether the script is loaded where it will run.
    Probe(ScriptKey),
    /// Fetches the body from any partition. Holds what the probe found, because a follower may have answered the probe
    /// and is not asked now.
    Find(ScriptKey, Option<Traits>),
    /// Stores the body.
    Keep(ScriptKey, Traits),
    /// Runs the script. Holds the number of redirections so far.
    Run(u8),
    Check(Sha),
    Load(Sha),
    /// SCRIPT EXISTS, with the number of scripts asked about.
    Exists(usize),
    Flush,
    Kill,
    /// FUNCTION STATS, with the numbers of libraries and functions.
    Stats(Protocol, [usize; 2]),
}

/// What the session must do after a job's request is answered.
pub(super) enum Progress {
    /// Send the job's next request.
    Asks,
    /// Pass the partition's reply to the client.
    Passes,
    /// Send this reply to the client. It is empty for a script that is queued in MULTI.
    Answers(Vec<u8>),
}

#[derive(Debug)]
pub(crate) struct Job {
    stage: Stage,
    pub(super) request: Request,
    /// The request that the earlier ones prepare for; `None` for a script that is queued in MULTI.
    last: Option<Request>,
    /// A cache entry that was added although some partition could not be reached. It is removed if the script fails
    /// too.
    doubted: Option<ScriptKey>,
    /// The script's own line for MONITOR, which is [held](crate::dispatch::monitoring) until the job ends.
    pub(crate) monitor_line: Option<Vec<u8>>,
}

impl Job {
    fn new(stage: Stage, request: Request) -> Self {
        Self { stage, request, last: None, doubted: None, monitor_line: None }
    }

    /// Creates the job for SCRIPT LOAD, EXISTS, FLUSH or KILL, or for FUNCTION KILL.
    pub(super) fn of_script(spec: &CommandSpec, args: Args<'_>) -> Self {
        let all = Slots::None;
        match spec.short_name() {
            "load" => {
                let sha = Sha::of(args.get(2));
                Self::new(Stage::Check(sha), Request::new(Command::ScriptCount, all, [&sha.hex()[..]]))
                    .before(Request::new(Command::ScriptKeep, all, [LOADED, args.get(2)]))
            }
            "exists" => {
                let names = args.rest().skip(1).map(|name| if name.len() == 40 { name } else { &[] });
                Self::new(Stage::Exists(args.len() - 2), Request::new(Command::ScriptCount, all, names))
            }
            "flush" => Self::new(Stage::Flush, Request::new(Command::ScriptFlush, all, [])),
            _ => Self::new(
                Stage::Kill,
                Request::new(Command::ScriptKill, all, [spec.command.spec().name.as_bytes()]),
            ),
        }
    }

    /// Creates the job for FUNCTION STATS.
    pub(super) fn stats(protocol: Protocol, counts: [usize; 2]) -> Self {
        Self::new(Stage::Stats(protocol, counts), Request::new(Command::FunctionStats, Slots::None, []))
    }

    /// Makes sure that a script is loaded where it will run.
    pub(super) fn probe(name: &[u8], slots: Slots, script_key: ScriptKey) -> Self {
        Self::new(Stage::Probe(script_key), Request::new(Command::ScriptCount, slots, [name]))
    }

    /// Stores a script's body in the partition where it will run.
    pub(super) fn keep(body: &[u8], slots: Slots, script_key: ScriptKey, traits: Traits) -> Self {
        Self::new(
            Stage::Keep(script_key, traits),
            Request::new(Command::ScriptKeep, slots, [EVALUATED, body]),
        )
    }

    /// Runs a script, and follows it to the partition of its first key.
    pub(super) fn run(script: Request) -> Self {
        Self::new(Stage::Run(0), script)
    }

    pub(super) fn before(self, last: Request) -> Self {
        Self { last: Some(last), ..self }
    }

    /// Whether the job ends with a request of the client's own, unlike one for a script that is queued in MULTI.
    pub(super) fn runs_script(&self) -> bool {
        self.last.is_some() || matches!(self.stage, Stage::Run(_))
    }

    /// Approximate memory use, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.last
            .iter()
            .chain([&self.request])
            .map(|request| request.bytes.len() + size_of_val(&request.ranges[..]))
            .chain(self.monitor_line.iter().map(Vec::len))
            .sum()
    }

    /// Advances the job with the reply to its current request.
    pub(super) fn advance(&mut self, answer: &[u8], mode: Mode, clients: &WorkerClients) -> Progress {
        let is_error = answer.starts_with(b"-");
        if self.request.spec.command == Command::ScriptKeep && self.request.args().get(1) == LOADED {
            clients.all().count_loaded_script(self.request.bytes.len());
        }
        match self.stage {
            // A queued script has already been answered with QUEUED, so a failed probe must not add a reply.
            Stage::Probe(_) if is_error && self.last.is_none() => Progress::Answers(Vec::new()),
            Stage::Probe(_) | Stage::Load(_) | Stage::Exists(_) | Stage::Kill | Stage::Stats(..)
                if is_error =>
            {
                Progress::Passes
            }
            Stage::Probe(script_key) => match Traits::from_counts(&integers(answer)) {
                Some((traits, true)) => self.run_last(script_key, traits, mode, clients),
                found => {
                    let find = Request::new(Command::ScriptBody, Slots::None, self.request.args().rest());
                    self.send(Stage::Find(script_key, found.map(|(traits, _)| traits)), find)
                }
            },
            Stage::Find(script_key, probed) => match (reply::bulk_content(answer), probed) {
                (Some(body), _) => {
                    let spread = Request::new(Command::ScriptKeep, Slots::None, [LOADED, body]);
                    self.send(Stage::Keep(script_key, Traits::of(body)), spread)
                }
                (None, Some(traits)) => self.run_last(script_key, traits, mode, clients),
                (None, None) => {
                    clients
                        .scripts()
                        .forget(ScriptKey::kept(&self.request.args().get(1).to_ascii_lowercase()));
                    answers(|reply| self.last.iter().for_each(|_| reply.error(NO_SCRIPT)))
                }
            },
            // Continue even after an error, which may come from another partition. Running the script shows whether its
            // own has the body.
            Stage::Keep(script_key, traits) => {
                let is_final = matches!(ErrorClass::of(answer), Some(ErrorClass::Rejected(_)));
                self.doubted = (is_error && !is_final).then_some(script_key);
                self.run_last(script_key, traits, mode, clients)
            }
            Stage::Run(redirects) => self.follow_script(redirects, answer, clients),
            // Load even after an error, so that the partitions that are reachable get the script.
            Stage::Check(sha) => match (Traits::from_counts(&integers(answer)), self.last.take()) {
                (None | Some((_, false)), Some(load)) => self.send(Stage::Load(sha), load),
                _ => answers(|reply| reply.bulk(&sha.hex())),
            },
            Stage::Load(sha) => answers(|reply| reply.bulk(&sha.hex())),
            Stage::Exists(names) => answers(|reply| {
                let counts = integers(answer);
                reply.array(names);
                (0..names).for_each(|i| {
                    reply.integer(counts.get(1 + i * Traits::COUNTS).map_or(0, |count| count.signum()))
                });
            }),
            Stage::Stats(protocol, counts) => answers(|reply| {
                function::write_stats(
                    reply::bulk_content(answer),
                    counts,
                    &mut ReplyWriter::new(reply.buffer(), protocol),
                );
            }),
            Stage::Flush => {
                clients.all().forget_scripts();
                Progress::Passes
            }
            Stage::Kill => answers(|reply| match integers(answer)[..] {
                [(1..), _] => reply.ok(),
                [_, (1..)] => reply.error(UNKILLABLE),
                _ => reply.error(NOT_BUSY),
            }),
        }
    }

    /// Handles the reply to the script itself, which has been redirected so many times.
    fn follow_script(&mut self, redirects: u8, answer: &[u8], clients: &WorkerClients) -> Progress {
        let numkeys = self.request.args().get(2);
        let is_keyless = numkeys == b"0" || named_slot(numkeys).is_some();
        let first_slot = elsewhere(answer).filter(|_| is_keyless);
        if let Some(slot) = first_slot.filter(|_| redirects < REDIRECTS_MAX) {
            // The partition has that slot, but transactions hold some of its slots.
            if self.request.slots == Slots::One(slot) {
                self.request.replace_arg(2, name_slot(slot).as_bytes());
            }
            (self.stage, self.request.slots) = (Stage::Run(redirects + 1), Slots::One(slot));
            return Progress::Asks;
        }
        if first_slot.is_some() && self.request.may_cross_slots && self.request.slots != Slots::Many {
            self.request.replace_arg(2, b"0");
            self.request.slots = Slots::Many;
            return Progress::Asks;
        }
        if let Some(script_key) = self.doubted.filter(|_| answer.starts_with(b"-")) {
            clients.scripts().forget(script_key);
        }
        Progress::Passes
    }

    fn send(&mut self, stage: Stage, request: Request) -> Progress {
        (self.stage, self.request) = (stage, request);
        Progress::Asks
    }

    /// Records that the body is in place, and sends the script itself unless it is only queued.
    fn run_last(
        &mut self,
        script_key: ScriptKey,
        traits: Traits,
        mode: Mode,
        clients: &WorkerClients,
    ) -> Progress {
        clients.scripts().learn(script_key, traits);
        let Some(script) = self.last.take() else { return Progress::Answers(Vec::new()) };
        match row_for(script.spec, traits, mode) {
            Ok(spec) => self.send(Stage::Run(0), Request { spec, ..script }),
            Err(error) => Progress::Answers(error_reply(error)),
        }
    }
}

/// Builds a reply that is the same in both protocols.
fn answers(write: impl FnOnce(&mut ReplyWriter<'_>)) -> Progress {
    let mut reply = Vec::new();
    write(&mut ReplyWriter::new(&mut reply, Protocol::Resp2));
    Progress::Answers(reply)
}

fn integers(answer: &[u8]) -> Vec<i64> {
    reply::array_elements(answer).into_iter().flatten().map_while(reply::integer).collect()
}
