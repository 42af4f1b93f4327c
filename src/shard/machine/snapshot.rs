//! A partition's snapshot: a head with what the machine keeps itself, then the store's keys.

use super::{PartitionMachine, Purpose, Scripts, Sessions};
use core::ops::Range;
use ringfort_store::{MemoryLimit, Restorer, Store};
use ringfort_wire::frame::{Reader, WireError, put_bytes};
use ringfort_wire::level;

impl PartitionMachine {
    /// Begins a snapshot of the present state; writes may go on meanwhile.
    ///
    /// Its bytes: length of the head (4, never 0), the head, the keys. Above the first level a 0 (4) and the level (2) come first.
    pub fn snapshot_begin(&mut self) {
        let mut head = Vec::new();
        self.encode_head(Purpose::Snapshot, &mut head);
        let mut framed = Vec::with_capacity(head.len() + 10);
        if level::FIRST < self.level {
            framed.extend_from_slice(&[0; 4]);
            framed.extend_from_slice(&self.level.to_le_bytes());
        }
        put_bytes(&mut framed, &head);
        self.snapshot_head = Some(framed);
        self.store.snapshot_begin_at(self.level);
    }

    /// Appends about `bytes` more bytes of the snapshot; true at its end.
    pub fn snapshot_next(&mut self, bytes: usize, out: &mut Vec<u8>) -> bool {
        if let Some(head) = self.snapshot_head.take() {
            out.extend_from_slice(&head);
        }
        self.store.snapshot_next(bytes, out)
    }

    /// Gives the snapshot up.
    pub fn snapshot_abort(&mut self) {
        self.snapshot_head = None;
        self.store.snapshot_abort();
    }

    /// Log time and sessions: time (8); from [`level::QUIET_LEAPS`] on what of it is no silence (8); what
    /// [`Sessions::encode`] writes.
    /// From [`level::TRANSACTIONS`] on: the last index (8), until when there are marks (8), their length (4) and the marks.
    /// From [`level::SCRIPTS`] on: what [`Scripts::encode`] writes.
    /// Then, if one was ever set, the memory limit.
    pub(super) fn encode_head(&self, purpose: Purpose, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.log_time_ms.to_le_bytes());
        if level::QUIET_LEAPS <= self.level {
            out.extend_from_slice(&self.leapt_ms.to_le_bytes());
        }
        self.sessions.encode(self.level, purpose, out);
        if level::TRANSACTIONS <= self.level {
            out.extend_from_slice(&self.index.to_le_bytes());
            out.extend_from_slice(&self.tracked_until_ms.to_le_bytes());
            let mut watch_versions = Vec::new();
            self.store.encode_watch_versions(&mut watch_versions);
            put_bytes(out, &watch_versions);
        }
        if level::SCRIPTS <= self.level {
            self.scripts.encode(self.level, out);
        }
        if *self.store.limit() != MemoryLimit::default() {
            out.extend_from_slice(&self.store.limit().encode());
        }
    }

    /// Returns the marks, which are for a store that is not there yet.
    fn decode_head<'a>(&mut self, head: &'a [u8]) -> Result<&'a [u8], WireError> {
        let mut r = Reader::new(head, "snapshot head");
        self.log_time_ms = r.u64()?;
        if level::QUIET_LEAPS <= self.level {
            self.leapt_ms = r.u64()?;
            if self.log_time_ms < self.leapt_ms {
                return Err(r.malformed());
            }
        }
        self.sessions = Sessions::decode(&mut r, self.level)?;
        let mut watch_versions = &[][..];
        if level::TRANSACTIONS <= self.level {
            (self.index, self.tracked_until_ms, watch_versions) = (r.u64()?, r.u64()?, r.bytes()?);
        }
        if level::SCRIPTS <= self.level {
            self.scripts = Scripts::decode(self.level, &mut r)?;
        }
        if !r.is_empty() {
            let error = r.malformed();
            self.store.set_limit(MemoryLimit::decode(r.rest()).ok_or(error)?);
        }
        Ok(watch_versions)
    }

    /// Starts to read a snapshot into a fresh state.
    pub fn restorer(&self) -> MachineRestorer {
        MachineRestorer { slots: self.slots, head: Vec::new(), watch_versions: Vec::new(), body: None }
    }
}

/// Reads a snapshot, in any pieces.
#[derive(Debug)]
pub struct MachineRestorer {
    slots: (u16, u16),
    /// What has come of the head; empty once that is read.
    head: Vec<u8>,
    watch_versions: Vec<u8>,
    /// The state without its keys, and these, which come into a store of their own.
    body: Option<(PartitionMachine, Restorer)>,
}

impl MachineRestorer {
    /// Takes the next bytes.
    ///
    /// # Errors
    /// The snapshot is malformed, or of a later version; the sentence says how.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), String> {
        if let Some((_, store)) = &mut self.body {
            return store.push(bytes).map_err(|e| e.to_string());
        }
        self.head.extend_from_slice(bytes);
        let Some((level, head)) = split_head(&self.head) else { return Ok(()) };
        if level::NEWEST < level {
            return Err(level::too_old("this process", level::NEWEST, level));
        }
        let mut machine = PartitionMachine { level, ..PartitionMachine::new(self.slots.0, self.slots.1) };
        self.watch_versions =
            machine.decode_head(&self.head[head.clone()]).map_err(|e| e.to_string())?.to_vec();
        let mut store = Store::restorer_at(self.slots.0, self.slots.1, level);
        store.set_limit(*machine.store.limit(), machine.log_time_ms);
        store.push(&self.head[head.end..]).map_err(|e| e.to_string())?;
        self.body = Some((machine, store));
        self.head = Vec::new();
        Ok(())
    }

    /// Ends the snapshot.
    ///
    /// # Errors
    /// It is incomplete or malformed.
    pub fn finish(self) -> Result<PartitionMachine, String> {
        let (mut machine, store) = self.body.ok_or("the snapshot ends before its sessions do")?;
        machine.store = store.finish().map_err(|e| e.to_string())?;
        machine.store.set_index(machine.index);
        match machine.store.decode_watch_versions(&self.watch_versions) {
            true => Ok(machine),
            false => Err("the snapshot's versions of watched keys are malformed".to_owned()),
        }
    }
}

/// The level of a snapshot and where its head stands; `None` while not all of that has come.
fn split_head(bytes: &[u8]) -> Option<(u16, Range<usize>)> {
    let number = |at: usize| Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?) as usize);
    let (level, at) = match number(0)? {
        0 => (u16::from_le_bytes(*bytes.get(4..)?.first_chunk()?), 6),
        _ => (level::FIRST, 0),
    };
    let head = at + 4..at + 4 + number(at)?;
    (head.end <= bytes.len()).then_some((level, head))
}
