//! Reads one key page by page with ordinary commands, whose replies are the same for every encoding. Does no I/O.
//!
//! DUMP would take fewer round trips, but holds up a Redis and fills the tool's memory for as long as the value is large.

use ringfort_client::terminal::escape;
use ringfort_resp::reply::Value;
use ringfort_resp::{ErrorClass, Rejection};
use ringfort_store::{KEY_BYTES_MAX, VALUE_BYTES_MAX, dense_registers};

use super::digest::{Summary, hash};
use super::document;
use super::side::text_bytes;
use crate::import::text_of;

/// The size of a string's pages, which both sides must share, and the size that a collection's pages aim at.
const PAGE_BYTES: usize = 128 << 10;
/// Elements of the first page, before which their size is unknown.
const FIRST_PAGE_LEN: usize = 16;
const PAGE_LEN_MAX: usize = 1024;
/// Ringfort and Redis move a field's later expiry to this time, in the year 4199.
const FIELD_EXPIRY_MS_MAX: i64 = (1 << 46) - 1;

/// The sizes of the header of BF.SCANDUMP without its layers, and of each layer in it.
const FILTER_HEAD_BYTES: usize = 20;
const LAYER_BYTES: usize = 53;

/// The low bits of a score that [`Detail::RoundedScores`] leaves out.
const ROUNDED_BITS: u32 = 20;

/// How much of a key is read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Detail {
    #[default]
    All,
    /// All, but scores with a fraction only to about ten digits. A follower computes the distances of GEOSEARCHSTORE itself, and
    /// its sine may round differently.
    RoundedScores,
    /// Only the type.
    Type,
}

/// The commands that a side has turned out to lack.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Lacks {
    pub(super) pexpiretime: bool,
    hpexpiretime: bool,
}

/// The state of reading one key.
pub(super) struct Reader<'a> {
    key: &'a [u8],
    detail: Detail,
    /// Whether the server may call the key absent because it cannot reach it. One such reply is checked by a scan.
    may_miss: bool,
    /// The reads that are left, the next one last.
    reads: Vec<Read>,
    page_len: usize,
    /// The hash of a string's pages or a list's elements so far, in their order.
    sequence: u64,
    pub(super) summary: Summary,
}

enum Read {
    Type,
    Absence,
    Expiry,
    TimeToLive,
    String { offset: usize },
    ListLength,
    List { offset: usize, len: usize },
    Scan { command: &'static str, cursor: Vec<u8> },
    FieldExpiries { fields: Vec<Vec<u8>> },
    Document,
    Filter { cursor: i64 },
    Stream,
    Entries { from: String, to: Vec<u8> },
    Groups { to: Vec<u8> },
    Pending { group: Vec<u8>, from: String, to: Vec<u8> },
}

impl<'a> Reader<'a> {
    pub(super) fn new(key: &'a [u8], detail: Detail, may_miss: bool) -> Self {
        let summary = Summary { is_unsupported: key.len() > KEY_BYTES_MAX, ..Summary::default() };
        let reads = vec![Read::Type];
        Self { key, detail, may_miss, reads, page_len: FIRST_PAGE_LEN, sequence: 0, summary }
    }

    /// Passes the next command to `encode`. Returns `None` once the key is read.
    pub(super) fn command<T>(&self, encode: impl FnOnce(&[&[u8]]) -> T) -> Option<T> {
        let number = |number: usize| number.to_string().into_bytes();
        let (key, count) = (self.key, self.page_len);
        Some(match self.reads.last()? {
            Read::Type => encode(&[b"TYPE", key]),
            // Unlike TYPE, a scan waits for the partition of its key.
            Read::Absence => encode(&[b"SSCAN", key, b"0", b"COUNT", b"1"]),
            Read::Expiry => encode(&[b"PEXPIRETIME", key]),
            Read::TimeToLive => encode(&[b"PTTL", key]),
            Read::String { offset } => {
                encode(&[b"GETRANGE", key, &number(*offset), &number(offset + PAGE_BYTES - 1)])
            }
            Read::ListLength => encode(&[b"LLEN", key]),
            Read::List { offset, .. } => {
                encode(&[b"LRANGE", key, &number(*offset), &number(offset + count - 1)])
            }
            Read::Scan { command, cursor } => {
                encode(&[command.as_bytes(), key, cursor, b"COUNT", &number(count)])
            }
            Read::FieldExpiries { fields } => {
                let head: [&[u8]; 4] = [b"HPEXPIRETIME", key, b"FIELDS", &number(fields.len())];
                encode(&head.into_iter().chain(fields.iter().map(Vec::as_slice)).collect::<Vec<_>>())
            }
            Read::Document => encode(&[b"JSON.GET", key]),
            Read::Filter { cursor } => encode(&[b"BF.SCANDUMP", key, cursor.to_string().as_bytes()]),
            Read::Stream => encode(&[b"XINFO", b"STREAM", key]),
            Read::Entries { from, to } => {
                encode(&[b"XRANGE", key, from.as_bytes(), to, b"COUNT", &number(count)])
            }
            Read::Groups { .. } => encode(&[b"XINFO", b"GROUPS", key]),
            Read::Pending { group, from, to } => {
                encode(&[b"XPENDING", key, group, from.as_bytes(), to, &number(count)])
            }
        })
    }

    /// Takes the reply to [`Reader::command`], which has arrived `now_ms` after 1970.
    pub(super) fn handle_reply(&mut self, reply: &Value, lacks: &mut Lacks, now_ms: i64) {
        let Some(read) = self.reads.pop() else { return };
        let Some(error) = reply.as_error() else {
            if self.take(read, reply, *lacks, now_ms).is_none() {
                self.fail("a reply is malformed");
            }
            return;
        };
        match (read, ErrorClass::of_text(error)) {
            (Read::Expiry, ErrorClass::Rejected(Rejection::UnknownCommand)) => {
                lacks.pexpiretime = true;
                self.reads.push(Read::TimeToLive);
            }
            (Read::FieldExpiries { .. }, ErrorClass::Rejected(Rejection::UnknownCommand)) => {
                lacks.hpexpiretime = true
            }
            (Read::Absence, ErrorClass::WrongType) => self.reads.push(Read::Type),
            // The page may have exceeded the limit of a reply.
            (read @ (Read::List { .. } | Read::Entries { .. }), _) if self.page_len > 1 => {
                self.page_len = 1;
                self.reads.push(read);
            }
            _ => self.fail(error),
        }
    }

    pub(super) fn fail(&mut self, why: &str) {
        self.summary.failure = Some(escape(why));
        self.reads.clear();
    }

    /// Adds a reply to the summary, and plans the reads that follow from it. Returns `None` if it is malformed.
    fn take(&mut self, read: Read, reply: &Value, lacks: Lacks, now_ms: i64) -> Option<()> {
        match read {
            Read::Type if self.may_miss && reply.as_bytes()? == b"none" => self.check_absence(),
            Read::Expiry if self.may_miss && reply.as_integer()? == -2 => self.check_absence(),
            Read::Absence => {
                let [cursor, members] = reply.elements()? else { return None };
                let exists = cursor.as_bytes()? != b"0" || !members.elements()?.is_empty();
                self.reads.extend(exists.then_some(Read::Type));
            }
            Read::Type => self.take_type(str::from_utf8(reply.as_bytes()?).ok()?, lacks),
            Read::Expiry => self.summary.expires_ms = Some(reply.as_integer()?).filter(|at_ms| *at_ms >= 0),
            Read::TimeToLive => {
                let left_ms = reply.as_integer()?;
                self.summary.expires_ms = (left_ms >= 0).then(|| now_ms.saturating_add(left_ms));
            }
            Read::String { offset } => {
                let page = reply.as_bytes()?;
                // A HyperLogLog has two encodings, and Redis writes the count into it when it is read.
                match (offset == 0 && page.len() < PAGE_BYTES).then(|| dense_registers(page)).flatten() {
                    Some(registers) => self.sequence = hash(0, &[b"registers", &registers]),
                    None => self.sequence = hash(self.sequence, &[page]),
                }
                self.summary.is_unsupported |= offset + page.len() > VALUE_BYTES_MAX;
                self.continue_sequence(
                    (page.len() == PAGE_BYTES).then_some(Read::String { offset: offset + PAGE_BYTES }),
                );
            }
            // A list or a stream is read only up to its present end, because it may grow faster than it is read.
            Read::ListLength => {
                self.reads.push(Read::List { offset: 0, len: reply.as_integer()?.try_into().ok()? })
            }
            Read::List { offset, len } => {
                let page = texts(reply)?;
                page.iter().for_each(|element| self.add(&[element]));
                self.sequence = hash(self.sequence, &page);
                let offset = offset + page.len();
                let has_more = self.turn_page(reply, page.len()) && offset < len;
                self.continue_sequence(has_more.then_some(Read::List { offset, len }));
            }
            Read::Scan { command, .. } => self.take_scan(command, reply, lacks)?,
            Read::FieldExpiries { fields } => {
                for (field, expiry) in fields.iter().zip(reply.elements()?) {
                    // The field has become due since it was listed.
                    if expiry.as_integer()? == -2 {
                        self.summary.field_expires_ms = Some(0);
                    }
                    if let at_ms @ 0.. = expiry.as_integer()? {
                        let earliest = self.summary.field_expires_ms.get_or_insert(at_ms);
                        *earliest = at_ms.min(*earliest);
                        self.add(&[b"expiry", field, &at_ms.min(FIELD_EXPIRY_MS_MAX).to_le_bytes()]);
                    }
                }
            }
            Read::Document => {
                let text = reply.as_bytes()?;
                self.summary.is_unsupported |= text.len() > VALUE_BYTES_MAX;
                document::add(text, &mut self.summary)?;
            }
            Read::Filter { cursor } => self.take_filter(cursor, reply)?,
            Read::Stream => {
                let to = text_of(reply, "last-generated-id")?.to_vec();
                self.add(&[b"last", &to]);
                self.reads
                    .extend([Read::Groups { to: to.clone() }, Read::Entries { from: "-".to_owned(), to }]);
            }
            Read::Entries { to, .. } => {
                for entry in reply.elements()? {
                    let [id, fields] = entry.elements()? else { return None };
                    self.add(&[vec![id.as_bytes()?], texts(fields)?].concat());
                }
                let next = self.next_id(reply).map(|from| Read::Entries { from, to });
                self.reads.extend(next);
            }
            Read::Groups { to } => {
                for group in reply.elements()? {
                    let name = text_of(group, "name")?;
                    self.add(&[b"group", name, text_of(group, "last-delivered-id")?]);
                    self.reads.push(Read::Pending {
                        group: name.to_vec(),
                        from: "-".to_owned(),
                        to: to.clone(),
                    });
                }
            }
            Read::Pending { group, to, .. } => {
                // A replica of Redis has other times and counts of deliveries than its primary, so they are left out.
                for entry in reply.elements()? {
                    let [id, consumer, ..] = entry.elements()? else { return None };
                    self.add(&[b"pending", &group, id.as_bytes()?, consumer.as_bytes()?]);
                }
                let next = self.next_id(reply).map(|from| Read::Pending { group, from, to });
                self.reads.extend(next);
            }
        }
        Some(())
    }

    /// Forgets the key's type, and reads the key from its start if a scan finds it.
    fn check_absence(&mut self) {
        (self.may_miss, self.summary.kind, self.reads) = (false, None, vec![Read::Absence]);
    }

    fn take_type(&mut self, kind: &str, lacks: Lacks) {
        let scan = |command| Some(Read::Scan { command, cursor: b"0".to_vec() });
        let first = match kind {
            // No backup, import or feed carries a lock.
            "none" | "lock" => return,
            "string" => Some(Read::String { offset: 0 }),
            "list" => Some(Read::ListLength),
            "set" => scan("SSCAN"),
            "zset" => scan("ZSCAN"),
            "hash" => scan("HSCAN"),
            "stream" => Some(Read::Stream),
            "ReJSON-RL" => Some(Read::Document),
            "MBbloom--" => Some(Read::Filter { cursor: 0 }),
            _ => None,
        };
        self.summary.kind = Some(escape(kind));
        match first {
            _ if self.detail == Detail::Type => {}
            Some(first) => {
                self.reads = vec![first, if lacks.pexpiretime { Read::TimeToLive } else { Read::Expiry }]
            }
            None => {
                self.summary.is_unsupported = true;
                self.fail(&format!("its type {kind} is unknown"));
            }
        }
    }

    fn take_scan(&mut self, command: &'static str, reply: &Value, lacks: Lacks) -> Option<()> {
        let [Value::Bulk(cursor), page] = reply.elements()? else { return None };
        let texts = texts(page)?;
        let elements = texts.chunks(if command == "SSCAN" { 1 } else { 2 });
        self.turn_page(page, elements.len());
        for element in elements {
            match (command, element) {
                ("ZSCAN", [member, score]) => {
                    // Servers print a score with different digits, and only some encodings keep the sign of a zero.
                    let score = str::from_utf8(score).ok()?.parse::<f64>().ok()? + 0.0;
                    let is_rounded = self.detail == Detail::RoundedScores && score.fract() != 0.0;
                    let bits = score.to_bits() >> if is_rounded { ROUNDED_BITS } else { 0 };
                    self.add_named(member, &bits.to_le_bytes());
                }
                (_, [field, value]) => self.add_named(field, value),
                _ => self.add(element),
            }
        }
        if cursor != b"0" {
            self.reads.push(Read::Scan { command, cursor: cursor.clone() });
        } else if command == "HSCAN" && self.summary.elements.0.is_empty() {
            // Redis and Valkey show a hash whose fields are all due until they delete it, while Ringfort hides it.
            self.summary = Summary::default();
        }
        if command == "HSCAN" && !lacks.hpexpiretime && !texts.is_empty() {
            self.reads.push(Read::FieldExpiries {
                fields: texts.iter().step_by(2).map(|field| field.to_vec()).collect(),
            });
        }
        Some(())
    }

    fn take_filter(&mut self, cursor: i64, reply: &Value) -> Option<()> {
        let [Value::Integer(next), chunk] = reply.elements()? else { return None };
        if *next <= cursor {
            return (*next == 0).then_some(());
        }
        let chunk = chunk.as_bytes()?;
        if cursor == 0 {
            let (head, layers) = chunk.split_first_chunk::<FILTER_HEAD_BYTES>()?;
            // The expansion comes last. With the option for not scaling, it is only the default of the filter's server.
            let is_scaling = head[12] & 8 == 0;
            self.add(&[if is_scaling { head } else { &head[..16] }]);
            // Leave out the bits per item, whose last digit depends on the server's logarithm.
            for layer in layers.as_chunks::<LAYER_BYTES>().0 {
                self.add(&[&layer[..32], &layer[40..]]);
            }
        } else {
            for (offset, page) in (cursor..*next).step_by(PAGE_BYTES).zip(chunk.chunks(PAGE_BYTES)) {
                self.add(&[&offset.to_le_bytes(), page]);
            }
        }
        self.summary.is_unsupported |= *next > VALUE_BYTES_MAX as i64;
        self.reads.push(Read::Filter { cursor: *next });
        Some(())
    }

    fn add(&mut self, parts: &[&[u8]]) {
        self.summary.is_unsupported |= parts.iter().any(|part| part.len() > VALUE_BYTES_MAX);
        self.summary.elements.add(parts);
    }

    fn add_named(&mut self, name: &[u8], value: &[u8]) {
        self.summary.is_unsupported |= name.len().max(value.len()) > VALUE_BYTES_MAX;
        self.summary.elements.add_named(name, value);
    }

    fn continue_sequence(&mut self, next: Option<Read>) {
        match next {
            Some(next) => self.reads.push(next),
            None if self.summary.kind.as_deref() == Some("string") => {
                self.add_named(b"", &self.sequence.to_le_bytes())
            }
            // Both sides of a long queue are hardly ever seen in the same state, so its order counts only while it rests.
            None => self.add(&[b"sequence", &self.sequence.to_le_bytes()]),
        }
    }

    /// Chooses the length of the next page after one of `len` elements. Returns whether that one was full.
    fn turn_page(&mut self, page: &Value, len: usize) -> bool {
        let is_full = len >= self.page_len;
        let fitting = len.max(1) * PAGE_BYTES / text_bytes(page).max(1);
        self.page_len = fitting.clamp(1, PAGE_LEN_MAX.min(8 * self.page_len));
        is_full
    }

    /// The ID at which the page after this page of a stream starts, if there may be one.
    fn next_id(&mut self, page: &Value) -> Option<String> {
        let entries = page.elements().filter(|entries| self.turn_page(page, entries.len()))?;
        let (ms, sequence) =
            str::from_utf8(entries.last()?.elements()?.first()?.as_bytes()?).ok()?.split_once('-')?;
        // Redis before 6.2 has no exclusive ranges.
        let next = (ms.parse::<u128>().ok()? << 64 | sequence.parse::<u128>().ok()?).checked_add(1)?;
        Some(format!("{}-{}", next >> 64, next as u64))
    }
}

fn texts(reply: &Value) -> Option<Vec<&[u8]>> {
    reply.elements()?.iter().map(Value::as_bytes).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounding_hides_only_the_last_digits_of_a_fraction() {
        let read = |score: &str| {
            let mut reader = Reader::new(b"key", Detail::RoundedScores, false);
            let [kind, cursor, member, score] =
                ["zset", "0", "a", score].map(|text| Value::Bulk(text.into()));
            for reply in
                [kind, Value::Integer(-1), Value::Array(vec![cursor, Value::Array(vec![member, score])])]
            {
                reader.handle_reply(&reply, &mut Lacks::default(), 0);
            }
            reader.summary
        };
        assert!(read("56.44125787015820").equals(&read("56.44125787015825")));
        assert!(!read("56.441257").equals(&read("56.441258")));
        assert!(!read("3479099956230698").equals(&read("3479099956230699")));
    }

    #[test]
    fn a_miss_of_a_cache_counts_only_if_a_scan_confirms_it() {
        let bulk = |text: &str| Value::Bulk(text.into());
        let page = |members| Value::Array(vec![bulk("0"), Value::Array(members)]);
        let wrong_type = Value::Error("WRONGTYPE".to_owned());
        for (scanned, exists) in
            [(page(Vec::new()), false), (page(vec![bulk("a")]), true), (wrong_type, true)]
        {
            let mut reader = Reader::new(b"key", Detail::Type, true);
            for reply in [bulk("none"), scanned, bulk("set")] {
                reader.handle_reply(&reply, &mut Lacks::default(), 0);
            }
            assert_eq!(reader.summary.kind.is_some(), exists);
        }
    }

    #[test]
    fn an_expiry_that_a_cache_has_missed_is_read_again() {
        let mut reader = Reader::new(b"key", Detail::All, true);
        let string = || Value::Bulk(b"string".to_vec());
        let wrong_type = Value::Error("WRONGTYPE".to_owned());
        for reply in [string(), Value::Integer(-2), wrong_type, string(), Value::Integer(7)] {
            reader.handle_reply(&reply, &mut Lacks::default(), 0);
        }
        assert_eq!(reader.summary.expires_ms, Some(7));
    }

    #[test]
    fn a_hash_whose_fields_are_all_due_is_missing() {
        let mut reader = Reader::new(b"key", Detail::All, false);
        let page = Value::Array(vec![Value::Bulk(b"0".to_vec()), Value::Array(Vec::new())]);
        for reply in [Value::Bulk(b"hash".to_vec()), Value::Integer(-1), page] {
            reader.handle_reply(&reply, &mut Lacks::default(), 0);
        }
        assert!(reader.summary.equals(&Summary::default()));
    }
}
