//! The server to which twemproxy sends a key while it has ejected none. Does no I/O.
//!
//! twemproxy asks no other server. So a copy elsewhere is *stranded*: no client can read, change or delete it. Such copies
//! stay behind when a pool grows, and when an ejected server returns.

use ringfort_ordered::sort;
use std::sync::Arc;

use super::hash::{Chars, Hash, md5_words};

/// How many digests put a shard of average weight on the circle of ketama. Each gives four points.
const KETAMA_DIGESTS: f32 = 40.0;

/// Maps keys to servers, which are named by their index among the source's primaries.
#[derive(Clone)]
pub(crate) struct Routing {
    hash: Hash,
    pub(super) chars: Chars,
    /// The bytes before and after the part of a key that is hashed.
    tag: Option<[u8; 2]>,
    /// A key's position is its hash modulo this.
    positions: u64,
    /// Ascending. A key belongs to the first point that is not before its position, or else to the very first.
    points: Arc<[Point]>,
}

/// A line of `servers`. Several shards may be on one server.
pub(super) struct Shard {
    pub(super) name: String,
    /// At least 1.
    pub(super) weight: u32,
    pub(super) server: usize,
}

/// A value of `distribution`.
#[derive(Clone, Copy)]
pub(super) enum Distribution {
    Ketama,
    Modula,
}

#[derive(Clone, Copy)]
struct Point {
    position: u64,
    server: usize,
}

impl Routing {
    /// There must be at least one shard.
    pub(super) fn new(
        hash: Hash,
        tag: Option<[u8; 2]>,
        distribution: Distribution,
        mut shards: Vec<Shard>,
    ) -> Self {
        // twemproxy orders the shards by their names, the shorter ones first, and not as the file lists them.
        sort::by(&mut shards, |one, other| (one.name.len(), &one.name).cmp(&(other.name.len(), &other.name)));
        let total_weight = shards.iter().map(|shard| u64::from(shard.weight)).sum();
        let (positions, points) = match distribution {
            Distribution::Ketama => (1 << 32, ketama_points(&shards, total_weight)),
            Distribution::Modula => (total_weight, modula_points(&shards)),
        };
        Self { hash, chars: Chars::Signed, tag, positions, points: points.into() }
    }

    pub(crate) fn server_of(&self, key: &[u8]) -> usize {
        let hash = self.hash.of(self.tagged_part(key).unwrap_or(key), self.chars);
        let position = u64::from(hash) % self.positions;
        self.points[self.points.partition_point(|point| point.position < position) % self.points.len()].server
    }

    /// Gives the server with each index the one that `indices` has there.
    pub(super) fn renumber(&mut self, indices: &[usize]) {
        Arc::make_mut(&mut self.points).iter_mut().for_each(|point| point.server = indices[point.server]);
    }

    fn tagged_part<'a>(&self, key: &'a [u8]) -> Option<&'a [u8]> {
        let [open, close] = self.tag?;
        let rest = &key[key.iter().position(|byte| *byte == open)? + 1..];
        Some(&rest[..rest.iter().position(|byte| *byte == close)?]).filter(|part| !part.is_empty())
    }
}

/// The circle of libketama.
fn ketama_points(shards: &[Shard], total_weight: u64) -> Vec<Point> {
    let mut points = Vec::new();
    for Shard { name, weight, server } in shards {
        // The rounding of single precision decides whether a shard gets its last digest.
        let share = *weight as f32 / total_weight as f32;
        for nth in 0..(share * KETAMA_DIGESTS * shards.len() as f32) as u32 {
            let words = md5_words(format!("{name}-{nth}").as_bytes());
            points.extend(words.map(|word| Point { position: word.into(), server: *server }));
        }
    }
    sort::by_key(&mut points, |point| point.position);
    points
}

/// Each shard gets as many consecutive positions as its weight says.
fn modula_points(shards: &[Shard]) -> Vec<Point> {
    let mut taken = 0;
    let last_of = |shard: &Shard| {
        taken += u64::from(shard.weight);
        Point { position: taken - 1, server: shard.server }
    };
    shards.iter().map(last_of).collect()
}
