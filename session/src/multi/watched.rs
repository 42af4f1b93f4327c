//! The keys that a connection watches, and what their partitions saw of them. No node remembers a watcher.

use crate::Args;
use ringfort_resp::reply;
use ringfort_wire::transaction::{WatchedKey, WatchedVersion};
use std::collections::BTreeMap;

/// Most bytes of the keys that one connection watches; each counts [`KEY_COST_BYTES`] more than its length.
const WATCHED_BYTES_MAX: usize = 8 << 20;
const KEY_COST_BYTES: usize = 64;

const TOO_MANY: &str = "ERR too many keys are watched; end the transaction with EXEC or UNWATCH first";

#[derive(Debug, Default)]
pub(crate) struct Watched {
    /// By database and key.
    keys: BTreeMap<(u8, Vec<u8>), WatchedVersion>,
    pub(crate) bytes: usize,
    /// Whether a WATCH has failed. A client that pipelines has sent its EXEC already, and relies on it.
    pub(crate) is_blind: bool,
}

impl Watched {
    pub(crate) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Whether there is room for the keys of a WATCH.
    pub(crate) fn admit(&mut self, args: Args<'_>) -> Result<(), &'static str> {
        let bytes: usize = args.rest().map(|key| key.len() + KEY_COST_BYTES).sum();
        let has_room = self.bytes + bytes <= WATCHED_BYTES_MAX;
        self.is_blind |= !has_room;
        if has_room { Ok(()) } else { Err(TOO_MANY) }
    }

    /// Takes the partitions' answer to a WATCH, and returns the client's.
    pub(crate) fn add<'a>(&mut self, database: u8, keys: Vec<Vec<u8>>, answer: &'a [u8]) -> &'a [u8] {
        let numbers: Option<Vec<i64>> =
            reply::array_elements(answer).and_then(|all| all.into_iter().map(reply::integer).collect());
        let Some(numbers) = numbers.filter(|numbers| numbers.len() == keys.len()) else {
            // Who is redirected starts again elsewhere, and leaves this connection to others.
            self.is_blind |= !answer.starts_with(b"-MOVED");
            return answer;
        };
        for (key, number) in keys.into_iter().zip(numbers) {
            let bytes = key.len() + KEY_COST_BYTES;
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
