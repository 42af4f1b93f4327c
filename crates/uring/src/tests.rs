use super::*;
use std::io::ErrorKind::{BrokenPipe, ConnectionReset, Interrupted, WouldBlock};
use std::io::Read as _;
use std::net::Shutdown;
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Creates a ring, or returns `None` if the system does not provide io_uring.
pub(crate) fn uring() -> Option<Uring> {
    let uring = Uring::new().inspect_err(|error| eprintln!("no io_uring here: {error}")).ok();
    if ringfort_testing::require("io_uring", uring.is_some()) { uring } else { None }
}

struct Random(u64);

impl Random {
    fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % end
    }
}

/// One end of a socket pair. The sockets are blocking, so an operation that waited would hang the test.
struct End {
    socket: Option<UnixStream>,
    /// `sent` and `received` are offsets into an endlessly repeating test pattern.
    sent: usize,
    received: usize,
    is_shut: bool,
}

/// Length in bytes after which the test pattern repeats.
const PERIOD: usize = 10_007;

fn pair(random: &mut Random) -> [End; 2] {
    let (a, b) = UnixStream::pair().unwrap();
    let (there, back) = (random.below(PERIOD), random.below(PERIOD));
    [(a, there, back), (b, back, there)].map(|(socket, sent, received)| End {
        socket: Some(socket),
        sent,
        received,
        is_shut: false,
    })
}

#[test]
fn random_batches_move_every_byte_once_and_in_order() {
    let Some(mut uring) = uring() else { return };
    let seed = std::env::var("SEED").map_or(1, |seed| seed.parse().unwrap());
    println!("SEED={seed}");
    let random = &mut Random(seed);
    let text =
        (0..PERIOD).map(|_| random.below(256) as u8).collect::<Vec<_>>().repeat(SLOT_BYTES / PERIOD + 2);
    let mut pairs: Vec<_> = (0..SLOTS + 16).map(|_| pair(random)).collect();
    let mut seen = std::collections::BTreeSet::new();
    for _ in 0..1000 {
        // Each element is a pair's index, a side, and the number of bytes to send (`None` to receive).
        let mut batch = Vec::new();
        for (number, ends) in pairs.iter_mut().enumerate().skip(random.below(SLOTS + 17)) {
            let side = random.below(2);
            let end = &mut ends[side];
            match (&end.socket, random.below(200)) {
                (None, 0..40) => *ends = pair(random),
                (None, _) => {}
                (Some(_), 0) => (end.socket, end.is_shut) = (None, true),
                (Some(socket), 1) => end.is_shut |= socket.shutdown(Shutdown::Write).is_ok(),
                (Some(_), 2..70) => batch.push((number, side, None)),
                (Some(_), 70..100) => batch.push((number, side, Some(1 + random.below(100)))),
                (Some(_), _) => batch.push((number, side, Some(1 + random.below(2 * SLOT_BYTES)))),
            }
        }
        if random.below(200) == 0 {
            uring = Uring::new().unwrap();
        }
        for (slot, &(number, side, _)) in batch.iter().enumerate().take(SLOTS) {
            uring.slot(slot).copy_from_slice(&text[pairs[number][side].sent % PERIOD..][..SLOT_BYTES]);
        }
        let operations = batch.iter().map(|&(number, side, count)| {
            let socket = pairs[number][side].socket.as_ref().unwrap().as_fd();
            count.map_or(Operation::Receive(socket), |count| Operation::Send(socket, count))
        });
        uring.run(operations).unwrap();
        for (slot, (number, side, to_send)) in batch.into_iter().enumerate() {
            let [end, other] = pairs[number].get_disjoint_mut([side, 1 - side]).unwrap();
            let is_empty = end.received == other.sent;
            seen.insert(match (to_send, uring.outcome(slot).map_err(|error| error.kind())) {
                (_, Err(Interrupted)) if SLOTS <= slot => "no slot",
                (_, Err(BrokenPipe | ConnectionReset)) if other.socket.is_none() => "closed",
                (None, Ok(0)) if is_empty && other.is_shut => "end",
                (None, Err(WouldBlock)) if is_empty && !other.is_shut => "empty",
                (None, Ok(count @ 1..)) => {
                    assert_eq!(
                        count,
                        (other.sent - end.received).min(SLOT_BYTES),
                        "a short read leaves nothing"
                    );
                    assert!(uring.slot(slot)[..count] == text[end.received % PERIOD..][..count]);
                    end.received += count;
                    "received"
                }
                (Some(_), Err(BrokenPipe)) if end.is_shut => "shut",
                (Some(_), Err(WouldBlock)) if other.received < end.sent => "full",
                (Some(wanted), Ok(count @ 1..)) if count <= wanted.min(SLOT_BYTES) => {
                    end.sent += count;
                    if count < wanted.min(SLOT_BYTES) { "sent a part" } else { "sent" }
                }
                wrong => panic!("slot {slot}: {wrong:?}"),
            });
        }
    }
    assert_eq!(seen.len(), 9, "not every case came up: {seen:?}");
}

#[test]
fn what_was_queued_before_a_panic_is_never_done() {
    let Some(mut uring) = uring() else { return };
    let (near, mut far) = UnixStream::pair().unwrap();
    let send = Operation::Send(near.as_fd(), 1);
    let operations = [Some(send), None].into_iter().map(Option::unwrap);
    catch_unwind(AssertUnwindSafe(|| uring.run(operations))).unwrap_err();
    uring.run([send]).unwrap_err();
    drop(near);
    assert_eq!(far.read(&mut [0]).unwrap(), 0);
}
