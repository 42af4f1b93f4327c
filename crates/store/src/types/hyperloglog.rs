//! HyperLogLog (Flajolet et al. 2007) in Redis's format. A *sketch* is stored as a string, so any client can write a
//! malformed one.
//!
//! | offset | size | field |
//! | --- | --- | --- |
//! | 0 | 4 | `HYLL` |
//! | 4 | 1 | 0: [`dense`], 1: [`sparse`] |
//! | 5 | 3 | unused |
//! | 8 | 8 | the cached cardinality, little endian; the highest bit is set if it is stale |
//! | 16 | rest | 16,384 registers |

mod dense;
mod estimate;
mod sparse;

use crate::task::BYTES_PER_STEP;
use core::cell::Cell;
use twox_hash::XxHash3_128;

/// Number of hash bits that select the register.
const INDEX_BITS: u32 = 14;
const REGISTERS_LEN: usize = 1 << INDEX_BITS;
/// The rank of a hash whose remaining bits are all 0.
const RANK_MAX: usize = 64 - INDEX_BITS as usize + 1;

const HEAD_BYTES: usize = 16;
const FORM_AT: usize = 4;
const DENSE: u8 = 0;
const SPARSE: u8 = 1;
const STALE: u8 = 0x80;
/// Length of a dense sketch.
pub(crate) const DENSE_BYTES: usize = HEAD_BYTES + REGISTERS_LEN * 6 / 8;
/// A sparse sketch that would grow beyond this becomes dense. It is the default of Redis's `hll-sparse-max-bytes`.
const SPARSE_BYTES_MAX: usize = 3000;

/// An empty sketch.
const EMPTY: &[u8] = b"HYLL\x01\0\0\0\0\0\0\0\0\0\0\x80\x7f\xff";

/// The reason why a string is not a valid sketch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SketchError {
    #[error("WRONGTYPE Key is not a valid HyperLogLog string value.")]
    OtherString,
    #[error("INVALIDOBJ Corrupted HLL object detected")]
    Corrupt,
}

/// The effect of adding an element: register `index` is raised to at least `rank`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Hit {
    index: usize,
    rank: u8,
}

/// A sketch whose header and length have been checked.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sketch<'a>(&'a [u8]);

/// A mutable copy of a sketch. Its cached cardinality is marked as stale.
#[derive(Debug)]
pub(crate) struct SketchBuf(Vec<u8>);

/// The union of several sketches, with one byte per register.
pub(crate) struct Union(Vec<u8>);

impl Hit {
    pub(crate) fn of(element: &[u8]) -> Self {
        /// The seed that Redis uses.
        const SEED: u64 = 0xadc8_3b19;
        let hash = murmur(element, SEED);
        let rank = ((hash >> INDEX_BITS).trailing_zeros() + 1).min(RANK_MAX as u32);
        Self { index: hash as usize % REGISTERS_LEN, rank: rank as u8 }
    }

    /// Applies the hit to a dense sketch in place, and returns whether the register was raised.
    pub(crate) fn raise_dense(self, sketch: &mut [u8]) -> bool {
        let is_raised = dense::raise(&mut sketch[HEAD_BYTES..], self);
        if is_raised {
            sketch[HEAD_BYTES - 1] |= STALE;
        }
        is_raised
    }
}

impl<'a> Sketch<'a> {
    /// Checks the header of a string value. A missing value gives an empty sketch.
    pub(crate) fn open(value: Option<&'a [u8]>) -> Result<Self, SketchError> {
        let value = value.unwrap_or(EMPTY);
        match (value.strip_prefix(b"HYLL"), value.len()) {
            // Longer than any valid encoding, which has at most two bytes per register.
            (Some([SPARSE, ..]), len) if HEAD_BYTES + 2 * REGISTERS_LEN < len => Err(SketchError::Corrupt),
            (Some([DENSE, ..]), DENSE_BYTES) | (Some([SPARSE, ..]), HEAD_BYTES..) => Ok(Self(value)),
            _ => Err(SketchError::OtherString),
        }
    }

    pub(crate) fn is_dense(self) -> bool {
        self.0[FORM_AT] == DENSE
    }

    /// Steps of work to read all registers.
    pub(crate) fn steps(self) -> usize {
        2 * self.0.len() / BYTES_PER_STEP
    }

    /// Estimates the number of distinct elements, using the cached cardinality if it is valid.
    pub(crate) fn count(self) -> Result<i64, SketchError> {
        let (head, registers) = self.0.split_at(HEAD_BYTES);
        if let Some(remembered @ 0..) = head.last_chunk().map(|count| i64::from_le_bytes(*count)) {
            return Ok(remembered);
        }
        if self.is_dense() {
            return Ok(remembered_count(registers));
        }
        let mut histogram = [0; 64];
        sparse::each_run(registers, |run, rank| histogram[usize::from(rank)] += run.len() as u32)?;
        Ok(estimate::of_histogram(&histogram))
    }

    pub(crate) fn to_buf(self) -> SketchBuf {
        let mut bytes = Vec::with_capacity(self.0.len() + sparse::GROWTH_BYTES_MAX);
        bytes.extend_from_slice(self.0);
        bytes[HEAD_BYTES - 1] |= STALE;
        SketchBuf(bytes)
    }
}

impl SketchBuf {
    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Steps of work for one [`Self::raise`].
    pub(crate) fn steps(&self) -> usize {
        if Sketch(&self.0).is_dense() { 1 } else { 1 + self.0.len() / BYTES_PER_STEP }
    }

    /// Applies a hit, converting the sketch to dense if necessary. Returns whether the register was raised.
    pub(crate) fn raise(&mut self, hit: Hit) -> Result<bool, SketchError> {
        if !Sketch(&self.0).is_dense()
            && let Some(is_raised) = sparse::raise(&mut self.0, hit)?
        {
            return Ok(is_raised);
        }
        self.make_dense()?;
        Ok(hit.raise_dense(&mut self.0))
    }

    fn make_dense(&mut self) -> Result<(), SketchError> {
        if !Sketch(&self.0).is_dense() {
            let mut union = Union::new();
            union.add(Sketch(&self.0))?;
            self.set_dense(&union);
        }
        Ok(())
    }

    /// Replaces the registers by those of `union`, in the dense encoding.
    pub(crate) fn set_dense(&mut self, union: &Union) {
        self.0[FORM_AT] = DENSE;
        self.0.truncate(HEAD_BYTES);
        self.0.extend(union.groups().flat_map(dense::pack));
    }
}

impl Union {
    /// Steps of work to create a union and read it.
    pub(crate) const STEPS: usize = 2 * REGISTERS_LEN / BYTES_PER_STEP;

    pub(crate) fn new() -> Self {
        Self(vec![0; REGISTERS_LEN])
    }

    pub(crate) fn add(&mut self, sketch: Sketch<'_>) -> Result<(), SketchError> {
        let registers = &sketch.0[HEAD_BYTES..];
        if !sketch.is_dense() {
            return sparse::each_run(registers, |run, rank| {
                if rank != 0 {
                    self.0[run].iter_mut().for_each(|own| *own = rank.max(*own));
                }
            });
        }
        for (own, other) in self.0.as_chunks_mut::<4>().0.iter_mut().zip(dense::groups(registers)) {
            *own = core::array::from_fn(|n| own[n].max(other[n]));
        }
        Ok(())
    }

    pub(crate) fn count(&self) -> i64 {
        estimate::of_registers(self.groups())
    }

    /// Iterates over the registers that are not 0.
    pub(crate) fn hits(&self) -> impl Iterator<Item = Hit> {
        self.0.iter().enumerate().map(|(index, &rank)| Hit { index, rank }).filter(|hit| hit.rank != 0)
    }

    fn groups(&self) -> impl Iterator<Item = [u8; 4]> {
        self.0.as_chunks().0.iter().copied()
    }
}

/// Estimates the cardinality of dense registers. A read cannot store it in the sketch, as Redis does. So each thread remembers
/// its last results by a hash of the registers, which takes a twentieth of the time.
fn remembered_count(registers: &[u8]) -> i64 {
    thread_local!(static COUNTS: [Cell<(u128, i64)>; 64] = const { [const { Cell::new((0, 0)) }; 64] });
    let hash = XxHash3_128::oneshot(registers);
    COUNTS.with(|counts| {
        let known = &counts[hash as usize % counts.len()];
        if known.get().0 != hash {
            known.set((hash, estimate::of_registers(dense::groups(registers))));
        }
        known.get().1
    })
}

/// Returns the registers of a string that is a sketch in either encoding, one in each byte.
pub fn dense_registers(value: &[u8]) -> Option<Vec<u8>> {
    let sketch = Sketch::open(Some(value)).ok()?;
    let mut union = Union::new();
    union.add(sketch).ok()?;
    Some(union.0)
}

/// An upper bound on the size of a sketch of `len` bytes (0 if missing) after adding `elements`.
pub(crate) fn len_max(len: usize, elements: &[&[u8]]) -> usize {
    let sparse = len.max(EMPTY.len()) + sparse::GROWTH_BYTES_MAX * elements.len();
    let fits = |element: &&[u8]| Hit::of(element).rank <= sparse::RANK_MAX;
    if sparse <= SPARSE_BYTES_MAX && elements.iter().all(fits) { sparse } else { DENSE_BYTES }
}

/// MurmurHash64A (Appleby 2008).
pub(super) fn murmur(bytes: &[u8], seed: u64) -> u64 {
    let spread = |n: u64| n.wrapping_mul(0xc6a4_a793_5bd1_e995);
    let fold = |n: u64| n ^ n >> 47;
    let (words, rest) = bytes.as_chunks();
    let mut hash = seed ^ spread(bytes.len() as u64);
    for word in words {
        hash = spread(hash ^ spread(fold(spread(u64::from_le_bytes(*word)))));
    }
    if !rest.is_empty() {
        hash = spread(hash ^ rest.iter().rfold(0, |word, byte| word << 8 | u64::from(*byte)));
    }
    fold(spread(fold(hash)))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn registers(sketch: &SketchBuf) -> Result<Vec<u8>, SketchError> {
        let mut union = Union::new();
        union.add(Sketch::open(Some(sketch.as_bytes()))?).map(|()| union.0)
    }

    #[test]
    fn registers_that_no_hash_can_give_are_counted_without_harm() {
        for rank in [RANK_MAX as u8, 63] {
            let mut sketch = Sketch(EMPTY).to_buf();
            sketch.set_dense(&Union(vec![rank; REGISTERS_LEN]));
            assert_eq!(Sketch(&sketch.0).count(), Ok(i64::MAX));
        }
    }

    proptest! {
        #[test]
        fn both_forms_keep_the_highest_ranks(
            hits in prop::collection::vec((prop_oneof![0..30_usize, 16_200..REGISTERS_LEN], prop_oneof![60 => 1..3_u8, 1 => 31..35_u8]), 0..90),
        ) {
            let (mut sketch, mut expected) = (Sketch(EMPTY).to_buf(), Union::new());
            for (index, rank) in hits {
                prop_assert_eq!(sketch.raise(Hit { index, rank }), Ok(expected.0[index] < rank));
                expected.0[index] = expected.0[index].max(rank);
            }
            prop_assert_eq!(Sketch(&sketch.0).count(), Ok(expected.count()));
            prop_assert_eq!(registers(&sketch), Ok(expected.0));
        }

        #[test]
        fn any_runs_are_counted_or_refused(runs: Vec<u8>, index in 0..REGISTERS_LEN, rank in 1..40_u8) {
            let mut sketch = SketchBuf([&EMPTY[..HEAD_BYTES], &runs].concat());
            let is_whole = Sketch(&sketch.0).count().is_ok();
            let is_raised = sketch.raise(Hit { index, rank }).is_ok();
            prop_assert_eq!(is_raised && registers(&sketch).is_ok(), is_whole);
        }
    }
}
