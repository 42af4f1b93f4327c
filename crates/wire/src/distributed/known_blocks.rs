//! Leaves out of the answer to a `Try` what its proxy has from an earlier attempt.
//!
//! Such a `Try` has the hashes of that earlier answer's blocks in front of its EXEC, and their number in its [`TryOptions`].
//! The leader executes it as usual, and compares block by block. The shortened answer is:
//!
//! | size | field |
//! | --- | --- |
//! | 1 | the letter `H` |
//! | 4 | the number of blocks that were compared |
//! | 1 for each | 1 if the block is unchanged, or else 0 |
//! | the rest | the answer without its unchanged blocks |

use super::{Step, TryOptions};
use twox_hash::XxHash3_128;

const MARK: u8 = b'H';
const BLOCK_BYTES: usize = 8 << 10;
const HASH_BYTES: usize = 16;

/// The hashes that a `Try` has brought; none for most.
#[derive(Debug, Default)]
pub struct KnownBlocks {
    /// The seed of the `Try`. It is new in each attempt, so nobody can prepare two values with one hash.
    seed: u64,
    hashes: Vec<u128>,
}

impl KnownBlocks {
    /// Encodes a `Try` again, with the hashes of an `earlier` answer. Returns `None` for any other step.
    pub fn add_to(step: &[u8], earlier: &[u8]) -> Option<Vec<u8>> {
        let Ok(Step::Try { id, seed, options, exec }) = Step::decode(step) else { return None };
        let blocks = earlier.as_chunks::<BLOCK_BYTES>().0;
        let hashes =
            blocks.iter().flat_map(|block| XxHash3_128::oneshot_with_seed(seed, block).to_le_bytes());
        let exec: Vec<u8> = hashes.chain(exec.iter().copied()).collect();
        let options = TryOptions { known_blocks: blocks.len() as u32, ..options };
        Some(Step::Try { id, seed, options, exec: &exec }.encode())
    }

    /// Splits the last field of a `Try` into its hashes and its EXEC.
    pub fn split(seed: u64, options: TryOptions, field: &[u8]) -> (Self, &[u8]) {
        let (hashes, exec) = field.split_at(field.len().min(options.known_blocks as usize * HASH_BYTES));
        let hashes = hashes.as_chunks().0.iter().map(|hash| u128::from_le_bytes(*hash)).collect();
        (Self { seed, hashes }, exec)
    }

    /// The size of the hashes.
    pub fn bytes(&self) -> usize {
        self.hashes.len() * HASH_BYTES
    }

    /// An answer without the blocks that the proxy has; `None` if it has none of them.
    pub fn shorten(&self, answer: &[u8]) -> Option<Vec<u8>> {
        let blocks = answer.as_chunks::<BLOCK_BYTES>().0.iter().zip(&self.hashes);
        let is_known = |(block, hash): (&[u8; BLOCK_BYTES], &u128)| {
            u8::from(XxHash3_128::oneshot_with_seed(self.seed, block) == *hash)
        };
        let flags: Vec<u8> = blocks.map(is_known).collect();
        if !flags.contains(&1) {
            return None;
        }
        let mut short = [&[MARK][..], &(flags.len() as u32).to_le_bytes(), &flags].concat();
        let (compared, rest) = answer.split_at(flags.len() * BLOCK_BYTES);
        for (block, _) in compared.chunks(BLOCK_BYTES).zip(&flags).filter(|(_, flag)| **flag == 0) {
            short.extend_from_slice(block);
        }
        short.extend_from_slice(rest);
        Some(short)
    }

    /// Undoes [`Self::shorten`]. Returns `None` if the answer is not shortened, or does not fit the `earlier` one.
    pub fn restore(short: &[u8], earlier: &[u8]) -> Option<Vec<u8>> {
        let (count, rest) = short.strip_prefix(&[MARK])?.split_first_chunk()?;
        let (flags, mut rest) = rest.split_at_checked(u32::from_le_bytes(*count) as usize)?;
        let known = earlier.as_chunks::<BLOCK_BYTES>().0.get(..flags.len())?;
        let mut answer = Vec::with_capacity(earlier.len());
        for (flag, block) in flags.iter().zip(known) {
            answer.extend_from_slice(if *flag == 0 { rest.split_off(..BLOCK_BYTES)? } else { block });
        }
        answer.extend_from_slice(rest);
        Some(answer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::distributed::AttemptId;

    #[test]
    fn only_the_blocks_that_have_changed_travel() {
        let earlier: Vec<u8> = (0..5 * BLOCK_BYTES + 10).map(|i| (i % 251) as u8).collect();
        let step =
            Step::Try { id: AttemptId::new(1, 2), seed: 3, options: TryOptions::new(4, 5, 6), exec: b"exec" };
        let step = KnownBlocks::add_to(&step.encode(), &earlier).unwrap();
        let Ok(Step::Try { seed, options, exec, .. }) = Step::decode(&step) else { unreachable!() };
        let (known, exec) = KnownBlocks::split(seed, options, exec);
        assert_eq!((exec, options.number), (&b"exec"[..], 4));

        let mut changed = earlier.clone();
        changed[BLOCK_BYTES] ^= 1;
        let longer = [&earlier[..], &[7; BLOCK_BYTES]].concat();
        for (answer, blocks) in
            [(&earlier[..], 0), (&changed, 1), (&longer, 1), (&earlier[..=BLOCK_BYTES], 0)]
        {
            let short = known.shorten(answer).unwrap();
            assert_eq!(short.len() / BLOCK_BYTES, blocks);
            assert_eq!(KnownBlocks::restore(&short, &earlier).unwrap(), answer);
            assert_eq!(KnownBlocks::restore(&short, b"another"), None);
            assert!(!crate::carried::is_wrapped(&short));
        }
        assert_eq!(known.shorten(&earlier[1..]), None);
    }
}
