//! Helpers for testing sliced execution on a partition without a group.

use super::{PartitionMachine, Turns};
use ringfort_wire::entry::{EntryBuilder, Op, OpKind};
use ringfort_wire::request::Status;

impl PartitionMachine {
    /// Applies an entry of one operation in slices of `steps` steps. Returns its reply, and how often it paused.
    pub(super) fn apply_whole(
        &mut self,
        index: u64,
        now_ms: u64,
        steps: usize,
        kind: OpKind,
        body: &[u8],
    ) -> (Vec<u8>, usize) {
        let mut builder = EntryBuilder::default();
        builder.push(&Op { kind, database: 0, session: 0, seq: 0, acked: 0, body });
        let (entry, mut turns) =
            (builder.finish(ringfort_resp::level::NEWEST, now_ms, index), Turns::new(steps));
        let (mut out, mut stops) = (Vec::new(), 0);
        loop {
            let answer = |_, status: Status<'_>| match status {
                Status::Done(reply) => out.extend_from_slice(reply),
                other => panic!("{other:?}"),
            };
            self.apply_in_turns(&mut turns, index, &entry, answer).unwrap();
            if !turns.is_stopped() {
                return (out, stops);
            }
            stops += 1;
            turns.begin();
        }
    }

    /// Replaces the state with one restored from its own snapshot, and asserts that the digest is unchanged.
    pub(super) fn pass_through_snapshot(&mut self) {
        let (mut bytes, mut restorer, digest) = (Vec::new(), self.restorer(), self.digest());
        self.snapshot_begin();
        while !self.snapshot_next(1000, &mut bytes) {}
        restorer.push(&bytes).unwrap();
        *self = restorer.finish().unwrap();
        assert_eq!(self.digest(), digest);
    }
}
