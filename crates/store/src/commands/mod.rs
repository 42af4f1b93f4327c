//! Executes Redis commands on a store, with one module per command group.
//!
//! Each command function checks its arguments, acts, and writes one reply. Its doc comment gives the syntax and, after
//! a colon, the reply. Work that grows with a collection is counted in *steps* and can pause; see [`crate::task`].
//!
//! # Invariants
//! - A function that returns an error has written no reply and changed nothing, except for removing expired keys that
//!   it touched.
//! - A read that meets an expired key records it in `reader.expired` and writes no reply, so that the key can be
//!   removed first. That is why reads check `reader.expired` before they reply.

mod bitmap;
mod blocking;
pub(crate) mod bloom;
mod collection;
mod databases;
mod generic;
mod geo;
mod hash;
mod hyperloglog;
pub(crate) mod json;
mod list;
mod lock;
mod server;
mod set;
pub(crate) mod stream;
mod string;
mod zset;

use ringfort_resp::{Command, ReplyWriter};

pub(crate) use bitmap::bitfield::Accesses as BitAccesses;
pub(crate) use bitmap::{BitError, parse_bit_offset};
pub(crate) use generic::CopyOptions;
pub(crate) use generic::dump::modules::estimated_len;
pub use generic::dump::modules::restored_len;
pub(crate) use generic::dump::{Encoding, open_payload, open_stream, payload_of, serialize};
pub(crate) use generic::sort::Query as SortQuery;
pub(crate) use geo::{GeoError, Query as GeoQuery};
pub(crate) use hash::field_expiry::named_fields;
pub(crate) use string::StringError;
pub(crate) use zset::ranges::Query as RangeQuery;

use crate::{ApplyContext, Store, copied_keys, error::CommandError, keyspace::Reader, task::Started};

/// The outcome of a command that cannot become a task. `Ok` means that it has finished.
type Done = Result<(), CommandError>;

/// Checks one element of a write that has many, such as a pair of MSET, as far as that needs no key.
///
/// # Errors
/// The text of the error with which the whole command fails.
pub fn check_element(command: Command, element: &[&[u8]]) -> Result<(), String> {
    use Command as C;
    let error = match (command, element) {
        (C::MSet, [key, _]) if key.len() > crate::KEY_BYTES_MAX => {
            Some(CommandError::KeyTooLong(crate::KEY_BYTES_MAX))
        }
        (C::ZAdd, [score, _]) => {
            crate::types::score::parse(score).is_none().then_some(CommandError::NotFloat)
        }
        (C::GeoAdd, [longitude, latitude, _]) => geo::parse_point(longitude, latitude).err(),
        (C::XDel | C::XDelEx | C::XAck | C::XAckDel | C::XNack, [id]) => {
            stream::ids::exact(id).err().map(Into::into)
        }
        _ => None,
    };
    error.map_or(Ok(()), |error| Err(error.to_string()))
}

/// Whether the command is served by [`read`].
pub(crate) fn is_read(command: Command) -> bool {
    // The command table marks only the subcommands of XGROUP as writes, not XGROUP itself.
    !command.spec().is_write && command != Command::XGroup
}

/// Whether a read counts as an access to its key, for eviction. As in Redis, reading only a key's metadata does not.
pub(crate) fn is_use(command: Command) -> bool {
    !matches!(
        command,
        Command::Exists
            | Command::Type
            | Command::Ttl
            | Command::PTtl
            | Command::ExpireTime
            | Command::PExpireTime
            | Command::Object
            | Command::Memory
    )
}

/// Executes a command that may change the keyspace.
pub(crate) fn write(
    store: &mut Store,
    ctx: &ApplyContext,
    command: Command,
    args: &[&[u8]],
    reply: &mut ReplyWriter<'_>,
) -> Started {
    let now_ms = store.expiry_time_ms();
    let done = match command {
        Command::Set => string::set::set(store, now_ms, args, reply),
        Command::SetNx => string::set::setnx(store, now_ms, args, reply),
        Command::SetEx => string::set::setex(store, now_ms, args, reply),
        Command::PSetEx => string::set::psetex(store, now_ms, args, reply),
        Command::GetSet => string::set::getset(store, now_ms, args, reply),
        Command::GetDel => string::set::getdel(store, now_ms, args, reply),
        Command::GetEx => string::set::getex(store, now_ms, args, reply),
        Command::DelIfEq => string::set::delifeq(store, now_ms, args, reply),
        Command::MSet => string::mset(store, args, reply),
        Command::MSetNx => string::msetnx(store, now_ms, args, reply),
        Command::Incr => string::incr(store, now_ms, args, reply),
        Command::IncrBy => string::incrby(store, now_ms, args, reply),
        Command::Decr => string::decr(store, now_ms, args, reply),
        Command::DecrBy => string::decrby(store, now_ms, args, reply),
        Command::IncrByFloat => string::float::incrbyfloat(store, now_ms, args, reply),
        Command::SetRange => string::ranges::setrange(store, now_ms, args, reply),
        Command::Append => string::append(store, now_ms, args, reply),
        Command::Del | Command::Unlink => generic::del(store, now_ms, args, reply),
        Command::Rename => generic::rename(store, now_ms, args, reply),
        Command::RenameNx => generic::renamenx(store, now_ms, args, reply),
        Command::Copy => generic::copy(store, now_ms, args, reply),
        Command::Move => generic::move_key(store, now_ms, args, reply),
        Command::Expire => generic::expire::expire(store, now_ms, args, reply),
        Command::PExpire => generic::expire::pexpire(store, now_ms, args, reply),
        Command::ExpireAt => generic::expire::expireat(store, now_ms, args, reply),
        Command::PExpireAt => generic::expire::pexpireat(store, now_ms, args, reply),
        Command::Persist => generic::expire::persist(store, now_ms, args, reply),
        Command::FlushAll | Command::FlushDb => server::flush(store, command, args, reply),
        Command::SwapDb => server::swapdb(store, args, reply),
        Command::HSetNx => hash::hsetnx(store, args, reply),
        Command::HIncrBy => hash::hincrby(store, args, reply),
        Command::HIncrByFloat => hash::hincrbyfloat(store, args, reply),
        Command::SMove => set::smove(store, now_ms, args, reply),
        Command::LSet => list::lset(store, args, reply),
        Command::LTrim => list::ltrim(store, args, reply),
        Command::LMove | Command::RPopLPush => list::moves::lmove(store, now_ms, args, reply),
        _ => return begin(store, ctx, command, args, reply),
    };
    done.map(|()| None)
}

/// Starts a write that [`write()`] does not handle itself. Most of these can take long, and may return a task.
#[inline(never)]
fn begin(
    store: &mut Store,
    ctx: &ApplyContext,
    command: Command,
    args: &[&[u8]],
    reply: &mut ReplyWriter<'_>,
) -> Started {
    let now_ms = store.expiry_time_ms();
    match command {
        Command::HSet | Command::HMSet => hash::hset(store, command, args, reply),
        Command::HDel => hash::hdel(store, args, reply),
        Command::HExpire
        | Command::HPExpire
        | Command::HExpireAt
        | Command::HPExpireAt
        | Command::HPersist
        | Command::HGetEx
        | Command::HGetDel
        | Command::HSetEx => hash::field_expiry::write(store, command, args, reply),
        Command::SAdd => set::sadd(store, args, reply),
        Command::SRem => set::srem(store, args, reply),
        Command::SPop => set::spop(store, ctx.seed, args, reply),
        Command::SInterStore | Command::SUnionStore | Command::SDiffStore => {
            set::algebra::write(store, command, args, reply)
        }
        Command::LPush | Command::RPush | Command::LPushX | Command::RPushX => {
            list::push(store, command, args, reply)
        }
        Command::LPop | Command::RPop => list::pop(store, command, args, reply),
        Command::LInsert => list::search::linsert(store, args, reply),
        Command::LRem => list::search::lrem(store, args, reply),
        Command::LMPop => list::moves::lmpop(store, now_ms, args, reply),
        Command::ZAdd | Command::ZIncrBy => zset::zadd(store, command, args, reply),
        Command::ZRem => zset::zrem(store, args, reply),
        Command::ZPopMin | Command::ZPopMax => zset::pop(store, command, args, reply),
        Command::ZMPop => zset::zmpop(store, now_ms, args, reply),
        Command::ZRangeStore => zset::ranges::zrangestore(store, args, reply),
        Command::ZRemRangeByRank | Command::ZRemRangeByScore | Command::ZRemRangeByLex => {
            zset::ranges::zremrange(store, now_ms, command, args, reply)
        }
        Command::ZUnionStore | Command::ZInterStore | Command::ZDiffStore => {
            zset::algebra::write(store, command, args, reply)
        }
        Command::DelEx => string::comparison::delex(store, now_ms, args, reply).map(|()| None),
        Command::IncrEx => string::bounded::increx(store, now_ms, args, reply).map(|()| None),
        Command::MSetEx => string::set::msetex(store, now_ms, args, reply).map(|()| None),
        Command::BLPop
        | Command::BRPop
        | Command::BLMove
        | Command::BRPopLPush
        | Command::BLMPop
        | Command::BZPopMin
        | Command::BZPopMax
        | Command::BZMPop => blocking::pop(store, now_ms, command, args, reply),
        Command::SetBit => bitmap::setbit(store, args, reply).map(|()| None),
        Command::BitField => bitmap::bitfield::bitfield(store, now_ms, args, reply).map(|()| None),
        Command::BitOp => bitmap::bitop(store, now_ms, args, reply),
        Command::PfAdd => hyperloglog::pfadd(store, args, reply),
        Command::PfMerge => hyperloglog::pfmerge(store, args, reply),
        Command::GeoAdd => geo::geoadd(store, args, reply),
        Command::GeoSearchStore | Command::GeoRadius | Command::GeoRadiusByMember => {
            geo::search_and_store(store, now_ms, command, args, reply)
        }
        Command::XAdd
        | Command::XTrim
        | Command::XDel
        | Command::XDelEx
        | Command::XAckDel
        | Command::XNack
        | Command::XSetId
        | Command::XGroup
        | Command::XReadGroup
        | Command::XAck
        | Command::XClaim
        | Command::XAutoClaim => stream::write(store, command, args, reply),
        Command::Sort => generic::sort::sort(store, args, reply),
        Command::LockAcquire => Err(CommandError::NestedAcquire),
        Command::LockRenew => lock::renew(store, now_ms, args, reply).map(|()| None),
        Command::LockRelease => lock::release(store, now_ms, args, reply).map(|()| None),
        Command::SortStore => generic::sort::sort_store(store, args, reply),
        Command::ExpireDue => crate::keyspace::moment::expire_due(store, args, reply),
        Command::ImportPlace => crate::keyspace::import_places::execute(store, args, reply).map(|()| None),
        Command::Put => copied_keys::put(store, args, reply),
        Command::Restore => generic::dump::restore(store, now_ms, args, reply),
        _ if command.is_json() => {
            store.check_growth(command, args).and_then(|()| json::write(store, command, args, reply))
        }
        _ if command.is_bloom() => {
            store.check_growth(command, args).and_then(|()| bloom::write(store, command, args, reply))
        }
        _ => Err(CommandError::NotServed),
    }
}

/// Executes a read-only command. Writes no reply if the reader met expired keys.
pub(crate) fn read(
    reader: &mut Reader<'_>,
    command: Command,
    args: &[&[u8]],
    reply: &mut ReplyWriter<'_>,
) -> Done {
    match command {
        Command::Get => string::get(reader, args, reply),
        Command::MGet => string::mget(reader, args, reply),
        Command::StrLen => string::ranges::strlen(reader, args, reply),
        Command::GetRange | Command::SubStr => string::ranges::getrange(reader, args, reply),
        Command::Digest => string::comparison::digest(reader, args, reply),
        Command::Lcs => string::lcs::lcs(reader, args, reply),
        Command::Exists | Command::Touch => generic::exists(reader, args, reply),
        Command::Type => generic::type_of(reader, args, reply),
        Command::Ttl => generic::expire::ttl(reader, args, reply),
        Command::PTtl => generic::expire::pttl(reader, args, reply),
        Command::ExpireTime => generic::expire::expiretime(reader, args, reply),
        Command::PExpireTime => generic::expire::pexpiretime(reader, args, reply),
        Command::Object => generic::introspect::object(reader, args, reply),
        Command::Memory => generic::introspect::memory(reader, args, reply),
        Command::DbSize => server::dbsize(reader, args, reply),
        Command::Keyspace => server::keyspace(reader, reply),
        Command::Scan => generic::scan::scan(reader, args, reply),
        Command::Keys => generic::scan::keys(reader, args, reply),
        Command::RandomKey => generic::random_key::random_key(reader, args, reply),
        Command::SlotCount => generic::scan::slot_count(reader, args, reply),
        Command::SlotKeys => generic::scan::slot_keys(reader, args, reply),
        Command::HGet | Command::HMGet | Command::HLen | Command::HStrLen | Command::HExists => {
            hash::read(reader, command, args, reply)
        }
        Command::HGetAll | Command::HKeys | Command::HVals => hash::read_all(reader, command, args, reply),
        Command::HRandField => hash::hrandfield(reader, args, reply),
        Command::HTtl | Command::HPTtl | Command::HExpireTime | Command::HPExpireTime => {
            hash::field_expiry::read(reader, command, args, reply)
        }
        Command::SIsMember | Command::SMIsMember | Command::SCard => set::read(reader, command, args, reply),
        Command::SMembers => set::smembers(reader, args, reply),
        Command::SRandMember => set::srandmember(reader, args, reply),
        Command::SInter | Command::SUnion | Command::SDiff => {
            set::algebra::read(reader, command, args, reply)
        }
        Command::SInterCard => set::algebra::sintercard(reader, args, reply),
        Command::LLen | Command::LIndex => list::read(reader, command, args, reply),
        Command::LRange => list::lrange(reader, args, reply),
        Command::LPos => list::search::lpos(reader, args, reply),
        Command::ZCard | Command::ZScore | Command::ZMScore | Command::ZRank | Command::ZRevRank => {
            zset::read(reader, command, args, reply)
        }
        Command::ZRandMember => zset::zrandmember(reader, args, reply),
        Command::ZRange
        | Command::ZRevRange
        | Command::ZRangeByScore
        | Command::ZRevRangeByScore
        | Command::ZRangeByLex
        | Command::ZRevRangeByLex => zset::ranges::zrange(reader, command, args, reply),
        Command::ZCount | Command::ZLexCount => zset::ranges::zcount(reader, command, args, reply),
        Command::ZUnion | Command::ZInter | Command::ZDiff | Command::ZInterCard => {
            zset::algebra::read(reader, command, args, reply)
        }
        Command::GetBit => bitmap::getbit(reader, args, reply),
        Command::BitCount => bitmap::bitcount(reader, args, reply),
        Command::BitPos => bitmap::bitpos(reader, args, reply),
        Command::BitFieldRo => bitmap::bitfield::bitfield_ro(reader, args, reply),
        Command::PfCount => hyperloglog::pfcount(reader, args, reply),
        Command::GeoPos | Command::GeoHash => geo::locate(reader, command, args, reply),
        Command::GeoDist => geo::geodist(reader, args, reply),
        Command::GeoSearch | Command::GeoRadiusRo | Command::GeoRadiusByMemberRo => {
            geo::search(reader, command, args, reply)
        }
        Command::XLen
        | Command::XRange
        | Command::XRevRange
        | Command::XRead
        | Command::XPending
        | Command::XInfo => stream::read(reader, command, args, reply),
        Command::SortRo => generic::sort::sort_ro(reader, args, reply),
        Command::LockInfo => lock::info(reader, args, reply),
        Command::LockFence => lock::fence(reader, args, reply),
        Command::SortElements => generic::sort::sort_elements(reader, args, reply),
        Command::Export => copied_keys::export(reader, args, reply),
        Command::Dump => generic::dump::dump(reader, args, reply),
        Command::HScan | Command::SScan | Command::ZScan => {
            collection::scan::scan(reader, command, args, reply)
        }
        _ if command.is_json() => json::read(reader, command, args, reply),
        _ if command.is_bloom() => bloom::read(reader, command, args, reply),
        _ => Err(CommandError::NotServed),
    }
}

/// Whether an argument is the option `name`, ignoring case. As in Redis, which compares C strings, a zero byte ends the
/// argument.
fn is_option(arg: &[u8], name: &str) -> bool {
    // Check only the prefix: the argument may be megabytes long, and is compared with many names.
    arg.split_at_checked(name.len()).is_some_and(|(start, rest)| {
        rest.first().is_none_or(|byte| *byte == 0) && start.eq_ignore_ascii_case(name.as_bytes())
    })
}

/// Returns the argument up to its first zero byte, as Redis's C string functions see it.
fn c_str(arg: &[u8]) -> &[u8] {
    arg.split(|byte| *byte == 0).next().unwrap_or_default()
}

#[cfg(test)]
pub(super) mod testing {
    //! A test harness: a store and a clock, driven by command lines.

    use ringfort_resp::{Command, Protocol, ReplyWriter};
    use ringfort_ring::SLOTS;

    use crate::{ApplyContext, ExpiredKey, Store};

    /// The log time at which every test starts.
    pub(crate) const START_MS: u64 = 1_700_000_000_000;

    /// The apply context of tests that need no particular time or seed.
    pub(crate) const CONTEXT: ApplyContext = ApplyContext { log_time_ms: START_MS, seed: 0 };

    /// Applies a command without the checks of [`Session::run`], which would take long with many keys or elements.
    pub(crate) fn apply(store: &mut Store, command: Command, args: &[&[u8]]) {
        store.apply(&CONTEXT, command, args, &mut ReplyWriter::new(&mut Vec::new(), Protocol::Resp2));
    }

    impl Store {
        /// Executes a read in database 0 at once, as a leader does.
        pub(crate) fn read(
            &self,
            now_ms: u64,
            command: Command,
            args: &[&[u8]],
            reply: &mut ReplyWriter<'_>,
            expired: &mut Vec<ExpiredKey>,
        ) {
            let context = crate::ReadContext { now_ms, is_use: true, is_replica: false, steps: usize::MAX };
            if let (Some(value), _) = self.read_begin(0, &context, command, args, reply, expired) {
                reply.raw(&[value.as_ref(), b"\r\n"].concat());
            }
        }
    }

    /// A store under test, by default of all slots, with its current log time.
    pub(crate) struct Session {
        pub(crate) store: Store,
        pub(crate) now_ms: u64,
        /// Random seed of the last command. Incremented for each command.
        pub(crate) seed: u64,
        pub(crate) protocol: Protocol,
    }

    impl Session {
        pub(crate) fn new() -> Self {
            Self { store: Store::new(0, SLOTS - 1), now_ms: START_MS, seed: 0, protocol: Protocol::Resp2 }
        }

        /// Creates a session whose store has only the slot of `{t}`, so that checking its invariants is fast.
        pub(crate) fn of_tag() -> Self {
            let slot = ringfort_testing::slot_of(b"{t}").0;
            Self { store: Store::new(slot, slot), ..Self::new() }
        }

        /// Applies one command line, split at single spaces. Returns the reply with `|` for each line break but the
        /// last.
        pub(crate) fn run(&mut self, line: &str) -> String {
            if let Some(database) = line.strip_prefix("SELECT ") {
                self.store.select(database.parse().unwrap());
                return "+OK".into();
            }
            let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            let reply = self.run_args(command(line), &words[1..]);
            String::from_utf8(reply).unwrap().trim_end().replace("\r\n", "|")
        }

        /// Applies one of many commands that prepare a test. Only a long run checks the whole store after each of them.
        pub(crate) fn fill(&mut self, line: &str) {
            let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            self.run_unchecked(command(line), &words[1..]);
            if self.seed.is_multiple_of(ringfort_testing::short_or_long(25, 1)) {
                self.store.check_invariants();
            }
        }

        pub(crate) fn run_args(&mut self, command: Command, args: &[&[u8]]) -> Vec<u8> {
            let reply = self.run_unchecked(command, args);
            self.store.check_invariants();
            reply
        }

        fn run_unchecked(&mut self, command: Command, args: &[&[u8]]) -> Vec<u8> {
            let mut out = Vec::new();
            self.seed += 1;
            let ctx = ApplyContext { log_time_ms: self.now_ms, seed: self.seed };
            let reply = &mut ReplyWriter::new(&mut out, self.protocol);
            match command {
                Command::LockAcquire => self.store.acquire_lock(&ctx, args, reply),
                _ => self.store.apply(&ctx, command, args, reply),
            }
            out
        }

        /// Runs one command line as a read. Returns the reply, formatted as by `run`, and the expired keys that it met.
        pub(crate) fn read(&self, line: &str) -> (String, Vec<ExpiredKey>) {
            let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            let (mut out, mut expired) = (Vec::new(), Vec::new());
            let mut reply = ReplyWriter::new(&mut out, Protocol::Resp2);
            self.store.read(self.now_ms, command(line), &words[1..], &mut reply, &mut expired);
            (String::from_utf8(out).unwrap().trim_end().replace("\r\n", "|"), expired)
        }

        /// Applies each `command -> reply` line of a script, and asserts the reply.
        pub(crate) fn script(&mut self, script: &str) {
            for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
                let (command, reply) = line.split_once(" -> ").expect("a line is `command -> reply`");
                assert_eq!(self.run(command), reply, "{command}");
            }
        }
    }

    fn command(line: &str) -> Command {
        let name = line.split(' ').next().unwrap_or_default();
        ringfort_resp::commands::lookup(name.as_bytes()).expect("the command is in the table").command
    }
}
