//! The state machine of the meta group, the only authority over the cluster map: members, placement, epoch and replica
//! ids.
//!
//! Its log holds two kinds of operations, both as JSON:
//!
//! - A [`Change`] replaces the whole map by compare-and-set. It names the epoch that it is based on and is refused at
//!   any other, so two operators, or a leader and its successor, never overwrite each other.
//! - A `MetaChange` edits whichever map is current when it is applied. It is idempotent, so it can be resent safely.

pub mod addresses;
pub mod down;
pub mod drain;
pub mod form;
pub mod functions;
pub mod leaders;
pub mod load;
mod lost;
pub mod moves;
pub mod plan;
pub mod recover;
pub mod replace;
pub mod split;
pub mod successor;
pub mod zones;

pub use lost::{FORGOTTEN_EPOCHS, has_several_copies, reports_start_by_id, restart_all};

use ringfort_ordered::OrderedMap;
use ringfort_resp::{Rules, level};
use ringfort_ring::{NodeId, PartitionId};
use ringfort_wire::entry::{Entry, OpKind};
use ringfort_wire::frame::WireError;
use ringfort_wire::map::{ACCESS_SETTINGS, Machine, WorkerPorts};
use ringfort_wire::meta::{MetaError, SETTINGS_BYTES_MAX, SETTINGS_MAX};
use ringfort_wire::request::Status;
use ringfort_wire::settings::{MAXMEMORY, REQUIREPASS};
use ringfort_wire::{ClusterMap, MetaChange};
use serde::{Deserialize, Serialize};

/// Replaces the whole cluster map, provided that its epoch is still `expected_epoch`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The epoch that the change is based on, or 0 if there is no map yet.
    pub expected_epoch: u64,
    /// The new map. Its epoch must be greater than `expected_epoch`.
    pub map: ClusterMap,
}

impl Change {
    /// Encodes the change as the body of a log operation.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("a change has only string keys and plain values")
    }
}

/// A decoded operation of the meta group's log.
#[derive(Deserialize)]
#[serde(untagged)]
enum Operation {
    Change(Box<Change>),
    Edit(MetaChange),
}

impl Operation {
    /// This is not part of the generic [`MetaMachine::apply`], whose callers would each compile the decoder of the whole map.
    fn decode(body: &[u8]) -> serde_json::Result<Self> {
        serde_json::from_slice(body)
    }
}

/// The state machine of the meta group.
#[derive(Debug, Default)]
pub struct MetaMachine {
    map: Option<ClusterMap>,
    pending_snapshot: Option<Vec<u8>>,
}

impl MetaMachine {
    /// Creates a state machine whose committed map is `map`.
    pub fn of(map: ClusterMap) -> Self {
        Self { map: Some(map), pending_snapshot: None }
    }

    /// The committed map; `None` before the first change.
    pub fn map(&self) -> Option<&ClusterMap> {
        self.map.as_ref()
    }

    /// The feature level at which operations are applied. It is stored in the map, and raised by an operation.
    pub fn level(&self) -> u16 {
        self.map.as_ref().map_or(level::FIRST, |map| map.feature_level)
    }

    fn rules(&self) -> Rules {
        Rules::at(self.level())
    }

    fn epoch(&self) -> u64 {
        self.map.as_ref().map_or(0, |m| m.epoch)
    }

    /// Applies one log entry, and calls `answer` with the position and the reply (`+OK` or an error) of each operation.
    ///
    /// # Errors
    /// The entry is malformed.
    pub fn apply(
        &mut self,
        entry: &[u8],
        mut answer: impl FnMut(usize, Status<'_>),
    ) -> Result<(), WireError> {
        if entry.is_empty() {
            return Ok(());
        }
        let entry = Entry::decode(entry)?;
        for (position, op) in entry.ops().enumerate() {
            let op = op?;
            if op.kind != OpKind::Command {
                continue;
            }
            let epoch = self.epoch();
            let restarts = self.map.as_ref().map(lost::restarts);
            // A malformed operation is refused, and is not an error of `apply`. Every replica parses the same bytes, so
            // an error would stop all of them for good.
            let outcome = match Operation::decode(op.body) {
                Ok(Operation::Change(change)) => self.change(*change),
                Ok(Operation::Edit(change)) => self.edit(change.read_by(self.rules()), entry.log_time_ms),
                Err(_) => Err(MetaError::Malformed),
            };
            // Any operation may allow the next replica move or require a deputy leader, so derive both from the map
            // now.
            if let Some(map) = &mut self.map {
                lost::restart_partitions(map, entry.log_time_ms);
                recover::tell_imports(map);
                split::cancel_if_obstructed(map);
                moves::advance(map);
                if restarts.is_some_and(|before| before != lost::restarts(map)) {
                    lost::skip_tokens(map);
                }
                split::settle_absent(map);
                map.advance_durability();
                // A changed map needs a new epoch, unless this operation has already raised it.
                if (drain::deputize(map) | map.follow_capacity()) && map.epoch == epoch {
                    map.epoch += 1;
                }
            }
            match outcome {
                Ok(()) => answer(position, Status::Done(b"+OK\r\n")),
                Err(error) => answer(position, Status::Refused(&error.reply())),
            }
        }
        Ok(())
    }

    fn change(&mut self, change: Change) -> Result<(), MetaError> {
        if change.expected_epoch == self.epoch() && self.epoch() < change.map.epoch {
            self.map = Some(change.map);
            Ok(())
        } else {
            Err(MetaError::MapOutdated)
        }
    }

    fn edit(&mut self, change: MetaChange, log_time_ms: u64) -> Result<(), MetaError> {
        let map = self.map.as_mut().ok_or(MetaError::NotFormed);
        match change {
            MetaChange::Set(pairs) => self.set(pairs, log_time_ms),
            MetaChange::TlsClient(node, address) => self.tls_client(&node, address.map(|a| a.to_string())),
            MetaChange::WorkerPorts(node, ports) => self.worker_ports(&node, ports),
            MetaChange::Machine(node, machine) => {
                let map = map.ok().filter(|map| map.rules().follows_nodes());
                set_machine(map.ok_or(MetaError::Malformed)?, &node, machine)
            }
            MetaChange::Addresses(reported) => addresses::set(map?, reported),
            MetaChange::Lead(partition, node) => leaders::transfer(map?, PartitionId(partition), node),
            MetaChange::Leaders { name, planned_epoch } => {
                // Below this level, reply exactly like an older version that cannot parse the operation.
                let map = map.ok().filter(|map| map.rules().gathers_leaders());
                leaders::request(map.ok_or(MetaError::Malformed)?, &name, planned_epoch)
            }
            MetaChange::Split(step) => {
                let map = map.ok().filter(|map| map.rules().has_splits());
                split::apply(map.ok_or(MetaError::Malformed)?, &step)
            }
            MetaChange::Lease(step) => {
                let map = map.ok().filter(|map| map.rules().has_node_leases());
                lost::apply(map.ok_or(MetaError::Malformed)?, &step, log_time_ms)
            }
            MetaChange::Drain(node, is_drained) => drain::drain(map?, &node, is_drained),
            MetaChange::Replace { node, old_store, new_store } => {
                replace::replace(map?, &node, &old_store, &new_store)
            }
            MetaChange::Apply(wanted) => moves::apply(map?, &wanted, log_time_ms),
            MetaChange::Abort => moves::abort(map?),
            MetaChange::Here(_) => Ok(()),
            MetaChange::Down(wanted) => moves::down(map?, &wanted, log_time_ms),
            MetaChange::Level(level) => self.raise(level),
            MetaChange::Arrived(replicas) => map.map(|map| moves::arrived(map, &replicas)),
            MetaChange::Left(replicas) => map.map(|map| replace::left(map, &replicas)),
            MetaChange::Aside(reports) => {
                map.map(|map| recover::record_quarantined(map, &reports, log_time_ms))
            }
            MetaChange::ReplaceReplicas(replicas) => map.map(|map| recover::replace_replicas(map, &replicas)),
            MetaChange::Recover { group, incarnation, accept_loss } => {
                recover::recover(map?, group, incarnation, accept_loss, log_time_ms)
            }
            MetaChange::RecoverAmong { group, incarnation, running } => {
                let map = map.ok().filter(|map| map.rules().recovers_elsewhere());
                recover::recover_among(
                    map.ok_or(MetaError::Malformed)?,
                    group,
                    incarnation,
                    &running,
                    log_time_ms,
                )
            }
            // A replica that takes over would lack the library.
            MetaChange::Functions(_)
                if map.as_ref().is_ok_and(|map| map.following().are_functions_fenced()) =>
            {
                Err(MetaError::FunctionsFenced)
            }
            MetaChange::Functions(change) => functions::change(map?, &change),
            MetaChange::Durability(step) => map?.change_durability(&step),
            MetaChange::Import(change) => map.map(|map| map.change_following(change)),
            MetaChange::Users(change) => map?.change_users(&change, log_time_ms),
            // No operation of the log is decoded as this variant.
            MetaChange::UserRequest(_) => Err(MetaError::Malformed),
        }
    }

    /// Merges `pairs` into the settings. Names and values are not validated here, because versions that know different
    /// settings must still apply the entry identically.
    fn set(&mut self, mut pairs: OrderedMap<String, String>, log_time_ms: u64) -> Result<(), MetaError> {
        let map = self.map.as_mut().ok_or(MetaError::NotFormed)?;
        let sets_password = pairs.contains_key(REQUIREPASS);
        let maxmemory = map.rules().follows_nodes().then(|| pairs.remove(MAXMEMORY)).flatten();
        let mut settings = map.settings.clone();
        settings.extend(pairs);
        let bytes: usize = settings.iter().map(|(name, value)| name.len() + value.len()).sum();
        if settings.len() > SETTINGS_MAX || bytes > SETTINGS_BYTES_MAX {
            return Err(MetaError::SettingsTooLarge);
        }
        let (epoch, before) = (map.epoch, (map.sizing(), map.settings.get(MAXMEMORY).cloned()));
        if settings != map.settings {
            let changes_access =
                ACCESS_SETTINGS.iter().any(|name| settings.get(*name) != map.settings.get(*name));
            map.settings = settings;
            map.epoch += 1;
            if changes_access && map.rules().records_access_changes() {
                map.record_access_change(log_time_ms);
            }
        }
        if let Some(value) = maxmemory {
            map.set_maxmemory(&value);
        }
        if before != (map.sizing(), map.settings.get(MAXMEMORY).cloned()) {
            map.epoch = epoch + 1;
        }
        if sets_password {
            map.apply_requirepass(log_time_ms);
        }
        Ok(())
    }

    fn raise(&mut self, level: u16) -> Result<(), MetaError> {
        let map = self.map.as_mut().ok_or(MetaError::NotFormed)?;
        if map.feature_level < level {
            map.feature_level = level;
            map.epoch += 1;
        }
        Ok(())
    }

    fn tls_client(&mut self, node: &NodeId, address: Option<String>) -> Result<(), MetaError> {
        let map = self.map.as_mut().ok_or(MetaError::NotFormed)?;
        let node = map.nodes.iter_mut().find(|n| n.id == *node).ok_or(MetaError::NoSuchNode)?;
        if node.tls_client != address {
            node.tls_client = address;
            map.epoch += 1;
        }
        Ok(())
    }

    fn worker_ports(&mut self, node: &NodeId, ports: Option<WorkerPorts>) -> Result<(), MetaError> {
        // Below this level, reply exactly like an older version that cannot parse the operation.
        if !self.rules().has_address_reports() || ports.is_some_and(|ports| ports.workers == 0) {
            return Err(MetaError::Malformed);
        }
        let map = self.map.as_mut().ok_or(MetaError::NotFormed)?;
        map.node(node).ok_or(MetaError::NoSuchNode)?;
        if map.worker_ports(node) != ports {
            map.set_worker_ports(node, ports);
            map.epoch += 1;
        }
        Ok(())
    }

    /// Digest of the state, equal on all replicas at the same index.
    pub fn digest(&self) -> u64 {
        twox_hash::XxHash3_64::oneshot(&self.encode())
    }

    fn encode(&self) -> Vec<u8> {
        self.map.as_ref().map_or_else(|| b"null".to_vec(), ClusterMap::to_json)
    }

    /// Starts a snapshot of the current state.
    pub fn snapshot_begin(&mut self) {
        self.pending_snapshot = Some(self.encode());
    }

    /// Appends the whole snapshot to `out`, a few megabytes at most. Always returns `true`, meaning that it is
    /// complete.
    pub fn snapshot_next(&mut self, out: &mut Vec<u8>) -> bool {
        out.extend_from_slice(&self.pending_snapshot.take().unwrap_or_default());
        true
    }

    /// Discards the snapshot in progress.
    pub fn snapshot_abort(&mut self) {
        self.pending_snapshot = None;
    }

    /// Builds the state machine from a snapshot.
    ///
    /// # Errors
    /// The snapshot is malformed.
    pub fn restore(bytes: &[u8]) -> Result<Self, String> {
        let map = (bytes != b"null").then(|| ClusterMap::from_json(bytes)).transpose();
        Ok(Self { map: map.map_err(|e| format!("snapshot of the meta group: {e}"))?, pending_snapshot: None })
    }
}

fn set_machine(map: &mut ClusterMap, node: &NodeId, machine: Machine) -> Result<(), MetaError> {
    let node = map.nodes.iter_mut().find(|it| it.id == *node).ok_or(MetaError::NoSuchNode)?;
    map.epoch += u64::from(node.machine.replace(machine) != Some(machine));
    Ok(())
}

/// Formats ascending partition numbers for messages: `partition 3`, `partitions 0-3, 7`.
pub fn partitions_named(partitions: &[u16]) -> String {
    let mut runs: Vec<(u16, u16)> = Vec::new();
    for &number in partitions {
        match runs.last_mut() {
            Some((_, last)) if *last + 1 == number => *last = number,
            _ => runs.push((number, number)),
        }
    }
    let show = |(first, last): &(u16, u16)| {
        if first == last { format!("{first}") } else { format!("{first}-{last}") }
    };
    let word = if partitions.len() == 1 { "partition" } else { "partitions" };
    format!("{word} {}", runs.iter().map(show).collect::<Vec<_>>().join(", "))
}

#[cfg(test)]
mod room_tests;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_of_partitions_read_as_ranges() {
        assert_eq!(partitions_named(&[3]), "partition 3");
        assert_eq!(partitions_named(&[0, 1, 2, 5, 7, 8]), "partitions 0-2, 5, 7-8");
    }
    use ringfort_wire::acl;
    use ringfort_wire::entry::{EntryBuilder, Op};
    use ringfort_wire::map::DurabilityStep;

    fn entry(expected_epoch: u64, epoch: u64) -> Vec<u8> {
        let map = ClusterMap { epoch, ..crate::samples::sample_map() };
        let mut builder = EntryBuilder::default();
        let body = Change { expected_epoch, map }.encode();
        builder.push(&Op { kind: OpKind::Command, database: 0, session: 0, seq: 0, acked: 0, body: &body });
        builder.finish(1, 0, 0)
    }

    #[test]
    fn a_change_from_an_old_epoch_does_nothing() {
        let mut machine = MetaMachine::default();
        let mut answers = Vec::new();
        for entry in [entry(0, 1), entry(0, 1), entry(1, 2), entry(1, 3)] {
            machine.apply(&entry, |_, s| answers.push(matches!(s, Status::Done(_)))).unwrap();
        }
        assert_eq!(answers, [true, false, true, false]);
        assert_eq!(machine.map().map(|m| m.epoch), Some(2));
    }

    fn set(pairs: &[(&str, &str)]) -> Vec<u8> {
        let pairs = pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let mut builder = EntryBuilder::default();
        let body = MetaChange::Set(pairs).to_json();
        builder.push(&Op { kind: OpKind::Command, database: 0, session: 0, seq: 0, acked: 0, body: &body });
        builder.finish(1, 0, 0)
    }

    fn is_done(machine: &mut MetaMachine, entry: &[u8]) -> bool {
        let mut is_done = None;
        machine.apply(entry, |_, s| is_done = Some(matches!(s, Status::Done(_)))).unwrap();
        is_done.expect("every operation is answered")
    }

    #[test]
    fn settings_are_merged_and_only_a_difference_raises_the_epoch() {
        let mut machine = MetaMachine::default();
        assert!(!is_done(&mut machine, &set(&[("timeout", "5")])), "there is no map yet");
        assert!(is_done(&mut machine, &entry(0, 1)));
        assert!(is_done(&mut machine, &set(&[("timeout", "5"), ("slowlog-max-len", "7")])));
        assert!(is_done(&mut machine, &set(&[("timeout", "6")])));
        let digest = machine.digest();
        assert!(is_done(&mut machine, &set(&[("timeout", "6")])));
        assert_eq!(machine.digest(), digest);
        let map = machine.map().unwrap();
        assert_eq!((map.epoch, map.setting("timeout"), map.setting("slowlog-max-len")), (3, "6", "7"));
        assert!(!is_done(&mut machine, &entry(1, 2)), "a plan from before is void");
    }

    #[test]
    fn a_change_of_the_password_is_recorded_once_every_version_knows_of_that() {
        for (feature_level, expected) in
            [(level::BOUNDS - 1, ""), (level::BOUNDS, r#"[{"epoch":3,"at_ms":20}]"#)]
        {
            let map = ClusterMap { feature_level, epoch: 1, ..crate::samples::sample_map() };
            let mut machine = MetaMachine { map: Some(map), pending_snapshot: None };
            for (name, at_ms) in
                [("timeout", 10), ("requirepass", 20), ("requirepass", 30), ("maxclients", 40)]
            {
                machine.set([(name.to_owned(), "7".to_owned())].into(), at_ms).unwrap();
            }
            let json = String::from_utf8(machine.map().unwrap().to_json()).unwrap();
            let changes = json
                .split_once(r#""access_changes":"#)
                .and_then(|(_, rest)| rest.split_inclusive(']').next());
            assert_eq!(changes.unwrap_or_default(), expected);
        }
    }

    fn take_step(machine: &mut MetaMachine, step: &DurabilityStep) -> bool {
        let pairs = MetaChange::Durability(step.clone()).to_settings().unwrap();
        is_done(machine, &set(&pairs.iter().map(|(name, json)| (&**name, &**json)).collect::<Vec<_>>()))
    }

    #[test]
    fn fsync_is_promised_once_every_holder_has_reported_on_the_last_request() {
        let mut machine = MetaMachine::default();
        assert!(is_done(&mut machine, &entry(0, 1)));
        let request = |fsync, planned_epoch| DurabilityStep::Request { fsync, planned_epoch };
        let synced = |node: &str, epoch| DurabilityStep::Synced { node: NodeId(node.into()), epoch };
        for (step, is_accepted, (epoch, wants_fsync, awaited)) in [
            (request(true, 1), true, (2, true, 3)),
            (request(true, 1), true, (2, true, 3)),
            (synced("n1", 2), true, (3, true, 2)),
            (request(false, 1), false, (3, true, 2)),
            (request(false, 2), true, (4, false, 0)),
            (synced("n2", 4), true, (4, false, 0)),
            (request(true, 4), true, (5, true, 3)),
            (synced("n2", 2), true, (5, true, 3)),
            (synced("n1", 5), true, (6, true, 2)),
            (synced("n2", 5), true, (7, true, 1)),
        ] {
            assert_eq!(take_step(&mut machine, &step), is_accepted, "{step:?}");
            let map = ClusterMap::from_json(&machine.map().unwrap().to_json()).unwrap();
            let state = (map.epoch, map.wants_fsync(), map.durability_change().awaited().len());
            assert_eq!((state, map.fsync), ((epoch, wants_fsync, awaited), false), "{step:?}");
        }
        // The last node never reports, but its replicas leave.
        machine.map.as_mut().unwrap().groups.iter_mut().for_each(|group| group.replicas.truncate(2));
        assert!(is_done(&mut machine, &set(&[])));
        assert!(machine.map().unwrap().fsync);
        assert!(take_step(&mut machine, &request(false, 5)) && !machine.map().unwrap().wants_fsync());
    }

    /// Applies ACL SETUSER as it would be computed from `base`.
    fn set_user(machine: &mut MetaMachine, base: &ClusterMap, words: &str) -> Result<(), MetaError> {
        let mut words = words.split(' ').map(str::as_bytes);
        let request = acl::Request::set(words.next().unwrap(), words).unwrap();
        let json = MetaChange::Users(request.to_change(base).unwrap()).to_json();
        machine.edit(MetaChange::from_json(&json).unwrap(), 0)
    }

    #[test]
    fn a_change_of_a_user_is_made_once_and_only_on_its_base() {
        let base = crate::samples::sample_map();
        let mut machine = MetaMachine { map: Some(base.clone()), pending_snapshot: None };
        for _ in 0..2 {
            set_user(&mut machine, &base, "u on >pw (+ringfort|node)").unwrap();
            assert_eq!(machine.epoch(), base.epoch + 1);
        }
        let refusal = set_user(&mut machine, &base, "u off").unwrap_err();
        assert!(acl::is_conflict(str::from_utf8(&refusal.reply()).unwrap()));
        let map = machine.map().unwrap().clone();
        let permits = |password, what| map.permits("u", password, &["RINGFORT", what]);
        assert!(permits(b"pw", "NODE") && !permits(b"no", "NODE") && !permits(b"pw", "MAP"));

        // A receiver that has the users does not get them again.
        machine.set([("timeout".to_owned(), "7".to_owned())].into(), 0).unwrap();
        for known in [&base, &map] {
            let json = machine.map().unwrap().to_json_after(known.epoch);
            assert_eq!(str::from_utf8(&json).unwrap().contains("+ringfort|node"), *known == base);
            assert_eq!(ClusterMap::from_json_after(&json, Some(known)).as_ref(), Ok(machine.map().unwrap()));
        }
    }

    #[test]
    fn users_beyond_the_limits_change_nothing() {
        let base = crate::samples::sample_map();
        let mut machine = MetaMachine { map: Some(base.clone()), pending_snapshot: None };
        let mut add =
            |n: usize| set_user(&mut machine, &base, &format!("u{n} ~{}", "x".repeat(16_000))).is_ok();
        assert_eq!((0..20).filter(|n| add(*n)).count(), acl::USERS_BYTES_MAX / 16_000);
        assert_eq!(machine.epoch(), base.epoch + 16);
    }

    #[test]
    fn requirepass_and_acl_set_the_same_password() {
        let mut machine = MetaMachine { map: Some(crate::samples::sample_map()), pending_snapshot: None };
        let require = |machine: &mut MetaMachine, password: &str| {
            machine.set([(REQUIREPASS.to_owned(), password.to_owned())].into(), 0).unwrap();
            machine.map().unwrap().clone()
        };
        let accepted =
            |map: &ClusterMap| ["a", "b", "c"].map(|it| map.permits("default", it.as_bytes(), &["PING"]));
        let map = require(&mut machine, "a");
        assert_eq!(accepted(&map), [true, false, false]);
        set_user(&mut machine, &map, "default >b -get").unwrap();
        let map = machine.map().unwrap();
        assert_eq!(
            (accepted(map), map.setting(REQUIREPASS), map.is_open()),
            ([true, true, false], "", false)
        );
        for (password, expected) in [("c", [false, false, true]), ("", [true; 3])] {
            let map = require(&mut machine, password);
            assert_eq!((accepted(&map), map.setting(REQUIREPASS)), (expected, password));
            assert_eq!(map.is_open(), password.is_empty());
            assert_eq!(map.user("default").unwrap().to_string(), map.user_line("default").unwrap());
            assert!(map.user_line("default").unwrap().ends_with("+@all -get"));
        }
    }

    #[test]
    fn a_tls_address_is_taken_for_a_member() {
        let write = |node: &str, port: Option<u16>| {
            let address = port.map(|port| ([127, 0, 0, 1], port).into());
            let mut builder = EntryBuilder::default();
            let body = MetaChange::TlsClient(NodeId(node.to_owned()), address).to_json();
            builder.push(&Op {
                kind: OpKind::Command,
                database: 0,
                session: 0,
                seq: 0,
                acked: 0,
                body: &body,
            });
            builder.finish(1, 0, 0)
        };
        let mut machine = MetaMachine::default();
        assert!(!is_done(&mut machine, &write("n2", Some(7))), "there is no map yet");
        assert!(is_done(&mut machine, &entry(0, 1)));
        assert!(!is_done(&mut machine, &write("n9", Some(7))), "no member");
        for (port, epoch) in [(Some(7), 2), (Some(7), 2), (None, 3)] {
            assert!(is_done(&mut machine, &write("n2", port)));
            let map = machine.map().unwrap();
            let reported = map.nodes[1].tls_client.as_deref();
            assert_eq!((map.epoch, reported.is_some()), (epoch, port.is_some()));
        }
    }

    #[test]
    fn ports_of_workers_are_taken_once_every_version_knows_them() {
        let map = ClusterMap { feature_level: 4, ..crate::samples::sample_map() };
        let mut machine = MetaMachine::default();
        machine.change(Change { expected_epoch: 0, map }).unwrap();
        let (n2, ports) = (NodeId("n2".into()), Some(WorkerPorts { workers: 2, first: 7, tls_first: None }));
        assert_eq!(machine.worker_ports(&n2, ports), Err(MetaError::Malformed));
        machine.raise(5).unwrap();
        assert!(machine.worker_ports(&NodeId("n9".into()), ports).is_err(), "no member");
        for (ports, epoch) in [(ports, 3), (ports, 3), (None, 4)] {
            machine.worker_ports(&n2, ports).unwrap();
            let map = ClusterMap::from_json(&machine.map().unwrap().to_json()).unwrap();
            assert_eq!((map.epoch, map.worker_ports(&n2)), (epoch, ports));
        }
    }

    #[test]
    fn the_feature_level_rises_and_never_falls() {
        let mut machine = MetaMachine::default();
        assert!(is_done(&mut machine, &entry(0, 1)));
        machine.map.as_mut().unwrap().feature_level = level::FIRST;
        let first = machine.map().unwrap().to_json();
        for (wanted, epoch) in [(2, 2), (2, 2), (1, 2)] {
            let mut builder = EntryBuilder::default();
            let body = MetaChange::Level(wanted).to_json();
            builder.push(&Op {
                kind: OpKind::Command,
                database: 0,
                session: 0,
                seq: 0,
                acked: 0,
                body: &body,
            });
            assert!(is_done(&mut machine, &builder.finish(1, 0, 0)));
            assert_eq!((machine.level(), machine.epoch()), (2, epoch));
        }
        // Version 0.1.0 can read the first map. It rejects the raised one with an error that says which version is
        // needed.
        #[derive(Debug, Deserialize)]
        struct OldMap {
            feature_level: u16,
        }
        assert_eq!(serde_json::from_slice::<OldMap>(&first).unwrap().feature_level, 1);
        let raised = machine.map().unwrap().to_json();
        let refused = serde_json::from_slice::<OldMap>(&raised).unwrap_err().to_string();
        assert!(refused.contains("a cluster that needs Ringfort 0.2.0 or newer"), "{refused}");
        assert_eq!(ClusterMap::from_json(&raised).as_ref(), Ok(machine.map().unwrap()));
        let later = ClusterMap { feature_level: level::NEWEST + 1, ..machine.map().unwrap().clone() };
        let refused = ClusterMap::from_json(&later.to_json()).unwrap_err().to_string();
        assert!(refused.contains("install the version of Ringfort that the other nodes have"), "{refused}");
    }

    #[test]
    fn settings_beyond_the_limits_change_nothing() {
        let mut machine = MetaMachine::default();
        assert!(is_done(&mut machine, &entry(0, 1)));
        let digest = machine.digest();
        let names: Vec<String> = (0..SETTINGS_MAX).map(|n| n.to_string()).collect();
        let many: Vec<(&str, &str)> = names.iter().map(|name| (name.as_str(), "x")).collect();
        let there = machine.map().unwrap().settings.len();
        assert!(!is_done(&mut machine, &set(&many[there - 1..])), "some are there already");
        assert!(!is_done(&mut machine, &set(&[("large", &"x".repeat(SETTINGS_BYTES_MAX))])));
        assert_eq!(machine.digest(), digest);
        assert!(is_done(&mut machine, &set(&many[there..])));
    }

    #[test]
    fn malformed_operations_are_refused_alike() {
        for body in [&b"{}"[..], b"", b"{\"set\":5}", b"\xff"] {
            let mut builder = EntryBuilder::default();
            builder.push(&Op { kind: OpKind::Command, database: 0, session: 0, seq: 0, acked: 0, body });
            assert!(!is_done(&mut MetaMachine::default(), &builder.finish(1, 0, 0)));
        }
    }

    #[test]
    fn snapshot_restores() {
        let mut machine = MetaMachine::default();
        machine.apply(&entry(0, 1), |_, _| ()).unwrap();
        machine.snapshot_begin();
        let mut bytes = Vec::new();
        assert!(machine.snapshot_next(&mut bytes));
        assert_eq!(MetaMachine::restore(&bytes).unwrap().digest(), machine.digest());
    }
}
