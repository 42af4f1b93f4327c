//! Parses blocking commands into a [`Wait`] for the [hub](crate::hub).
//!
//! A malformed command is handed to the host unchanged, because the store knows Redis's error for it.

use crate::clients::Clients;
use crate::connection::integer;
use crate::dispatch::distributed::needs_keys_together;
use crate::session::Next;
use crate::session::hub_ops::HubOp;
use crate::{Args, Host, Session, Slots, encode_command};
use core::ops::Range;
use ringfort_resp::commands::is_option;
use ringfort_resp::lock::AcquireArgs;
use ringfort_resp::{Command, CommandSpec, Protocol, parse_i64, timeout};
use ringfort_ring::{PartitionId, Slot};
use ringfort_wire::acl::{Denial, Rights};
use ringfort_wire::hub::{FREE_LOCK, LEFT_END, RIGHT_END, SYNCED_LOG, WaitKind, encode_group_wait};
use ringfort_wire::request::CommandBody;
use std::borrow::Cow;

/// The longest wait of a WAITAOF that only asks whether its writes are synced: the period of the syncs that nobody asks for.
const SYNC_COUNT_MS: i64 = 1000;

/// Most keys of a blocking command.
const WAIT_KEYS_MAX: usize = 4096;
/// Most bytes of a blocking command's arguments. BLMOVE needs room for two of the longest keys.
const WAIT_BYTES_MAX: usize = 4 << 20;

/// What a blocking command waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Goal {
    /// Elements to pop. Holds the command that would put them back.
    Pop(Command),
    /// LOCK.ACQUIRE with WAIT.
    Lock,
    Move,
    Read,
    /// XREADGROUP. `name_at` is the index of the group's name among the arguments.
    ReadGroup {
        name_at: usize,
        claim_idle_ms: Option<u64>,
    },
    /// WAIT for `wanted` followers. `sure` of them hold every committed write anyway.
    Followers {
        wanted: u16,
        sure: u16,
    },
    /// WAITAOF, for writes that only a leader has acknowledged. Holds its reply once they are committed.
    Disks([i64; 2]),
    /// WAITAOF in `buffered` mode, until every leader has synced its log.
    Sync,
    /// SAVE, until the save with this number has ended; or BGSAVE, until that save has its cut.
    Save {
        number: u64,
        is_background: bool,
    },
}

impl Goal {
    /// Whether the command first waits until its connection's writes are committed.
    pub(crate) fn awaits_commits(self) -> bool {
        matches!(self, Self::Followers { .. } | Self::Disks(_) | Self::Sync)
    }

    /// Whether a claim is taken back if its client no longer waits.
    pub(crate) fn has_put_back(self) -> bool {
        matches!(self, Self::Pop(_) | Self::Lock)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Timeout {
    /// Does not block: XREAD or XREADGROUP without BLOCK. The hub gets it only if its streams are in several slots.
    AtOnce,
    Ms(u64),
    Never,
}

impl Timeout {
    fn of_ms(ms: i64) -> Option<Self> {
        u64::try_from(ms).ok().map(|ms| if ms == 0 { Self::Never } else { Self::Ms(ms) })
    }
}

/// A parsed blocking command: its goal, the range of its keys among the arguments, and its timeout.
type Shape = (Goal, Range<usize>, Timeout);

#[derive(Debug)]
pub(crate) struct Wait {
    command: Command,
    pub(crate) goal: Goal,
    pub(crate) timeout: Timeout,
    pub(crate) protocol: Protocol,
    pub(crate) database: u8,
    pub(crate) is_tls: bool,
    is_no_touch: bool,
    /// Whether a claim of all the command's keys is a distributed transaction.
    pub(crate) is_distributed: bool,
    /// The slot of each key. For WAIT, one slot of each partition.
    pub(crate) slots: Vec<Slot>,
    /// The arguments, without the command's name.
    args: Vec<Box<[u8]>>,
    keys: Range<usize>,
}

impl Wait {
    pub(crate) fn need(&self) -> WaitKind {
        match self.goal {
            Goal::Pop(Command::ZAdd) => WaitKind::SortedSet,
            Goal::Pop(_) | Goal::Move | Goal::Lock => WaitKind::List,
            Goal::Read => WaitKind::Stream,
            Goal::ReadGroup { .. } => WaitKind::Group,
            Goal::Followers { .. } | Goal::Disks(_) | Goal::Sync | Goal::Save { .. } => WaitKind::Followers,
        }
    }

    pub(crate) fn is_of_streams(&self) -> bool {
        matches!(self.goal, Goal::Read | Goal::ReadGroup { .. })
    }

    pub(crate) fn key(&self, i: usize) -> &[u8] {
        self.args[self.keys.clone()].get(i).map_or(&[], |key| key)
    }

    /// Returns the consumer group, or the owner that waits for a lock.
    pub(crate) fn group(&self) -> &[u8] {
        match self.goal {
            Goal::ReadGroup { name_at, .. } => &self.args[name_at],
            Goal::Lock => &self.args[1],
            _ => &[],
        }
    }

    /// Returns the ID after which stream `i` is read, the end of a list, or the mark of a wait for a lock.
    fn after(&self, i: usize) -> &[u8] {
        match self.goal {
            Goal::Read | Goal::ReadGroup { .. } => &self.args[self.keys.end + i],
            Goal::Pop(Command::LPush) => LEFT_END,
            Goal::Move if self.command == Command::BLMove && is_option(&self.args[2], "left") => LEFT_END,
            Goal::Pop(Command::RPush) | Goal::Move => RIGHT_END,
            Goal::Lock => FREE_LOCK,
            Goal::Sync => SYNCED_LOG,
            _ => &[],
        }
    }

    /// Returns the `after` of the wait entry for key `i`.
    pub(crate) fn entry_after(&self, i: usize) -> Cow<'_, [u8]> {
        match self.goal {
            Goal::ReadGroup { claim_idle_ms, .. } => encode_group_wait(self.after(i), claim_idle_ms).into(),
            _ => self.after(i).into(),
        }
    }

    /// Replaces a stream's `$` with the ID that it stands for, so that no later entry is missed.
    pub(crate) fn fix_after(&mut self, i: usize, id: &[u8]) {
        if self.goal == Goal::Read && !id.is_empty() {
            self.args[self.keys.end + i] = id.into();
        }
    }

    /// Judges the whole command by `rights`.
    pub(crate) fn judge(&self, rights: &Rights) -> Result<(), Denial> {
        let arg = |i: usize| i.checked_sub(1).map_or(&[][..], |i| &*self.args[i]);
        rights.judge(self.command.spec(), 1 + self.args.len(), &arg, &mut 0)
    }

    pub(crate) fn args_bytes(&self) -> usize {
        self.args.iter().map(|arg| size_of_val(arg) + arg.len()).sum()
    }

    /// Whether the command's claims may use a key that is reserved for blocked clients.
    pub(crate) fn may_use_reserved_keys(&self) -> bool {
        self.goal != Goal::Lock && self.timeout != Timeout::AtOnce
    }

    /// Encodes the command with only these keys. A partition executes it without blocking.
    pub(crate) fn claim(&self, keys: Range<usize>) -> Vec<u8> {
        let mut args: Vec<&[u8]> = self.args[..self.keys.start].iter().map(|arg| &**arg).collect();
        if matches!(self.command, Command::BLMPop | Command::BZMPop) {
            // Adjust `numkeys`: a pop claims one key at a time.
            args[1] = b"1";
        }
        args.extend(keys.clone().map(|i| self.key(i)));
        match self.is_of_streams() {
            true => args.extend(keys.map(|i| self.after(i))),
            false => args.extend(self.args[self.keys.end..].iter().map(|arg| &**arg)),
        }
        let mut body = encode_command(self.command, self.protocol, self.database, &args);
        if self.is_no_touch {
            CommandBody::mark_no_touch(&mut body);
        }
        body
    }
}

impl Session {
    /// Hands the blocking command at `start` to the hub, or returns it for the host if a partition can answer it at
    /// once.
    pub(crate) fn wait_for_keys(
        &mut self,
        spec: &'static CommandSpec,
        slots: Slots,
        start: usize,
        host: &dyn Host,
    ) -> Option<Next> {
        let database = self.connection.database;
        let args = self.input.args(start, database);
        let rest: Vec<&[u8]> = args.rest().collect();
        let shape = shape(spec.command, &rest, self.connection.clients.wall_us() / 1000);
        if shape.is_none() && is_pop_at_time_zero(spec.command, &rest) {
            // A partition with an earlier clock would execute the pop, and answer in the form that is meant for a hub.
            self.refuse(Some(spec), timeout::TimeoutError::OutOfRange.text());
            return None;
        }
        // XREAD reads all its streams at one moment.
        let is_atomic_read = spec.command == Command::XRead && shape.is_some() && host.is_multikey_atomic();
        let is_distributed = slots == Slots::Many && (is_atomic_read || needs_keys_together(spec.command));
        if is_distributed && shape.as_ref().is_none_or(|(.., timeout)| *timeout == Timeout::AtOnce) {
            self.batch.require();
            return Some(Next::Decoded(spec, Slots::Many));
        }
        let Some(shape) = shape.filter(|(.., timeout)| *timeout != Timeout::AtOnce || slots == Slots::Many)
        else {
            // The command is malformed, or has one slot and does not wait. The first key's partition answers it.
            let first_slot = args.keys(spec).next().map(|key| self.connection.tags.slot_in(database, key));
            return Some(Next::Decoded(spec, first_slot.map_or(slots, Slots::One)));
        };
        let keys = &rest[shape.1.clone()];
        if WAIT_KEYS_MAX < keys.len() || WAIT_BYTES_MAX < args.body_bytes() {
            let error =
                format!("ERR this command takes at most {WAIT_KEYS_MAX} keys and {WAIT_BYTES_MAX} bytes");
            self.refuse(Some(spec), &error);
        } else {
            let slots = keys.iter().map(|key| self.connection.tags.slot_in(database, key)).collect();
            let wait = Wait { is_distributed, ..self.new_wait(spec, start, shape, slots) };
            self.start_wait(spec, start, wait);
        }
        None
    }

    /// Executes WAIT or WAITAOF. They block for writes that only a leader has acknowledged. A majority holds all others,
    /// so otherwise only a WAIT for more replicas blocks, or a WAITAOF for a sync.
    pub(crate) fn wait_for_followers(&mut self, spec: &'static CommandSpec, start: usize, host: &dyn Host) {
        match self.wait_of(spec, self.input.args(start, 0), host) {
            Some((shape, slots)) => self.start_wait(spec, start, self.new_wait(spec, start, shape, slots)),
            None => self.execute(spec, start, host),
        }
    }

    /// What a WAIT or WAITAOF blocks for; `None` if it is answered at once.
    pub(crate) fn wait_of(
        &self,
        spec: &CommandSpec,
        args: Args<'_>,
        host: &dyn Host,
    ) -> Option<(Shape, Vec<Slot>)> {
        let clients = self.connection.clients.all();
        let for_commits =
            || self.connection.acknowledgement.has_marked().then(|| commits(spec, args, host, clients))?;
        let for_more =
            if spec.command == Command::Wait { followers(args, host) } else { sync(args, host, clients) };
        let for_count = || (spec.command == Command::WaitAof).then(|| sync_count(args, host, clients))?;
        for_more.or_else(for_commits).or_else(for_count)
    }

    /// Has the SAVE or BGSAVE at `start` wait for a [`Goal::Save`]. Its client does not count as blocked.
    pub(crate) fn wait_for_save(&mut self, spec: &'static CommandSpec, start: usize, goal: Goal) {
        let wait = self.new_wait(spec, start, (goal, 0..0, Timeout::AtOnce), Vec::new());
        self.start_wait(spec, start, wait);
    }

    fn new_wait(
        &self,
        spec: &CommandSpec,
        start: usize,
        (goal, keys, timeout): Shape,
        slots: Vec<Slot>,
    ) -> Wait {
        Wait {
            command: spec.command,
            goal,
            timeout,
            protocol: self.protocol(),
            database: self.connection.database,
            is_tls: self.is_tls(),
            is_no_touch: self.connection.is_no_touch(),
            is_distributed: false,
            slots,
            args: self.input.args(start, 0).rest().map(Box::from).collect(),
            keys,
        }
    }

    fn start_wait(&mut self, spec: &'static CommandSpec, start: usize, wait: Wait) {
        let (ticket, timeout) = (self.expect(spec, start), wait.timeout);
        self.add_hub_op(ticket, HubOp::Wait(Box::new(wait)));
        if timeout != Timeout::AtOnce {
            self.block(ticket);
        }
    }
}

/// Parses a WAIT or WAITAOF that needs no more than a majority. Returns `None` if it is malformed.
fn commits(
    spec: &CommandSpec,
    args: Args<'_>,
    host: &dyn Host,
    clients: &Clients,
) -> Option<(Shape, Vec<Slot>)> {
    let numbers: Vec<i64> = args.rest().map(integer).collect::<Option<_>>()?;
    let (ms, counts) = numbers.split_last()?;
    let timeout = Timeout::of_ms(*ms)?;
    let sure = host.map()?.sure_followers();
    let goal = match spec.command {
        Command::Wait => Goal::Followers { wanted: sure, sure },
        _ => Goal::Disks(super::server::wait_aof(args, host, clients).ok()?),
    };
    // As in Redis, a client that asks for no replica only learns the present count.
    let timeout = if counts.iter().all(|count| *count <= 0) { Timeout::AtOnce } else { timeout };
    Some(((goal, 0..0, timeout), Vec::new()))
}

/// Parses a WAITAOF that must wait for a sync in every partition; returns `None` for any other.
fn sync(args: Args<'_>, host: &dyn Host, clients: &Clients) -> Option<(Shape, Vec<Slot>)> {
    let [local, _] = super::server::wait_aof(args, host, clients).ok()?;
    let timeout = Timeout::of_ms(integer(args.get(3))?).filter(|_| integer(args.get(1)) > Some(local))?;
    sync_everywhere(host, timeout)
}

/// Parses a WAITAOF that asks for no local disk, and whose count only the leaders know; returns `None` for any other.
///
/// Sessions do not record their last write, so while other clients write, the leaders would never find everything
/// synced. They sync instead, and the count is 0 only if that takes too long.
fn sync_count(args: Args<'_>, host: &dyn Host, clients: &Clients) -> Option<(Shape, Vec<Slot>)> {
    let [local, _] = super::server::wait_aof(args, host, clients).ok()?;
    let asked_ms = integer(args.get(3)).filter(|ms| *ms > 0).unwrap_or(SYNC_COUNT_MS);
    let timeout = Timeout::of_ms(asked_ms.min(SYNC_COUNT_MS))?;
    (local == 0 && super::server::can_wait_for_sync(host, clients)).then(|| sync_everywhere(host, timeout))?
}

fn sync_everywhere(host: &dyn Host, timeout: Timeout) -> Option<(Shape, Vec<Slot>)> {
    let partitions = host.map()?.partitions;
    Some(((Goal::Sync, 0..0, timeout), partitions.iter().map(|p| partitions.slots(p).0).collect()))
}

/// Parses a WAIT for more followers than a majority needs; returns `None` for any other. Sessions do not record where they have written, so it
/// covers every partition that this port serves.
fn followers(args: Args<'_>, host: &dyn Host) -> Option<(Shape, Vec<Slot>)> {
    let map = host.map()?;
    let replicas = i64::from(map.replicas);
    let (wanted, sure) = (u16::try_from(integer(args.get(1))?.min(replicas - 1)).ok()?, map.sure_followers());
    let timeout = Timeout::of_ms(integer(args.get(2))?).filter(|_| sure < wanted)?;
    let is_served = |p: &PartitionId| host.my_node().is_none_or(|me| host.leader_of(*p) == Some(me));
    let served = (0..map.partitions.get()).map(PartitionId).filter(is_served);
    Some((
        (Goal::Followers { wanted, sure }, 0..0, timeout),
        served.map(|p| map.partitions.slots(p).0).collect(),
    ))
}

/// Parses the arguments of a blocking command. Returns `None` if they are malformed.
fn shape(command: Command, args: &[&[u8]], now_ms: u64) -> Option<Shape> {
    let last = args.len().checked_sub(1)?;
    let (goal, keys, timeout) = match command {
        Command::BLPop => (Goal::Pop(Command::LPush), 0..last, args[last]),
        Command::BRPop => (Goal::Pop(Command::RPush), 0..last, args[last]),
        Command::BZPopMin | Command::BZPopMax => (Goal::Pop(Command::ZAdd), 0..last, args[last]),
        Command::BLMove | Command::BRPopLPush => {
            args.get(2..last)?.iter().try_for_each(|end| push_at(end).map(drop))?;
            (Goal::Move, 0..1, args[last])
        }
        Command::BLMPop | Command::BZMPop => {
            let positive = |number: &[u8]| usize::try_from(parse_i64(number)?).ok().filter(|n| *n != 0);
            let keys = 2..positive(args.get(1)?)?.checked_add(2)?;
            let end = match *args.get(keys.end..)? {
                [end] => end,
                [end, option, count] if is_option(option, "count") && positive(count).is_some() => end,
                _ => return None,
            };
            let push = match command {
                Command::BLMPop => push_at(end),
                _ => (is_option(end, "min") || is_option(end, "max")).then_some(Command::ZAdd),
            };
            (Goal::Pop(push?), keys, args[0])
        }
        Command::LockAcquire => {
            let timeout = match AcquireArgs::parse(args, now_ms).ok()?.wait_ms {
                None => Timeout::AtOnce,
                Some(0) => Timeout::Never,
                Some(ms) => Timeout::Ms(ms),
            };
            return Some((Goal::Lock, 0..1, timeout));
        }
        Command::XRead | Command::XReadGroup => {
            return shape_of_streams(command == Command::XReadGroup, args, now_ms);
        }
        _ => return None,
    };
    Some((goal, keys, timeout::parse_seconds(timeout, now_ms).ok()?.map_or(Timeout::Never, Timeout::Ms)))
}

/// Whether the arguments are those of a valid pop at the Unix time 0, which allows the longest timeout.
fn is_pop_at_time_zero(command: Command, args: &[&[u8]]) -> bool {
    matches!(shape(command, args, 0), Some((Goal::Pop(_), ..)))
}

fn push_at(end: &[u8]) -> Option<Command> {
    if is_option(end, "left") {
        Some(Command::LPush)
    } else {
        is_option(end, "right").then_some(Command::RPush)
    }
}

fn shape_of_streams(has_group: bool, args: &[&[u8]], now_ms: u64) -> Option<Shape> {
    let (mut at, mut timeout) = (0, Timeout::AtOnce);
    let (mut name_at, mut claim_idle_ms) = (None, None);
    loop {
        at += match &args[at..] {
            [name, ms, ..] if is_option(name, "block") => {
                timeout =
                    Timeout::of_ms(parse_i64(ms).filter(|ms| ms.checked_add_unsigned(now_ms).is_some())?)?;
                2
            }
            [name, count, ..] if is_option(name, "count") && parse_i64(count).is_some() => 2,
            [name, _, _, ..] if is_option(name, "group") && has_group => {
                name_at = Some(at + 1);
                3
            }
            [name, ms, ..] if is_option(name, "claim") && has_group => {
                claim_idle_ms = Some(parse_i64(ms)?.try_into().ok()?);
                2
            }
            [name, ..] if is_option(name, "noack") && has_group => 1,
            [name, rest @ ..]
                if is_option(name, "streams") && !rest.is_empty() && rest.len().is_multiple_of(2) =>
            {
                let goal =
                    if has_group { Goal::ReadGroup { name_at: name_at?, claim_idle_ms } } else { Goal::Read };
                return Some((goal, at + 1..at + 1 + rest.len() / 2, timeout));
            }
            _ => return None,
        };
    }
}
