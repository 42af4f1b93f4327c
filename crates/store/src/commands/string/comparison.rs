//! DELEX and DIGEST, and the conditions IFEQ, IFNE, IFDEQ and IFDNE, which compare a string with a value or a digest.

use core::hash::Hasher as _;

use ringfort_resp::ReplyWriter;
use twox_hash::XxHash3_64;

use super::StringError;
use crate::{
    Store,
    commands::{Done, is_option},
    error::CommandError,
    keyspace::Reader,
    record::Record,
    task::BYTES_PER_STEP,
};

/// Length of a digest as text.
const DIGEST_BYTES: usize = 16;
/// Bytes that DIGEST hashes between two chances to pause.
const PIECE_BYTES: usize = 32 << 10;

/// `DELEX key [IFEQ value | IFNE value | IFDEQ digest | IFDNE digest]`: 1 if the key was deleted, otherwise 0.
pub(crate) fn delex(store: &mut Store, now_ms: u64, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let ([key] | [key, _, _]) = args else { return Err(CommandError::Arity("delex")) };
    let place = store.place(key)?;
    let found = store.touch_at(place, key, now_ms).map(|at| store.record(place, at));
    // As in Redis, the condition is validated last, and so not at all for a missing key.
    let is_deleted = match (found, args) {
        (Some(record), [_, name, operand]) => {
            let value = record.string().map_err(|_| StringError::ComparedType)?;
            let operator = Operator::parse(name).ok_or(StringError::Comparison)?;
            Comparison { operator, operand }.holds(store, Some(value))?
        }
        (found, _) => found.is_some(),
    };
    if is_deleted {
        store.remove(place, key);
    }
    reply.integer(i64::from(is_deleted));
    Ok(())
}

/// `DIGEST key`: the XXH3 hash of the value in hexadecimal, or nil.
pub(crate) fn digest(reader: &mut Reader<'_>, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let [key] = args else { return Err(CommandError::Arity("digest")) };
    let len = reader.get(key)?.map(Record::string).transpose()?.map(<[u8]>::len);
    reader.walk_strings(&[key], reply, async move |inputs, call| {
        let Some(len) = len else {
            call.reply.null();
            return Ok(());
        };
        call.pace.expect(len / BYTES_PER_STEP).await;
        let mut hasher = XxHash3_64::new();
        for start in (0..len).step_by(PIECE_BYTES) {
            let piece = start..len.min(start + PIECE_BYTES);
            inputs.string(call.args[0], |value| {
                hasher.write(value.and_then(|value| value.get(piece.clone())).unwrap_or_default());
            })?;
            call.pace.spend(piece.len() / BYTES_PER_STEP).await;
        }
        call.reply.bulk(digest_text(hasher.finish()).as_bytes());
        Ok(())
    })
}

/// A condition on a key's current value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Comparison<'a> {
    pub(super) operator: Operator,
    /// The value or the digest to compare with.
    pub(super) operand: &'a [u8],
}

/// How a [`Comparison`] compares.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Operator {
    Equal,
    NotEqual,
    DigestEqual,
    DigestNotEqual,
}

impl Operator {
    pub(super) fn parse(name: &[u8]) -> Option<Self> {
        let all = [
            ("ifeq", Self::Equal),
            ("ifne", Self::NotEqual),
            ("ifdeq", Self::DigestEqual),
            ("ifdne", Self::DigestNotEqual),
        ];
        all.into_iter().find(|(option, _)| is_option(name, option)).map(|(_, operator)| operator)
    }
}

impl Comparison<'_> {
    /// Whether the condition holds for `value`. `None` is a missing key, which differs from everything.
    ///
    /// The work is counted but does not pause: hashing or comparing a value takes less time than the copy that stored it.
    ///
    /// # Errors
    /// The key exists, and the digest to compare with has the wrong length.
    #[inline(never)]
    pub(super) fn holds(self, store: &Store, value: Option<&[u8]>) -> Result<bool, CommandError> {
        let is_equal = match (value, self.operator) {
            (None, _) => false,
            (Some(value), Operator::Equal | Operator::NotEqual) => {
                store.count_bytes(if value.len() == self.operand.len() { value.len() } else { 0 });
                value == self.operand
            }
            (Some(_), _) if self.operand.len() != DIGEST_BYTES => {
                return Err(StringError::DigestLength.into());
            }
            (Some(value), _) => {
                store.count_bytes(value.len());
                digest_text(XxHash3_64::oneshot(value)).as_bytes().eq_ignore_ascii_case(self.operand)
            }
        };
        Ok(is_equal == matches!(self.operator, Operator::Equal | Operator::DigestEqual))
    }
}

/// Formats the XXH3 hash of a value as its digest.
fn digest_text(hash: u64) -> String {
    format!("{hash:0DIGEST_BYTES$x}")
}

#[cfg(test)]
mod tests {
    use crate::commands::testing::Session;

    /// The replies are those of Redis 8.8.
    #[test]
    fn delex_deletes_only_if_its_condition_holds() {
        Session::new().script(
            "DELEX k UNKNOWN v -> :0
             DELEX k IFNE v -> :0
             DELEX k IFEQ -> -ERR wrong number of arguments for 'delex' command
             MSET k v a v b v c v -> +OK
             DELEX k UNKNOWN v -> -ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE
             DELEX k IFDNE short -> -ERR must be exactly 16 hexadecimal characters
             DELEX k IFEQ w -> :0
             DELEX k IFNE v -> :0
             DELEX k IFDEQ 0000000000000000 -> :0
             DELEX k IFDNE f7042be43fb80714 -> :0
             DELEX k IFEQ v -> :1
             DELEX a IFNE w -> :1
             DELEX b IFDEQ f7042be43fb80714 -> :1
             DELEX c IFDNE 0000000000000000 -> :1
             RPUSH l a -> :1
             DELEX l UNKNOWN a -> -ERR Key should be of string type if conditions are specified
             DELEX l -> :1
             DBSIZE -> :0",
        );
    }

    /// The digests are those of Redis 8.8.
    #[test]
    fn a_digest_is_the_same_in_pieces_and_at_once() {
        Session::of_tag().script(
            "DIGEST t -> $-1
             SET t  -> +OK
             DIGEST t -> $16|2d06800538d394c2
             SET t 123 -> +OK
             DIGEST t -> $16|404a763b3f4c8c9a
             SETRANGE t 100000 x -> :100001
             DIGEST t -> $16|14b0a4a217b01134
             DELEX t IFDEQ 14b0a4a217b01134 -> :1
             RPUSH t a -> :1
             DIGEST t -> -WRONGTYPE Operation against a key holding the wrong kind of value",
        );
    }
}
