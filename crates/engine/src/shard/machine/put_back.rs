//! `PutBack` restores elements that were popped for a client that has since gone, or frees the lock that was taken for it.
//! Unlike the push that it wraps, it is not refused when memory is full. It does nothing if the key was deleted since the pop.

use super::{MALFORMED, PartitionMachine};
use ringfort_resp::{Command, Protocol, ReplyWriter, lock};
use ringfort_store::{ApplyContext, Name, Store, Task, has_expiry_changed, track_expiry};
use ringfort_wire::{EXPIRING, KeyExpiry, put_key_expiry};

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
        let expiry =
            args.get(key_at).and_then(|key| self.track_pop(Name { database, key }, context.log_time_ms));
        let task = self.store.apply_begin(&context, command, args, steps, reply);
        let Some(expiry) = expiry else { return task };
        self.finish_with(task, reply, move |_, reply| put_key_expiry(reply, expiry))
    }

    /// Tracks what the put-back of a pop must know of its key. Returns what the pop reports for that, if anything.
    fn track_pop(&mut self, name: Name<'_>, now_ms: u64) -> Option<KeyExpiry> {
        let mut at_ms = self.rules.puts_back_expiry().then(|| track_expiry(&mut self.store, name, now_ms))?;
        if self.rules.keeps_deleted_keys_deleted() && self.store.exists_at(name, now_ms) {
            self.store.track_deletion(name, now_ms);
            at_ms.get_or_insert(0);
        }
        at_ms.map(|at_ms| KeyExpiry { at_ms, index: self.index })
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
            [b"lock.release", _, _, lock::UNDELIVERED] if self.rules.has_locks() => Command::LockRelease,
            [EXPIRING, key, expiry, index, name, ref rest @ ..]
                if self.rules.puts_back_expiry()
                    && let Ok(Ok(index)) = str::from_utf8(index).map(str::parse)
                    && let Some(push) = push_command(name, rest.len()) =>
            {
                let is_tracked = self.rules.keeps_deleted_keys_deleted();
                if is_tracked
                    && self.store.is_deleted_since(Name { database, key }, index, context.log_time_ms)
                {
                    reply.integer(0);
                    return None;
                }
                // A key that exists may have new elements, and the old expiry must not delete them.
                let is_new = !self.store.exists_at(Name { database, key }, context.log_time_ms);
                // Nor may it delete anything after a PERSIST, say, or after a DEL has freed the name for another use.
                let is_outdated = has_expiry_changed(&self.store, Name { database, key }, index);
                let task = self.store.apply_begin(&context, push, &[&[key], rest].concat(), steps, reply);
                if !is_new || is_outdated || is_tracked && expiry == b"0" {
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
    use ringfort_resp::level;
    use ringfort_wire::entry::{EntryBuilder, Op, OpKind};
    use ringfort_wire::request::{CommandBody, Status};

    /// Applies lines of the form `COMMAND -> REPLY` in database 3, at the time 1000. A line's number is its log index.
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
            let applied = machine.apply(index, &entry.finish(level, 1000, index), |_, status| {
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
             BRPOP l 0 -> *3|:0|:2|*2|$1|l|$1|b
             PEXPIREAT l 5000 -> :1
             BZPOPMIN l 0 -> -WRONGTYPE Operation against a key holding the wrong kind of value
             BLPOP l 0 -> *3|:5000|:5|*2|$1|l|$1|a
             PutBack expiring l 5000 5 lpush a -> :1
             BLMPOP 0 1 l LEFT -> *3|:5000|:7|*2|$1|l|*1|$1|a
             PutBack expiring l 5000 7 zadd NX 1 m -> :1
             BZPOPMIN l 0 -> *3|:5000|:9|*3|$1|l|$1|m|$1|1
             PutBack expiring l 900 9 zadd NX 1 m -> :1
             BZPOPMIN l 0 -> *-1",
        );
    }

    /// Pops the first of two elements, applies the lines of `between`, and puts the element back.
    fn check_expiry_after(between: &str, length: usize, expiry: i64) {
        check_expiry_at(level::NEWEST, between, length, expiry);
    }

    fn check_expiry_at(level: u16, between: &str, length: usize, expiry: i64) {
        let script = format!(
            "RPUSH l a b -> :2
             PEXPIREAT l 5000 -> :1
             BLPOP l 0 -> *3|:5000|:3|*2|$1|l|$1|a
             {between}
             PutBack expiring l 5000 3 lpush a -> :{length}
             PEXPIRETIME l -> :{expiry}"
        );
        check(level, &script);
    }

    #[test]
    fn a_key_that_was_filled_again_keeps_its_own_expiry() {
        check_expiry_after("LPOP l -> $1|b\nRPUSH l c -> :1", 2, -1);
    }

    #[test]
    fn a_key_that_others_have_emptied_gets_its_expiry_back() {
        check_expiry_after("LPOP l -> $1|b\nRPUSH l c -> :1\nLTRIM l 1 0 -> +OK", 1, 5000);
        check_expiry_after("BLPOP l 0 -> *3|:5000|:4|*2|$1|l|$1|b", 1, 5000);
    }

    #[test]
    fn an_expiry_that_has_changed_since_the_pop_is_not_restored() {
        for between in [
            "PERSIST l -> :1\nLPOP l -> $1|b",
            "PEXPIREAT l 9000 -> :1\nBLPOP l 0 -> *3|:9000|:5|*2|$1|l|$1|b",
            "RENAME l {l}2 -> +OK",
        ] {
            check_expiry_after(between, 1, -1);
        }
    }

    #[test]
    fn a_deleted_key_stays_deleted_from_level_10_on() {
        for between in [
            "SORT l ALPHA STORE l -> :1\nLPOP l -> $1|b",
            "ZUNIONSTORE l 1 {l}none -> :0",
            "DEL l -> :1",
            "PEXPIREAT l 1 -> :1",
            "FLUSHDB -> +OK",
            "LPOP l -> $1|b\nDEL l -> :0",
            "LPOP l -> $1|b\nFLUSHALL -> +OK",
        ] {
            check_expiry_after(between, 0, -2);
        }
        check_expiry_after("DEL l -> :1\nRPUSH l c -> :1", 0, -1);
        check_expiry_at(9, "DEL l -> :1", 1, -1);
    }

    #[test]
    fn only_a_deletion_after_the_pop_counts() {
        let mut machine = PartitionMachine::new(0, 16383);
        let mut apply = |index, bodies: &[Vec<u8>]| {
            let (mut entry, mut last) = (EntryBuilder::default(), String::new());
            for body in bodies {
                entry.push(&Op { kind: OpKind::Command, database: 0, session: 0, seq: 0, acked: 0, body });
            }
            let applied = machine.apply(index, &entry.finish(level::NEWEST, 1000, index), |_, status| {
                let Status::Done(reply) = status else { panic!("{status:?}") };
                last = shown(reply);
            });
            applied.map(|()| last).unwrap()
        };
        let put_back = |index| [encode(Command::PutBack, &["expiring", "l", "0", index, "lpush", "a"])];
        apply(1, &["RPUSH l a", "BLPOP l 0", "DEL l"].map(command));
        assert_eq!(apply(2, &put_back("1")), ":0");
        apply(3, &["DEL l", "RPUSH l a", "BLPOP l 0"].map(command));
        assert_eq!(apply(4, &put_back("1")), ":0");
        assert_eq!(apply(5, &put_back("3")), ":1");
        assert_eq!(apply(6, &[command("PTTL l")]), ":-1");
    }

    #[test]
    fn the_expiry_waits_for_its_level() {
        let script = format!(
            "RPUSH l a -> :1
             PEXPIREAT l 5000 -> :1
             BLPOP l 0 -> *2|$1|l|$1|a
             PutBack expiring l 5000 3 lpush a -> -{MALFORMED}"
        );
        check(7, &script);
    }

    #[test]
    fn a_put_back_and_a_pop_in_slices_keep_the_expiry() {
        let members: String = (0..2000).map(|n| format!(" {n} {n}")).collect();
        let args = format!("expiring z 5000 3 zadd NX{members}");
        let [(sliced, stops), (whole, _)] = [8, usize::MAX].map(|steps| {
            let mut machine = PartitionMachine::new(0, 16383);
            for (index, line) in (1..).zip(["ZADD z 0 0", "PEXPIREAT z 5000", "BZPOPMIN z 0"]) {
                machine.apply_whole(index, 1000, steps, OpKind::Command, &command(line));
            }
            let put_back = encode(Command::PutBack, &args.split(' ').collect::<Vec<_>>());
            let (_, push_stops) = machine.apply_whole(4, 1000, steps, OpKind::Command, &put_back);
            let (reply, pop_stops) =
                machine.apply_whole(5, 1000, steps, OpKind::Command, &command("BZMPOP 0 1 z MIN COUNT 1999"));
            (reply, push_stops.min(pop_stops))
        });
        assert!(stops > 0 && sliced == whole && whole.starts_with(b"*3\r\n:5000\r\n:5\r\n*2\r\n"));
    }
}
