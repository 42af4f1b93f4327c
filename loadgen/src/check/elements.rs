//! The checker for sets, hashes and leaderboards (sorted sets), which tracks each element separately.
//!
//! It uses SADD, SREM and SMEMBERS; HSET, HDEL, HINCRBY and HGETALL; ZADD, ZREM, ZINCRBY and ZRANGE.

use ringfort_resp::reply::array_elements;
use ringfort_resp::write_command;

use super::history::{Kind, Outcome, Phase, Time, Violations};
use ringfort_load::reply::{self, Reply};
use ringfort_load::rng::Rng;

/// A key is replaced after this many writes, because each read is compared with all of its elements.
const WRITES_MAX: u64 = 1024;
/// Number of elements that each client writes in a key.
const OWN_ELEMENTS: usize = 4;
/// Distance between the values that HSET and ZADD write, so that incrementing one never yields another.
const STEP: u64 = 1_000_000;
/// Padding of member names in a large leaderboard, which makes them too long for the compact encoding.
const PADDING_BYTES: usize = 64;
/// One leaderboard in this many is large.
const LARGE_ONE_OF: u32 = 3;
/// The completion time of a write that is not yet known to have taken effect.
const NEVER: Time = Time::MAX;

/// The history of one set, hash or leaderboard.
///
/// Each element has a single writer, which sends one write at a time and abandons the element after a write with an
/// unknown outcome. So the state of an element is known exactly, apart from its last write. The rules are:
///
/// - The reply to a write must match the element's previous state:
///
///   | reply | counted as |
///   | --- | --- |
///   | SADD or HSET returns 1 for an existing element | **duplicated**: it was added twice |
///   | SADD or HSET returns 0 for a missing element | **duplicated**: the reply is from a second execution |
///   | SREM or HDEL returns 1 for a missing element | **duplicated**: it was removed twice |
///   | SREM or HDEL returns 0 for an existing element | **lost** |
///   | HINCRBY returns too much, or too little | **duplicated**, or **lost** |
///
/// - A read must show each element in a state no older than the last write known to be complete when the read was
///   invoked. An older state makes the read **stale**, or in the final read, the write **lost**. A state that the
///   element never had means that a write took effect twice, or despite being rejected (**duplicated**).
/// - An element that appears twice in a reply is **duplicated**. One that no client wrote counts as **lost** data.
///
/// A leaderboard is checked like a hash whose values are the scores. In addition, a read is **stale** if its members
/// are not sorted by score and then by name.
#[derive(Debug)]
pub(super) struct Elements {
    object: u32,
    kind: Kind,
    padding: String,
    elements: Vec<Element>,
    writes: u64,
    rng: Rng,
    missing_at_end: u64,
    violations: Violations,
}

/// The state of an element: a hash field's value, a score, or 0 for a set member. `None` means that it is absent.
type State = Option<u64>;

#[derive(Debug)]
struct Element {
    client: u16,
    /// The element's successive states: the initial one, then one for each write that was not rejected.
    steps: Vec<Step>,
    /// The write in flight.
    sent: Option<Change>,
    status: Status,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Status {
    /// The element is still being written.
    Written,
    /// The last write has an unknown outcome, so no further write is sent.
    Retired,
    /// A violation was counted that leaves the state unknown, so the element is no longer checked.
    Unchecked,
}

#[derive(Debug)]
struct Step {
    state: State,
    /// When the write was known to be complete: at its acknowledgement, or at the first read that showed it.
    done: Time,
    /// The batch of the write, once it is acknowledged. Later reads in that batch must see it.
    batch: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Change {
    /// SADD, HSET of a value, or ZADD of a score.
    Put(u64),
    /// SREM, HDEL or ZREM.
    Remove,
    /// HINCRBY or ZINCRBY by 1.
    Increment,
}

impl Change {
    fn name(self, kind: Kind) -> &'static str {
        match (self, kind) {
            (Self::Put(_), Kind::Set) => "SADD",
            (Self::Remove, Kind::Set) => "SREM",
            (Self::Put(_), Kind::Leaderboard) => "ZADD",
            (Self::Remove, Kind::Leaderboard) => "ZREM",
            (Self::Increment, Kind::Leaderboard) => "ZINCRBY",
            (Self::Put(_), _) => "HSET",
            (Self::Remove, _) => "HDEL",
            (Self::Increment, _) => "HINCRBY",
        }
    }

    /// Returns the element's state after this change, and the expected reply.
    fn apply(self, before: State) -> (State, u64) {
        match self {
            Self::Put(value) => (Some(value), u64::from(before.is_none())),
            Self::Remove => (None, u64::from(before.is_some())),
            Self::Increment => {
                let value = before.unwrap_or(0) + 1;
                (Some(value), value)
            }
        }
    }
}

impl Element {
    fn state(&self) -> State {
        self.steps.last().and_then(|step| step.state)
    }

    /// Finds the first step that a read may legally have seen with the state `seen`. If there is none, the error says
    /// whether the element ever had that state.
    fn explain(&self, seen: State, batch: u64, invoked: Time) -> Result<usize, bool> {
        let is_due = |step: &Step| step.done < invoked || step.batch == Some(batch);
        let first = self.steps.iter().rposition(is_due).unwrap_or(0);
        let matching = (first..self.steps.len()).find(|&n| self.steps[n].state == seen);
        matching.ok_or_else(|| self.steps.iter().any(|step| step.state == seen))
    }
}

impl Elements {
    pub(super) fn new(object: u32, kind: Kind) -> Self {
        let is_large = kind == Kind::Leaderboard && object.is_multiple_of(LARGE_ONE_OF);
        Self {
            object,
            kind,
            padding: ".".repeat(if is_large { PADDING_BYTES } else { 0 }),
            elements: Vec::new(),
            writes: 0,
            rng: Rng::new(u64::from(object), 3),
            missing_at_end: 0,
            violations: Violations::default(),
        }
    }

    pub(super) fn kind(&self) -> Kind {
        self.kind
    }

    pub(super) fn is_full(&self) -> bool {
        self.writes >= WRITES_MAX
    }

    /// Starts a write to one of the client's elements. Appends the command to `out`, and returns the element's number.
    pub(super) fn begin_write(&mut self, key: &str, client: u16, out: &mut Vec<u8>) -> u32 {
        self.writes += 1;
        let number = self.choose(client);
        let element = &self.elements[number];
        // Never increment a deleted field: it would count from 0 again and repeat an earlier value, which could hide a
        // stale read.
        let may_count = self.kind != Kind::Set && (element.state().is_some() || element.steps.len() == 1);
        let change = match self.rng.below(8) {
            0..3 => Change::Remove,
            3..6 if may_count => Change::Increment,
            _ if self.kind != Kind::Set => Change::Put(self.writes * STEP),
            _ => Change::Put(0),
        };
        self.begin(number, change);
        let name = encode_name(self.object, number) + &self.padding;
        let mut words = vec![change.name(self.kind).as_bytes(), key.as_bytes(), name.as_bytes()];
        let value = match change {
            Change::Put(value) if self.kind != Kind::Set => value.to_string(),
            Change::Increment => "1".to_owned(),
            Change::Put(_) | Change::Remove => String::new(),
        };
        if !value.is_empty() {
            // ZADD and ZINCRBY take the score before the member.
            words.insert(if self.kind == Kind::Leaderboard { 2 } else { 3 }, value.as_bytes());
        }
        write_command(&words, out);
        number as u32
    }

    fn begin(&mut self, number: usize, change: Change) {
        let element = &mut self.elements[number];
        element.sent = Some(change);
        element.steps.push(Step { state: change.apply(element.state()).0, done: NEVER, batch: None });
    }

    /// Picks one of the client's elements with no write in flight, or adds one if the client has too few.
    fn choose(&mut self, client: u16) -> usize {
        let own =
            |&n: &usize| self.elements[n].client == client && self.elements[n].status == Status::Written;
        let own: Vec<usize> = (0..self.elements.len()).filter(own).collect();
        let idle: Vec<usize> = own.iter().copied().filter(|&n| self.elements[n].sent.is_none()).collect();
        if own.len() >= OWN_ELEMENTS && !idle.is_empty() {
            return idle[self.rng.index(idle.len())];
        }
        let missing = Step { state: None, done: 0, batch: None };
        self.elements.push(Element { client, steps: vec![missing], sent: None, status: Status::Written });
        self.elements.len() - 1
    }

    pub(super) fn end_write(
        &mut self,
        number: u32,
        batch: u64,
        outcome: &Outcome<'_>,
        now: Time,
    ) -> Option<String> {
        let element = &mut self.elements[number as usize];
        let change = element.sent.take()?;
        let reply = match outcome {
            Outcome::Unknown => {
                element.status = element.status.max(Status::Retired);
                return None;
            }
            Outcome::Failed => {
                element.steps.pop();
                return None;
            }
            Outcome::Done(Reply::Bulk(score)) => std::str::from_utf8(score).ok().and_then(decode_number),
            Outcome::Done(reply) => reply.integer(),
        };
        let step = element.steps.last_mut()?;
        step.done = step.done.min(now);
        step.batch = Some(batch);
        let before = element.steps.iter().rev().nth(1).and_then(|step| step.state);
        let (_, due) = change.apply(before);
        if element.status == Status::Unchecked || reply == Some(due) {
            return None;
        }
        element.status = Status::Unchecked;
        let is_less = reply.is_none_or(|reply| reply < due) && !matches!(change, Change::Put(_));
        *if is_less { &mut self.violations.lost } else { &mut self.violations.duplicated } += 1;
        let shown = reply.map_or_else(|| "a non-number".to_owned(), |reply| reply.to_string());
        let (verb, name) = (change.name(self.kind), encode_name(self.object, number as usize));
        let held = describe(self.kind, before);
        Some(format!("{verb} {name} returned {shown} instead of {due}: the element was {held}"))
    }

    /// Whether this reply to a read lacks an acknowledged write.
    pub(super) fn has_lost_write(&self, reply: Reply<'_>, batch: u64, invoked: Time) -> bool {
        let Ok(View { states, .. }) = self.decode(reply) else { return true };
        let mut pairs = self.elements.iter().zip(states);
        pairs.any(|(element, seen)| {
            element.status != Status::Unchecked && element.explain(seen, batch, invoked) == Err(true)
        })
    }

    pub(super) fn end_read(
        &mut self,
        reply: Reply<'_>,
        (batch, invoked, now): (u64, Time, Time),
        phase: Phase,
    ) -> Option<String> {
        let View { states, misplaced } = match self.decode(reply) {
            Ok(view) => view,
            Err(BadReply::Repeated(text)) => {
                self.violations.duplicated += 1;
                return Some(format!("{text} appears more than once"));
            }
            Err(BadReply::Foreign(text)) => {
                self.violations.lost += 1;
                return Some(format!("holds {text:?}, which no client sent"));
            }
        };
        self.violations.stale += u64::from(misplaced.is_some());
        let mut complaint = misplaced.map(|number| {
            format!("{} is ranked behind a member that it should precede", encode_name(self.object, number))
        });
        let mut outdated = 0;
        for (number, seen) in states.into_iter().enumerate() {
            let element = &mut self.elements[number];
            if element.status == Status::Unchecked {
                continue;
            }
            let was_ever = match element.explain(seen, batch, invoked) {
                Ok(step) => {
                    // The read proves that this write is complete, so later reads must see it too.
                    let step = &mut element.steps[step];
                    step.done = step.done.min(now);
                    continue;
                }
                Err(was_ever) => was_ever,
            };
            if was_ever {
                outdated += 1;
            } else {
                element.status = Status::Unchecked;
                self.violations.duplicated += 1;
            }
            let due = element.state();
            complaint.get_or_insert_with(|| {
                let name = encode_name(self.object, number);
                let [seen, due] = [seen, due].map(|state| describe(self.kind, state));
                let why = if was_ever {
                    "which is older than an acknowledged write"
                } else {
                    "which executing each write once cannot produce"
                };
                format!("{name} is {seen}, {why}; last written: {due}")
            });
        }
        match phase {
            Phase::Run => self.violations.stale += u64::from(outdated > 0),
            Phase::Final => self.missing_at_end = outdated,
        }
        complaint
    }

    pub(super) fn violations(&self) -> Violations {
        Violations { lost: self.violations.lost + self.missing_at_end, ..self.violations }
    }

    /// Parses the reply to SMEMBERS, HGETALL or ZRANGE.
    fn decode(&self, reply: Reply<'_>) -> Result<View, BadReply> {
        let Reply::Array(frame) = reply else { return Err(BadReply::Foreign(format!("{reply:?}"))) };
        let mut states = vec![None; self.elements.len()];
        let words = array_elements(frame).unwrap_or_default();
        let width = if self.kind == Kind::Set { 1 } else { 2 };
        let (mut ahead, mut misplaced) = ((None, ""), None);
        for words in words.chunks(width) {
            let name = text(words[0]).unwrap_or("(not a string)");
            let value = match words {
                [_, value] => text(value).and_then(decode_number),
                _ => (self.kind == Kind::Set).then_some(0),
            };
            let own = name.strip_suffix(&self.padding).and_then(decode_name);
            let number = own.filter(|&(object, _)| object == self.object).map(|(_, number)| number);
            if self.kind == Kind::Leaderboard && (value, name) < ahead {
                misplaced = number;
            }
            ahead = (value, name);
            let state = number.and_then(|number| states.get_mut(number));
            match (state, value) {
                (Some(Some(_)), _) => return Err(BadReply::Repeated(name.to_owned())),
                (Some(state), Some(_)) => *state = value,
                _ => return Err(BadReply::Foreign(name.to_owned())),
            }
        }
        Ok(View { states, misplaced })
    }
}

/// The contents of a collection as one read returned them.
#[derive(Debug)]
struct View {
    /// The state of each element, indexed by its number.
    states: Vec<State>,
    /// A leaderboard member whose rank does not match its score, if there is one.
    misplaced: Option<usize>,
}

/// Parses a non-negative integer. It goes through `f64` because a server may format a score with an exponent.
fn decode_number(text: &str) -> Option<u64> {
    let number: f64 = text.parse().ok()?;
    (number >= 0.0 && number.fract() == 0.0).then_some(number as u64)
}

/// Returns the text of an encoded bulk string; `None` for any other reply.
pub(super) fn text(frame: &[u8]) -> Option<&str> {
    match reply::parse(frame) {
        Ok(Some((Reply::Bulk(text), _))) => std::str::from_utf8(text).ok(),
        _ => None,
    }
}

/// Why a reply cannot be mapped to the elements: it repeats one, or contains data that no client wrote.
#[derive(Debug)]
enum BadReply {
    Repeated(String),
    Foreign(String),
}

fn describe(kind: Kind, state: State) -> String {
    match state {
        None => "absent".to_owned(),
        Some(_) if kind == Kind::Set => "present".to_owned(),
        Some(value) => value.to_string(),
    }
}

/// Builds the name of a member, field or job. It includes the key's number, so that data from another key is detected.
pub(super) fn encode_name(object: u32, number: usize) -> String {
    format!("{object:05x}:{number}")
}

pub(super) fn decode_name(name: &str) -> Option<(u32, usize)> {
    let (object, number) = name.split_once(':')?;
    Some((u32::from_str_radix(object, 16).ok()?, number.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PUT: Change = Change::Put(7);
    const CLEAN: Violations = Violations { lost: 0, stale: 0, duplicated: 0 };
    const LOST: Violations = Violations { lost: 1, ..CLEAN };
    const STALE: Violations = Violations { stale: 1, ..CLEAN };
    const DUPLICATED: Violations = Violations { duplicated: 1, ..CLEAN };

    /// Runs sequential writes and reads on one field of a hash.
    struct Script {
        elements: Elements,
        now: Time,
    }

    impl Script {
        fn new() -> Self {
            let mut elements = Elements::new(0, Kind::Hash);
            assert_eq!(elements.choose(0), 0);
            Self { elements, now: 0 }
        }

        /// Runs a write in a batch of its own, with the given `outcome`.
        fn write(mut self, change: Change, outcome: &Outcome<'_>) -> Self {
            self.elements.begin(0, change);
            self.now += 10;
            self.elements.end_write(0, self.now, outcome, self.now);
            self
        }

        fn answered(self, change: Change, reply: i64) -> Self {
            self.write(change, &Outcome::Done(Reply::Integer(reply)))
        }

        /// Runs an instantaneous read that returns `state`.
        fn read(mut self, state: State, phase: Phase) -> Self {
            self.now += 10;
            let frame = frame(state);
            let reply = Reply::Array(&frame);
            let is_loss = self.elements.has_lost_write(reply, self.now, self.now);
            let before = self.elements.violations();
            let complaint = self.elements.end_read(reply, (self.now, self.now, self.now), phase);
            assert_eq!(complaint.is_some(), self.elements.violations() != before, "{complaint:?}");
            assert_eq!(
                is_loss,
                self.elements.violations().lost + self.elements.violations().stale
                    > before.lost + before.stale
            );
            self
        }

        fn seen(self, state: State) -> Self {
            self.read(state, Phase::Run)
        }

        fn ends(self, state: State) -> Violations {
            self.read(state, Phase::Final).elements.violations()
        }
    }

    fn frame(state: State) -> Vec<u8> {
        let pair = |value: u64| format!("*2\r\n$7\r\n00000:0\r\n${}\r\n{value}\r\n", value.to_string().len());
        state.map_or_else(|| b"*0\r\n".to_vec(), |value| pair(value).into_bytes())
    }

    #[test]
    fn replies_that_contradict_earlier_writes_are_counted() {
        use Change::{Increment, Remove};
        for (writes, violations) in [
            (&[(Remove, 0), (PUT, 1), (PUT, 0), (Increment, 8), (Remove, 1), (Increment, 1)][..], CLEAN),
            (&[(PUT, 1), (PUT, 1)], DUPLICATED),
            (&[(PUT, 0)], DUPLICATED),
            (&[(Remove, 1)], DUPLICATED),
            (&[(PUT, 1), (Remove, 1), (Remove, 1)], DUPLICATED),
            (&[(PUT, 1), (Remove, 0)], LOST),
            (&[(Increment, 1), (Increment, 3)], DUPLICATED),
            (&[(Increment, 1), (Increment, 1)], LOST),
            // Violations after the first one on an element are not counted.
            (&[(Increment, 1), (Increment, 1), (Increment, 1)], LOST),
        ] {
            let script =
                writes.iter().fold(Script::new(), |script, &(change, reply)| script.answered(change, reply));
            assert_eq!(script.elements.violations(), violations, "{writes:?}");
        }
    }

    #[test]
    fn acknowledged_writes_must_be_visible() {
        let put = || Script::new().answered(PUT, 1);
        assert_eq!(put().seen(Some(7)).ends(Some(7)), CLEAN);
        assert_eq!(put().ends(None), LOST);
        assert_eq!(put().seen(None).ends(Some(7)), STALE);
        let removed = || put().answered(Change::Remove, 1);
        assert_eq!(removed().ends(None), CLEAN);
        assert_eq!(removed().ends(Some(7)), LOST);
        assert_eq!(put().answered(Change::Increment, 8).ends(Some(7)), LOST);
    }

    #[test]
    fn an_increment_done_twice_or_though_refused_is_duplicated() {
        assert_eq!(Script::new().answered(Change::Increment, 1).ends(Some(2)), DUPLICATED);
        assert_eq!(Script::new().write(Change::Increment, &Outcome::Failed).ends(Some(1)), DUPLICATED);
    }

    #[test]
    fn no_field_ever_holds_a_value_twice() {
        let mut elements = Elements::new(0, Kind::Hash);
        for batch in 0..WRITES_MAX {
            let number = elements.begin_write("key", 0, &mut Vec::new());
            let element = &elements.elements[number as usize];
            let before = element.steps.iter().rev().nth(1).and_then(|step| step.state);
            let reply = element.sent.map(|change| change.apply(before).1 as i64).unwrap();
            elements.end_write(number, batch, &Outcome::Done(Reply::Integer(reply)), batch);
        }
        for element in &elements.elements {
            let mut values: Vec<u64> = element.steps.iter().filter_map(|step| step.state).collect();
            let len = values.len();
            values.sort_unstable();
            values.dedup();
            assert_eq!(values.len(), len);
        }
    }

    #[test]
    fn an_unknown_write_may_be_done_late_once_or_never() {
        let unknown = || Script::new().answered(PUT, 1).write(Change::Remove, &Outcome::Unknown);
        assert_eq!(unknown().seen(Some(7)).ends(Some(7)), CLEAN);
        assert_eq!(unknown().seen(Some(7)).seen(None).ends(None), CLEAN);
        assert_eq!(unknown().seen(None).ends(Some(7)), LOST);
        assert_ne!(unknown().elements.choose(0), 0, "its client goes on with another element");
    }

    #[test]
    fn a_read_may_see_writes_in_flight_and_must_see_its_own_batch() {
        let mut script = Script::new();
        script.elements.begin(0, PUT);
        script = script.seen(None).seen(Some(7));
        assert_eq!(script.elements.violations(), CLEAN);
        script = script.seen(None);
        assert_eq!(script.elements.violations(), STALE);

        let mut elements = Script::new().elements;
        elements.begin(0, PUT);
        elements.end_write(0, 5, &Outcome::Done(Reply::Integer(1)), 100);
        for (batch, stale) in [(4, 0), (5, 1)] {
            elements.end_read(Reply::Array(b"*0\r\n"), (batch, 50, 101), Phase::Run);
            assert_eq!(elements.violations().stale, stale);
        }
    }

    #[test]
    fn a_leaderboard_must_be_in_the_order_of_scores_then_names() {
        for (reply, violations) in [
            ("00001:1 9 00001:2 9 00001:0 10", CLEAN),
            ("00001:1 9 00001:2 9 00001:0 1e+1", CLEAN),
            ("00001:0 10 00001:1 9 00001:2 9", STALE),
            ("00001:2 9 00001:1 9 00001:0 10", STALE),
            ("00001:1 9 00001:2 9 00001:0 10.5", LOST),
        ] {
            let mut elements = Elements::new(1, Kind::Leaderboard);
            for score in [10, 9, 9] {
                let number = elements.choose(0);
                elements.begin(number, Change::Put(score));
                elements.end_write(number as u32, 1, &Outcome::Done(Reply::Integer(1)), 1);
            }
            let mut frame = Vec::new();
            write_command(&reply.split(' ').collect::<Vec<_>>(), &mut frame);
            let complaint = elements.end_read(Reply::Array(&frame), (2, 2, 2), Phase::Final);
            assert_eq!(
                (elements.violations(), complaint.is_none()),
                (violations, violations == CLEAN),
                "{reply}"
            );
        }
    }

    #[test]
    fn elements_that_are_doubled_or_foreign_are_counted() {
        let mut elements = Elements::new(0, Kind::Set);
        elements.choose(0);
        for (members, violations) in [
            (&["00000:0", "00000:0"][..], DUPLICATED),
            (&["00001:0"], LOST),
            (&["00000:1"], LOST),
            (&["rubbish"], LOST),
        ] {
            elements.violations = CLEAN;
            let mut frame = Vec::new();
            let members: Vec<&[u8]> = members.iter().map(|member| member.as_bytes()).collect();
            write_command(&members, &mut frame);
            assert!(elements.end_read(Reply::Array(&frame), (1, 1, 1), Phase::Final).is_some());
            assert_eq!(elements.violations(), violations, "{members:?}");
        }
        assert!(elements.end_read(Reply::Null, (1, 1, 1), Phase::Final).is_some());
    }
}
