//! Chooses the [number](ringfort_wire::request::connection_of) by which nodes keep a client's reads in order.
//!
//! The reads of a client that has left may wait at a node for a long time. A new client with the same number would wait
//! behind them, so numbers are given out in a cycle.

use ringfort_ordered::OrderedSet;

/// Most clients that have a number of their own. Half of the numbers stay free, so one is found quickly.
const OWNERS_MAX: usize = 1 << 15;

/// The connection numbers of a worker's clients. None is 0, which stands for no connection.
#[derive(Debug, Default)]
pub(super) struct ConnectionNumbers {
    /// By the slab index of the client. A number stays taken until another client gets that index.
    by_index: Vec<u16>,
    taken: OrderedSet<u16>,
    last: u16,
}

impl ConnectionNumbers {
    /// Gives a new client its number.
    pub(super) fn assign(&mut self, client: u64) {
        let index = index_of(client);
        if index >= OWNERS_MAX {
            return;
        }
        self.by_index.resize(self.by_index.len().max(index + 1), 0);
        self.taken.remove(&self.by_index[index]);
        loop {
            self.last = self.last % u16::MAX + 1;
            if self.taken.insert(self.last) {
                return self.by_index[index] = self.last;
            }
        }
    }

    /// The number of a client. Beyond [`OWNERS_MAX`] two clients may share one, and then only wait for each other.
    #[inline]
    pub(super) fn of(&self, client: u64) -> u16 {
        self.by_index.get(index_of(client)).map_or_else(|| (client as u16).max(1), |number| *number)
    }
}

fn index_of(client: u64) -> usize {
    client as u32 as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_returns_only_after_all_others_and_never_while_its_client_stays() {
        let mut numbers = ConnectionNumbers::default();
        numbers.assign(0);
        let later: Vec<u16> = (1..=u64::from(u16::MAX))
            .map(|uses| {
                numbers.assign(uses << 32 | 1);
                numbers.of(uses << 32 | 1)
            })
            .collect();
        assert!(later.into_iter().eq((2..=u16::MAX).chain([2])));
        assert_eq!(numbers.of(0), 1);
    }
}
