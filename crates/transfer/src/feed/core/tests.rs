//! Drives a feed with hand-made answers of nodes.

mod backlog;
mod dialects;
mod going_back;
mod histories;
mod sources;

use std::sync::Arc;

use ringfort_engine::clock::Now;
use ringfort_resp::{CommandDecoder, Effect, Effects, Limits, Status, commands};
use ringfort_ring::{PartitionCount, PartitionId};
use ringfort_wire::ClusterMap;
use ringfort_wire::distributed::AttemptId;
use ringfort_wire::feed::{Answer, Cursor, Position, Progress, RecordedEntry, Unit, UnitKind};

use super::*;

const PARTITIONS: u16 = 16;

/// A feed whose stream has started at index 0 of all partitions.
struct Fixture {
    feed: Feed,
    dialect: Dialect,
    now: Now,
    /// The last batch's.
    checkpoint: Checkpoint,
}

fn map() -> ClusterMap {
    let mut map = ringfort_samples::sample_map();
    map.partitions = PartitionCount::new(PARTITIONS).unwrap();
    map.groups.truncate(PARTITIONS.into());
    map
}

fn position(partition: u16, index: u64) -> Position {
    Position { splits: 0, partition: PartitionId(partition), incarnation: 1, index }
}

fn part(attempt: u64, others: Option<Vec<u16>>) -> UnitKind {
    let others = others.map(|others| others.into_iter().map(PartitionId).collect());
    UnitKind::Part { attempt: AttemptId::new(1, attempt), others, home: None }
}

/// Encodes a unit. `lines` are effects such as `0 set k v`, with their database, divided by commas.
fn unit(kind: UnitKind, lines: &str) -> Vec<u8> {
    let (mut effects, mut out) = (Vec::new(), Vec::new());
    for words in lines.split_terminator(',').map(|line| line.split_whitespace().collect::<Vec<_>>()) {
        let command = commands::lookup(words[1].as_bytes()).unwrap().command;
        Effect::put(&mut effects, words[0].parse().unwrap(), command, &words[2..]);
    }
    Unit { kind, effects: Effects::new(&effects) }.encode(&mut out);
    out
}

fn entry(index: u64, units: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    RecordedEntry { index, time_ms: 1, units }.encode(&mut out);
    out
}

fn of_leader(entries: &[u8], through: u64) -> Answer<'_> {
    Answer::Entries { entries, progress: Progress { through, unread_since_ms: None, is_leader: true } }
}

impl Fixture {
    fn new() -> Self {
        Self::with(Dialect::new(Server::Redis7_0, Some(32), &[]).unwrap(), QUEUED_BYTES_MAX)
    }

    fn with(dialect: Dialect, queued_bytes_max: usize) -> Self {
        let mut feed = Feed::new(Arc::new(map()), dialect, Recovered::default(), queued_bytes_max);
        feed.start("id".to_owned(), &(0..PARTITIONS).map(|p| position(p, 0)).collect::<Vec<_>>(), &[], 1);
        let mut fixture = Self { feed, dialect, now: Now::default(), checkpoint: Checkpoint::default() };
        assert!(fixture.commands().is_empty());
        fixture
    }

    fn restart(&mut self) {
        let mut bytes = Vec::new();
        self.checkpoint.encode(&mut bytes);
        let recovered = Recovered { checkpoint: Checkpoint::decode(&bytes).unwrap(), ..Recovered::default() };
        self.feed = Feed::new(Arc::clone(self.feed.map()), self.dialect, recovered, QUEUED_BYTES_MAX);
    }

    /// The number of the node that is asked for a partition, and the cursor.
    fn asked(&mut self, partition: u16) -> Option<(usize, Cursor)> {
        let map = Arc::clone(self.feed.map());
        let mut nodes = map.nodes.iter().enumerate();
        nodes.find_map(|(nth, node)| {
            Some((nth, self.feed.cursors(&node.id, partition, 1024, self.now).pop()?))
        })
    }

    fn reply(&mut self, (node, cursor): (usize, Cursor), answer: Answer<'_>) {
        let (node, mut reply) = (self.feed.map().nodes[node].id.clone(), Vec::new());
        answer.encode(&mut reply);
        self.feed.handle_reply(&node, &[cursor], Some(&reply), self.now);
    }

    /// Answers the next read of a partition, and returns the node that was asked.
    fn answer(&mut self, partition: u16, answer: Answer<'_>) -> usize {
        let asked = self.asked(partition).unwrap();
        self.reply(asked, answer);
        asked.0
    }

    /// Gives a partition its next entry.
    fn append(&mut self, partition: u16, units: &[u8]) {
        let index = self.asked(partition).unwrap().1.after.index + 1;
        self.answer(partition, of_leader(&entry(index, units), index));
    }

    /// The commands of the next batch, without PING.
    fn commands(&mut self) -> Vec<Vec<Vec<u8>>> {
        let Some(Batch { bytes, checkpoint }) = self.feed.take_batch(self.now) else { return Vec::new() };
        self.checkpoint = checkpoint;
        let (mut decoder, mut rest) = (CommandDecoder::new(Limits::default()), &bytes[..]);
        let mut commands: Vec<Vec<_>> = Vec::new();
        while let Status::Complete { consumed } = decoder.decode(rest).unwrap() {
            commands.push(decoder.iter(rest).map(<[u8]>::to_vec).collect());
            rest = &rest[consumed..];
        }
        commands.retain(|words| words[0] != b"PING");
        commands
    }

    fn text(&mut self) -> String {
        let lines = self.commands().into_iter().map(|words| words.join(&b' ').escape_ascii().to_string());
        lines.collect::<Vec<_>>().join(", ")
    }

    #[track_caller]
    fn assert_gap(&self, gap: &Gap) {
        assert_eq!((self.feed.id(), self.feed.gaps()), (None, (1, &*gap.to_string())));
    }
}

#[test]
fn a_flush_is_sent_once_between_the_writes_around_it() {
    let mut fixture = Fixture::new();
    for partition in 0..PARTITIONS {
        let lines = match partition {
            0 => "0 flushdb, 0 set b 2, 0 swapdb 0 1, 16 flushdb",
            9 => "0 set a 1, 0 flushdb, 0 swapdb 0 1, 16 flushdb",
            _ => "0 flushdb, 0 swapdb 0 1, 16 flushdb",
        };
        assert_eq!(fixture.text(), "");
        fixture.append(partition, &unit(part(1, (partition == 0).then(|| (1..PARTITIONS).collect())), lines));
    }
    assert_eq!(
        fixture.text(),
        "MULTI, SELECT 0, set a 1, flushdb, set b 2, swapdb 0 1, SELECT 16, flushdb, EXEC"
    );
}

#[test]
fn a_flush_of_one_partition_is_a_gap() {
    let mut fixture = Fixture::new();
    fixture.append(3, &["0 del a", "0 del b, 0 flushall"].map(|lines| unit(UnitKind::Plain, lines)).concat());
    assert_eq!(fixture.text(), "SELECT 0, del a");
    fixture.assert_gap(&Gap::PartialFlush);
    assert!(fixture.feed.needs_start() && !fixture.checkpoint.is_open());
}

#[test]
fn full_queues_read_only_what_they_await() {
    let mut fixture = Fixture::with(Fixture::new().dialect, 4000);
    let large = unit(UnitKind::Plain, &format!("0 set k {}", "v".repeat(4000)));
    fixture.append(1, &unit(part(2, Some(vec![2])), ""));
    fixture.append(0, &[unit(part(1, Some(vec![1])), ""), large.clone()].concat());
    assert_eq!(fixture.text(), "");
    assert_eq!([0, 1, 2].map(|partition| fixture.asked(partition).is_some()), [false, true, true]);
    fixture.append(1, &large);
    fixture.assert_gap(&Gap::Overflow);
}

#[test]
fn a_cut_over_waits_for_what_is_queued() {
    let mut fixture = Fixture::new();
    fixture.append(0, &unit(part(1, Some(vec![1])), "0 incr a"));
    assert!(fixture.text().is_empty() && !fixture.feed.has_sent(&[position(0, 1)]));
    fixture.append(1, &unit(part(1, None), ""));
    assert!(!fixture.text().is_empty() && fixture.feed.has_sent(&[position(0, 1)]));
}

#[test]
fn libraries_are_sent_when_they_change() {
    let mut fixture = Fixture::new();
    let is_sent = |fixture: &mut Fixture, epoch, api: &str| {
        let code = format!(
            "#!lua name=x\nlocal a, b, old = redis, redis, redis {api}.register_function('f', function() end)"
        );
        fixture.feed.set_libraries(epoch, vec![code.into()]);
        fixture.text().starts_with("FUNCTION RESTORE")
    };
    assert!(is_sent(&mut fixture, 5, "a") && !is_sent(&mut fixture, 4, "old"));
    fixture.restart();
    assert!(!is_sent(&mut fixture, 6, "a") && is_sent(&mut fixture, 7, "b"));
    assert!(!is_sent(&mut fixture, 8, "server"));
    assert!(fixture.feed.stopped().unwrap().to_string().contains("name=x"));
}

#[test]
fn a_reader_names_the_offset_that_it_has() {
    let mut decoder = RequestDecoder::default();
    decoder.push(b"PSYNC ? -1\r\n\npsync id 8\r\nREPLCONF ACK 7 FACK 0\r\nREPLCONF capa\r\nPI");
    let requests: Vec<_> = std::iter::from_fn(|| decoder.next_request().unwrap()).collect();
    let continued = ReaderRequest::PSync(Some((b"id".to_vec(), 7)));
    assert_eq!(requests[..3], [ReaderRequest::PSync(None), continued, ReaderRequest::Ack(7)]);
    assert!(matches!(requests[3..], [ReaderRequest::Refused(_)]));
    decoder.push(&vec![b'x'; 1 << 16]);
    assert!(decoder.next_request().is_err());
}
