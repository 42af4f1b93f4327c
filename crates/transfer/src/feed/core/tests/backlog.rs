//! The backlog under crashes, damage and a full disk.

use std::io::ErrorKind;
use std::sync::Arc;

use ringfort_disk::Disk as _;
use ringfort_testing::{MemDisk, Rng};

use super::*;
use crate::segments::Extent;

/// A batch whose bytes and checkpoint follow from its offsets.
fn batch(start: u64, len: u64) -> Batch {
    let checkpoint = Checkpoint { complete_ms: start + len, ..Checkpoint::default() };
    Batch { bytes: (start..start + len).map(|offset| (offset % 251) as u8).collect(), checkpoint }
}

fn assert_readable(disk: &MemDisk, extent: &Extent, start: u64) {
    let mut reader = BacklogReader::new(Arc::new(disk.clone()), start);
    let pieces = std::iter::from_fn(|| Some(reader.read(extent).unwrap()).filter(|piece| !piece.is_empty()));
    assert!(pieces.flatten().eq(batch(start, extent.end - start).bytes));
}

#[test]
fn a_crash_takes_back_nothing_that_a_reader_may_have() {
    let (mut rng, mut disk, mut shown) = (Rng::new(1), MemDisk::new(), 0);
    for round in 0..200 {
        let (mut backlog, recovered) = Backlog::open(Arc::new(disk.clone()), 1 << 30).unwrap();
        assert_eq!(recovered.checkpoint.complete_ms, recovered.offset);
        assert!(recovered.offset >= shown, "an offset that a reader has would get other bytes");
        let extent = backlog.extent();
        assert_readable(&disk, &extent, extent.start().max(extent.end.saturating_sub(rng.below(500))));
        shown = if recovered.is_damaged { 0 } else { recovered.offset };
        disk.power_off_after(rng.below(12));
        let len = if round == 7 { 300_000 } else { rng.range(1, 100) };
        while backlog.append(&batch(backlog.extent().end, len)).is_ok() {
            shown = backlog.extent().end;
        }
        if rng.one_in(2) { disk.kill() } else { disk.crash(round) }
    }
}

#[test]
fn any_damaged_byte_of_the_last_segment_ends_the_stream() {
    let disk = MemDisk::new();
    let (mut backlog, _) = Backlog::open(Arc::new(disk.clone()), 1 << 20).unwrap();
    (0..2).for_each(|nth| backlog.append(&batch(3 * nth, 3)).unwrap());
    for offset in 0..disk.used_bytes() {
        let damaged = disk.fork();
        assert!(damaged.flip(&disk.list().unwrap()[0], offset, 0x10));
        assert!(Backlog::open(Arc::new(damaged.clone()), 1 << 20).unwrap().1.is_damaged, "{offset}");
        assert_eq!(Backlog::open(Arc::new(damaged), 1 << 20).unwrap().1, Recovered::default());
    }
}

#[test]
fn the_oldest_segments_go_at_the_bound_or_on_a_full_disk() {
    for (bytes_max, capacity) in [(8000, None), (16_000, Some(8000))] {
        let disk = MemDisk::new();
        disk.set_capacity(capacity);
        let (mut backlog, _) = Backlog::open(Arc::new(disk.clone()), bytes_max).unwrap();
        for nth in 0..200 {
            if nth == 190 {
                disk.fail_next_sync();
            }
            assert!((0..3).any(|_| backlog.append(&batch(100 * nth, 100)).is_ok()));
            assert!(disk.used_bytes() <= 8200);
        }
        let extent = backlog.extent();
        assert_readable(&disk, &extent, extent.start());
        assert_eq!(
            BacklogReader::new(Arc::new(disk), 0).read(&extent).unwrap_err().kind(),
            ErrorKind::NotFound
        );
    }
}
