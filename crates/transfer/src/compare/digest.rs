//! Sums up a key of any size in bounded memory, so that a difference can be recognised again while other elements change.
//!
//! Each element is hashed, and the hash is added to one of [`BUCKETS`] sums, which the element chooses. An element that
//! only one side has makes the same bucket differ at every look. Writes on their way to the other side make other buckets
//! differ each time.

use ringfort_ordered::OrderedMap;
use twox_hash::XxHash3_64;

const BUCKETS: u64 = 4096;
/// Expiries that are closer count as equal. Copies that go by PTTL, such as `import --scan`, shift them by a round trip.
const EXPIRY_TOLERANCE_MS: u64 = 1000;
/// Units in the last place by which a double of a document may differ, because Redis does not parse it exactly.
const DOUBLE_TOLERANCE: u128 = 8;

/// The sums that are not 0, by their bucket.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Digest(pub(super) OrderedMap<u16, u64>);

/// Weighted sums of a document's doubles, which change little if their last digits do.
///
/// Hashes of rounded numbers would not do: among a million pairs of neighbours, some round differently.
#[derive(Debug, Clone, Default)]
pub(super) struct Doubles {
    /// One number can use up the tolerance of all in its sum, so they are spread over the buckets.
    buckets: OrderedMap<u16, WeightedSum>,
    /// Whether the last digits count too.
    pub(super) is_exact: bool,
}

#[derive(Debug, Clone, Copy, Default)]
struct WeightedSum {
    sum: u128,
    weights: u128,
}

/// What one side has under a key.
#[derive(Debug, Clone, Default)]
pub(super) struct Summary {
    /// The reply to TYPE, or `None` if the key is missing.
    pub(super) kind: Option<String>,
    /// Milliseconds since 1970.
    pub(super) expires_ms: Option<i64>,
    /// The earliest expiry of a field.
    pub(super) field_expires_ms: Option<i64>,
    pub(super) elements: Digest,
    pub(super) doubles: Doubles,
    /// Whether the key has a type or a size that Ringfort cannot hold.
    pub(super) is_unsupported: bool,
    /// If several servers of a pool have the key, their addresses. Nothing else is read then.
    pub(super) duplicates: Option<String>,
    /// Why the key could not be read whole.
    pub(super) failure: Option<String>,
}

/// Continues the hash `seed` by `parts`, whose order and boundaries count.
pub(super) fn hash(seed: u64, parts: &[&[u8]]) -> u64 {
    parts.iter().fold(seed, |before, part| {
        XxHash3_64::oneshot([before, XxHash3_64::oneshot(part)].map(u64::to_le_bytes).as_flattened())
    })
}

impl Digest {
    /// Adds an element that consists of `parts`.
    pub(super) fn add(&mut self, parts: &[&[u8]]) {
        let hash = hash(0, parts);
        self.insert(hash, hash);
    }

    /// Adds an element that can be rewritten in place, such as a field. It keeps its bucket whatever its value.
    pub(super) fn add_named(&mut self, name: &[u8], value: &[u8]) {
        let name = hash(0, &[name]);
        self.insert(name, hash(name, &[value]));
    }

    /// The sum in a bucket.
    pub(super) fn sum(&self, bucket: u16) -> u64 {
        self.0.get(&bucket).copied().unwrap_or(0)
    }

    fn insert(&mut self, name_hash: u64, hash: u64) {
        // With an odd number, no count of equal elements sums to 0.
        self.add_to((name_hash % BUCKETS) as u16, hash | 1);
    }

    /// One number for all elements.
    pub(super) fn total(&self) -> u64 {
        self.0.values().fold(0, |total, sum| total.wrapping_add(*sum))
    }

    fn add_to(&mut self, bucket: u16, amount: u64) {
        let sum = self.0.entry(bucket).or_default();
        *sum = sum.wrapping_add(amount);
        if *sum == 0 {
            self.0.remove(&bucket);
        }
    }
}

impl Doubles {
    /// Adds a number. The hash of its path gives the weight, so that two numbers cannot change places unnoticed.
    pub(super) fn add(&mut self, path: u64, number: f64) {
        let weight = u128::from(path as u32 | 1 << 31);
        let bucket = self.buckets.entry(((path >> 32) % BUCKETS) as u16).or_default();
        // Adding 0 drops the sign of a zero.
        bucket.sum += weight * u128::from((number + 0.0).to_bits());
        bucket.weights += weight;
    }

    /// The buckets that both have, with sums that are too far apart. A missing double shows as a missing element.
    fn differing(&self, other: &Self) -> impl Iterator<Item = u16> {
        let tolerance = if self.is_exact || other.is_exact { 0 } else { DOUBLE_TOLERANCE };
        self.buckets.iter().filter_map(move |(bucket, ours)| {
            let theirs = other.buckets.get(bucket)?;
            (ours.sum.abs_diff(theirs.sum) > tolerance * ours.weights.min(theirs.weights)).then_some(*bucket)
        })
    }
}

impl Summary {
    /// The summary of a key that these servers of a pool have. Its type equals that of no other key.
    pub(super) fn of_duplicate(servers: String) -> Self {
        Self { kind: Some("duplicate".to_owned()), duplicates: Some(servers), ..Self::default() }
    }

    /// Whether both keys were read whole, and are equal.
    pub(super) fn equals(&self, other: &Self) -> bool {
        let is_read = self.failure.is_none() && other.failure.is_none();
        is_read && self.kind == other.kind && self.has_value_of(other) && self.expires_like(other)
    }

    pub(super) fn has_value_of(&self, other: &Self) -> bool {
        self.elements == other.elements && self.doubles.differing(&other.doubles).next().is_none()
    }

    /// The buckets in which two keys differ.
    pub(super) fn minus(&self, other: &Self) -> Digest {
        let [mut difference, subtracted] = self.digests(other);
        subtracted.0.into_iter().for_each(|(bucket, sum)| difference.add_to(bucket, sum.wrapping_neg()));
        difference
    }

    /// The digests of two keys, in which the type and the expiry count as elements.
    pub(super) fn digests(&self, other: &Self) -> [Digest; 2] {
        [self, other].map(|summary| {
            let mut digest = summary.elements.clone();
            digest.add(&[b"type", summary.kind.as_deref().unwrap_or_default().as_bytes()]);
            if !self.expires_like(other) {
                digest.add(&[b"expiry", &summary.expires_ms.unwrap_or(-1).to_le_bytes()]);
            }
            for bucket in self.doubles.differing(&other.doubles) {
                digest.add_named(&bucket.to_le_bytes(), &summary.doubles.buckets[&bucket].sum.to_le_bytes());
            }
            digest
        })
    }

    fn expires_like(&self, other: &Self) -> bool {
        match (self.expires_ms, other.expires_ms) {
            (Some(one), Some(other)) => one.abs_diff(other) < EXPIRY_TOLERANCE_MS,
            (one, other) => one == other,
        }
    }
}
