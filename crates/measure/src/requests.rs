//! Pre-encoded pipelines of commands, with the expected size of their replies.

use ringfort_resp::{Protocol, ReplyWriter, write_command};

/// Default number of commands in a pipeline.
pub const PIPELINE: usize = 16;
/// Number of distinct keys.
pub const KEYS: usize = 10_000;
/// The value that every SET writes.
pub const VALUE: [u8; 64] = [b'v'; 64];
const VALUE_REPLY_BYTES: usize = b"$64\r\n".len() + VALUE.len() + 2;

/// How the keys of a pipeline are spread over partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Spread {
    /// The keys are in any partition.
    Many,
    /// The keys are all in one partition, because they share a hash tag.
    One,
}

/// A set of pipelines that is sent repeatedly.
#[derive(Debug)]
pub struct Pipelines {
    /// The encoded commands of each pipeline.
    pub requests: Vec<Vec<u8>>,
    /// Total length of the replies to one pipeline.
    pub reply_bytes: usize,
}

impl Pipelines {
    /// GETs of all keys.
    pub fn get(spread: Spread) -> Self {
        Self::gets_of(spread, PIPELINE)
    }

    /// SETs of all keys.
    pub fn set(spread: Spread) -> Self {
        Self::sets_of(spread, PIPELINE)
    }

    /// GETs of all keys, `len` at a time.
    pub fn gets_of(spread: Spread, len: usize) -> Self {
        let write = |key: &[u8], out: &mut Vec<u8>| write_command(&[&b"GET"[..], key], out);
        Self { requests: pipelines(spread, len, write), reply_bytes: len * VALUE_REPLY_BYTES }
    }

    /// SETs of all keys, `len` at a time.
    pub fn sets_of(spread: Spread, len: usize) -> Self {
        let write = |key: &[u8], out: &mut Vec<u8>| write_command(&[&b"SET"[..], key, &VALUE], out);
        Self { requests: pipelines(spread, len, write), reply_bytes: len * b"+OK\r\n".len() }
    }

    /// MGETs of all keys. Each pipeline is one MGET of `len` keys.
    pub fn mgets_of(spread: Spread, len: usize) -> Self {
        let head = format!("*{}\r\n$4\r\nMGET\r\n", len + 1);
        let keys = pipelines(spread, len, |key, out| ReplyWriter::new(out, Protocol::Resp2).bulk(key));
        let requests = keys.iter().map(|keys| [head.as_bytes(), keys].concat()).collect();
        Self { requests, reply_bytes: format!("*{len}\r\n").len() + len * VALUE_REPLY_BYTES }
    }

    /// MSETs of all keys. Each pipeline is one MSET of `len` keys.
    pub fn msets_of(spread: Spread, len: usize) -> Self {
        let head = format!("*{}\r\n$4\r\nMSET\r\n", 2 * len + 1);
        let pairs = pipelines(spread, len, |key, out| {
            [key, &VALUE].into_iter().for_each(|arg| ReplyWriter::new(out, Protocol::Resp2).bulk(arg));
        });
        let requests = pairs.iter().map(|pairs| [head.as_bytes(), pairs].concat()).collect();
        Self { requests, reply_bytes: b"+OK\r\n".len() }
    }

    /// GETs of keys in `len` slots of one partition. Each pipeline starts with a SET in place of its first GET. The
    /// keys of the GETs do not exist.
    #[expect(clippy::disallowed_methods, reason = "there are no implied tags here")]
    pub fn gets_behind_a_set(len: usize) -> Self {
        let is_in_first_partition = |tag: &String| ringfort_ring::slot_of(tag.as_bytes()).0 < 256;
        let tags: Vec<String> =
            (0..).map(|n| format!("{n:05}")).filter(is_in_first_partition).take(len).collect();
        let pipeline = |number: usize| {
            let mut out = Vec::new();
            for (i, tag) in tags.iter().enumerate() {
                let key = format!("{{{tag}}}:{number:08}");
                match i {
                    0 => write_command(&[b"SET", key.as_bytes(), &VALUE], &mut out),
                    _ => write_command(&[b"GET", key.as_bytes()], &mut out),
                }
            }
            out
        };
        let reply_bytes = b"+OK\r\n".len() + (len - 1) * b"$-1\r\n".len();
        Self { requests: (0..KEYS / len).map(pipeline).collect(), reply_bytes }
    }

    /// SETs of all keys of one slot. Each pipeline is one transaction of `len` SETs.
    pub fn transactions_of(len: usize) -> Self {
        let sets = Self::sets_of(Spread::One, len);
        let wrap = |sets: &Vec<u8>| [b"*1\r\n$5\r\nMULTI\r\n", &sets[..], b"*1\r\n$4\r\nEXEC\r\n"].concat();
        let queued_bytes = format!("+OK\r\n*{len}\r\n").len() + len * b"+QUEUED\r\n".len();
        Self {
            requests: sets.requests.iter().map(wrap).collect(),
            reply_bytes: queued_bytes + sets.reply_bytes,
        }
    }
}

fn pipelines(spread: Spread, len: usize, write: impl Fn(&[u8], &mut Vec<u8>)) -> Vec<Vec<u8>> {
    let pipeline = |first: usize| {
        let mut out = Vec::new();
        for number in first..first + len {
            write(key(spread, number).as_bytes(), &mut out);
        }
        out
    };
    (0..KEYS / len).map(|i| pipeline(i * len)).collect()
}

/// Returns key number `number`, which is 16 bytes long.
pub fn key(spread: Spread, number: usize) -> String {
    match spread {
        Spread::Many => format!("key:{number:012}"),
        Spread::One => format!("{{one}}:{number:010}"),
    }
}
