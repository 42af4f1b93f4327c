//! The names of the files in a worker's folder. A file with any other name is foreign, and is never read, moved or
//! removed.
//!
//! | name | file |
//! | --- | --- |
//! | `log-SEQUENCE.seg` | a segment; the sequence has ten digits |
//! | `snap-GROUP-INDEX.snap` | a complete snapshot |
//! | `snap-GROUP-NUMBER.tmp` | a snapshot that is being written |
//! | `recordings-WORKER` | what a feed had not read at a planned stop |
//! | any of these plus `.NUMBER.removed` | a file that is waiting for deletion in the background |

use crate::files::parse_number;

/// The number of stored ids that each count of partitions has to itself.
const IDS_PER_COUNT: u16 = 2048;

/// The id of a group in the log and in snapshots, after `splits` splits. A parent and a child may have the same group
/// id, and their files exist side by side. Group 0, the meta group, never splits.
#[inline]
pub const fn stored_id(group: u16, splits: u8) -> u16 {
    if group == 0 { 0 } else { group + IDS_PER_COUNT * splits as u16 }
}

/// The group id and the number of splits that [`stored_id`] was given; for the meta group, no splits.
pub const fn parse_stored_id(id: u16) -> (u16, u8) {
    (id % IDS_PER_COUNT, (id / IDS_PER_COUNT) as u8)
}

/// Whether the log could have created a file with this name.
pub fn is_log_file(name: &str) -> bool {
    is_in_use(name) || is_removed(name)
}

pub(super) fn is_in_use(name: &str) -> bool {
    is_segment(name) || parse_snapshot_name(name).is_some() || is_temporary(name) || is_recordings(name)
}

pub(super) fn segment_name(sequence: u32) -> String {
    format!("log-{sequence:010}.seg")
}

pub(super) fn segment_sequence(name: &str) -> Option<u32> {
    let digits = name.strip_prefix("log-")?.strip_suffix(".seg")?;
    let sequence = digits.parse().ok()?;
    (sequence != 0 && segment_name(sequence) == name).then_some(sequence)
}

/// Whether this is the name of a segment.
pub fn is_segment(name: &str) -> bool {
    segment_sequence(name).is_some()
}

pub(super) fn snapshot_name(group: u16, index: u64) -> String {
    format!("snap-{group}-{index}.snap")
}

/// Parses the name of a complete snapshot into its group and index.
pub fn parse_snapshot_name(name: &str) -> Option<(u16, u64)> {
    parse_group_and_number(name.strip_suffix(".snap")?)
}

pub(super) fn temporary_name(group: u16, number: u64) -> String {
    format!("snap-{group}-{number}.tmp")
}

pub(super) fn is_temporary(name: &str) -> bool {
    name.strip_suffix(".tmp").and_then(parse_group_and_number).is_some()
}

pub(crate) fn recordings_name(worker: u16) -> String {
    format!("recordings-{worker}")
}

/// Whether the file holds the recordings that a worker has saved for feeds.
pub fn is_recordings(name: &str) -> bool {
    name.strip_prefix("recordings-").and_then(parse_number::<u16>).is_some()
}

pub(super) fn removed_name(name: &str, number: u64) -> String {
    format!("{name}.{number}.removed")
}

/// Returns the name that a file had before [`removed_name`], or `None` for any other name.
pub(super) fn name_before_removal(name: &str) -> Option<&str> {
    let (before, number) = name.strip_suffix(".removed")?.rsplit_once('.')?;
    parse_number::<u64>(number).map(|_| before)
}

pub(super) fn is_removed(name: &str) -> bool {
    name_before_removal(name).is_some_and(is_in_use)
}

fn parse_group_and_number(stem: &str) -> Option<(u16, u64)> {
    let (group, number) = stem.strip_prefix("snap-")?.split_once('-')?;
    Some((parse_number(group)?, parse_number(number)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn foreign_names_are_not_log_files() {
        for name in [segment_name(1), snapshot_name(0, 9), temporary_name(3, 0), recordings_name(0)] {
            assert!(is_log_file(&name) && is_log_file(&removed_name(&name, 7)), "{name}");
            for foreign in [format!("{name}~"), format!(".{name}.swp"), format!("{name}.removed")] {
                assert!(!is_log_file(&foreign), "{foreign}");
            }
        }
        for foreign in ["log-1.seg", "snap-1-old.snap", "snap-01-2.snap", "snap-notes.tmp", "notes.0.removed"]
        {
            assert!(!is_log_file(foreign), "{foreign}");
        }
    }
}
