//! Keeps clients without a pipeline going while a lane has used up its share of the link's credit.
//!
//! Pipelines and split reads can put thousands of reads with large replies into a lane. In the order of arrival, a GET would
//! wait for all of them. So two kinds of *lone* requests may use a share of their own:
//!
//! - a read whose client has no earlier unanswered one, so that it overtakes only the reads of others;
//! - the next write, if no other is in flight.
//!
//! They count as another lane of the link, so they cannot starve the reads that they overtake.

use super::{Lane, Outgoing, What};

impl<O> Lane<O> {
    /// Like [`Self::next_request`], for the lone requests. `has_room` refers to their share.
    pub(crate) fn next_lone(
        &mut self,
        now_us: u64,
        has_room: impl Fn(usize) -> bool,
    ) -> Option<Outgoing<'_>> {
        if self.is_probing() || !has_room(0) {
            return None;
        }
        let write =
            if self.has_writes_in_flight() { None } else { self.choose(now_us, &has_room, &|_| false) };
        let what = write.or_else(|| self.choose_lone_read(&has_room))?;
        self.count_sent(now_us);
        self.lone_in_flight += 1;
        Some(self.outgoing(what))
    }

    /// Records the reply to a lone request of the current round.
    pub(crate) fn count_lone_reply(&mut self) {
        self.lone_in_flight = self.lone_in_flight.saturating_sub(1);
    }

    fn choose_lone_read(&mut self, has_room: &impl Fn(usize) -> bool) -> Option<What> {
        // A bundled read that comes back would recall this one again.
        if self.is_recalling {
            return None;
        }
        // Each read is looked at only once, because a lane stays without credit for many turns.
        let start = self.reads.partition_point(|read| read.number <= self.searched);
        let position = self.reads.range(start..).position(|read| {
            self.searched = read.number;
            read.is_lone && has_room(read.call.body.len())
        })?;
        let read = self.reads.remove(start + position)?;
        Some(What::Read(self.send_read(read)))
    }
}
