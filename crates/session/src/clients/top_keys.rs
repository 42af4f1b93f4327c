//! Finds the heaviest keys of a stream in bounded memory (Misra and Gries 1982, with weights).
//!
//! A full table subtracts its median from every sum, and drops the keys that have nothing left. A sum is therefore never
//! too high, and too low by at most 1/256 of the total weight. Up to 512 different keys are counted exactly.

use ringfort_ordered::{OrderedMap, sort};

/// Most keys in a table.
const KEYS_MAX: usize = 512;

/// The summed weights of the heaviest keys.
#[derive(Debug, Default)]
pub(crate) struct TopKeys(OrderedMap<Vec<u8>, u64>);

impl TopKeys {
    pub(super) fn add(&mut self, key: &[u8], weight: u64) {
        let sum = self.0.entry(key.to_vec()).or_default();
        *sum = sum.saturating_add(weight);
        if self.0.len() > KEYS_MAX {
            let mut sums: Vec<u64> = self.0.values().copied().collect();
            let median = *sums.select_nth_unstable(KEYS_MAX / 2).1;
            self.0.retain(|_, sum| {
                *sum = sum.saturating_sub(median);
                *sum != 0
            });
        }
    }

    pub(super) fn add_all(&mut self, other: &Self) {
        other.0.iter().for_each(|(key, sum)| self.add(key, *sum));
    }

    /// The `count` heaviest keys with their sums, the heaviest first.
    pub(crate) fn heaviest(&self, count: usize) -> Vec<(&[u8], u64)> {
        let mut all: Vec<_> = self.0.iter().map(|(key, sum)| (key.as_slice(), *sum)).collect();
        sort::by_key(&mut all, |(_, sum)| core::cmp::Reverse(*sum));
        all.truncate(count);
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_with_one_percent_stands_out_of_many() {
        let mut top = TopKeys::default();
        for n in 0..20_000_u32 {
            top.add(&if n % 100 == 0 { *b"hot!" } else { n.to_le_bytes() }, 3);
            assert!(top.0.len() <= KEYS_MAX);
        }
        let [(b"hot!", sum)] = top.heaviest(1)[..] else { panic!("{:?}", top.heaviest(3)) };
        assert!((600 - 60_000 / 256..=600).contains(&sum), "{sum}");
    }
}
