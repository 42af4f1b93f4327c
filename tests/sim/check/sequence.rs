//! Checks values that only grow: counters (INCR) and lists (APPEND of unique tokens). An addition returns its position,
//! which fixes the order of all observed operations. That order must agree with real time.

use super::{NEVER, Span};
use crate::laws;
use ringfort_ordered::{OrderedMap, OrderedSet};

/// The history of a value that starts empty and grows by one with each addition.
#[derive(Debug, Default)]
pub(crate) struct Sequence {
    /// Each addition's resulting size and time.
    pub(crate) additions: Vec<(u64, Span)>,
    /// Invocation times of additions whose outcome is unknown.
    pub(crate) unknown: Vec<u64>,
    /// Each read's observed size and time.
    pub(crate) reads: Vec<(u64, Span)>,
}

impl Sequence {
    /// Checks that the history is linearizable. The error describes a violation.
    ///
    /// The check is exact. Two operations are either ordered by their positions or are reads of the same size.
    /// Additions with an unknown outcome fill the unclaimed positions earliest first, which is optimal.
    pub(crate) fn check(&self) -> Result<(), String> {
        let mut places = OrderedMap::new();
        for &(place, span) in &self.additions {
            if place == 0 || places.insert(place, span).is_some() {
                return Err(format!(
                    "two additions had the result {place}: one was lost or a reply is wrong"
                ));
            }
        }
        let top = places.keys().copied().chain(self.reads.iter().map(|r| r.0)).max().unwrap_or(0);
        let mut unknown = self.unknown.clone();
        unknown.sort_unstable();
        let mut unknown = unknown.into_iter();
        // Each unclaimed position must be explained by an unacknowledged addition.
        for place in 1..=top {
            if let ringfort_ordered::map::Entry::Vacant(vacant) = places.entry(place) {
                let Some(invoke) = unknown.next() else {
                    return Err(format!(
                        "size {place} was reached by more additions than were ever asked for"
                    ));
                };
                vacant.insert(Span { invoke, ret: NEVER });
            }
        }
        // Sort key: 2n for the addition to size n, and 2n + 1 for a read of size n.
        let mut all: Vec<(u64, Span)> = places.into_iter().map(|(n, span)| (2 * n, span)).collect();
        all.extend(self.reads.iter().map(|&(n, span)| (2 * n + 1, span)));
        all.sort_by_key(|&(key, _)| key);
        let mut latest = (0, 0);
        for same in all.chunk_by(|a, b| a.0 == b.0) {
            if let Some((key, span)) = same.iter().find(|(_, span)| span.ret < latest.0) {
                return Err(format!(
                    "{} at {span:?} came before {}, which was asked for later, at {}",
                    name(*key),
                    name(latest.1),
                    latest.0
                ));
            }
            for (key, span) in same {
                latest = latest.max((span.invoke, *key));
            }
        }
        Ok(())
    }
}

fn name(key: u64) -> String {
    if key.is_multiple_of(2) {
        format!("the addition to size {}", key / 2)
    } else {
        format!("a read of size {}", key / 2)
    }
}

/// One element of a list: the connection that appended it, and its sequence number on that connection.
pub(crate) type Token = (u32, u32);

/// The history of one list.
#[derive(Debug, Default)]
pub(crate) struct List {
    /// Each append's token, its resulting size if it was acknowledged, and its time.
    pub(crate) appends: Vec<(Token, Option<u64>, Span)>,
    /// Each read's tokens and time.
    pub(crate) reads: Vec<(Vec<Token>, Span)>,
    /// For reads after an own append: the connection's last token, and the number of tokens that the read saw.
    pub(crate) own: Vec<(Token, usize)>,
}

impl List {
    /// Checks that every acknowledged token appears once at its reported position, that each connection's tokens are in
    /// order, that all reads are prefixes of the longest, and that the history is linearizable.
    pub(crate) fn check(&self) -> Result<(), String> {
        let empty = Vec::new();
        let longest = self.reads.iter().map(|r| &r.0).max_by_key(|r| r.len()).unwrap_or(&empty);
        let mut places = OrderedMap::new();
        for (token, place) in longest.iter().zip(1u64..) {
            if places.insert(*token, place).is_some() {
                return Err(format!("token {token:?} is there twice"));
            }
        }
        // The tokens of a connection are numbered in the order sent, and that is their order in `places`.
        for ((earlier, place), (later, later_place)) in places.iter().zip(places.iter().skip(1)) {
            if earlier.0 == later.0 {
                laws::client_order(*place as usize, *later_place as usize - 1).map_err(|v| {
                    format!("{v}: token {earlier:?} comes after a later one of its connection")
                })?;
            }
        }
        let mut sequence = Sequence::default();
        for (read, span) in &self.reads {
            if longest[..read.len()] != read[..] {
                return Err(format!("the read at {span:?} is not a prefix of the longest one"));
            }
            sequence.reads.push((read.len() as u64, *span));
        }
        let known: OrderedSet<Token> = self.appends.iter().map(|a| a.0).collect();
        if let Some(token) = longest.iter().find(|t| !known.contains(t)) {
            return Err(format!("token {token:?} is there, which was never sent or was refused"));
        }
        for (token, told, span) in &self.appends {
            match (places.get(token), told) {
                (Some(place), Some(told)) if place != told => {
                    return Err(format!("token {token:?} is at {place}, but its reply said {told}"));
                }
                (Some(place), _) => sequence.additions.push((*place, *span)),
                // Past the end of the longest read: no final read was made.
                (None, Some(told)) if *told > longest.len() as u64 => sequence.additions.push((*told, *span)),
                (None, Some(told)) => {
                    return Err(format!("token {token:?}, acknowledged at {told}, is lost"));
                }
                (None, None) => sequence.unknown.push(span.invoke),
            }
        }
        // A read must see its own connection's earlier write, even if that was not yet answered when the read was sent.
        let acknowledged: OrderedSet<Token> =
            self.appends.iter().filter(|a| a.1.is_some()).map(|a| a.0).collect();
        for (token, seen) in self.own.iter().filter(|(token, _)| acknowledged.contains(token)) {
            let place = places.get(token).map_or(longest.len() + 1, |place| *place as usize);
            laws::client_order(place, *seen).map_err(|v| {
                format!("{v}: a read did not see {token:?}, sent before it by its connection")
            })?;
        }
        sequence.check()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::wgl;
    use ringfort_testing::Rng;

    fn span(invoke: u64, ret: u64) -> Span {
        Span { invoke, ret }
    }

    #[test]
    fn refuses_a_doubled_and_a_lost_addition() {
        let doubled = Sequence {
            additions: vec![(1, span(1, 2))],
            reads: vec![(2, span(3, 4))],
            ..Sequence::default()
        };
        assert!(doubled.check().is_err());
        let lost = Sequence { additions: vec![(1, span(1, 2)), (1, span(3, 4))], ..Sequence::default() };
        assert!(lost.check().is_err());
        let forgotten = Sequence {
            additions: vec![(1, span(1, 2))],
            reads: vec![(0, span(3, 4))],
            ..Sequence::default()
        };
        assert!(forgotten.check().is_err());
    }

    #[test]
    fn unknown_additions_fill_gaps_but_not_before_they_were_asked_for() {
        let mut counter =
            Sequence { additions: vec![(2, span(5, 6))], unknown: vec![3], ..Sequence::default() };
        assert_eq!(counter.check(), Ok(()));
        counter.unknown = vec![7];
        assert!(counter.check().is_err());
    }

    #[test]
    fn agrees_with_a_search_over_all_orders() {
        let mut rng = Rng::new(2);
        let mut counts = [0, 0];
        for _ in 0..30_000 {
            let known = rng.below(4);
            let mut at = |length: u64| {
                let invoke = rng.range(1, 8);
                span(invoke, invoke + rng.below(length))
            };
            let spans: Vec<Span> = (0..8).map(|_| at(4)).collect();
            let counter = Sequence {
                additions: (0..known).map(|i| (rng.range(1, known + 1), spans[i as usize])).collect(),
                unknown: (0..rng.below(3)).map(|_| rng.range(1, 8)).collect(),
                reads: (0..rng.below(3)).map(|i| (rng.below(known + 2), spans[4 + i as usize])).collect(),
            };
            let expected = wgl::is_counter_linearizable(&counter);
            assert_eq!(counter.check().is_ok(), expected, "{counter:?}");
            counts[usize::from(expected)] += 1;
        }
        assert!(counts.iter().all(|&n| n > 1000), "{counts:?}");
    }

    #[test]
    fn refuses_bad_lists() {
        let append = |n: u32, told: Option<u64>, invoke, ret| ((1, n), told, span(invoke, ret));
        let good = List {
            appends: vec![append(1, Some(1), 1, 2), append(2, None, 3, NEVER), append(3, Some(3), 5, 6)],
            reads: vec![(vec![(1, 1), (1, 2), (1, 3)], span(7, 8))],
            own: vec![((1, 3), 3), ((1, 2), 0)],
        };
        assert_eq!(good.check(), Ok(()), "what was not acknowledged need not be seen");
        for (bad, why) in [
            (vec![(1, 1), (1, 3)], "in another place"),
            (vec![(1, 1), (1, 2)], "lost"),
            (vec![(1, 1), (1, 2), (1, 3), (1, 3)], "twice"),
            (vec![(1, 1), (1, 3), (1, 2)], "out of order"),
            (vec![(1, 1), (1, 2), (1, 3), (1, 9)], "never sent"),
        ] {
            let list = List { appends: good.appends.clone(), reads: vec![(bad, span(7, 8))], own: vec![] };
            assert!(list.check().is_err(), "{why}");
        }
        let stale = List {
            appends: good.appends.clone(),
            reads: vec![(vec![(1, 1), (1, 2), (1, 3)], span(7, 8)), (vec![(1, 1)], span(9, 10))],
            own: vec![],
        };
        assert!(stale.check().is_err());
        let blind = List { own: vec![((1, 3), 2)], ..good };
        assert!(blind.check().is_err(), "a read that does not see its own connection's write");
    }
}
