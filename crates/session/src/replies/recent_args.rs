//! Keeps the arguments of unanswered commands for the slow log.
//!
//! Whether a command was slow is known only when it is answered, and by then its input is gone.

use ringfort_resp::{CommandDecoder, CommandSpec, Limits};

/// Most arguments that a slow log entry shows. If there are more, the last one is replaced by their count.
const ARGS_MAX: usize = 32;
/// Most bytes of one argument that an entry shows, followed by the number of bytes omitted.
pub(crate) const ARG_BYTES_MAX: usize = 128;
/// Most bytes kept for one session. For commands beyond that, the slow log shows only the name.
const KEPT_BYTES_MAX: usize = 64 << 10;

/// Replaces a secret argument, such as a password.
pub(crate) const REDACTED: &[u8] = b"(redacted)";

/// Longest command that is kept as received, bytes. Copying it is cheaper than walking its arguments.
pub(crate) const WHOLE_BYTES_MAX: usize = 512;

/// The position of one command's arguments in [`RecentArgs`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct ArgsRange {
    at: u64,
    len: u32,
    /// Whether the bytes are the command as received, rather than a list of arguments.
    is_whole: bool,
}

/// A byte queue of commands. Each is stored either as received, or as its argument count followed by the length and
/// first bytes of each argument shown.
#[derive(Debug, Default)]
pub(crate) struct RecentArgs {
    bytes: Vec<u8>,
    /// Position of `bytes[0]` among all bytes ever stored.
    start: u64,
    /// Number of bytes at the front of `bytes` that are no longer needed.
    forgotten: usize,
}

impl RecentArgs {
    /// Keeps the arguments of a command.
    pub(crate) fn push<'a>(&mut self, args: impl ExactSizeIterator<Item = &'a [u8]>) -> ArgsRange {
        let mut range = self.next_range();
        if !self.has_room() {
            return range;
        }
        let before = self.bytes.len();
        let count = args.len();
        self.bytes.extend_from_slice(&(count as u32).to_le_bytes());
        for arg in args.take(shown(count)) {
            self.bytes.extend_from_slice(&(arg.len() as u32).to_le_bytes());
            self.bytes.extend_from_slice(&arg[..arg.len().min(ARG_BYTES_MAX)]);
        }
        range.len = (self.bytes.len() - before) as u32;
        range
    }

    /// Keeps a command as received. It must be at most [`WHOLE_BYTES_MAX`] long.
    #[inline]
    pub(crate) fn push_whole(&mut self, command: &[u8]) -> ArgsRange {
        let range = self.next_range();
        if !self.has_room() {
            return range;
        }
        self.bytes.extend_from_slice(command);
        ArgsRange { len: command.len() as u32, is_whole: true, ..range }
    }

    fn next_range(&mut self) -> ArgsRange {
        if self.forgotten > KEPT_BYTES_MAX {
            self.bytes.drain(..self.forgotten);
            self.start += self.forgotten as u64;
            self.forgotten = 0;
        }
        ArgsRange { at: self.start + self.bytes.len() as u64, ..ArgsRange::default() }
    }

    fn has_room(&self) -> bool {
        self.bytes.len() - self.forgotten <= KEPT_BYTES_MAX
    }

    /// The arguments as the slow log shows them; `None` when they were not kept.
    pub(crate) fn get(&self, range: ArgsRange) -> Option<Vec<Vec<u8>>> {
        let from = usize::try_from(range.at.checked_sub(self.start)?).ok()?;
        let to = from + range.len as usize;
        if range.len == 0 || from < self.forgotten {
            return None;
        }
        let mut rest = self.bytes.get(from..to)?;
        if range.is_whole {
            let mut decoder = CommandDecoder::new(Limits::default());
            decoder.decode(rest).ok()?;
            return Some(as_shown(decoder.iter(rest)));
        }
        let count = take_u32(&mut rest)?;
        let mut args = Vec::new();
        for _ in 0..shown(count) {
            let len = take_u32(&mut rest)?;
            let (arg, left) = rest.split_at_checked(len.min(ARG_BYTES_MAX))?;
            rest = left;
            args.push(shortened(arg, len));
        }
        Some(with_count(args, count))
    }

    /// The number of a command's arguments with its name, also those that are not shown; `None` when they were not kept.
    pub(crate) fn args_len(&self, range: ArgsRange) -> Option<usize> {
        if range.is_whole {
            return self.get(range).map(|args| args.len());
        }
        let from = usize::try_from(range.at.checked_sub(self.start)?).ok()?;
        take_u32(&mut self.bytes.get(from..from + range.len as usize)?)
    }

    /// The size of a command as it was received; 0 if it was not kept. Of a long command, only the arguments that the slow
    /// log shows are counted.
    pub(crate) fn command_bytes(&self, range: ArgsRange) -> usize {
        if range.is_whole {
            return range.len as usize;
        }
        let sum = || {
            let from = usize::try_from(range.at.checked_sub(self.start)?).ok()?;
            let mut rest = self.bytes.get(from..from + range.len as usize)?;
            (0..shown(take_u32(&mut rest)?)).try_fold(0, |sum, _| {
                let len = take_u32(&mut rest)?;
                rest = rest.get(len.min(ARG_BYTES_MAX)..)?;
                Some(sum + len)
            })
        };
        sum().unwrap_or(0)
    }

    /// Forgets what was kept before a command.
    #[inline]
    pub(crate) fn forget_before(&mut self, range: ArgsRange) {
        let before = range.at.saturating_sub(self.start).min(self.bytes.len() as u64);
        self.forgotten = self.forgotten.max(before as usize);
    }

    /// Forgets everything.
    pub(crate) fn clear(&mut self) {
        self.start += self.bytes.len() as u64;
        self.forgotten = 0;
        self.bytes.clear();
    }

    /// Forgets everything and frees the buffer.
    pub(crate) fn free_buffer(&mut self) {
        self.clear();
        self.bytes = Vec::new();
    }

    /// Capacity of the buffer, in bytes.
    pub(crate) fn buffer_bytes(&self) -> usize {
        self.bytes.capacity()
    }
}

/// Arguments as the slow log shows them.
pub(crate) fn as_shown<'a>(args: impl ExactSizeIterator<Item = &'a [u8]>) -> Vec<Vec<u8>> {
    let count = args.len();
    with_count(args.take(shown(count)).map(shown_arg).collect(), count)
}

/// One argument as the slow log shows it.
pub(crate) fn shown_arg(arg: &[u8]) -> Vec<u8> {
    shortened(&arg[..arg.len().min(ARG_BYTES_MAX)], arg.len())
}

/// The keys among the arguments that the slow log shows of a command.
pub(crate) fn keys<'a>(spec: &CommandSpec, args: &'a [Vec<u8>]) -> impl Iterator<Item = &'a [u8]> + use<'a> {
    // The last of a full list may be the count of the omitted arguments.
    let args = &args[..args.len().min(ARGS_MAX - 1)];
    let arg = move |i: usize| args.get(i).map_or(&[][..], Vec::as_slice);
    let has_keys = spec.is_arity_ok(args.len());
    has_keys.then(|| spec.keys_among(args.len(), arg)).into_iter().flatten().map(arg)
}

/// Formats the `first` bytes of an argument of `len` bytes, noting how many are omitted.
fn shortened(first: &[u8], len: usize) -> Vec<u8> {
    match len - first.len() {
        0 => first.to_vec(),
        more => [first, format!("... ({more} more bytes)").as_bytes()].concat(),
    }
}

/// Appends a note of how many of the `count` arguments are omitted, if any.
fn with_count(mut args: Vec<Vec<u8>>, count: usize) -> Vec<Vec<u8>> {
    if args.len() < count {
        args.push(format!("... ({} more arguments)", count - args.len()).into_bytes());
    }
    args
}

fn shown(count: usize) -> usize {
    if count > ARGS_MAX { ARGS_MAX - 1 } else { count }
}

fn take_u32(bytes: &mut &[u8]) -> Option<usize> {
    let (first, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(u32::from_le_bytes(*first) as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_commands_are_shortened_as_redis_does() {
        let mut recent = RecentArgs::default();
        let long = [b'x'; 200];
        let first = recent.push([&b"SET"[..], b"k", &long, &long[..128]].into_iter());
        let many = vec![&b"a"[..]; 41];
        let second = recent.push(many.iter().copied());
        let third = recent.push(many[..32].iter().copied());
        let args = recent.get(first).unwrap();
        assert_eq!(args[2], [&long[..128], b"... (72 more bytes)"].concat());
        assert_eq!((args.len(), args[3].len()), (4, 128));
        recent.forget_before(second);
        assert_eq!(recent.get(first), None);
        let args = recent.get(second).unwrap();
        assert_eq!((args.len(), &args[31][..]), (32, &b"... (10 more arguments)"[..]));
        assert_eq!(recent.get(third).unwrap().len(), 32);
        recent.clear();
        assert_eq!(recent.get(third), None);
        let fourth = recent.push([&b""[..]].into_iter());
        assert_eq!(recent.get(fourth).unwrap(), [b""]);
    }

    #[test]
    fn a_command_that_is_kept_whole_is_shown_as_one_that_is_not() {
        let long = vec![b'x'; 200];
        let many = vec![&b"a"[..]; 41];
        let inline: (&[u8], &[&[u8]]) = (b"SET \"a b\" c\r\n", &[b"SET", b"a b", b"c"]);
        let mut commands = vec![(inline.0.to_vec(), inline.1.to_vec())];
        for args in [vec![&b"SET"[..], b"k", &long], many, vec![b"PING"]] {
            let mut whole = Vec::new();
            ringfort_resp::write_command(&args, &mut whole);
            commands.push((whole, args));
        }
        let mut recent = RecentArgs::default();
        for (whole, args) in commands {
            assert!(whole.len() <= WHOLE_BYTES_MAX);
            let places = [recent.push_whole(&whole), recent.push(args.iter().copied())];
            let [as_whole, by_args] = places.map(|range| recent.get(range).unwrap());
            assert_eq!(as_whole, by_args);
        }
    }

    #[test]
    fn what_is_kept_is_bounded() {
        let mut recent = RecentArgs::default();
        let long = [b'x'; 1000];
        let places: Vec<_> = (0..1000).map(|_| recent.push([&long[..]].into_iter())).collect();
        assert!(recent.bytes.len() <= KEPT_BYTES_MAX + 136);
        assert!(recent.get(places[400]).is_some() && recent.get(places[999]).is_none());
    }

    #[test]
    fn what_is_forgotten_makes_room() {
        let mut recent = RecentArgs::default();
        let mut before = recent.push([&b"first"[..]].into_iter());
        for i in 0..10_000_u32 {
            let range = recent.push([&i.to_le_bytes()[..], &[b'x'; 100]].into_iter());
            recent.forget_before(range);
            assert_eq!(recent.get(before), None);
            assert_eq!(recent.get(range).unwrap()[0], i.to_le_bytes());
            assert!(recent.bytes.len() <= KEPT_BYTES_MAX + 300);
            before = range;
        }
    }
}
