//! `RINGFORT FEED READ`, a long poll: it is answered once any of its partitions has news, or when its time is over.

use super::recordings::Ended;
use super::{Feeds, reply_to_feed};
use crate::shard::raft::TICK_MS;
use crate::shard::recording::Recording;
use crate::shard::{Group, Origin, Ports as _};
use crate::worker::core::Context;
use ringfort_wire::feed::{Answer, Cursor, Position, Progress, READ_BYTES_MAX, WAIT_MS_MAX};

/// Most reads that wait in one worker. A further one is answered at once.
const POLLS_MAX: usize = 16;
/// The bytes of entries that even a client without room gets, so that it makes progress.
const READ_BYTES_MIN: usize = 16 << 10;

/// A read that waits.
#[derive(Debug)]
pub(super) struct Poll {
    origin: Origin,
    /// The worker's tick at which it is answered in any case.
    until_ticks: u64,
    bytes: usize,
    cursors: Vec<Cursor>,
    with_histories: bool,
}

/// Whose recording is read.
enum Owner<'a> {
    Running(&'a Group),
    Ended(&'a Ended),
}

impl Feeds {
    pub(super) fn begin_poll(
        &mut self,
        cx: &mut Context,
        origin: Origin,
        wait_ms: u32,
        bytes: u32,
        cursors: Vec<Cursor>,
        with_histories: bool,
    ) {
        let until_ticks = cx.time.ticks() + u64::from(wait_ms.min(WAIT_MS_MAX)).div_ceil(TICK_MS);
        let poll =
            Poll { origin, until_ticks, bytes: bytes.min(READ_BYTES_MAX) as usize, cursors, with_histories };
        if self.polls.len() >= POLLS_MAX || self.is_poll_due(cx, &poll) {
            self.answer_poll(cx, &poll);
        } else {
            self.polls.push(poll);
        }
    }

    pub(super) fn answer_polls(&mut self, cx: &mut Context) {
        while let Some(at) = self.polls.iter().position(|poll| self.is_poll_due(cx, poll)) {
            let poll = self.polls.remove(at);
            self.answer_poll(cx, &poll);
        }
    }

    fn is_poll_due(&self, cx: &Context, poll: &Poll) -> bool {
        let has_news = |cursor: &Cursor| {
            !self
                .find_recording(cx, cursor.after)
                .is_ok_and(|(_, progress, _)| progress.through <= cursor.after.index)
        };
        // A split waits for the clients' unanswered commands.
        let is_splitting = cx.ports.map.as_ref().is_some_and(|map| map.split_attempt().is_some());
        cx.time.ticks() >= poll.until_ticks
            || is_splitting
            || !self.is_recording()
            || poll.cursors.iter().any(has_news)
    }

    fn answer_poll(&self, cx: &mut Context, poll: &Poll) {
        let bytes_max = poll.bytes.min(cx.ports.room(poll.origin).max(READ_BYTES_MIN));
        let (mut room, mut reply) = (bytes_max, Vec::new());
        for &cursor in &poll.cursors {
            match self.find_recording(cx, cursor.after) {
                Ok((recording, progress, owner)) => {
                    if poll.with_histories {
                        let history = match owner {
                            Owner::Running(group) => group.history(cursor.after.index),
                            Owner::Ended(ended) => ended.history.between(cursor.after.index, 0),
                        };
                        Answer::encode_history(&history, &mut reply);
                    }
                    recording.read(cursor, progress, bytes_max, &mut room, &mut reply)
                }
                Err(answer) => answer.encode(&mut reply),
            }
        }
        reply_to_feed(cx, poll.origin, &reply);
    }

    /// The recording that continues after a position, and how far it reaches; or else the answer.
    fn find_recording<'a>(
        &'a self,
        cx: &'a Context,
        after: Position,
    ) -> Result<(&'a Recording, Progress, Owner<'a>), Answer<'static>> {
        let mut otherwise = Answer::NoReplica;
        for ended in
            self.recordings.ended.iter().filter(|it| Position { index: after.index, ..it.end } == after)
        {
            if after.index < ended.recording.start() {
                otherwise = Answer::Lacks;
            } else if after.index < ended.end.index {
                let progress = Progress { through: ended.end.index, unread_since_ms: None, is_leader: false };
                return Ok((&ended.recording, progress, Owner::Ended(ended)));
            } else if let Some(first_child) = ended.first_child {
                return Err(Answer::Split { first_child });
            }
        }
        if after.splits != cx.splits {
            // The worker will never have a replica of an earlier count again.
            return Err(if after.splits < cx.splits { Answer::Lacks } else { Answer::NoReplica });
        }
        let group = after.partition.0.checked_add(1).and_then(|id| cx.groups.get(id)).ok_or(otherwise)?;
        if group.incarnation() != after.incarnation {
            return Err(Answer::OtherIncarnation(group.incarnation()));
        }
        let (recording, progress) = group
            .recording()
            .filter(|(recording, _)| recording.start() <= after.index)
            .ok_or(Answer::Lacks)?;
        Ok((recording, progress, Owner::Running(group)))
    }
}
