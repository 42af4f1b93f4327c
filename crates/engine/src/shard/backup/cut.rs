//! Finds log indexes, one for each partition, that divide no transaction.
//!
//! The partitions cannot be read at one moment. But if two rounds of linearizable reads show that no partition has run a
//! transaction in between, then the second round shows the transactions as they were at a moment between the rounds
//! (the double collect of Afek et al., "Atomic snapshots of shared memory", 1993). At that moment a transaction was half
//! done only if its home had the decision while another partition still had its hold.

use crate::shard::machine::PartitionMachine;
use ringfort_ordered::OrderedSet;
use ringfort_resp::reply::Value;
use ringfort_resp::{Protocol, ReplyWriter};
use ringfort_wire::distributed::AttemptId;
use ringfort_wire::feed::History;
use ringfort_wire::frame::Reader;

/// What a leader reports of its partition, as a linearizable read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Probe {
    /// The group's incarnation, to whose log the indexes belong.
    pub incarnation: u32,
    /// The applied index.
    pub index: u64,
    /// The number of keys at that index.
    pub keys: u64,
    /// Whether any hash has a field that expires.
    pub has_expiring_fields: bool,
    /// No entry above this index has run the writes of a transaction over several slots.
    run_index: u64,
    /// The committed attempts of which the partition is the home, and which may not have run everywhere.
    decided: Vec<AttemptId>,
    /// The attempts that have a hold in the partition.
    held: Vec<AttemptId>,
    /// The version of the following databases that the partition has applied; 0 from a node that does not tell.
    pub following_version: u64,
    /// The partition's history of state ids.
    pub history: History,
    /// Each database with its number of keys other than locks, unless that is 0. `None` from a node that does not tell.
    pub copied_keys: Option<Vec<(u8, u64)>>,
}

/// Whether the indexes of `second` divide no transaction. Both rounds have a probe of each partition, in the same order.
/// Every probe of `second` must have been requested after all of `first` were answered.
pub fn is_cut(first: &[Probe], second: &[Probe]) -> bool {
    let has_rested = |(before, after): (&Probe, &Probe)| {
        before.incarnation == after.incarnation && after.run_index <= before.index
    };
    // Take the decisions from the first round. By the second, a home may have forgotten one whose last `Run` came after
    // that partition's probe.
    let decided: OrderedSet<_> = first.iter().flat_map(|probe| &probe.decided).collect();
    let is_half_done = second.iter().flat_map(|probe| &probe.held).any(|attempt| decided.contains(attempt));
    first.len() == second.len() && first.iter().zip(second).all(has_rested) && !is_half_done
}

impl Probe {
    /// Appends the reply to a probe of `machine`, which has applied the entries up to `index`.
    #[cold]
    pub(crate) fn write(machine: &PartitionMachine, incarnation: u32, index: u64, out: &mut Vec<u8>) {
        let (store, reply) = (machine.store(), &mut ReplyWriter::new(out, Protocol::Resp2));
        let (keys, has_expiring_fields) = (store.len() as u64, store.has_expiring_fields().into());
        reply.array(10);
        for number in [incarnation.into(), index, keys, has_expiring_fields, machine.run_index()] {
            reply.integer(number.cast_signed());
        }
        reply.bulk(&encode(machine.decisions().map(|(attempt, _)| attempt)));
        reply.bulk(&encode(machine.queues().attempts().map(|(attempt, _)| attempt)));
        reply.integer(machine.following_version().cast_signed());
        let mut history = Vec::new();
        machine.history().between(0, index).encode(&mut history);
        reply.bulk(&history);
        let mut counts = Vec::new();
        for database in 0..ringfort_store::DATABASES {
            if let keys @ 1.. = store.copied_len_in(database) as u64 {
                counts.push(database);
                counts.extend(keys.to_le_bytes());
            }
        }
        reply.bulk(&counts);
    }

    /// Parses the reply to `RINGFORT BACKUP PROBE` or `PAUSE`. Returns `None` for any other reply.
    pub fn of_reply(reply: &Value) -> Option<Self> {
        let Value::Array(fields) = reply else { return None };
        let number = |i: usize| u64::try_from(fields.get(i)?.as_integer()?).ok();
        Some(Self {
            incarnation: number(0)?.try_into().ok()?,
            index: number(1)?,
            keys: number(2)?,
            has_expiring_fields: number(3)? != 0,
            run_index: number(4)?,
            decided: decode(fields.get(5)?.as_bytes()?)?,
            held: decode(fields.get(6)?.as_bytes()?)?,
            following_version: number(7).unwrap_or(0),
            history: match fields.get(8) {
                Some(field) => History::decode(&mut Reader::new(field.as_bytes()?, "history")).ok()?,
                None => History::unknown(number(1)?),
            },
            copied_keys: fields.get(9).and_then(Value::as_bytes).map(|counts| {
                let pairs = counts.as_chunks::<9>().0.iter();
                pairs.map(|&[database, keys @ ..]| (database, u64::from_le_bytes(keys))).collect()
            }),
        })
    }
}

fn encode(attempts: impl Iterator<Item = AttemptId>) -> Vec<u8> {
    let mut bytes = Vec::new();
    attempts.for_each(|attempt| attempt.encode(&mut bytes));
    bytes
}

fn decode(bytes: &[u8]) -> Option<Vec<AttemptId>> {
    let mut reader = Reader::new(bytes, "attempts");
    std::iter::from_fn(|| (!reader.is_empty()).then(|| AttemptId::decode(&mut reader).ok())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(index: u64, run_index: u64) -> Probe {
        Probe { index, run_index, ..Probe::default() }
    }

    #[test]
    fn only_transactions_and_recoveries_between_the_rounds_spoil_a_cut() {
        let first = [at(5, 5), at(7, 0)];
        assert!(is_cut(&first, &[at(9, 5), at(8, 0)]));
        assert!(!is_cut(&first, &[at(9, 5), at(8, 8)]));
        assert!(!is_cut(&first, &[at(9, 5), Probe { incarnation: 1, ..at(8, 0) }]));
    }

    #[test]
    fn a_hold_spoils_a_cut_once_its_attempt_is_committed() {
        let attempt = vec![AttemptId::new(1, 2)];
        let (home, held) =
            (Probe { decided: attempt.clone(), ..at(5, 5) }, Probe { held: attempt, ..at(7, 0) });
        let second = [at(6, 5), held.clone()];
        assert!(is_cut(&[at(5, 5), held.clone()], &second));
        assert!(!is_cut(&[home, held], &second), "the home has forgotten the decision by the second round");
    }
}
