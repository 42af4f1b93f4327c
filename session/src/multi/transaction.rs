//! What a client has queued since MULTI, and how it becomes one command for one partition.

use super::watched::Watched;
use crate::{Args, Slots};
use core::ops::Range;
use ringfort_resp::{Command, CommandSpec, Protocol};
use ringfort_ring::{PartitionCount, Slot, slot_of};
use ringfort_wire::transaction::{Commands, put_command};
use std::sync::LazyLock;

/// Most bytes of the commands of one transaction. With its watched keys they fit one frame.
pub(crate) const TRANSACTION_BYTES_MAX: usize = 48 << 20;

/// Most bytes of a key that an error shows.
const SHOWN_KEY_BYTES: usize = 100;

/// EXEC of a transaction that goes through the log.
static WRITING_EXEC: LazyLock<CommandSpec> = LazyLock::new(|| {
    let mut spec = *Command::Exec.spec();
    spec.is_write = true;
    spec
});

/// Who answers a command of a transaction.
#[derive(Debug)]
pub(crate) enum Step {
    /// The partition.
    Partition,
    /// The connection, once the partition has executed its share: the command as it came.
    Connection(Box<[u8]>),
    /// Nobody: the text of its error.
    Failure(Box<str>),
}

#[derive(Debug)]
pub(crate) struct Transaction {
    pub(crate) steps: Vec<(&'static CommandSpec, Step)>,
    /// The partition's commands; once it is sealed, the looks and EXEC's name behind them.
    bytes: Vec<u8>,
    /// Where the arguments of EXEC stand there.
    args: [Range<usize>; 3],
    /// Its first key.
    home: Option<(Slot, Vec<u8>)>,
    /// That of the next command: SELECT may be queued too.
    pub(crate) database: u8,
    /// What monitors are shown at EXEC.
    pub(crate) shown: Vec<Vec<u8>>,
    /// Of memory, about.
    pub(crate) held_bytes: usize,
    /// Whether a command was refused, so that EXEC will be.
    pub(crate) is_spoiled: bool,
    /// Whether the partition's reply is not all of EXEC's.
    pub(crate) is_mixed: bool,
    is_write: bool,
}

impl Transaction {
    pub(crate) fn new(database: u8) -> Self {
        Self {
            steps: Vec::with_capacity(8),
            bytes: Vec::with_capacity(1 << 10),
            args: Default::default(),
            home: None,
            database,
            shown: Vec::new(),
            held_bytes: 0,
            is_spoiled: false,
            is_mixed: false,
            is_write: false,
        }
    }

    /// Counts a command of so many bytes.
    ///
    /// # Errors
    /// There is no room for it.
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

    /// Adds a command for the partition.
    ///
    /// # Errors
    /// One of its keys is of another slot.
    pub(crate) fn push(
        &mut self,
        spec: &'static CommandSpec,
        slots: Slots,
        protocol: Protocol,
        args: Args<'_>,
    ) -> Result<(), String> {
        if self.home.is_none() || slots != self.slots() {
            for key in spec.keys_among(args.len(), |i| args.get(i)).map(|i| args.get(i)) {
                self.join(key, |slot| slot.0)?;
            }
        }
        self.reserve(args.body_bytes())?;
        let args = Args { database: self.database, ..args };
        put_command(&mut self.bytes, |out| args.encode(spec, protocol, out));
        self.steps.push((spec, Step::Partition));
        self.is_write |= spec.is_write;
        Ok(())
    }

    /// Adds a command that no partition gets, of so many bytes.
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

    /// Checks that a key has the same place as the first one.
    fn join(&mut self, key: &[u8], place_of: impl Fn(Slot) -> u16) -> Result<(), String> {
        let slot = slot_of(key);
        let (home, first) = self.home.get_or_insert_with(|| (slot, key.to_vec()));
        if place_of(*home) == place_of(slot) { Ok(()) } else { Err(cross_slot_error(first, key)) }
    }

    /// Ends it; returns whether a partition has to be asked.
    ///
    /// # Errors
    /// A watched key is of another partition.
    pub(crate) fn seal(
        &mut self,
        watched: &Watched,
        partitions: Option<PartitionCount>,
    ) -> Result<bool, String> {
        let commands_end = self.bytes.len();
        for watched_key in watched.watched_keys() {
            self.join(watched_key.key, |slot| partitions.map_or(slot.0, |all| all.of(slot).0))?;
            watched_key.encode(&mut self.bytes);
        }
        let watched_keys_end = self.bytes.len();
        self.bytes.extend_from_slice(b"EXEC");
        self.args = [watched_keys_end..self.bytes.len(), commands_end..watched_keys_end, 0..commands_end];
        self.held_bytes += watched_keys_end - commands_end;
        Ok(watched_keys_end != 0)
    }

    /// The row of its EXEC.
    pub(crate) fn spec(&self) -> &'static CommandSpec {
        if self.is_write { &WRITING_EXEC } else { Command::Exec.spec() }
    }

    pub(crate) fn slots(&self) -> Slots {
        self.home.as_ref().map_or(Slots::None, |(slot, _)| Slots::One(*slot))
    }

    /// Those of its EXEC, once it is sealed.
    pub(crate) fn args(&self) -> Args<'_> {
        Args { buf: &self.bytes, ranges: &self.args, database: 0 }
    }

    pub(crate) fn has_watched_keys(&self) -> bool {
        !self.args[1].is_empty()
    }

    pub(crate) fn commands(&self) -> Commands<'_> {
        Commands(self.args().get(2))
    }
}

/// Names two keys, and a hash tag that would bring them together.
#[cold]
fn cross_slot_error(first: &[u8], second: &[u8]) -> String {
    let [first, second] = [first, second].map(|key| {
        let text = String::from_utf8_lossy(&key[..key.len().min(SHOWN_KEY_BYTES)]);
        text.replace(char::is_control, " ")
    });
    let own_tag = first.split_once('{').and_then(|(_, rest)| rest.split_once('}')).map(|(tag, _)| tag);
    let cure = match own_tag.filter(|tag| !tag.is_empty()) {
        Some(tag) => format!("'{first}' and '{{{tag}}}{second}'"),
        None => format!("'{{tag}}{first}' and '{{tag}}{second}'"),
    };
    format!(
        "CROSSSLOT Keys in request don't hash to the same slot: '{first}' and '{second}'. The keys of a transaction need \
         one hash tag, as in {cure}"
    )
}
