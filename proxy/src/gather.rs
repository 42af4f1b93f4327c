//! Joins the replies of a command that went to several partitions.

use ringfort_resp::{Command, Protocol, ReplyWriter, reply};

/// Maximum total size of the parts' replies, in bytes.
const PARTS_BYTES_MAX: usize = 64 << 20;
/// Maximum number of bytes reserved for replies that have not arrived yet.
const GUESSED_BYTES_MAX: usize = 16 << 10;
/// Size from which a buffer of replies grows no more. The commands of many clients advance in step, so their buffers would
/// all be copied in the same turn.
const BUFFER_BYTES: usize = 32 << 10;
/// The end of the errors that promise that a command has changed nothing.
const NOT_EXECUTED: &[u8] = b"the command was not executed\r\n";

/// How the parts' replies become one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Join {
    /// The integers are added (DEL, UNLINK, EXISTS, TOUCH, DBSIZE).
    Sum,
    /// Arrays of integers are added element by element (the key count of each database).
    Sums,
    /// OK if every part replies OK (MSET, FLUSHALL, FLUSHDB), or 1 if every part replies 1 (MSETEX).
    AllOk,
    /// The elements of the parts' arrays, in key order (MGET). Holds each key's part and its index in that part.
    Elements(Vec<(u32, u32)>),
    /// The elements of all arrays, part after part (KEYS).
    Concat,
    /// An array of the replies.
    Each,
    /// The first bulk string to arrive, even if other parts fail; else nil (the body of a script).
    Found,
    /// Each part replies with its key count and a random key, and one of those keys is chosen (RANDOMKEY).
    RandomKey {
        /// A random number that picks the part, weighted by key count.
        random: u64,
        /// Whether the result feeds another join. It then has the form of a part: the total count and the key.
        is_part: bool,
    },
}

impl Join {
    /// The join for a command of [`Scope::AllPartitions`](ringfort_resp::Scope::AllPartitions). `is_part` says whether
    /// the result feeds another join.
    pub fn everywhere(command: Command, random: u64, is_part: bool) -> Self {
        match command {
            Command::Keys => Self::Concat,
            Command::Keyspace | Command::ScriptCount | Command::ScriptKill => Self::Sums,
            Command::ScriptBody | Command::FunctionStats => Self::Found,
            Command::RandomKey => Self::RandomKey { random, is_part },
            command if command.spec().is_write => Self::AllOk,
            _ => Self::Sum,
        }
    }
}

/// Collects the replies to the parts of one command. If any part fails, the error of the lowest such part is the reply.
#[derive(Debug)]
pub struct Gather {
    join: Join,
    protocol: Protocol,
    /// The buffer of each part's reply, and its range there; `None` until it arrives.
    replies: Vec<Option<(u32, u32, u32)>>,
    missing: usize,
    /// The buffers that are full, with the sums of their lengths and of their capacities.
    full: Vec<Vec<u8>>,
    full_len: usize,
    full_capacity: usize,
    /// The buffer that is being filled. Its number follows those of `full`.
    bytes: Vec<u8>,
    /// Whether the replies exceeded [`PARTS_BYTES_MAX`] or the free memory, and were dropped.
    is_too_large: bool,
}

impl Gather {
    /// Starts collecting `parts` replies. The joined reply is encoded in `protocol`.
    pub fn new(join: Join, protocol: Protocol, parts: usize) -> Self {
        Self {
            join,
            protocol,
            replies: vec![None; parts],
            missing: parts,
            full: Vec::new(),
            full_len: 0,
            full_capacity: 0,
            bytes: Vec::new(),
            is_too_large: false,
        }
    }

    /// Stores the reply of part `i`, ignoring a duplicate. Returns the joined reply once all parts have answered.
    pub(crate) fn answer(&mut self, i: usize, reply: &[u8]) -> Option<Vec<u8>> {
        if self.replies.get(i)?.is_some() {
            return None;
        }
        let is_wanted = || reply.starts_with(b"-") || is_bulk(reply) && !self.replies().any(is_bulk);
        let reply = if matches!(self.join, Join::Found) && !is_wanted() { &[] } else { reply };
        self.limit_to(PARTS_BYTES_MAX, reply.len());
        if !self.is_too_large && self.bytes.capacity() < self.bytes.len() + reply.len() {
            self.reserve(reply.len());
        }
        let start = self.bytes.len();
        self.bytes.extend_from_slice(if self.is_too_large { &[] } else { reply });
        self.replies[i] = Some((self.full.len() as u32, start as u32, self.bytes.len() as u32));
        self.missing -= 1;
        (self.missing == 0).then(|| self.joined())
    }

    /// Drops the replies, so that an error answers the command, if `more_bytes` would take them above `bytes_max`.
    #[inline]
    pub(crate) fn limit_to(&mut self, bytes_max: usize, more_bytes: usize) {
        if self.full_len + self.bytes.len() + more_bytes > bytes_max {
            (self.full, self.full_len, self.full_capacity, self.bytes) = Default::default();
            self.is_too_large = true;
        }
    }

    /// Makes room in `bytes` for a reply of `len` bytes.
    fn reserve(&mut self, len: usize) {
        if BUFFER_BYTES <= self.bytes.len() {
            self.full_len += self.bytes.len();
            self.full_capacity += self.bytes.capacity();
            self.full.push(core::mem::take(&mut self.bytes));
        }
        // Reserve for missing replies too, which probably have a similar size.
        let guessed = if len <= GUESSED_BYTES_MAX { (len * self.missing).min(GUESSED_BYTES_MAX) } else { 0 };
        self.bytes.reserve_exact((len + guessed).max(self.bytes.len()));
    }

    /// Stores the next reply, for a join in which order does not matter. Returns the joined reply once all have
    /// arrived.
    pub fn push(&mut self, reply: &[u8]) -> Option<Vec<u8>> {
        self.answer(self.replies.len() - self.missing, reply)
    }

    /// Whether the joined reply is that of one part.
    pub(crate) fn is_choice(&self) -> bool {
        matches!(self.join, Join::RandomKey { .. })
    }

    /// The memory of the replies so far, in bytes.
    pub(crate) fn held_bytes(&self) -> usize {
        self.full_capacity + self.bytes.capacity()
    }

    /// The answer to a command that has no parts.
    pub fn empty(join: Join, protocol: Protocol) -> Vec<u8> {
        Self::new(join, protocol, 0).joined()
    }

    /// The replies so far, in the order of their parts.
    fn replies(&self) -> impl Iterator<Item = &[u8]> {
        self.replies.iter().flatten().map(|&(buffer, start, end)| {
            &self.full.get(buffer as usize).unwrap_or(&self.bytes)[start as usize..end as usize]
        })
    }

    fn joined(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.full_len + self.bytes.len());
        let writer = &mut ReplyWriter::new(&mut out, self.protocol);
        if self.is_too_large {
            writer.error("ERR the reply is too large; ask for less at once");
            return out;
        }
        let replies = || self.replies();
        if self.join == Join::Found
            && let Some(found) = replies().find(|reply| is_bulk(reply))
        {
            return found.to_vec();
        }
        if let Some(error) = replies().find(|reply| reply.starts_with(b"-")) {
            // One part's promise does not hold for the other parts of a write.
            let may_write = matches!(self.join, Join::Sum | Join::AllOk);
            if may_write
                && error.ends_with(NOT_EXECUTED)
                && !replies().all(|reply| reply.ends_with(NOT_EXECUTED))
            {
                return [error.trim_ascii_end(), b" in that partition, but perhaps in others\r\n"].concat();
            }
            return error.to_vec();
        }
        let is_whole = match &self.join {
            Join::Sum => {
                let sum = replies().try_fold(0i64, |sum, r| reply::integer(r).map(|n| sum.saturating_add(n)));
                sum.map(|sum| writer.integer(sum))
            }
            Join::Sums => sums(replies(), writer),
            Join::AllOk => {
                let successes: [&[u8]; 2] = [b"+OK\r\n", b":1\r\n"];
                let common = successes.into_iter().find(|success| replies().all(|reply| reply == *success));
                common.map(|success| writer.raw(success))
            }
            Join::Elements(order) => elements(order, replies(), writer),
            Join::Found => {
                writer.raw(b"$-1\r\n");
                Some(())
            }
            Join::Each => {
                writer.array(self.replies.len());
                replies().for_each(|reply| writer.raw(reply));
                Some(())
            }
            Join::Concat => concat(replies(), writer),
            Join::RandomKey { random, is_part } => random_key(*random, *is_part, replies(), writer),
        };
        if is_whole.is_none() {
            out.clear();
            ReplyWriter::new(&mut out, self.protocol)
                .error("ERR the partitions' replies do not fit together");
        }
        out
    }
}

fn is_bulk(reply: &[u8]) -> bool {
    matches!(reply, [b'$', b'0'..=b'9', ..])
}

/// Writes one array of the sums of the parts' integers; `None` when a part has another form.
fn sums<'a>(parts: impl Iterator<Item = &'a [u8]>, writer: &mut ReplyWriter<'_>) -> Option<()> {
    let mut sums = Vec::new();
    for part in parts {
        let numbers = reply::array_elements(part)?;
        sums.resize(sums.len().max(numbers.len()), 0i64);
        for (sum, number) in sums.iter_mut().zip(numbers) {
            *sum = sum.saturating_add(reply::integer(number)?);
        }
    }
    writer.array(sums.len());
    sums.into_iter().for_each(|sum| writer.integer(sum));
    Some(())
}

/// Writes one array of the elements of all parts; `None` when a part is no array.
fn concat<'a>(parts: impl Iterator<Item = &'a [u8]>, writer: &mut ReplyWriter<'_>) -> Option<()> {
    let parts: Vec<Vec<&[u8]>> = parts.map(reply::array_elements).collect::<Option<_>>()?;
    writer.array(parts.iter().map(Vec::len).sum());
    parts.iter().flatten().for_each(|element| writer.raw(element));
    Some(())
}

/// Writes the key of a part picked at random, weighted by key count, or nil if all are empty. Returns `None` if a part
/// is malformed.
fn random_key<'a>(
    random: u64,
    is_part: bool,
    parts: impl Iterator<Item = &'a [u8]>,
    writer: &mut ReplyWriter<'_>,
) -> Option<()> {
    let count_and_key = |part: &'a [u8]| {
        let [count, key] = reply::array_elements(part)?[..] else { return None };
        Some((u64::try_from(reply::integer(count)?).ok()?, key))
    };
    let parts: Vec<(u64, &[u8])> = parts.map(count_and_key).collect::<Option<_>>()?;
    let total: u64 = parts.iter().map(|(count, _)| count).sum();
    if is_part {
        writer.array(2);
        writer.integer(total.cast_signed());
    }
    let mut left = random.checked_rem(total).unwrap_or(0);
    for (count, key) in parts {
        if left < count {
            writer.raw(key);
            return Some(());
        }
        left -= count;
    }
    writer.null();
    Some(())
}

/// Writes the elements of the parts in the order of the keys; `None` when one is missing.
fn elements<'a>(
    order: &[(u32, u32)],
    parts: impl Iterator<Item = &'a [u8]>,
    writer: &mut ReplyWriter<'_>,
) -> Option<()> {
    let (mut all, mut ranges) = (Vec::with_capacity(order.len()), Vec::with_capacity(order.len()));
    for part in parts {
        let start = all.len();
        match part.strip_prefix(b"*1\r\n") {
            Some(element) if reply::frame_len(element).ok()? == Some(element.len()) => all.push(element),
            _ => all.extend(reply::array_elements(part)?),
        }
        ranges.push(start..all.len());
    }
    writer.array(order.len());
    for (part, index) in order {
        writer.raw(all[ranges.get(*part as usize)?.clone()].get(*index as usize)?);
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn join(join: Join, replies: &[&str]) -> String {
        let mut gather = Gather::new(join, Protocol::Resp2, replies.len());
        let mut last = None;
        for (i, reply) in replies.iter().enumerate().rev() {
            assert_eq!(last, None);
            last = gather.answer(i, reply.as_bytes());
            assert_eq!(gather.answer(i, b"+twice\r\n"), None);
        }
        String::from_utf8(last.unwrap()).unwrap()
    }

    #[test]
    fn replies_are_joined() {
        assert_eq!(join(Join::Sum, &[":1\r\n", ":41\r\n"]), ":42\r\n");
        assert_eq!(join(Join::AllOk, &["+OK\r\n", "+OK\r\n"]), "+OK\r\n");
        assert_eq!(join(Join::AllOk, &[":1\r\n", ":1\r\n"]), ":1\r\n");
        assert!(join(Join::AllOk, &[":1\r\n", "+OK\r\n"]).starts_with("-ERR "));
        let order = Join::Elements(vec![(1, 0), (0, 0), (1, 1)]);
        assert_eq!(
            join(order, &["*1\r\n$1\r\na\r\n", "*2\r\n$-1\r\n:5\r\n"]),
            "*3\r\n$-1\r\n$1\r\na\r\n:5\r\n"
        );
    }

    #[test]
    fn keys_are_put_behind_one_another() {
        let parts = ["*1\r\n$1\r\na\r\n", "*0\r\n", "*2\r\n$1\r\nb\r\n$1\r\nc\r\n"];
        assert_eq!(join(Join::Concat, &parts), "*3\r\n$1\r\na\r\n$1\r\nb\r\n$1\r\nc\r\n");
    }

    #[test]
    fn a_random_key_is_drawn_by_the_counts() {
        let parts = ["*2\r\n:0\r\n$-1\r\n", "*2\r\n:1\r\n$1\r\na\r\n", "*2\r\n:3\r\n$1\r\nb\r\n"];
        let of = |random| Join::RandomKey { random, is_part: false };
        let drawn: String = (0..8).map(|random| join(of(random), &parts)).collect();
        assert_eq!(drawn, "$1\r\na\r\n$1\r\nb\r\n$1\r\nb\r\n$1\r\nb\r\n".repeat(2));
        assert_eq!(join(of(5), &parts[..1]), "$-1\r\n");
        let part = Join::RandomKey { random: 1, is_part: true };
        assert_eq!(join(part.clone(), &parts), "*2\r\n:4\r\n$1\r\nb\r\n");
        assert_eq!(join(part, &parts[..1]), "*2\r\n:0\r\n$-1\r\n");
    }

    #[test]
    fn a_command_without_parts_has_an_answer() {
        for (command, answer) in [
            (Command::DbSize, ":0\r\n"),
            (Command::FlushAll, "+OK\r\n"),
            (Command::Keys, "*0\r\n"),
            (Command::RandomKey, "$-1\r\n"),
        ] {
            let empty = Gather::empty(Join::everywhere(command, 9, false), Protocol::Resp2);
            assert_eq!(String::from_utf8(empty).unwrap(), answer, "{command:?}");
        }
    }

    #[test]
    fn replies_beyond_the_limit_are_an_error_and_are_not_kept() {
        let mut part = b"*1\r\n$33554432\r\n".to_vec();
        part.resize(part.len() + (32 << 20), b'x');
        part.extend_from_slice(b"\r\n");
        let mut gather = Gather::new(Join::Concat, Protocol::Resp2, 3);
        assert_eq!(gather.push(&part), None);
        assert_eq!(gather.push(&part), None);
        assert_eq!(gather.held_bytes(), 0);
        let answer = gather.push(b"*0\r\n").unwrap();
        assert_eq!(answer, b"-ERR the reply is too large; ask for less at once\r\n");
    }

    #[test]
    fn large_parts_take_only_their_own_size() {
        let (mut gather, part) = (Gather::new(Join::Concat, Protocol::Resp2, 64), vec![b'x'; 60_000]);
        for count in 1..64 {
            assert_eq!(gather.push(&part), None);
            assert_eq!(gather.held_bytes(), count * part.len());
        }
    }

    #[test]
    fn parts_in_several_buffers_are_joined_in_order() {
        let values = [3, 70_000, 0, 9000, 20_000, 20_001, 1, BUFFER_BYTES, 2]
            .map(|len| format!("${len}\r\n{}\r\n", "x".repeat(len)));
        let parts = values.each_ref().map(|value| format!("*1\r\n{value}"));
        assert_eq!(
            join(Join::Concat, &parts.each_ref().map(String::as_str)),
            format!("*9\r\n{}", values.concat())
        );
    }

    #[test]
    fn first_error_is_the_answer() {
        assert_eq!(join(Join::Sum, &[":1\r\n", "-A x\r\n", "-B\r\n"]), "-A x\r\n");
        assert_eq!(join(Join::AllOk, &["+OK\r\n", "-OOM\r\n"]), "-OOM\r\n");
    }

    #[test]
    fn nothing_is_found_only_if_every_part_has_answered() {
        assert_eq!(join(Join::Found, &["$1\r\na\r\n", "$1\r\nb\r\n", "-DOWN\r\n"]), "$1\r\nb\r\n");
        assert_eq!(join(Join::Found, &["$-1\r\n", "-DOWN\r\n"]), "-DOWN\r\n");
        assert_eq!(join(Join::Found, &["$-1\r\n", "_\r\n"]), "$-1\r\n");
    }

    #[test]
    fn a_write_counts_as_not_executed_only_if_all_its_parts_do() {
        let down = "-CLUSTERDOWN the command was not executed\r\n";
        assert_eq!(join(Join::AllOk, &[down, down]), down);
        for (how, other) in
            [(Join::AllOk, "+OK\r\n"), (Join::Sum, ":1\r\n"), (Join::Sum, "-ERR outcome unknown\r\n")]
        {
            assert_eq!(
                join(how, &[down, other]),
                "-CLUSTERDOWN the command was not executed in that partition, but perhaps in others\r\n"
            );
        }
    }

    #[test]
    fn replies_of_another_shape_are_an_error() {
        for (how, reply) in [
            (Join::Sum, "+OK\r\n"),
            (Join::AllOk, ":0\r\n"),
            (Join::Concat, ":1\r\n"),
            (Join::RandomKey { random: 0, is_part: false }, "*1\r\n:1\r\n"),
            (Join::RandomKey { random: 0, is_part: false }, "*2\r\n:-1\r\n$-1\r\n"),
            (Join::Elements(vec![(0, 1)]), "*1\r\n$-1\r\n"),
            (Join::Elements(vec![(0, 0)]), "*1\r\n$5\r\nab"),
        ] {
            assert!(join(how, &[reply]).starts_with("-ERR "), "{reply}");
        }
    }
}
