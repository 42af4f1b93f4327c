//! What the load generator knows about a command: where its keys are, and which replies mean that it found nothing.

use ringfort_resp::commands::{self, is_option};
use ringfort_resp::reply::frame_len;

use super::stats::Reads;

/// Returns the indexes of the keys among a command's `count` words. A command that Ringfort does not know is taken to
/// have its key first, as those of modules do.
pub(super) fn key_indexes<'a>(count: usize, word: impl Fn(usize) -> &'a [u8]) -> impl Iterator<Item = usize> {
    let spec = commands::lookup(word(0));
    let guess = (spec.is_none() && count > 1).then_some(1);
    let known = spec.and_then(|spec| spec.validate((1..count).map(&word)).ok());
    known.map(|spec| spec.keys_among(count, word)).into_iter().flatten().chain(guess)
}

/// How a command's reply shows that it found nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Lookup {
    /// The command looks nothing up, like SET.
    None,
    /// By nil or an empty array. A 0 is a result, as for ZRANK.
    Value,
    /// By nil, an empty array or 0, as for DEL.
    Count,
    /// By -2.
    Ttl,
    /// The reply is an array with a [`Self::Count`] for each key or element.
    Each,
    /// The reply is an array with the replies of the queued commands.
    Exec,
}

impl Lookup {
    pub(super) fn of(words: &[Vec<u8>]) -> Self {
        let Some(spec) = commands::lookup(&words[0]) else { return Self::Value };
        match spec.name {
            "exec" => Self::Exec,
            "mget" | "hmget" | "smismember" | "zmscore" | "geopos" | "geohash" | "json.mget"
            | "bf.mexists" => Self::Each,
            "ttl" | "pttl" | "expiretime" | "pexpiretime" => Self::Ttl,
            "zrank" | "zrevrank" | "lpos" | "getbit" | "bitpos" | "object" | "getset" => Self::Value,
            "set" if words.iter().skip(3).any(|word| is_option(word, "xx") || is_option(word, "get")) => {
                Self::Value
            }
            "lmove" | "blmove" | "rpoplpush" | "brpoplpush" | "lpushx" | "rpushx" | "linsert" | "copy"
            | "sort" => Self::Count,
            "watch" | "ltrim" | "spublish" => Self::None,
            name if name.ends_with("store") => Self::Count,
            _ if spec.command.is_script() => Self::Value,
            // The other commands that may need memory create their key.
            _ if spec.may_need_memory() || !spec.has_keys() => Self::None,
            _ => Self::Count,
        }
    }

    /// Counts the hits and misses in a complete reply. An error is neither.
    pub(super) fn count(self, reply: &[u8], reads: &mut Reads) {
        match (self, reply) {
            (Self::None | Self::Exec, _) | (_, [b'-', ..]) => {}
            (Self::Each, _) => elements(reply).for_each(|element| Self::Count.count(element, reads)),
            (_, [b'$' | b'*', b'-', ..] | [b'*', b'0', ..] | b"+none\r\n")
            | (Self::Count, b":0\r\n")
            | (Self::Ttl, b":-2\r\n") => reads.misses += 1,
            _ => reads.hits += 1,
        }
    }
}

/// The elements of a complete reply; none unless it is an array.
pub(super) fn elements(reply: &[u8]) -> impl Iterator<Item = &[u8]> {
    let header_end = memchr::memchr(b'\n', reply).filter(|_| reply.starts_with(b"*"));
    let mut rest = header_end.map_or(&[][..], |end| &reply[end + 1..]);
    std::iter::from_fn(move || {
        let len = frame_len(rest).ok()??;
        rest.split_off(..len)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_command_has_its_own_way_to_find_nothing() {
        for (command, reply, hits, misses) in [
            ("GET k", "$0\r\n\r\n", 1, 0),
            ("get k", "$-1\r\n", 0, 1),
            ("GET k", "-ERR no\r\n", 0, 0),
            ("HGETALL k", "*0\r\n", 0, 1),
            ("DEL k", ":0\r\n", 0, 1),
            ("SREM k m", ":1\r\n", 1, 0),
            ("EXPIRE k 1", ":0\r\n", 0, 1),
            ("LMPOP 1 k LEFT", "*-1\r\n", 0, 1),
            ("XREAD STREAMS k 0", "*-1\r\n", 0, 1),
            ("TYPE k", "+none\r\n", 0, 1),
            ("TTL k", ":-2\r\n", 0, 1),
            ("TTL k", ":0\r\n", 1, 0),
            ("ZRANK k m", ":0\r\n", 1, 0),
            ("SADD k m", ":0\r\n", 0, 0),
            ("SET k v NX", "$-1\r\n", 0, 0),
            ("SET k v XX", "$-1\r\n", 0, 1),
            ("PUBLISH c m", ":0\r\n", 0, 0),
            ("EVAL s 0", "$-1\r\n", 0, 1),
            ("EVAL s 0", ":0\r\n", 1, 0),
            ("MODULE.GET k", "$-1\r\n", 0, 1),
            ("MGET a b c", "*3\r\n$-1\r\n$3\r\n$-1\r\n$-1\r\n", 1, 2),
            ("MGET a b c", "-ERR no\r\n", 0, 0),
        ] {
            let words: Vec<_> = command.split(' ').map(Vec::from).collect();
            let mut reads = Reads::default();
            Lookup::of(&words).count(reply.as_bytes(), &mut reads);
            assert_eq!(reads, Reads { hits, misses }, "{command} {reply:?}");
        }
    }
}
