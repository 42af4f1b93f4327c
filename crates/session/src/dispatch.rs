//! Classifies a decoded command: checks it, and decides which part of the system answers it.
//!
//! Nothing is executed here. `Session::dispatch_classified` acts on the resulting [`Dispatch`].

pub(crate) mod cross_slot;
pub(crate) mod distributed;
pub(crate) mod monitoring;
mod paused;

use crate::clients::Clients;
use crate::commands::{
    acl, backup, cluster, config, feed, function, import, info, partition, script, transfer,
};
use crate::connection::{Connection, integer};
use crate::session::NO_MAP;
use crate::standalone::ServerCommand;
use crate::{Args, Host, Mode, Slots};
use ringfort_resp::commands::unknown_command_error;
use ringfort_resp::scan::check_cursor;
use ringfort_resp::{Command, CommandSpec, ScanArgs, Scope};
use ringfort_ring::{ImpliedTags, SLOTS, Slot, UNSHARDED_DATABASES, unsharded_slot};
use ringfort_wire::MetaChange;

/// The error of a node's own port for keys in several slots, as in Redis Cluster.
pub(crate) const CROSSSLOT: &str = "CROSSSLOT Keys in request don't hash to the same slot";

/// The slot that a SCAN is sent to when its cursor is past the last slot.
const LAST_SLOT: Slot = Slot(SLOTS - 1);

/// How a command is to be answered.
pub(crate) enum Dispatch {
    /// The host sends it to the partitions of these slots.
    Host(&'static CommandSpec, Slots),
    /// It needs no partition: the connection or the hub executes it.
    Connection(&'static CommandSpec),
    /// MULTI, EXEC, DISCARD or UNWATCH, which the session executes.
    Transaction(&'static CommandSpec),
    /// A change that the meta group must commit.
    MetaRequest(&'static CommandSpec, MetaChange),
    /// The reply is this constant.
    Reply(&'static CommandSpec, &'static [u8]),
    /// The keys are in several slots, which a node's own port refuses.
    CrossSlot(&'static CommandSpec),
    /// Fails with an error that Redis finds only during execution, so it does not abort a transaction.
    Fails(&'static CommandSpec, String),
    /// Rejected with this error, which also aborts an open transaction. The spec is `None` for an unknown command.
    Error(Option<&'static CommandSpec>, String),
    /// An HTTP request, whose body may hold commands sent by a web page. As in Redis, the client is disconnected.
    Http,
    /// Protected mode refuses this client.
    Denied,
    /// A command of a standalone server, from a client that may send it.
    Server(ServerCommand),
}

impl Dispatch {
    /// Rejects a known command.
    pub(crate) fn error(spec: &'static CommandSpec, text: impl Into<String>) -> Self {
        Self::Error(Some(spec), text.into())
    }
    /// Returns the command's spec, unless the command is refused.
    pub(crate) fn executes(&self) -> Option<&'static CommandSpec> {
        match self {
            Self::Host(spec, _)
            | Self::MetaRequest(spec, _)
            | Self::Reply(spec, _)
            | Self::Connection(spec)
            | Self::Transaction(spec) => Some(spec),
            Self::CrossSlot(_)
            | Self::Fails(..)
            | Self::Error(..)
            | Self::Http
            | Self::Denied
            | Self::Server(_) => None,
        }
    }

    /// Like [`Dispatch::executes`], but includes the failing commands that MULTI passes on to its queue.
    pub(crate) fn accepted(&self) -> Option<&'static CommandSpec> {
        match self {
            Self::CrossSlot(spec) | Self::Fails(spec, _) => Some(spec),
            _ => self.executes(),
        }
    }
}

/// The first word of an HTTP request that may have a body, and of the header that each request has.
const HTTP_WORDS: [&[u8]; 2] = [b"POST", b"Host:"];

/// Decides how a command is answered. The order of the checks determines which error a client sees.
pub(crate) fn classify(mode: Mode, args: Args<'_>, connection: &mut Connection, host: &dyn Host) -> Dispatch {
    if connection.is_denied(host) {
        return Dispatch::Denied;
    }
    let name = args.get(0);
    if connection.clients.all().is_disabled(name) {
        return Dispatch::Error(
            None,
            format!("ERR unknown command '{}': rename-command has turned it off", name.escape_ascii()),
        );
    }
    let Some(spec) = connection.look_up(name) else {
        if let Some(dispatch) = connection.classify_standalone(args, host) {
            return dispatch;
        }
        return match HTTP_WORDS.iter().any(|word| word.eq_ignore_ascii_case(name)) {
            true => Dispatch::Http,
            false => Dispatch::Error(None, unknown_command_error(name, args.rest())),
        };
    };
    let (spec, late_error) = match spec.validate(args.rest()) {
        Ok(spec) => (spec, None),
        // The arity is right but a pair is incomplete, as in `MSET a 1 b`. Redis finds that only during execution.
        Err(error) if spec.subcommands.is_empty() && spec.is_arity_ok(args.len()) => (spec, Some(error)),
        Err(error) => return Dispatch::error(spec, error),
    };
    // As in Redis, an unknown command or a wrong arity is reported before missing authentication.
    if let Err(error) = connection.admit(spec, host) {
        return Dispatch::error(spec, error);
    }
    if let Some(refusal) = connection.judge(spec, args) {
        return refusal;
    }
    if connection.is_database_unjudged
        && let Err(error) = connection.judge_database(spec, host)
    {
        return Dispatch::error(spec, error);
    }
    // The leader refuses it too, but may be silent, and would see a waiter only once the lock is free.
    // A partition that restarts empty would grant its locks again.
    if spec.command == Command::LockAcquire && host.map().is_some_and(|map| map.empties_lost_partitions()) {
        return Dispatch::error(spec, ringfort_resp::lock::REFUSED_IN_CACHE[1..].trim_end());
    }
    if let Some(error) = late_error {
        return Dispatch::Fails(spec, error);
    }
    // Without a destination key the command is a read, which one replica executes without a log entry.
    let spec = match spec.without_destination() {
        Some(read) if args.keys(spec).count() == 1 => read.spec(),
        _ => spec,
    };
    if let Some(dispatch) = connection.classify_pubsub(spec, args, host) {
        return dispatch;
    }
    if let Some(selected) = connection.partition
        && let Some(dispatch) = partition::classify(selected, spec, args, host)
    {
        return dispatch;
    }
    if matches!(spec.command, Command::Multi | Command::Exec | Command::Discard | Command::Unwatch) {
        return Dispatch::Transaction(spec);
    }
    if spec.scope == Scope::Connection {
        if spec.command == Command::Cluster && connection.clients.all().advertised().refuses_cluster {
            return Dispatch::Fails(spec, "ERR This instance has cluster support disabled".to_owned());
        }
        if connection.clients.all().standalone.get().is_some()
            && matches!(spec.name, "config|rewrite" | "acl|save")
        {
            return Dispatch::Fails(spec, crate::standalone::NO_REWRITE.to_owned());
        }
        return classify_connection_command(mode, spec, args, host, connection.clients.all());
    }
    // Everything from here on goes to a partition, and so needs the cluster map.
    if host.map().is_none() {
        return Dispatch::error(spec, NO_MAP);
    }
    // Redis treats a monitor as a replica, hence the wording.
    if connection.is_monitor {
        return Dispatch::error(spec, "ERR Replica can't interact with the keyspace");
    }
    // The partitions refuse every other write. A blocking one would reach them only after its wait.
    if let Some(error) = import::refusal_before_wait(spec, args.database, host) {
        return Dispatch::error(spec, error);
    }
    if spec.command.is_function_call() {
        return function::classify_call(mode, spec, args, host);
    }
    if spec.command.is_script() {
        return script::classify_run(mode, spec, args, &connection.tags);
    }
    // SCAN has no key. In a sharded database, its cursor names the slot at which it continues.
    if spec.scope == Scope::Cursor && unsharded_slot(args.database).is_none() {
        let args: Vec<_> = args.rest().collect();
        return match check_cursor(&args).and_then(|()| ScanArgs::parse(&args)) {
            Ok(scan) => Dispatch::Host(spec, Slots::One(scan.cursor.map_or(LAST_SLOT, |at| Slot(at.slot())))),
            // Where SCAN can be queued, a wrong option must not abort the transaction.
            Err(error) if mode == Mode::Proxy => Dispatch::Fails(spec, error.to_string()),
            Err(error) => Dispatch::error(spec, error.to_string()),
        };
    }
    if mode == Mode::Proxy && distributed::sorts_over_slots(spec, args, &connection.tags) {
        return Dispatch::Host(spec, Slots::Many);
    }
    let slots = match (mode, spec.scope) {
        // Cluster clients add up the answers of all masters, so a node answers only for what it leads.
        (Mode::Node, Scope::AllPartitions) if unsharded_slot(args.database).is_none() => Slots::None,
        _ => slots_of(spec, args, &connection.tags),
    };
    if mode == Mode::Proxy && slots == Slots::None && distributed::flushes_at_once(spec, host) {
        return Dispatch::Host(spec, Slots::Many);
    }
    if mode == Mode::Node && slots == Slots::Many {
        return Dispatch::CrossSlot(spec);
    }
    if mode == Mode::Node
        && let Some(what) = other_database(spec, args)
    {
        return Dispatch::Fails(spec, format!("ERR {what} is not allowed in cluster mode"));
    }
    Dispatch::Host(spec, slots)
}

/// If the command uses a database other than 0, returns Redis's name for that operation. A node's own port has only
/// database 0.
fn other_database(spec: &CommandSpec, args: Args<'_>) -> Option<&'static str> {
    match spec.command {
        Command::Move => Some("MOVE"),
        Command::SwapDb => Some("SWAPDB"),
        Command::Copy if matches!(copy_database(args), Some(1..)) => Some("Copying to another database"),
        _ => None,
    }
}

/// Returns the destination database of COPY, or `None` if its options are invalid, which the partition reports.
fn copy_database(args: Args<'_>) -> Option<i64> {
    let (mut options, mut database) = (args.rest().skip(2), 0);
    while let Some(option) = options.next() {
        // As in Redis, a zero byte ends an option.
        let option = option.split(|byte| *byte == 0).next()?;
        if option.eq_ignore_ascii_case(b"db") {
            let sharded = 0..UNSHARDED_DATABASES.start.into();
            database = integer(options.next()?).filter(|number| sharded.contains(number))?;
        } else if !option.eq_ignore_ascii_case(b"replace") {
            return None;
        }
    }
    Some(database)
}

/// Classifies a command of [`Scope::Connection`]. Some of these need a partition or the meta group after all.
fn classify_connection_command(
    mode: Mode,
    spec: &'static CommandSpec,
    args: Args<'_>,
    host: &dyn Host,
    clients: &Clients,
) -> Dispatch {
    if spec.command == Command::Script {
        return script::classify_script(spec, args, host);
    }
    if spec.command == Command::Function {
        return function::classify(mode, spec, args, host);
    }
    if spec.command == Command::Acl {
        return acl::classify(spec, args);
    }
    if spec.command == Command::Config {
        return match config::change(spec, args, host, clients) {
            Ok(Some(write)) => Dispatch::MetaRequest(spec, write),
            Ok(None) => Dispatch::Connection(spec),
            Err(error) => Dispatch::error(spec, error),
        };
    }
    if spec.name == "ringfort|select" && mode != Mode::Node {
        return Dispatch::error(spec, "ERR RINGFORT SELECT is for a node's own port; use SELECT");
    }
    if spec.name == "ringfort|import" {
        return import::classify(mode, spec, args, host);
    }
    if spec.name == "ringfort|feed" {
        return feed::classify(mode, spec, args, host);
    }
    if spec.name == "ringfort|backup" {
        return backup::classify(mode, spec, args, host);
    }
    let change = match spec.name {
        "ringfort|transfer" => Some(transfer::change(args, host)),
        "ringfort|drain" => Some(transfer::drain(args, true, host)),
        "ringfort|undrain" => Some(transfer::drain(args, false, host)),
        "ringfort|upgrade" => Some(transfer::upgrade(args, host)),
        _ => None,
    };
    if let Some(change) = change {
        return match change {
            Ok(write) => Dispatch::MetaRequest(spec, write),
            Err(error) => Dispatch::error(spec, error),
        };
    }
    if let Some(query) = cluster::slot_query(spec) {
        return classify_slot_query(query, args, host);
    }
    // A proxy holds no data, so it must ask the partitions for the key counts of INFO and MEMORY STATS.
    let is_keyspace_asked =
        spec.command == Command::Info && info::is_with_keyspace(args.rest()) || spec.name == "memory|stats";
    if is_keyspace_asked && mode == Mode::Proxy && host.map().is_some() {
        return Dispatch::Host(spec, Slots::None);
    }
    Dispatch::Connection(spec)
}

/// Classifies CLUSTER COUNTKEYSINSLOT or GETKEYSINSLOT. As in Redis Cluster, a primary reports any slot that another node
/// serves as empty. A node that leads nothing redirects, because only a client with outdated slots would ask it.
fn classify_slot_query(spec: &'static CommandSpec, args: Args<'_>, host: &dyn Host) -> Dispatch {
    if unsharded_slot(args.database).is_some() {
        let error =
            format!("ERR database {} keeps all its keys in one slot; use DBSIZE or SCAN", args.database);
        return Dispatch::error(spec, error);
    }
    let slot = match cluster::slot_of_query(spec, args) {
        Ok(slot) => slot,
        Err(error) => return Dispatch::error(spec, error),
    };
    let Some(map) = host.map() else { return Dispatch::error(spec, NO_MAP) };
    let is_primary = |me| map.partitions.iter().any(|partition| host.leader_of(partition) == Some(me));
    let is_elsewhere = host
        .my_node()
        .zip(host.leader_of(map.partitions.of(slot)))
        .is_some_and(|(me, leader)| me != leader && is_primary(me));
    match spec.command {
        Command::SlotCount if is_elsewhere => Dispatch::Reply(spec, b":0\r\n"),
        _ if is_elsewhere => Dispatch::Reply(spec, b"*0\r\n"),
        _ => Dispatch::Host(spec, Slots::One(slot)),
    }
}

/// Whether a command concerns only the selected database, unlike FLUSHALL and SWAPDB.
pub(crate) fn is_of_one_database(spec: &CommandSpec) -> bool {
    spec.scope != Scope::AllPartitions
        || matches!(spec.command, Command::Keys | Command::DbSize | Command::RandomKey | Command::FlushDb)
}

/// The cluster's rule for the slots of keys; that of Redis until there is a map.
pub(crate) fn implied_tags(host: &dyn Host) -> &ImpliedTags {
    host.map().map_or(ImpliedTags::NONE, |map| map.implied_tags())
}

/// The slots that a command goes to. In an unsharded database that is the database's slot, even without keys.
#[inline]
pub(crate) fn slots_of(spec: &CommandSpec, args: Args<'_>, tags: &ImpliedTags) -> Slots {
    if let Some(slot) = unsharded_slot(args.database) {
        return if is_of_one_database(spec) { Slots::One(slot) } else { Slots::None };
    }
    let mut keys = args.keys(spec).map(|key| tags.slot_of(key));
    let Some(first) = keys.next() else { return slots_without_keys(spec, tags) };
    if keys.all(|slot| slot == first) { Slots::One(first) } else { Slots::Many }
}

/// The slots of a command of databases 0 to 15 that names no key. FLUSHALL always concerns the other databases too.
#[cold]
fn slots_without_keys(spec: &CommandSpec, tags: &ImpliedTags) -> Slots {
    use Command::{DbSize, FlushDb, Keys, RandomKey, Scan, SwapDb};
    let uses_keys = spec.command.is_script()
        || matches!(spec.command, Keys | Scan | DbSize | RandomKey | FlushDb | SwapDb);
    tags.shared_slot().filter(|_| uses_keys).map_or(Slots::None, Slots::One)
}
