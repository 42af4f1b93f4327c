//! Lists all keys of a database, or a sample of them. A sample uses SCAN too, because RANDOMKEY can hang a paused Redis.

use ringfort_resp::reply::Value;
use ringfort_resp::scan::{Cursor, CursorFormat};
use ringfort_ring::{SLOTS, Slot};

use super::location::servers_with;
use super::side::{Request, Side, is_sharded};

/// From how many ranges of slots a sample of a Ringfort takes its keys.
const SAMPLE_RANGES: u64 = 256;

/// A scan of one database of one side.
pub(super) struct Scan {
    database: u64,
    /// A slot of each server that is left. The last one is being scanned.
    servers: Vec<Slot>,
    cursor: u64,
    /// For a sample, how many keys each server gives.
    quota: Option<u64>,
    /// How many keys the current server has given.
    taken: u64,
}

impl Scan {
    pub(super) fn new(side: &Side<'_>, database: u64, sample: Option<u64>) -> Self {
        let servers = side.scan_starts(database);
        let quota = sample.map(|keys| keys.div_ceil(servers.len() as u64).max(1));
        Self { database, servers, cursor: 0, quota, taken: 0 }
    }

    /// Returns about `count` further keys, or `None` at the end.
    ///
    /// # Errors
    /// A server fails, or refuses.
    pub(super) fn next(&mut self, side: &mut Side<'_>, count: u64) -> anyhow::Result<Option<Vec<Vec<u8>>>> {
        let mut keys = Vec::new();
        while (keys.len() as u64) < count.div_ceil(2)
            && let Some(&server) = self.servers.last()
        {
            keys.extend(self.step(side, server, count)?);
        }
        Ok((!keys.is_empty()).then_some(keys))
    }

    fn step(&mut self, side: &mut Side<'_>, server: Slot, count: u64) -> anyhow::Result<Vec<Vec<u8>>> {
        let spread = self.quota.filter(|_| self.slot(side).is_some());
        let count = spread.map_or(count, |quota| quota.div_ceil(SAMPLE_RANGES).min(count));
        let words = ["SCAN", &self.cursor.to_string(), "COUNT", &count.to_string()];
        let reply = side.call(self.database, Request::new(self.slot(side).unwrap_or(server), &words))?;
        let (cursor, mut keys) =
            parse(&reply).ok_or_else(|| side.refusal("list the keys", "+scan", &reply))?;
        if side.routing.is_some() {
            keys.retain(|key| side.slot_of(self.database, key) == server);
        } else if side.is_pool {
            // A key that several servers have is listed only by the last of them to be scanned.
            let later = &self.servers[..self.servers.len() - 1];
            let mut found = servers_with(side, self.database, &keys, later)?.into_iter();
            keys.retain(|_| found.next().is_some_and(|servers| servers.is_empty()));
        }
        keys.truncate(self.quota.map_or(usize::MAX, |quota| (quota - self.taken) as usize));
        self.taken += keys.len() as u64;
        self.cursor = cursor;
        if cursor == 0 || self.quota == Some(self.taken) {
            self.servers.pop();
            (self.cursor, self.taken) = (0, 0);
        } else if let Some((quota, slot)) = spread.zip(self.slot(side)) {
            // Ringfort scans in the order of slots, so its first keys would all be in one partition.
            let wanted = (self.taken.saturating_mul(SLOTS.into()) / quota) as u16;
            if slot.0 < wanted {
                self.cursor = Cursor::slot_start(wanted).number();
            }
        }
        Ok(keys)
    }

    /// The slot at which the scan continues, if the side's cursors name one.
    fn slot(&self, side: &Side<'_>) -> Option<Slot> {
        let format = if side.is_nodes() { CursorFormat::FULL } else { CursorFormat::SHORT };
        let cursor = format.decode(Cursor::from_number(self.cursor)?)?;
        (side.is_ringfort() && !side.is_unsharded() && is_sharded(self.database)).then(|| Slot(cursor.slot()))
    }
}

fn parse(reply: &Value) -> Option<(u64, Vec<Vec<u8>>)> {
    if *reply == Value::Null {
        return Some((0, Vec::new()));
    }
    let [Value::Bulk(cursor), Value::Array(keys)] = reply.elements()? else { return None };
    let keys = keys.iter().map(|key| key.as_bytes().map(<[u8]>::to_vec)).collect::<Option<_>>()?;
    Some((str::from_utf8(cursor).ok()?.parse().ok()?, keys))
}
