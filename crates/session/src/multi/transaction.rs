//! What a client has queued since MULTI, and how it becomes one command for the host.

use super::evaluated::Evaluated;
use super::watched::Watched;
use crate::commands::pubsub::{SequenceCounter, is_publication};
use crate::dispatch::cross_slot;
use crate::dispatch::distributed::can_distribute;
use crate::replies::is_set_with_get;
use crate::{Args, Host, Slots};
use core::ops::Range;
use ringfort_resp::{Command, CommandSpec, Protocol};
use ringfort_ring::{ImpliedTags, PartitionCount, Slot, unsharded_slot};
use ringfort_wire::carried::reports::Publishes;
use ringfort_wire::transaction::{Commands, put_command};
use std::sync::LazyLock;

/// Most bytes of the commands of one transaction. With its watched keys they fit one frame.
pub(crate) const TRANSACTION_BYTES_MAX: usize = 48 << 20;

/// The spec of an EXEC whose transaction writes, and so goes through the log.
pub(crate) static WRITING_EXEC: LazyLock<CommandSpec> = LazyLock::new(|| {
    let mut spec = *Command::Exec.spec();
    spec.is_write = true;
    spec
});

/// How one command of a transaction is answered.
#[derive(Debug)]
pub(crate) enum Step {
    /// The partition executes it.
    Partition,
    /// The connection executes it after the partition has replied. Holds the command as received.
    Connection(Box<[u8]>),
    /// It is not executed; its reply is this error.
    Failure(Box<str>),
    /// A SCRIPT LOAD, with its reply. It runs when it is queued, so that the later commands find the script.
    Loaded(Box<[u8]>),
}

#[derive(Debug, Default)]
pub(crate) struct Transaction {
    pub(crate) steps: Vec<(&'static CommandSpec, Step)>,
    /// The encoded commands for the partition. [`Transaction::seal`] appends the watched keys and the name `EXEC`.
    bytes: Vec<u8>,
    /// Ranges in `bytes` of EXEC's three arguments: its name, the watched keys and the commands.
    args: [Range<usize>; 3],
    /// The transaction's first key and its slot, to which it is sent unless it is distributed. The key is left empty in an
    /// unsharded database.
    home: Option<(Slot, Vec<u8>)>,
    /// The slot of a transaction without any key under `sharded = false`.
    shared_slot: Option<Slot>,
    /// The database of the first command for the partition, or else of the first watched key.
    first_database: Option<u8>,
    /// Whether the host can execute a transaction over several slots.
    can_be_distributed: bool,
    /// Whether the transaction spans several slots, so that the host must coordinate it.
    is_distributed: bool,
    /// The database of the next queued command. A queued SELECT changes it.
    pub(crate) database: u8,
    /// The queued commands as MONITOR will show them at EXEC, each with the index of its step.
    pub(crate) shown: Vec<(usize, Vec<u8>)>,
    /// Whether the reply will list the commands of scripts, so that `shown` must wait for it.
    pub(crate) has_monitored_scripts: bool,
    /// The user's rights at MULTI. While they last, each queued command has passed them.
    pub(crate) rights: Option<std::sync::Arc<ringfort_wire::acl::Rights>>,
    /// Approximate memory use, in bytes.
    pub(crate) held_bytes: usize,
    /// Whether a command was rejected while queueing, so that EXEC will abort.
    pub(crate) is_aborted: bool,
    /// Whether some steps are answered by the session rather than the partition.
    pub(crate) is_mixed: bool,
    /// Whether a reply may contain stored data, and so be large.
    pub(crate) returns_data: bool,
    /// The queued PUBLISH and SPUBLISH commands, if EXEC asks for sequence numbers for them.
    pub(crate) publishes: Option<Publishes>,
    /// The sequence numbers for those commands, once the reply has brought them.
    pub(crate) sequence_counter: SequenceCounter,
    /// If there are such commands, the messages of the scripts go between them. Each has the place of its script among the
    /// partition's commands, and is encoded as a client would publish it.
    pub(crate) script_messages: Vec<(usize, &'static CommandSpec, Vec<u8>)>,
    /// Whether a queued script may publish.
    pub(crate) may_script_publish: bool,
    /// Whether an FCALL is queued.
    pub(crate) calls_functions: bool,
    is_write: bool,
    evaluated: Evaluated,
}

impl Transaction {
    pub(crate) fn new(database: u8, host: &dyn Host) -> Self {
        Self {
            steps: Vec::with_capacity(8),
            bytes: Vec::with_capacity(1 << 10),
            can_be_distributed: can_distribute(host),
            database,
            ..Self::default()
        }
    }

    /// Counts `bytes`, plus the overhead of one step, towards the transaction's size.
    ///
    /// # Errors
    /// The transaction would exceed [`TRANSACTION_BYTES_MAX`].
    pub(crate) fn reserve(&mut self, bytes: usize) -> Result<(), String> {
        let held_bytes = self.held_bytes + bytes + size_of::<(&CommandSpec, Step)>();
        if TRANSACTION_BYTES_MAX < held_bytes {
            let mib = TRANSACTION_BYTES_MAX >> 20;
            return Err(format!(
                "ERR a transaction holds at most {mib} MiB of commands; split it into several"
            ));
        }
        self.held_bytes = held_bytes;
        Ok(())
    }

    /// Makes each queued FCALL demand this version of the functions, which may have changed since it was queued.
    pub(crate) fn set_functions_version(&mut self, version: u64) {
        let specs =
            self.steps.iter().filter(|(_, step)| matches!(step, Step::Partition)).map(|(spec, _)| spec);
        let (queued, mut updated) = (Commands(&self.bytes), Vec::with_capacity(self.bytes.len()));
        for (spec, command) in specs.zip(queued) {
            put_command(&mut updated, |out| match command.split_last_chunk::<8>() {
                // The version is the last argument.
                Some((call, _)) if spec.command.is_function_call() => {
                    out.extend([call, &version.to_le_bytes()].concat())
                }
                _ => out.extend_from_slice(command),
            });
        }
        self.set_commands(updated);
    }

    /// Adds a command for the partition.
    ///
    /// # Errors
    /// The command's keys are in slots that the host cannot use together, the command's database does not go with the
    /// databases of the earlier commands, or the transaction would be too large.
    pub(crate) fn push(
        &mut self,
        spec: &'static CommandSpec,
        slots: Slots,
        protocol: Protocol,
        args: Args<'_>,
        tags: &ImpliedTags,
    ) -> Result<(), String> {
        self.join_database(self.database)?;
        // A command that is already known to be in the transaction's slot needs no check of each key.
        if self.home.as_ref().is_none_or(|(slot, _)| slots != Slots::One(*slot)) {
            self.join_keys(spec, Args { database: self.database, ..args }, tags)?;
            self.shared_slot = tags.shared_slot();
        }
        self.reserve(args.body_bytes())?;
        let args = Args { database: self.database, ..args };
        put_command(&mut self.bytes, |out| args.encode(spec, protocol, out));
        self.steps.push((spec, Step::Partition));
        self.is_write |= spec.is_write;
        self.returns_data |= !spec.is_write || spec.command.may_return_data() || is_set_with_get(spec, args);
        self.has_monitored_scripts |= args.is_monitored;
        Ok(())
    }

    /// Adds a command such as KEYS, FLUSHALL or SORT, which may need any slot. The transaction must be one that
    /// [can be distributed](Self::can_be_distributed).
    pub(crate) fn push_for_all_slots(
        &mut self,
        spec: &'static CommandSpec,
        protocol: Protocol,
        args: Args<'_>,
        tags: &ImpliedTags,
    ) -> Result<(), String> {
        self.push(spec, Slots::None, protocol, args, tags)?;
        self.is_distributed = true;
        Ok(())
    }

    /// Adds a command that the session answers itself, and that holds `bytes` of memory.
    pub(crate) fn push_own(
        &mut self,
        spec: &'static CommandSpec,
        step: Step,
        bytes: usize,
    ) -> Result<(), String> {
        self.reserve(bytes)?;
        self.steps.push((spec, step));
        self.is_mixed = true;
        Ok(())
    }

    /// Takes the encoded commands for the partition, until [`Transaction::set_commands`].
    pub(super) fn take_commands(&mut self) -> Vec<u8> {
        self.evaluated = Evaluated::default();
        core::mem::take(&mut self.bytes)
    }

    /// Sets the encoded commands, one for each [`Step::Partition`].
    pub(super) fn set_commands(&mut self, commands: Vec<u8>) {
        self.bytes = commands;
    }

    /// Replaces a queued command by an error. The caller removes its encoding.
    ///
    /// # Errors
    /// The transaction would be too large.
    pub(super) fn fail_step(&mut self, index: usize, error: &str) -> Result<(), String> {
        self.reserve(error.len())?;
        (self.steps[index].1, self.is_mixed) = (Step::Failure(error.into()), true);
        Ok(())
    }

    /// Checks that the transaction uses either one unsharded database or none. Comparing slots is not enough, because
    /// keys of sharded databases lie in the slot of an unsharded one too.
    fn join_database(&mut self, database: u8) -> Result<(), String> {
        let (first, slot) = (*self.first_database.get_or_insert(database), unsharded_slot(database));
        if unsharded_slot(first) != slot {
            return Err(cross_slot::of_databases(first, database));
        }
        if let Some(slot) = slot {
            self.home = Some((slot, Vec::new()));
        }
        Ok(())
    }

    fn join_keys(&mut self, spec: &CommandSpec, args: Args<'_>, tags: &ImpliedTags) -> Result<(), String> {
        args.keys(spec).try_for_each(|key| self.join(tags.slot_in(args.database, key), key, |slot| slot.0))
    }

    /// Checks that `place_of` maps this key's slot to the same value as the first key's. If it does not, the
    /// transaction is distributed, provided that the host can do that. The first key seen is recorded.
    fn join(&mut self, slot: Slot, key: &[u8], place_of: impl Fn(Slot) -> u16) -> Result<(), String> {
        let (home, first) = self.home.get_or_insert_with(|| (slot, key.to_vec()));
        if place_of(*home) != place_of(slot) {
            if !self.can_be_distributed {
                return Err(cross_slot::of_keys(first, key));
            }
            self.is_distributed = true;
        }
        Ok(())
    }

    /// Appends the watched keys and completes the EXEC command. Returns whether a partition has anything to do.
    ///
    /// # Errors
    /// A watched key is of another partition and the host cannot use both, or its database does not go with those of the commands.
    pub(crate) fn seal(
        &mut self,
        watched: &Watched,
        partitions: Option<PartitionCount>,
        tags: &ImpliedTags,
    ) -> Result<bool, String> {
        let commands_end = self.bytes.len();
        // Where nothing can be distributed, a watched key need only share the transaction's partition. Other hosts do not
        // rely on that, because a split may separate the two slots before the EXEC is executed.
        let partitions = partitions.filter(|_| !self.can_be_distributed);
        for watched_key in watched.watched_keys() {
            self.join_database(watched_key.database)?;
            self.join(tags.slot_in(watched_key.database, watched_key.key), watched_key.key, |slot| {
                partitions.map_or(slot.0, |all| all.of(slot).0)
            })?;
            watched_key.encode(&mut self.bytes);
        }
        let watched_keys_end = self.bytes.len();
        self.bytes.extend_from_slice(b"EXEC");
        self.args = [watched_keys_end..self.bytes.len(), commands_end..watched_keys_end, 0..commands_end];
        self.held_bytes += watched_keys_end - commands_end;
        Ok(watched_keys_end != 0)
    }

    /// Returns the spec of the EXEC, which is a write if any queued command is.
    pub(crate) fn spec(&self) -> &'static CommandSpec {
        if self.is_write { &WRITING_EXEC } else { Command::Exec.spec() }
    }

    pub(crate) fn slots(&self) -> Slots {
        if self.is_distributed { Slots::Many } else { self.first_slot() }
    }

    /// Whether the host can execute a transaction over several slots.
    pub(crate) fn can_be_distributed(&self) -> bool {
        self.can_be_distributed
    }

    /// The first key, if there is one. It is empty in an unsharded database.
    pub(crate) fn first_key(&self) -> Option<&[u8]> {
        self.home.as_ref().map(|(_, key)| &key[..])
    }

    /// The slot of the first key, or else that of all keys, if there is one.
    pub(crate) fn first_slot(&self) -> Slots {
        self.home.as_ref().map(|(slot, _)| *slot).or(self.shared_slot).map_or(Slots::None, Slots::One)
    }

    /// Returns the arguments of the EXEC. Valid only after [`Transaction::seal`].
    pub(crate) fn args(&self) -> Args<'_> {
        Args {
            wants_report: self.publishes.is_some(),
            is_unordered: self.publishes == Some(Publishes::Unordered),
            ..Args::from_ranges(&self.bytes, &self.args, 0)
        }
    }

    pub(crate) fn has_watched_keys(&self) -> bool {
        !self.args[1].is_empty()
    }

    pub(crate) fn has_scripts(&self) -> bool {
        self.steps.iter().any(|(spec, _)| spec.command.is_script())
    }

    /// For each PUBLISH or SPUBLISH that the session will execute, whether it is an SPUBLISH.
    pub(crate) fn publications(&self) -> impl Iterator<Item = bool> {
        let own = self
            .steps
            .iter()
            .filter(|(spec, step)| matches!(step, Step::Connection(_)) && is_publication(spec));
        own.map(|(spec, _)| spec.command == Command::SPublish)
    }

    /// Whether one of the commands is LOCK.FENCE, which only a leader may check.
    pub(crate) fn has_fence(&self) -> bool {
        self.steps.iter().any(|(spec, _)| spec.command == Command::LockFence)
    }

    /// The body of the queued EVAL whose script has this SHA1. Valid only before [`Transaction::seal`].
    pub(crate) fn evaluated_body(&mut self, name: &[u8]) -> Option<&[u8]> {
        self.evaluated.body(&self.bytes, name)
    }

    /// Iterates over the commands for the partition.
    pub(crate) fn commands(&self) -> Commands<'_> {
        let is_sealed = !self.args[0].is_empty();
        Commands(if is_sealed { self.args().get(2) } else { &self.bytes })
    }
}
