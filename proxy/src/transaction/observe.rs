//! Tells operators what becomes of a worker's transactions: it counts their outcomes, and warns once of a slot that they
//! keep waiting for.

use ringfort_ordered::OrderedMap;
use ringfort_resp::{Command, ErrorClass};
use ringfort_ring::{ImpliedTags, Slot};
use ringfort_session::transaction_stats::{TransactionCounts, TransactionEvent};
use ringfort_wire::frame::Reader;
use ringfort_wire::request::CommandBody;
use ringfort_wire::transaction::{Commands, WatchedKey};

/// Waits for one slot in one second from which that second counts as contended. Slots that collide by chance stay below.
const WAITS_PER_SECOND_MIN: u32 = 20;
/// Contended seconds in a row that cause the warning. The waits behind one dead proxy or long transaction end sooner.
const CONTENDED_SECONDS_MIN: u32 = 3;
/// Most bytes of a key that the warning shows.
const SHOWN_KEY_BYTES: usize = 100;

/// What the coordinator has seen since the last [report](Self::report).
#[derive(Debug, Default)]
pub(crate) struct Observer {
    events: Vec<TransactionEvent>,
    /// The latest waits for each slot that has been busy, so at most 16,384 entries.
    waits: OrderedMap<Slot, Waits>,
    /// The slot to warn of, and one of its keys as the log shows it.
    contended: Option<(Slot, String)>,
    has_found_contention: bool,
}

#[derive(Debug, Default)]
struct Waits {
    /// The second of the last wait.
    second: u64,
    /// The waits in that second.
    count: u32,
    /// The contended seconds in a row before that second.
    contended_seconds: u32,
}

impl Observer {
    /// Records that an attempt was given up, so that its transaction can start again.
    pub(super) fn restarted(&mut self) {
        self.events.push(TransactionEvent::Restarted);
    }

    pub(super) fn committed(&mut self) {
        self.events.push(TransactionEvent::Committed);
    }

    /// Records that a transaction gets `reply` in place of a commit.
    pub(super) fn refused(&mut self, reply: &[u8]) {
        self.events.push(outcome_of(reply));
    }

    /// Records that a slot was busy. `exec` encodes the part of the transaction that needs the slot.
    pub(super) fn slot_busy(
        &mut self,
        slot: Slot,
        tags: &ImpliedTags,
        now_us: u64,
        exec: impl FnOnce() -> Option<Vec<u8>>,
    ) {
        self.events.push(TransactionEvent::SlotBusy);
        if !self.has_found_contention
            && self.waits.entry(slot).or_default().add(now_us / 1_000_000)
            && let Some(key) = exec().and_then(|exec| key_in(&exec, slot, tags).map(shown))
        {
            (self.contended, self.has_found_contention) = (Some((slot, key)), true);
            self.waits.clear();
        }
    }

    /// Adds what was recorded to the counts of the process.
    pub(crate) fn report(&mut self, counts: &TransactionCounts) {
        self.events.drain(..).for_each(|event| counts.count(event));
        if let Some((Slot(slot), key)) = self.contended.take()
            && counts.takes_contention_warning()
        {
            tracing::warn!(
                slot,
                %key,
                "transactions keep waiting for one slot, and take turns; they are faster if all their keys have one hash \
                 tag, are in database 16, or begin with one prefix of `implied_tags`, which is set when a cluster forms. \
                 This is logged only once"
            );
        }
    }
}

impl Waits {
    /// Counts a wait. Returns whether the slot has been contended for long enough to warn of it.
    fn add(&mut self, second: u64) -> bool {
        if second != self.second {
            let goes_on = second == self.second + 1 && self.count >= WAITS_PER_SECOND_MIN;
            let contended_seconds = if goes_on { self.contended_seconds.saturating_add(1) } else { 0 };
            *self = Self { second, count: 0, contended_seconds };
        }
        self.count = self.count.saturating_add(1);
        self.count >= WAITS_PER_SECOND_MIN && self.contended_seconds >= CONTENDED_SECONDS_MIN - 1
    }
}

/// What the reply to a transaction that is not known to be committed tells its client.
fn outcome_of(reply: &[u8]) -> TransactionEvent {
    match reply {
        b"*-1\r\n" | b"_\r\n" => TransactionEvent::AbortedByWatch,
        _ if ErrorClass::of(reply) == Some(ErrorClass::OutcomeUnknown) => TransactionEvent::Unknown,
        _ => TransactionEvent::AbortedByError,
    }
}

/// A key of an encoded EXEC that lies in `slot`: of one of its commands, or else a watched one.
fn key_in<'a>(exec: &'a [u8], slot: Slot, tags: &ImpliedTags) -> Option<&'a [u8]> {
    let [watched_keys, commands] = CommandBody::decode(exec).ok()?.two_args()?;
    let of_command = |command| {
        let body = CommandBody::decode(command).ok()?;
        // The positions of keys count the command's name as argument 0.
        let args: Vec<&[u8]> = core::iter::once(&b""[..]).chain(body.args().ok()?).collect();
        let spec = Command::from_u16(body.command)?.spec();
        let spec = args.get(1).and_then(|name| spec.subcommand(name)).unwrap_or(spec);
        spec.keys_among(args.len(), |i| args[i]).map(|i| args[i]).find(|key| tags.slot_of(key) == slot)
    };
    let mut watched_keys = Reader::new(watched_keys, "watched keys");
    let mut watched_keys = core::iter::from_fn(|| Some(WatchedKey::decode(&mut watched_keys).ok()?.key));
    Commands(commands).find_map(of_command).or_else(|| watched_keys.find(|key| tags.slot_of(key) == slot))
}

/// Quotes, escapes and cuts a key, so that it cannot pass for another field or line of the log.
fn shown(key: &[u8]) -> String {
    let dots = if key.len() > SHOWN_KEY_BYTES { "..." } else { "" };
    format!("\"{}\"{dots}", key[..key.len().min(SHOWN_KEY_BYTES)].escape_ascii())
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringfort_resp::Protocol;
    use ringfort_session::link::Failure;
    use ringfort_wire::frame::put_bytes;

    /// Encodes an EXEC with one MSET.
    fn exec(args: &[&[u8]]) -> Vec<u8> {
        let (mut command, mut commands, mut exec) = (Vec::new(), Vec::new(), Vec::new());
        CommandBody::encode(&mut command, Command::MSet as u16, Protocol::Resp2, args.iter());
        put_bytes(&mut commands, &command);
        CommandBody::encode(&mut exec, Command::Exec as u16, Protocol::Resp2, [Vec::new(), commands].iter());
        exec
    }

    /// Lets the slot of `key` be busy so many times in each second, and returns the key to warn of.
    fn warning(observer: &mut Observer, key: &[u8], waits: &[u32]) -> Option<String> {
        let tags = ImpliedTags::new(["ho"]).unwrap();
        for (second, count) in (10..).zip(waits) {
            for _ in 0..*count {
                observer.slot_busy(tags.slot_of(key), &tags, second * 1_000_000, || {
                    Some(exec(&[b"a", b"1", key, b"2"]))
                });
            }
        }
        observer.contended.take().map(|(_, key)| key)
    }

    #[test]
    fn only_lasting_waits_are_warned_of_and_only_once() {
        for waits in [&[1000, 1000][..], &[19; 10], &[20, 20, 19, 20, 20], &[20, 20, 0, 20]] {
            assert_eq!(warning(&mut Observer::default(), b"hot", waits), None, "{waits:?}");
        }
        let mut observer = Observer::default();
        assert_eq!(warning(&mut observer, b"hot", &[20; 3]).as_deref(), Some("\"hot\""));
        assert_eq!(warning(&mut observer, b"other", &[20; 3]), None);
    }

    #[test]
    fn the_key_is_escaped_and_cut() {
        let key = [&b"\"\r\n\x1b\xff"[..], &[b'k'; 200]].concat();
        let expected = format!(r#""\"\r\n\x1b\xff{}"..."#, "k".repeat(95));
        assert_eq!(warning(&mut Observer::default(), &key, &[20; 3]), Some(expected));
    }

    #[test]
    fn each_reply_counts_as_one_outcome() {
        use TransactionEvent::{AbortedByError, AbortedByWatch, Unknown};
        let [unknown, not_executed] =
            [Failure::Unknown, Failure::NotExecuted].map(|failure| format!("-{}\r\n", failure.text(3)));
        let replies = ["*-1\r\n", "_\r\n", &not_executed, &unknown];
        assert_eq!(
            replies.map(|reply| outcome_of(reply.as_bytes())),
            [AbortedByWatch, AbortedByWatch, AbortedByError, Unknown]
        );
    }
}
