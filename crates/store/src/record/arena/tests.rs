//! The arena on kernels with other page sizes. Released memory reads as zero, which shows what the arena has released.

use super::*;

const PAGES: usize = 6 * CHUNK_PAGES + 3;
const RECORDS: usize = PAGES * PAGE_BYTES / (BODY_BYTES_MAX + HEAD_BYTES);
const BODY: [u8; BODY_BYTES_MAX] = [0xab; BODY_BYTES_MAX];

/// The page sizes to inject. The real kernel cannot release less than its own page.
fn kernel_page_sizes() -> impl Iterator<Item = usize> {
    [4 << 10, 16 << 10, 64 << 10, 2 * CHUNK_BYTES].into_iter().filter(|bytes| *bytes >= page_size::get())
}

fn add_records(arena: &mut Arena, count: usize) -> Vec<Ref> {
    let add = |_| {
        let record = arena.alloc_record(BODY.len()).unwrap();
        arena.write(record, 0, BODY.len(), |body| body.copy_from_slice(&BODY));
        record
    };
    (0..count).map(add).collect()
}

fn is_released(arena: &Arena, page: usize) -> bool {
    arena.bytes(Ref(page as u32 * PAGE_UNITS), HEAD_BYTES, 1) == [0]
}

#[test]
fn only_whole_empty_pages_of_the_kernel_are_released() {
    for kernel_page_bytes in kernel_page_sizes() {
        let count = kernel_page_bytes / PAGE_BYTES;
        let mut arena = Arena::default();
        arena.kernel_page_bytes = kernel_page_bytes;
        let mut records = add_records(&mut arena, RECORDS);
        while !records.is_empty() {
            // The remainders of a prime free the records in a scattered order.
            arena.free(records.swap_remove(7919 % records.len()));
            assert!(records.iter().all(|record| arena.record(*record).1 == BODY), "{kernel_page_bytes}");
            let is_like_first = |page| is_released(&arena, page) == is_released(&arena, page - page % count);
            assert!(
                (0..PAGES).all(is_like_first),
                "a part of a page of {kernel_page_bytes} bytes is released"
            );
        }
        // The portable advice leaves the content in place, so a released page looks like any other.
        if ringfort_resp::is_portable() {
            continue;
        }
        let resident = (0..PAGES).filter(|page| !is_released(&arena, *page)).count();
        assert!(resident <= arena.kept * count || count > CHUNK_PAGES, "{kernel_page_bytes}: {resident}");
    }
}

#[test]
fn places_and_counts_do_not_depend_on_the_kernel() {
    let run = |kernel_page_bytes| {
        let mut arena = Arena::default();
        arena.kernel_page_bytes = kernel_page_bytes;
        let (mut records, freed): (Vec<_>, Vec<_>) =
            add_records(&mut arena, RECORDS).into_iter().partition(|record| record.page() % 37 == 5);
        freed.into_iter().for_each(|record| arena.free(record));
        records.extend(add_records(&mut arena, RECORDS / 2));
        arena.check_invariants();
        assert!(records.iter().all(|record| arena.record(*record).1 == BODY), "{kernel_page_bytes}");
        (records, arena.live_bytes, arena.free_bytes, arena.empty.clone())
    };
    let expected = run(page_size::get());
    kernel_page_sizes().for_each(|bytes| assert_eq!(run(bytes), expected, "{bytes}"));
}
