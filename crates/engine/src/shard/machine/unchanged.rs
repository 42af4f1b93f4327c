//! Answers a write that would change nothing as a read, so that it needs no log entry (`docs/internals/order.md`).
//!
//! Only the plainest forms of a few commands are known. One ordinary read of the write's key decides each.

use super::{PartitionMachine, parse};
use ringfort_resp::commands::is_option;
use ringfort_resp::{Command, Protocol, ReplyWriter, parse_i64};
use ringfort_store::{ExpiredKey, ReadContext, Store};
use ringfort_wire::request::NEEDS_LOG;

/// Greatest expiry or count that certainly causes no error.
const NUMBER_MAX: i64 = 1 << 32;

const ZERO: &[u8] = b":0\r\n";
const ONE: &[u8] = b":1\r\n";

/// The read that tells whether a write changes nothing.
struct Test {
    read: Command,
    /// The number of the write's first arguments that the read gets.
    args: usize,
    /// The read's reply in RESP2, if the write changes nothing.
    unchanged: &'static [u8],
    /// Writes the write's reply in that case.
    answer: fn(&mut ReplyWriter<'_>),
}

impl Test {
    fn of(command: Command, args: &[&[u8]]) -> Option<Self> {
        use Command as C;
        let null: fn(&mut ReplyWriter<'_>) = |reply| reply.null();
        let zero: fn(&mut ReplyWriter<'_>) = |reply| reply.integer(0);
        // Like the write, TOUCH counts as a use of the key.
        let key = |unchanged, answer| Self { read: C::Touch, args: 1, unchanged, answer };
        let member = |read, unchanged| Self { read, args: 2, unchanged, answer: zero };
        let is_end = |word| is_option(word, "left") || is_option(word, "right");
        Some(match (command, args) {
            (C::Set, [_, _, options @ ..]) => match condition_of_set(options)? {
                word if is_option(word, "nx") => key(ONE, null),
                word if is_option(word, "xx") => key(ZERO, null),
                _ => return None,
            },
            (C::SetNx, [_, _]) => key(ONE, zero),
            (C::Del | C::Unlink | C::Persist, [_]) => key(ZERO, zero),
            (C::Expire | C::PExpire, [_, time]) if is_usual(time) => key(ZERO, zero),
            (C::GetDel | C::LPop | C::RPop | C::SPop, [_]) | (C::RPopLPush, [_, _]) => key(ZERO, null),
            (C::LMove, [_, _, from, to]) if is_end(from) && is_end(to) => key(ZERO, null),
            (C::LPop | C::RPop, [_, count]) if is_usual(count) => key(ZERO, |reply| reply.null_array()),
            (C::ZPopMin | C::ZPopMax, [_]) => key(ZERO, |reply| reply.array(0)),
            (C::HDel, [_, _]) => member(C::HExists, ZERO),
            (C::HSetNx, [_, _, _]) => member(C::HExists, ONE),
            (C::SRem, [_, _]) => member(C::SIsMember, ZERO),
            (C::SAdd, [_, _]) => member(C::SIsMember, ONE),
            (C::ZRem, [_, _]) => member(C::ZScore, b"$-1\r\n"),
            (C::SetBit, [_, _, b"1"]) => Self { answer: |reply| reply.integer(1), ..member(C::GetBit, ONE) },
            _ => return None,
        })
    }
}

/// The only option of a SET besides a usual expiry.
fn condition_of_set<'a>(options: &[&'a [u8]]) -> Option<&'a [u8]> {
    let is_expiry = |unit, time| (is_option(unit, "ex") || is_option(unit, "px")) && is_usual(time);
    match *options {
        [condition] => Some(condition),
        [condition, unit, time] if is_expiry(unit, time) => Some(condition),
        [unit, time, condition] if is_expiry(unit, time) => Some(condition),
        _ => None,
    }
}

fn is_usual(number: &[u8]) -> bool {
    parse_i64(number).is_some_and(|number| (1..=NUMBER_MAX).contains(&number))
}

impl PartitionMachine {
    /// Answers an encoded `write` if it would change nothing, and otherwise with [`NEEDS_LOG`]. Like any read, it answers
    /// nothing if it finds an expired key.
    pub(in crate::shard) fn read_unchanged(
        &self,
        write: &[u8],
        context: &ReadContext,
        reply: &mut ReplyWriter<'_>,
        expired: &mut Vec<ExpiredKey>,
    ) {
        // The log refuses a write to a following database or a full partition, whether or not it would change anything.
        let is_accepted = |(body, command, _): &(_, _, _)| {
            self.store.following() == 0 && !self.is_out_of_memory(*command, body)
        };
        let is_answered = parse(write).filter(is_accepted).is_some_and(|(body, command, args)| {
            answer(&self.store, (body.database(), command, &args), context, reply, expired)
        });
        if !is_answered && expired.is_empty() {
            reply.raw(NEEDS_LOG);
        }
    }
}

/// Answers a write, given with its database, if it would change nothing. Returns whether it did, which it does not if it finds an
/// expired key.
pub(super) fn answer(
    store: &Store,
    (database, command, args): (u8, Command, &[&[u8]]),
    context: &ReadContext,
    reply: &mut ReplyWriter<'_>,
    expired: &mut Vec<ExpiredKey>,
) -> bool {
    if command == Command::XReadGroup && store.is_empty_group_read(database, context.now_ms, args) {
        reply.null_array();
        return true;
    }
    let Some(test) = Test::of(command, args) else { return false };
    let (lookups, start) = (store.lookups(), reply.len());
    let out = &mut ReplyWriter::new(reply.buffer(), Protocol::Resp2);
    let (_, task) = store.read_begin(database, context, test.read, &args[..test.args], out, expired);
    let is_unchanged = task.is_none() && expired.is_empty() && reply.buffer()[start..] == *test.unchanged;
    // A write is neither a hit nor a miss.
    store.set_lookups(lookups);
    reply.truncate(start);
    if is_unchanged {
        (test.answer)(reply);
    }
    is_unchanged
}
