//! The keys that a connection watches, with the version that each had at WATCH. Nodes keep no state per watching
//! client: EXEC carries the versions back to the partition.

use crate::Args;
use ringfort_ordered::OrderedMap;
use ringfort_resp::{ErrorClass, reply};
use ringfort_wire::transaction::{WatchedKey, WatchedVersion};

/// Most bytes of the keys that one connection watches; each counts [`KEY_COST_BYTES`] more than its length.
const WATCHED_BYTES_MAX: usize = 8 << 20;
const KEY_COST_BYTES: usize = 64;

const TOO_MANY: &str = "ERR too many keys are watched; end the transaction with EXEC or UNWATCH first";

#[derive(Debug, Default)]
pub(crate) struct Watched {
    /// The version at WATCH, by database and key.
    keys: OrderedMap<(u8, Vec<u8>), WatchedVersion>,
    pub(crate) bytes: usize,
    /// Whether a WATCH has failed. The next EXEC must then abort: a pipelining client has already sent it, and relies
    /// on the check.
    pub(crate) is_blind: bool,
}

impl Watched {
    pub(crate) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.keys.len()
    }

    /// Checks that the keys of a WATCH fit within the limit. If not, the next EXEC aborts.
    pub(crate) fn admit(&mut self, args: Args<'_>) -> Result<(), &'static str> {
        let bytes: usize = args.rest().map(|key| key.len() + KEY_COST_BYTES).sum();
        let has_room = self.bytes + bytes <= WATCHED_BYTES_MAX;
        self.is_blind |= !has_room;
        if has_room { Ok(()) } else { Err(TOO_MANY) }
    }

    /// Stores the versions in the partitions' reply to WATCH, and returns the reply for the client.
    pub(crate) fn add<'a>(&mut self, database: u8, keys: Vec<Vec<u8>>, answer: &'a [u8]) -> &'a [u8] {
        let numbers: Option<Vec<i64>> =
            reply::array_elements(answer).and_then(|all| all.into_iter().map(reply::integer).collect());
        let Some(numbers) = numbers.filter(|numbers| numbers.len() == keys.len()) else {
            // A redirected client starts again on another node, and this connection may be reused for an unrelated
            // transaction.
            self.is_blind |= ErrorClass::of(answer) != Some(ErrorClass::Moved);
            return answer;
        };
        for (key, number) in keys.into_iter().zip(numbers) {
            let bytes = key.len() + KEY_COST_BYTES;
            // A key that is watched twice keeps its first version, so that a change between the two still aborts EXEC.
            self.keys.entry((database, key)).or_insert_with(|| {
                self.bytes += bytes;
                WatchedVersion::from_number(number.cast_unsigned())
            });
        }
        b"+OK\r\n"
    }

    pub(crate) fn watched_keys(&self) -> impl Iterator<Item = WatchedKey<'_>> {
        self.keys.iter().map(|((database, key), seen)| WatchedKey { seen: *seen, database: *database, key })
    }
}
