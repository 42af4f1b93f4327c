//! The commands that a script has executed travel behind its reply, so that MONITOR can show them.
//!
//! A session asks for them by [marking](crate::request::CommandBody::mark_monitored) the script. The mark is part of the
//! log entry, so every replica builds the same reply. Inside an EXEC, each list follows its script's element of the
//! array.
//!
//! | size | field |
//! | --- | --- |
//! | .. | the reply |
//! | 1 | `M`, with which no reply in RESP begins |
//! | 4 | number of further commands, for which the list had no room |
//! | 4 + n | commands: database (1), number of words (4), each word (4 + n) |

use crate::frame::{Reader, put_bytes};
use ringfort_resp::parse_i64;

const MARK: u8 = b'M';

/// Most bytes of the list of one script, or of the lists of one EXEC. That holds about 20,000 small commands.
pub const LIST_BYTES_MAX: usize = 1 << 20;

/// Builds the list of one run of a script.
#[derive(Debug)]
pub struct ListBuilder {
    commands: Vec<u8>,
    bytes_max: usize,
    omitted: u32,
}

impl ListBuilder {
    /// Creates a list of at most `bytes_max` bytes.
    pub fn new(bytes_max: usize) -> Self {
        Self { commands: Vec::new(), bytes_max, omitted: 0 }
    }

    /// Adds a command. From the first command that does not fit, commands are only counted.
    #[cold]
    pub fn push(&mut self, database: u8, words: &[&[u8]]) {
        let bytes = 5 + words.iter().map(|word| 4 + word.len()).sum::<usize>();
        if self.omitted != 0 || self.commands.len() + bytes > self.bytes_max {
            self.omitted = self.omitted.saturating_add(1);
            return;
        }
        self.commands.push(database);
        self.commands.extend_from_slice(&(words.len() as u32).to_le_bytes());
        words.iter().for_each(|word| put_bytes(&mut self.commands, word));
    }

    /// Appends the list to the script's reply.
    #[cold]
    pub fn append_to(&self, reply: &mut Vec<u8>) {
        reply.push(MARK);
        reply.extend_from_slice(&self.omitted.to_le_bytes());
        put_bytes(reply, &self.commands);
    }
}

/// Splits `bytes` into their first reply, the list that follows it, and the rest.
pub fn split(bytes: &[u8]) -> (&[u8], List<'_>, &[u8]) {
    let (reply, rest) = bytes.split_at(reply_len(bytes).unwrap_or(bytes.len()));
    let (list, rest) = List::split(rest);
    (reply, list, rest)
}

/// Length of the first reply. Unlike the parser for replies, this has no limit on a line: a script's status or error may
/// be of any length.
fn reply_len(bytes: &[u8]) -> Option<usize> {
    let (mut at, mut missing) = (0, 1usize);
    while missing != 0 {
        let (kind, rest) = bytes.get(at..)?.split_first()?;
        let line = &rest[..rest.windows(2).position(|end| end == b"\r\n")?];
        let count = parse_i64(line).and_then(|count| u32::try_from(count).ok()).map(|count| count as usize);
        (at, missing) = (at + 1 + line.len() + 2, missing - 1);
        match (kind, count) {
            (b'$' | b'=', Some(len)) => at += len + 2,
            (b'*' | b'~', Some(elements)) => missing += elements,
            (b'%', Some(pairs)) => missing += 2 * pairs,
            _ => {}
        }
    }
    (at <= bytes.len()).then_some(at)
}

/// The commands of one run of a script.
#[derive(Debug, Clone, Copy, Default)]
pub struct List<'a> {
    commands: &'a [u8],
    omitted: u32,
}

impl<'a> List<'a> {
    /// Splits off the list with which `bytes` begin, and returns it with the rest. The list is empty if there is none,
    /// as for a script that did not start.
    pub fn split(bytes: &'a [u8]) -> (Self, &'a [u8]) {
        let decode = || {
            let mut r = Reader::new(bytes.strip_prefix(&[MARK])?, "commands of a script");
            Some((Self { omitted: r.u32().ok()?, commands: r.bytes().ok()? }, r.rest()))
        };
        decode().unwrap_or_else(|| (Self::default(), bytes))
    }

    /// Iterates over the database and the words of each command.
    pub fn commands(self) -> impl Iterator<Item = (u8, Vec<&'a [u8]>)> {
        let mut r = Reader::new(self.commands, "commands of a script");
        core::iter::from_fn(move || {
            let (database, words) = (r.u8().ok()?, r.u32().ok()?);
            Some((database, (0..words).map(|_| r.bytes().ok()).collect::<Option<_>>()?))
        })
    }

    /// Number of commands that the script executed after those in the list.
    pub fn omitted(self) -> u32 {
        self.omitted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_ends_at_the_first_command_that_does_not_fit() {
        let (mut builder, mut bytes) = (ListBuilder::new(40), Vec::new());
        builder.push(3, &[b"get", b"k"]);
        builder.push(3, &[b"set", b"k", b"too long a value"]);
        builder.push(3, &[b"time"]);
        builder.append_to(&mut bytes);
        bytes.extend_from_slice(b":1\r\n");
        let (list, rest) = List::split(&bytes);
        assert!(list.commands().eq([(3, vec![&b"get"[..], b"k"])]));
        assert_eq!((list.omitted(), rest), (2, &b":1\r\n"[..]));
        assert_eq!(List::split(rest).1, rest);
    }

    #[test]
    fn a_list_is_found_behind_any_reply() {
        let long = format!("+{}\r\n", "M".repeat(1 << 17));
        for reply in [":3\r\n", "$-1\r\n", "$3\r\n\r\nM\r\n", "*2\r\n%1\r\n_\r\n~1\r\n,2\r\n*0\r\n", &long] {
            let (mut builder, mut bytes) = (ListBuilder::new(0), reply.as_bytes().to_vec());
            builder.push(0, &[b"time"]);
            builder.append_to(&mut bytes);
            let (found, list, rest) = split(&bytes);
            assert!(found == reply.as_bytes() && list.omitted() == 1 && rest.is_empty());
        }
    }

    proptest::proptest! {
        #[test]
        fn any_bytes_decode_without_panic(commands: Vec<u8>) {
            assert!(List { commands: &commands, omitted: 0 }.commands().count() <= commands.len());
            assert!(split(&commands).0.len() <= commands.len());
        }
    }
}
