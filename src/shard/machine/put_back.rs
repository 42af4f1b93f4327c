//! `PutBack` restores elements that were popped for a client that has since gone, or frees the lock that was taken for it.
//! Unlike the push that it wraps, it is not refused when memory is full.

use super::{MALFORMED, PartitionMachine};
use ringfort_resp::{Command, Protocol, ReplyWriter, level, lock};
use ringfort_store::internal::expires_at_ms;
use ringfort_store::{ApplyContext, Name, Store, Task};
use ringfort_wire::internal::{EXPIRING, put_key_expiry};

/// Whether a hub may undo the command by a `PutBack` of elements.
pub(super) fn is_blocking_pop(command: Command) -> bool {
    use Command::{BLMPop, BLPop, BRPop, BZMPop, BZPopMax, BZPopMin};
    matches!(command, BLPop | BRPop | BLMPop | BZPopMin | BZPopMax | BZMPop)
}

/// The command that pushes `count` arguments back, by its name in a `PutBack`.
fn push_command(name: &[u8], count: usize) -> Option<Command> {
    match (name, count) {
        (b"lpush", 1..) => Some(Command::LPush),
        (b"rpush", 1..) => Some(Command::RPush),
        (b"zadd", 2..) => Some(Command::ZAdd),
        _ => None,
    }
}

impl PartitionMachine {
    /// Executes a hub's pop of one key, and adds the key's expiry to the reply for a put-back.
    #[inline(never)]
    pub(super) fn pop_for_hub(
        &mut self,
        context: ApplyContext,
        (database, command): (u8, Command),
        args: &[&[u8]],
        steps: usize,
        reply: &mut ReplyWriter<'_>,
    ) -> Option<Task> {
        let key_at = if matches!(command, Command::BLMPop | Command::BZMPop) { 2 } else { 0 };
        let expiry = args
            .get(key_at)
            .filter(|_| level::internal::PUT_BACK_EXPIRY <= self.level)
            .and_then(|key| expires_at_ms(&self.store, Name { database, key }, context.log_time_ms));
        let task = self.store.apply_begin(&context, command, args, steps, reply);
        let Some(expiry) = expiry else { return task };
        self.finish_with(task, reply, move |_, reply| put_key_expiry(reply, expiry))
    }

    /// Calls `finish` with the reply of a command that has just begun: now, or in the last slice of its task.
    fn finish_with(
        &mut self,
        task: Option<Task>,
        reply: &mut ReplyWriter<'_>,
        finish: impl Fn(&mut Store, &mut Vec<u8>) + 'static,
    ) -> Option<Task> {
        let Some(mut task) = task else {
            finish(&mut self.store, reply.buffer());
            return None;
        };
        // The inner task counts the steps.
        Some(Task::from_slices(0, move |store| {
            let mut reply = task.resume(store)?;
            finish(store, &mut reply);
            Some(reply)
        }))
    }

    #[cold]
    pub(super) fn put_back(
        &mut self,
        context: ApplyContext,
        database: u8,
        args: &[&[u8]],
        steps: usize,
        reply: &mut ReplyWriter<'_>,
    ) -> Option<Task> {
        let command = match *args {
            [name, _, ref rest @ ..] if let Some(push) = push_command(name, rest.len()) => push,
            [b"lock.release", _, _, lock::UNDELIVERED] if self.level >= level::internal::LOCKS => {
                Command::LockRelease
            }
            [EXPIRING, key, expiry, name, ref rest @ ..]
                if level::internal::PUT_BACK_EXPIRY <= self.level
                    && let Some(push) = push_command(name, rest.len()) =>
            {
                // A key that exists may have new elements, and the old expiry must not delete them.
                let is_new = !self.store.exists_at(Name { database, key }, context.log_time_ms);
                let task = self.store.apply_begin(&context, push, &[&[key], rest].concat(), steps, reply);
                if !is_new {
                    return task;
                }
                let (key, expiry) = (key.to_vec(), expiry.to_vec());
                return self.finish_with(task, reply, move |store, _| {
                    let mut ignored = Vec::new();
                    let mut ignored = ReplyWriter::new(&mut ignored, Protocol::Resp2);
                    store.apply(&context, Command::PExpireAt, &[&key, &expiry], &mut ignored);
                });
            }
            _ => {
                reply.error(MALFORMED);
                return None;
            }
        };
        self.store.apply_begin(&context, command, &args[1..], steps, reply)
    }
}

#[cfg(test)]
mod tests {
    use super::super::distributed::testing::{command, encode, shown};
    use super::*;
    use ringfort_wire::entry::{EntryBuilder, Op, OpKind};
    use ringfort_wire::request::{CommandBody, Status};

    /// Applies lines of the form `COMMAND -> REPLY` in database 3, at the time 1000.
    fn check(level: u16, script: &str) {
        let mut machine = PartitionMachine::new(0, 16383);
        for (index, line) in (1..).zip(script.lines()) {
            let (text, expected) = line.trim().split_once(" -> ").unwrap();
            let mut body = match text.strip_prefix("PutBack ") {
                Some(args) => encode(Command::PutBack, &args.split(' ').collect::<Vec<_>>()),
                None => command(text),
            };
            CommandBody::mark_database(&mut body, 3);
            let (mut entry, mut replies) = (EntryBuilder::default(), Vec::new());
            entry.push(&Op { kind: OpKind::Command, database: 0, session: 0, seq: 0, acked: 0, body: &body });
            let applied = machine.apply(index, &entry.finish_at(level, 1000, index), |_, status| {
                let Status::Done(reply) = status else { panic!("{status:?}") };
                replies.push(shown(reply));
            });
            applied.unwrap();
            assert_eq!(replies, [expected], "{text}");
        }
    }

    #[test]
    fn a_key_that_a_put_back_creates_expires_as_before_the_pop() {
        check(
            level::NEWEST,
            "RPUSH l a b -> :2
             BRPOP l 0 -> *2|$1|l|$1|b
             PEXPIREAT l 5000 -> :1
             BZPOPMIN l 0 -> -WRONGTYPE Operation against a key holding the wrong kind of value
             BLPOP l 0 -> *2|:5000|*2|$1|l|$1|a
             PutBack expiring l 5000 lpush a -> :1
             BLMPOP 0 1 l LEFT -> *2|:5000|*2|$1|l|*1|$1|a
             PutBack expiring z 5000 zadd NX 1 m -> :1
             BZPOPMIN z 0 -> *2|:5000|*3|$1|z|$1|m|$1|1
             PutBack expiring z 900 zadd NX 1 m -> :1
             BZPOPMIN z 0 -> *-1",
        );
    }

    #[test]
    fn a_key_that_was_filled_again_keeps_its_own_expiry() {
        check(
            level::NEWEST,
            "RPUSH l b -> :1
             PutBack expiring l 900 lpush a -> :2
             PEXPIRETIME l -> :-1",
        );
    }

    #[test]
    fn the_expiry_waits_for_its_level() {
        let script = format!(
            "RPUSH l a -> :1
             PEXPIREAT l 5000 -> :1
             BLPOP l 0 -> *2|$1|l|$1|a
             PutBack expiring l 5000 lpush a -> -{MALFORMED}"
        );
        check(level::internal::PUT_BACK_EXPIRY - 1, &script);
    }

    #[test]
    fn a_put_back_and_a_pop_in_slices_keep_the_expiry() {
        let members: String = (0..2000).map(|n| format!(" {n} {n}")).collect();
        let args = format!("expiring z 5000 zadd NX{members}");
        let [(sliced, stops), (whole, _)] = [8, usize::MAX].map(|steps| {
            let mut machine = PartitionMachine::new(0, 16383);
            let put_back = encode(Command::PutBack, &args.split(' ').collect::<Vec<_>>());
            let (_, push_stops) = machine.apply_whole(1, 1000, steps, OpKind::Command, &put_back);
            let (reply, pop_stops) =
                machine.apply_whole(2, 1000, steps, OpKind::Command, &command("BZMPOP 0 1 z MIN COUNT 1999"));
            (reply, push_stops.min(pop_stops))
        });
        assert!(stops > 0 && sliced == whole && whole.starts_with(b"*2\r\n:5000\r\n*2\r\n"));
    }
}
