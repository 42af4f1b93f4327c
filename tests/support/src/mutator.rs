//! Mutates inputs at random, like a fuzzer without coverage feedback.

use crate::Rng;

/// A seeded source of mutated inputs.
pub struct Mutator(Rng);

/// Maximum input length in bytes, which is libFuzzer's default.
const BYTES_MAX: usize = 4096;

impl Mutator {
    /// A mutator whose changes depend only on `seed`.
    pub fn new(seed: u64) -> Self {
        Self(Rng::new(seed))
    }

    fn below(&mut self, bound: usize) -> usize {
        self.0.index(bound.max(1))
    }

    /// Returns a mutated copy of one of `inputs`.
    pub fn one(&mut self, inputs: &[Vec<u8>]) -> Vec<u8> {
        let mut input = inputs[self.below(inputs.len())].clone();
        for _ in 0..1 + self.below(6) {
            self.step(&mut input, inputs);
        }
        input.truncate(BYTES_MAX);
        input
    }

    fn step(&mut self, input: &mut Vec<u8>, inputs: &[Vec<u8>]) {
        let at = self.below(input.len() + 1);
        let end = (at + 1 + self.below(16)).min(input.len()).max(at);
        match self.below(9) {
            0 | 1 => {
                if let Some(byte) = input.get_mut(at) {
                    *byte ^= 1 << self.below(8);
                }
            }
            2 | 3 => {
                if let Some(byte) = input.get_mut(at) {
                    *byte = self.0.next_u64() as u8;
                }
            }
            4 => drop(input.drain(at..end)),
            5 => {
                let piece = input[at..end].to_vec();
                input.splice(at..at, piece);
            }
            6 => {
                let random: Vec<u8> = (0..1 + self.below(8)).map(|_| self.0.next_u64() as u8).collect();
                input.splice(at..at, random);
            }
            7 => {
                // Overwrite with a boundary value.
                let number =
                    [0, 1, 0x7f, 0xff, 0x7fff_ffff, 0xffff_ffff, u64::MAX - 1, u64::MAX][self.below(8)];
                let bytes = u64::to_le_bytes(number);
                let len = [1, 2, 4, 8][self.below(4)].min(input.len() - at);
                input[at..at + len].copy_from_slice(&bytes[..len]);
            }
            _ => {
                // Replace the tail with that of another input.
                let other = &inputs[self.below(inputs.len())];
                let from = self.below(other.len() + 1);
                input.truncate(at);
                input.extend_from_slice(&other[from..]);
            }
        }
    }
}
