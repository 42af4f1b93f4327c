//! A replica of the feed: one store for all slots, in which nothing expires by itself.

use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_rdb::write::file::{self, Format};
use ringfort_rdb::{Dialect, FileError, FileLimits, FileReader, Record, Value};
use ringfort_resp::{Command, Protocol, ReplyWriter, commands, reply};
use ringfort_ring::SLOTS;
use ringfort_store::{ApplyContext, Exported, Store};
use ringfort_testing::{MemDisk, Rng};
use ringfort_transfer::feed::core::BacklogReader;
use ringfort_transfer::segments::Extent;
use std::sync::Arc;

/// The database of the feed's own clients, which no other workload uses.
pub(super) const DATABASE: u8 = 13;

/// The expiry and the value of each key, by its database and name.
pub(super) type Contents = OrderedMap<(u8, Vec<u8>), (Option<u64>, Content)>;

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Content {
    Plain(Value),
    /// The DUMP of a JSON document or a Bloom filter.
    Payload(Vec<u8>),
}

pub(super) struct Reader {
    pub(super) id: String,
    /// The number of splits at the last cut.
    pub(super) splits: u8,
    store: Store,
    /// The offset of the copy, and all bytes since.
    start: u64,
    stream: Vec<u8>,
    /// The first write of the feed's own clients that was sent after the copy's cut.
    first_write: u64,
    seen: OrderedSet<u64>,
}

impl Reader {
    pub(super) fn new(id: String, start: u64, copy: &Contents, first_write: u64, splits: u8) -> Self {
        let mut store = Store::new(0, SLOTS - 1);
        store.set_following(u32::MAX);
        store.set_importing(true);
        let mut reader =
            Self { id, splits, store, start, stream: Vec::new(), first_write, seen: OrderedSet::new() };
        for ((database, key), (expiry, value)) in copy {
            let at = expiry.unwrap_or(0).to_string();
            let payload = match value {
                Content::Plain(value) => ringfort_rdb::dump(value, Dialect::Redis),
                Content::Payload(payload) => payload.clone(),
            };
            let restored =
                reader.apply(*database, Command::Restore, &[key, at.as_bytes(), &payload, b"ABSTTL"]);
            restored.expect("a copy loads");
        }
        reader
    }

    pub(super) fn offset(&self) -> u64 {
        self.start + self.stream.len() as u64
    }

    /// Applies the new bytes of the backlog. Like a replica whose connection has broken, it may read some again.
    pub(super) fn follow(&mut self, disk: &MemDisk, extent: &Extent, rng: &mut Rng) -> Result<(), String> {
        let offset = self.offset();
        if offset == extent.end {
            return Ok(());
        }
        let from = offset.saturating_sub(rng.spread(1, 5000)).max(self.start).max(extent.start().min(offset));
        let (mut backlog, mut bytes) = (BacklogReader::new(Arc::new(disk.clone()), from), Vec::new());
        while backlog.offset() < extent.end {
            bytes
                .extend(backlog.read(extent).map_err(|error| format!("stable_offsets: at {from}: {error}"))?);
        }
        let new =
            bytes.strip_prefix(&self.stream[(from - self.start) as usize..]).filter(|_| extent.end >= offset);
        let new =
            new.ok_or_else(|| format!("stable_offsets: the bytes from {from} to {offset} have changed"))?;
        self.stream.extend_from_slice(new);
        self.apply_batches(new)
    }

    fn apply_batches(&mut self, mut bytes: &[u8]) -> Result<(), String> {
        let number = |digits: &[u8]| ringfort_resp::parse_i64(digits).expect("a number") as u64;
        let (mut database, mut is_in_multi) = (None, false);
        let mut halves = OrderedSet::new();
        while let Some((words, len)) = reply::parse(bytes).map_err(|error| error.to_string())? {
            bytes = &bytes[len..];
            let words: Vec<_> =
                words.elements().into_iter().flatten().filter_map(|it| it.as_bytes()).collect();
            match commands::lookup(words[0]).expect("a command").command {
                Command::Ping => {}
                Command::Select => database = Some(number(words[1]) as u8),
                command @ (Command::Multi | Command::Exec) => is_in_multi = command == Command::Multi,
                command @ (Command::FlushAll | Command::SwapDb) => self.apply(0, command, &words[1..])?,
                command => {
                    self.apply(database.ok_or("a batch lacks its SELECT")?, command, &words[1..])?;
                    if (database, command) == (Some(DATABASE), Command::Set)
                        && !halves.remove(&number(words[2]))
                    {
                        halves.insert(number(words[2]));
                        if !self.seen.insert(number(words[2])) {
                            return Err(format!("changes_once: write {} appears twice", number(words[2])));
                        }
                    }
                }
            }
            if !is_in_multi && !halves.is_empty() || is_in_multi && bytes.is_empty() {
                return Err(format!(
                    "whole_transactions: a transaction is divided, with the writes {halves:?}"
                ));
            }
        }
        Ok(())
    }

    fn apply(&mut self, database: u8, command: Command, args: &[&[u8]]) -> Result<(), String> {
        // A claim's time must not lie in the future.
        let (context, mut reply) = (ApplyContext { log_time_ms: 1 << 45, seed: 0 }, Vec::new());
        self.store.select(database);
        self.store.apply(&context, command, args, &mut ReplyWriter::new(&mut reply, Protocol::Resp2));
        match reply[0] {
            b'-' => Err(format!("equal_replica: {command:?} is answered {}", reply.escape_ascii())),
            _ => Ok(()),
        }
    }

    pub(super) fn compare(&self, cluster: &Contents) -> Result<(), String> {
        let own = contents([&self.store]);
        own.keys().chain(cluster.keys().filter(|name| !own.contains_key(*name))).try_for_each(|name| {
            let [own, due] =
                [&own, cluster].map(|all| all.get(name).map(|(at, value)| (*at, comparable(value))));
            let (database, key) = (name.0, name.1.escape_ascii());
            if own == due {
                Ok(())
            } else {
                Err(format!("equal_replica: {key} in {database} is {own:?}, not {due:?}"))
            }
        })
    }

    pub(super) fn check_acknowledged(&self, acknowledged: &OrderedSet<u64>) -> Result<(), String> {
        let lost = acknowledged.range(self.first_write..).find(|write| !self.seen.contains(*write));
        lost.map_or(Ok(()), |write| Err(format!("lossless_cut_over: the reader lacks write {write}")))
    }
}

/// All keys but locks, whether they have expired or not.
pub(super) fn contents<'a>(stores: impl IntoIterator<Item = &'a Store>) -> Contents {
    let mut bytes = Vec::new();
    file::header(Format::RedisFrom8_8, &mut bytes);
    for store in stores {
        store.export(Format::RedisFrom8_8, 0, &mut Exported::default(), &mut bytes).expect("any value fits");
    }
    bytes.extend([file::END].into_iter().chain([0; 8]));
    let mut reader =
        FileReader::extended(FileLimits { record_bytes_max: 1 << 30, expanded_bytes_max: 1 << 30 });
    reader.push(&bytes);
    let mut all = Contents::new();
    loop {
        let (key, expiry, content) = match reader.next_record() {
            Ok(Some(Record::Key(record))) => (record.key, record.expires_ms, Content::Plain(record.value)),
            Ok(_) => return all,
            Err(FileError::Key { key, .. }) => {
                let module_key = reader.take_module_key().expect("a document or a filter");
                (key, module_key.expires_ms, Content::Payload(module_key.payload))
            }
            Err(error) => panic!("an export cannot be read: {error}"),
        };
        all.insert((reader.database() as u8, key), (expiry, content));
    }
}

/// Leaves out the order of sets and hashes, and what no command can give a stream.
fn comparable(content: &Content) -> Content {
    let Content::Plain(value) = content else { return content.clone() };
    Content::Plain(match value.clone() {
        Value::Set(members) => Value::Set(OrderedSet::from_iter(&members).into_iter().collect()),
        Value::Hash(hash) => {
            let mut sorted = ringfort_rdb::Hash::default();
            OrderedSet::from_iter(hash.iter())
                .into_iter()
                .for_each(|(field, value, at)| sorted.push(field, value, at));
            Value::Hash(sorted)
        }
        Value::Stream(mut stream) => {
            for consumer in stream.groups.iter_mut().flat_map(|group| &mut group.consumers) {
                (consumer.seen_ms, consumer.active_ms) = (0, None);
            }
            Value::Stream(stream)
        }
        other => other,
    })
}
