//! Builds a state machine from the bytes of its snapshot.

use crate::log::SnapshotReader;
use crate::shard::Machine;
use crate::shard::machine::MachineRestorer;
use ringfort_cluster::meta::MetaMachine;

/// Restores a snapshot into fresh state. Can run on any thread.
#[derive(Debug)]
pub enum Restore {
    /// A partition's state, restored incrementally.
    Partition(Box<MachineRestorer>),
    /// The meta group's state. Its bytes are collected, and decoded at the end.
    Meta(Vec<u8>),
}

impl Restore {
    /// Creates a restorer for the same kind of state machine as `kind`.
    pub(crate) fn of(kind: &Machine) -> Self {
        match kind {
            Machine::Partition(machine) => Self::Partition(Box::new(machine.restorer())),
            Machine::Meta(_) => Self::Meta(Vec::new()),
        }
    }

    /// Restores a whole snapshot from its file.
    ///
    /// # Errors
    /// The file is damaged or holds no valid state.
    pub(crate) fn run(mut self, mut reader: SnapshotReader) -> anyhow::Result<Machine> {
        while let Some(chunk) = reader.next_chunk()? {
            self.push(&chunk)?;
        }
        self.finish()
    }

    /// Consumes the next bytes, which may be split anywhere.
    ///
    /// # Errors
    /// The bytes are no valid state.
    pub(super) fn push(&mut self, bytes: &[u8]) -> anyhow::Result<()> {
        match self {
            Self::Partition(restorer) => Ok(restorer.push(bytes)?),
            Self::Meta(whole) => {
                whole.extend_from_slice(bytes);
                Ok(())
            }
        }
    }

    /// Returns the restored state.
    ///
    /// # Errors
    /// The snapshot is incomplete or holds no valid state.
    pub(crate) fn finish(self) -> anyhow::Result<Machine> {
        match self {
            Self::Partition(restorer) => Ok(Machine::Partition(Box::new(restorer.finish()?))),
            Self::Meta(whole) => {
                Ok(Machine::Meta(Box::new(MetaMachine::restore(&whole).map_err(anyhow::Error::msg)?)))
            }
        }
    }
}
