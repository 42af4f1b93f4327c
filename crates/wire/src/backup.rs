//! The requests that `ringfort backup` sends to nodes, as `RINGFORT BACKUP verb partition [number ...]`.
//!
//! The partition's number also names the [count of partitions](crate::map::split::with_splits) to which it belongs.

use crate::ClusterMap;
use ringfort_ordered::OrderedMap;
use ringfort_ring::PartitionId;

/// Most bytes that one [`Request::Read`] returns. A worker sends that much in about 0.1 ms.
pub const PIECE_BYTES_MAX: usize = 128 << 10;

/// The name under which the map's settings hold the time of the last complete backup. CONFIG does not know the name.
pub const LAST_BACKUP: &str = "last-backup";
/// Likewise for a number that grows whenever `--replace` deletes keys. A feed's copy has it in a field of the same name.
pub const LAST_RESTORE: &str = "last-restore";

/// What a backup asks of one replica. `backup` is a random number that names the backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Request {
    /// Compact the log if it is much larger than the data. The reply is 1 until it no longer is.
    Compact,
    /// For the leader: report the partition's index and its transactions, after all queued writes.
    Probe,
    /// For the leader: hold the commits of transactions over several slots back, and report like `Probe`.
    Pause,
    /// For the leader of an only partition: have a snapshot of the present state, and report that state like `Probe`. A pin at its
    /// index waits until the snapshot is complete.
    Snapshot,
    /// End a pause.
    Resume,
    /// Keep the state at an index readable for 30 s more. The reply is the size of the snapshot in it.
    Pin {
        /// The backup.
        backup: u64,
        /// The group's incarnation.
        incarnation: u32,
        /// The log index.
        index: u64,
    },
    /// Return bytes of the pinned state. Fewer than were asked for, and than [`PIECE_BYTES_MAX`], mean its end.
    Read {
        /// The backup.
        backup: u64,
        /// The first byte.
        offset: u64,
        /// The number of bytes.
        bytes: u64,
    },
    /// Drop a pin.
    Unpin {
        /// The backup.
        backup: u64,
    },
}

impl Request {
    /// Parses the arguments after `BACKUP`. The caller must check that the partition exists.
    pub fn parse(args: &[&[u8]]) -> Option<(PartitionId, Self)> {
        let (verb, numbers) = args.split_first().filter(|_| args.len() <= 5)?;
        let numbers: Option<Vec<u64>> =
            numbers.iter().map(|text| str::from_utf8(text).ok()?.parse().ok()).collect();
        let numbers = numbers?;
        let (&partition, numbers) = numbers.split_first()?;
        let request = match (&verb.to_ascii_uppercase()[..], numbers) {
            (b"COMPACT", []) => Self::Compact,
            (b"PROBE", []) => Self::Probe,
            (b"PAUSE", []) => Self::Pause,
            (b"SNAPSHOT", []) => Self::Snapshot,
            (b"RESUME", []) => Self::Resume,
            (b"PIN", &[backup, incarnation, index]) => {
                Self::Pin { backup, incarnation: incarnation.try_into().ok()?, index }
            }
            (b"READ", &[backup, offset, bytes]) => Self::Read { backup, offset, bytes },
            (b"UNPIN", &[backup]) => Self::Unpin { backup },
            _ => return None,
        };
        Some((PartitionId(partition.try_into().ok()?), request))
    }

    /// Returns the whole command for `partition`, with blanks between its words.
    pub fn command(self, partition: PartitionId) -> String {
        let (verb, numbers) = match self {
            Self::Compact => ("COMPACT", String::new()),
            Self::Probe => ("PROBE", String::new()),
            Self::Pause => ("PAUSE", String::new()),
            Self::Snapshot => ("SNAPSHOT", String::new()),
            Self::Resume => ("RESUME", String::new()),
            Self::Pin { backup, incarnation, index } => ("PIN", format!(" {backup} {incarnation} {index}")),
            Self::Read { backup, offset, bytes } => ("READ", format!(" {backup} {offset} {bytes}")),
            Self::Unpin { backup } => ("UNPIN", format!(" {backup}")),
        };
        format!("RINGFORT BACKUP {verb} {}{numbers}", partition.0)
    }
}

/// Whether a change of the settings only reports the time of a backup or of a restore.
pub fn is_report(pairs: &OrderedMap<String, String>) -> bool {
    let time = pairs.get(LAST_BACKUP).or_else(|| pairs.get(LAST_RESTORE));
    pairs.len() == 1 && time.is_some_and(|time| time.parse::<u64>().is_ok())
}

impl ClusterMap {
    /// See [`LAST_RESTORE`]; 0 if there has been none.
    pub fn last_restore(&self) -> u64 {
        self.settings.get(LAST_RESTORE).and_then(|number| number.parse().ok()).unwrap_or(0)
    }

    /// The moment that the last complete backup shows, in seconds since 1970; 0 if there has been none.
    pub fn last_backup_s(&self) -> u64 {
        self.settings.get(LAST_BACKUP).and_then(|seconds| seconds.parse().ok()).unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Option<(PartitionId, Request)> {
        Request::parse(&line.split(' ').skip(2).map(str::as_bytes).collect::<Vec<_>>())
    }

    #[test]
    fn requests_survive_their_commands_and_nothing_else_is_one() {
        let (pin, read) = (
            Request::Pin { backup: u64::MAX, incarnation: 2, index: 3 },
            Request::Read { backup: 1, offset: 2, bytes: 3 },
        );
        let plain = [Request::Compact, Request::Probe, Request::Pause, Request::Snapshot, Request::Resume];
        for request in plain.into_iter().chain([pin, read, Request::Unpin { backup: 1 }]) {
            assert_eq!(parse(&request.command(PartitionId(9))), Some((PartitionId(9), request)));
        }
        for wrong in
            ["PROBE", "PROBE 65536", "PROBE -1", "PROBE 1 2", "PIN 1 2 4294967296 4", "READ 1 2 x 4", "GO 1"]
        {
            assert_eq!(parse(&format!("RINGFORT BACKUP {wrong}")), None, "{wrong}");
        }
    }
}
