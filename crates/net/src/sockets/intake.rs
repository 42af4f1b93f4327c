//! Lets writers wait in their sockets while a worker executes as many bytes of commands as its memory allows.
//!
//! A command is copied several times until it is answered, so the memory of a process follows the bytes in execution. Those
//! end without a client's help, at the latest by their deadline, and so the wait cannot deadlock.
//!
//! - A command that is arriving may be complete after the next read, so that read takes its whole size from the turn's room.
//! - While such commands fill the room, no further one starts. One that takes over a second no longer counts for that, so a
//!   slow sender holds nobody up for longer.
//! - The clients that have waited longest come first.
//! - A client that has no command yet may always send a short one.

use core::cmp::Reverse;
use ringfort_session::HeldCommands;

/// What a client without commands may send although there is no room.
pub(super) const SHORT_READ_BYTES: usize = 1 << 10;
/// The limit until a session has told the real one.
const FIRST_BYTES_MAX: usize = 256 << 10;

/// What happens with a client's input in this turn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Admission {
    Read,
    /// Only [`SHORT_READ_BYTES`] are read.
    ReadShort,
    Wait,
}

/// Measures the commands of a client's session; `None` if it has ended.
pub(super) type Measure<'a> = &'a mut dyn FnMut(u64) -> Option<HeldCommands>;

/// The bytes that one worker has taken from its clients.
#[derive(Debug)]
pub(super) struct Intake {
    /// The clients that held commands at the last count, or have been read since.
    holders: Vec<u64>,
    /// The bytes of their commands at the last count, and all that was read since.
    held_bytes: usize,
    /// The limit on the bytes in execution, as of the last count.
    bytes_max: usize,
    /// The bytes that may still be read before the next count.
    room: usize,
    /// The part of `room` that the commands which are under way leave to new ones.
    start_room: usize,
    /// The clients that have input and wait for room.
    waiting: Vec<u64>,
}

impl Default for Intake {
    fn default() -> Self {
        Self {
            holders: Vec::new(),
            held_bytes: 0,
            bytes_max: FIRST_BYTES_MAX,
            room: FIRST_BYTES_MAX,
            start_room: FIRST_BYTES_MAX,
            waiting: Vec::new(),
        }
    }
}

impl Intake {
    /// Whether the sessions may hold so much that the order of the reads matters. Usually they do not, and no session is asked.
    fn is_tight(&self) -> bool {
        self.held_bytes >= self.bytes_max / 2 || !self.waiting.is_empty()
    }

    /// Adds the waiting clients to those that are `ready`, and puts them in the order in which they are to be read.
    pub(super) fn begin_turn(&mut self, ready: &mut Vec<u64>, measure: Measure<'_>) {
        if self.is_tight() {
            ready.splice(..0, self.waiting.drain(..));
            // Clients that have waited equally long must not all advance together, or each would hold most of a command.
            let place = |held: HeldCommands| (held.decoded_us, Reverse(held.arriving_bytes));
            ready.sort_by_cached_key(|client| measure(*client).map(place));
        }
    }

    /// Decides on a client that has input. One that is to wait is among the clients of a later turn.
    #[inline]
    pub(super) fn admit(&mut self, client: u64, measure: Measure<'_>) -> Admission {
        if !self.is_tight() {
            return Admission::Read;
        }
        let held = measure(client).unwrap_or_default();
        if self.has_room_for(&held) {
            self.room = self.room.saturating_sub(held.arriving_bytes);
            Admission::Read
        } else if is_light(&held) {
            Admission::ReadShort
        } else {
            self.waiting.push(client);
            Admission::Wait
        }
    }

    fn has_room_for(&self, held: &HeldCommands) -> bool {
        self.room != 0 && (self.start_room != 0 || held.is_under_way())
    }

    /// Counts the `bytes` of a read. `is_holder` is the client's own record of whether this has listed it.
    #[inline]
    pub(super) fn add(&mut self, client: u64, is_holder: bool, bytes: usize) {
        self.held_bytes += bytes;
        self.room = self.room.saturating_sub(bytes);
        self.start_room = self.start_room.saturating_sub(bytes);
        if !is_holder {
            self.holders.push(client);
        }
    }

    /// Counts the commands again if they may be many, and calls `release` for each client that it no longer lists. Returns whether
    /// a waiting client can be read now.
    pub(super) fn end_turn(&mut self, measure: Measure<'_>, release: &mut dyn FnMut(u64)) -> bool {
        if !self.is_tight() {
            return false;
        }
        let (mut executing, mut arriving, mut under_way) = (0, 0, 0);
        self.holders.retain(|client| {
            let Some(held) = measure(*client) else { return false };
            self.bytes_max = held.executing_bytes_max;
            executing += held.executing_bytes;
            arriving += held.arriving_bytes;
            under_way += if held.is_under_way() && !held.is_overdue { held.arriving_bytes } else { 0 };
            let is_holder = held.executing_bytes + held.arriving_bytes != 0;
            if !is_holder {
                release(*client);
            }
            is_holder
        });
        self.held_bytes = executing + arriving;
        self.room = self.bytes_max.max(1).saturating_sub(executing);
        self.start_room = self.room.saturating_sub(under_way);
        self.waiting
            .iter()
            .any(|client| measure(*client).is_none_or(|held| self.has_room_for(&held) || is_light(&held)))
    }
}

/// Whether a client holds no more than the start of a short command.
fn is_light(held: &HeldCommands) -> bool {
    held.executing_bytes == 0 && held.arriving_bytes < SHORT_READ_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    const READ_BYTES: usize = 64 << 10;
    const VALUE_BYTES: usize = 16 * READ_BYTES;
    const BYTES_MAX: usize = 2 * VALUE_BYTES;

    /// Clients that send one large command after the other, as fast as they are read.
    struct Writers {
        intake: Intake,
        held: Vec<HeldCommands>,
        is_holder: Vec<bool>,
        ready: Vec<u64>,
        commands: Vec<usize>,
    }

    impl Writers {
        fn new(count: usize) -> Self {
            Self {
                intake: Intake::default(),
                held: vec![HeldCommands { executing_bytes_max: BYTES_MAX, ..HeldCommands::default() }; count],
                is_holder: vec![false; count],
                ready: (0..count as u64).collect(),
                commands: vec![0; count],
            }
        }

        fn turn(&mut self, now_us: u64) {
            let Self { intake, held, is_holder, ready, commands } = self;
            intake.begin_turn(ready, &mut |id| Some(held[id as usize]));
            ready.retain(|&id| {
                let bytes = match intake.admit(id, &mut |id| Some(held[id as usize])) {
                    Admission::Read => READ_BYTES,
                    Admission::ReadShort => SHORT_READ_BYTES,
                    Admission::Wait => return false,
                };
                intake.add(id, std::mem::replace(&mut is_holder[id as usize], true), bytes);
                let held = &mut held[id as usize];
                held.arriving_bytes += bytes;
                if held.arriving_bytes >= VALUE_BYTES {
                    held.executing_bytes += std::mem::take(&mut held.arriving_bytes);
                    held.decoded_us = now_us;
                    commands[id as usize] += 1;
                }
                true
            });
            intake.end_turn(&mut |id| Some(held[id as usize]), &mut |id| is_holder[id as usize] = false);
        }

        fn sum(&self, bytes: fn(&HeldCommands) -> usize) -> usize {
            self.held.iter().map(bytes).sum()
        }
    }

    #[test]
    fn many_writers_hold_little_and_take_turns() {
        let mut writers = Writers::new(200);
        for turn in 1..=6000 {
            writers.turn(turn);
            assert!(writers.sum(|held| held.executing_bytes) < BYTES_MAX + 2 * VALUE_BYTES);
            assert!(writers.sum(|held| held.arriving_bytes) < 5 * BYTES_MAX);
            if turn % 20 == 0 {
                writers.held.iter_mut().for_each(|held| held.executing_bytes = 0);
            }
        }
        let (fewest, most) = (writers.commands.iter().min().unwrap(), writers.commands.iter().max().unwrap());
        assert!(*fewest >= 2 && most - fewest <= 2, "from {fewest} to {most} commands");
    }

    #[test]
    fn commands_that_never_end_hold_others_up_only_until_they_are_overdue() {
        let mut writers = Writers::new(11);
        for id in 1..11 {
            writers.held[id].arriving_bytes = VALUE_BYTES - 1;
            writers.intake.add(id as u64, false, VALUE_BYTES - 1);
        }
        writers.ready = vec![0];
        (1..20).for_each(|turn| writers.turn(turn));
        assert_eq!(writers.commands[0], 0);
        writers.held.iter_mut().for_each(|held| held.is_overdue = true);
        (20..40).for_each(|turn| writers.turn(turn));
        assert_eq!(writers.commands[0], 1);
    }

    #[test]
    fn a_short_command_passes_while_the_writers_wait() {
        let mut writers = Writers::new(10);
        writers.ready.pop();
        (1..100).for_each(|turn| writers.turn(turn));
        assert!(writers.ready.is_empty(), "all writers wait");
        assert_eq!(writers.intake.admit(9, &mut |_| Some(writers.held[9])), Admission::ReadShort);
    }
}
