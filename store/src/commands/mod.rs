//! Command execution: one file per family. Each function checks its arguments, acts and writes one reply; one that
//! returns an error has written nothing and changed nothing but for removing expired keys that it touched.

mod bitfield;
mod bits;
mod blocking;
mod dump;
mod element_scan;
mod elements;
mod expire;
mod field_expiry;
mod float;
mod geo;
mod hashes;
mod hyperloglog;
mod introspect;
mod keys;
mod lcs;
mod list_moves;
mod list_search;
mod lists;
mod random;
mod ranges;
mod scan;
mod server;
mod set;
mod set_algebra;
mod sets;
mod sort;
mod sorted_algebra;
mod sorted_ranges;
mod sorted_sets;
pub(crate) mod streams;
mod strings;

use ringfort_resp::{Command, ReplyWriter};

pub(crate) use bitfield::Accesses as BitAccesses;
pub(crate) use bits::{BitError, parse_bit_offset};
pub(crate) use dump::{open_payload, open_stream};
pub(crate) use geo::{GeoError, Query as GeoQuery};
pub(crate) use keys::CopyOptions;
pub(crate) use sort::Query as SortQuery;
pub(crate) use sorted_ranges::Query as RangeQuery;

use crate::{ApplyContext, Store, error::CommandError, keyspace::Reader, long::Begun};

type Done = Result<(), CommandError>;

/// Whether the command is served by [`read`].
pub(crate) fn is_read(command: Command) -> bool {
    // Of XGROUP only the subcommands say that they write.
    !command.spec().is_write && command != Command::XGroup
}

/// Whether a read of a key counts as a use of it, for eviction. As in Redis, questions about a key do not.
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
) -> Begun {
    let now_ms = ctx.log_time_ms;
    let done = match command {
        Command::Set => set::set(store, now_ms, args, reply),
        Command::SetNx => set::setnx(store, now_ms, args, reply),
        Command::SetEx => set::setex(store, now_ms, args, reply),
        Command::PSetEx => set::psetex(store, now_ms, args, reply),
        Command::GetSet => set::getset(store, now_ms, args, reply),
        Command::GetDel => set::getdel(store, now_ms, args, reply),
        Command::GetEx => set::getex(store, now_ms, args, reply),
        Command::DelIfEq => set::delifeq(store, now_ms, args, reply),
        Command::MSet => strings::mset(store, args, reply),
        Command::MSetNx => strings::msetnx(store, now_ms, args, reply),
        Command::Incr => strings::incr(store, now_ms, args, reply),
        Command::IncrBy => strings::incrby(store, now_ms, args, reply),
        Command::Decr => strings::decr(store, now_ms, args, reply),
        Command::DecrBy => strings::decrby(store, now_ms, args, reply),
        Command::IncrByFloat => float::incrbyfloat(store, now_ms, args, reply),
        Command::SetRange => ranges::setrange(store, now_ms, args, reply),
        Command::Append => strings::append(store, now_ms, args, reply),
        Command::Del | Command::Unlink => keys::del(store, now_ms, args, reply),
        Command::Rename => keys::rename(store, now_ms, args, reply),
        Command::RenameNx => keys::renamenx(store, now_ms, args, reply),
        Command::Copy => keys::copy(store, now_ms, args, reply),
        Command::Move => keys::move_key(store, now_ms, args, reply),
        Command::Expire => expire::expire(store, now_ms, args, reply),
        Command::PExpire => expire::pexpire(store, now_ms, args, reply),
        Command::ExpireAt => expire::expireat(store, now_ms, args, reply),
        Command::PExpireAt => expire::pexpireat(store, now_ms, args, reply),
        Command::Persist => expire::persist(store, now_ms, args, reply),
        Command::FlushAll | Command::FlushDb => server::flush(store, command, args, reply),
        Command::SwapDb => server::swapdb(store, args, reply),
        Command::HSetNx => hashes::hsetnx(store, args, reply),
        Command::HIncrBy => hashes::hincrby(store, args, reply),
        Command::HIncrByFloat => hashes::hincrbyfloat(store, args, reply),
        Command::SMove => sets::smove(store, now_ms, args, reply),
        Command::LSet => lists::lset(store, args, reply),
        Command::LTrim => lists::ltrim(store, args, reply),
        Command::LMove | Command::RPopLPush => list_moves::lmove(store, now_ms, args, reply),
        _ => return begin(store, ctx, command, args, reply),
    };
    done.map(|()| None)
}

/// The same for those that may take long.
#[inline(never)]
fn begin(
    store: &mut Store,
    ctx: &ApplyContext,
    command: Command,
    args: &[&[u8]],
    reply: &mut ReplyWriter<'_>,
) -> Begun {
    let now_ms = ctx.log_time_ms;
    match command {
        Command::HSet | Command::HMSet => hashes::hset(store, command, args, reply),
        Command::HDel => hashes::hdel(store, args, reply),
        Command::HExpire
        | Command::HPExpire
        | Command::HExpireAt
        | Command::HPExpireAt
        | Command::HPersist
        | Command::HGetEx
        | Command::HGetDel
        | Command::HSetEx => field_expiry::write(store, command, args, reply),
        Command::SAdd => sets::sadd(store, args, reply),
        Command::SRem => sets::srem(store, args, reply),
        Command::SPop => sets::spop(store, ctx.seed, args, reply),
        Command::SInterStore | Command::SUnionStore | Command::SDiffStore => {
            set_algebra::write(store, command, args, reply)
        }
        Command::LPush | Command::RPush | Command::LPushX | Command::RPushX => {
            lists::push(store, command, args, reply)
        }
        Command::LPop | Command::RPop => lists::pop(store, command, args, reply),
        Command::LInsert => list_search::linsert(store, args, reply),
        Command::LRem => list_search::lrem(store, args, reply),
        Command::LMPop => list_moves::lmpop(store, now_ms, args, reply),
        Command::ZAdd | Command::ZIncrBy => sorted_sets::zadd(store, command, args, reply),
        Command::ZRem => sorted_sets::zrem(store, args, reply),
        Command::ZPopMin | Command::ZPopMax => sorted_sets::pop(store, command, args, reply),
        Command::ZMPop => sorted_sets::zmpop(store, now_ms, args, reply),
        Command::ZRangeStore => sorted_ranges::zrangestore(store, args, reply),
        Command::ZRemRangeByRank | Command::ZRemRangeByScore | Command::ZRemRangeByLex => {
            sorted_ranges::zremrange(store, now_ms, command, args, reply)
        }
        Command::ZUnionStore | Command::ZInterStore | Command::ZDiffStore => {
            sorted_algebra::write(store, command, args, reply)
        }
        Command::BLPop
        | Command::BRPop
        | Command::BLMove
        | Command::BRPopLPush
        | Command::BLMPop
        | Command::BZPopMin
        | Command::BZPopMax
        | Command::BZMPop => blocking::pop(store, now_ms, command, args, reply),
        Command::SetBit => bits::setbit(store, args, reply).map(|()| None),
        Command::BitField => bitfield::bitfield(store, now_ms, args, reply).map(|()| None),
        Command::BitOp => bits::bitop(store, now_ms, args, reply),
        Command::PfAdd => hyperloglog::pfadd(store, args, reply),
        Command::PfMerge => hyperloglog::pfmerge(store, args, reply),
        Command::GeoAdd => geo::geoadd(store, args, reply),
        Command::GeoSearchStore | Command::GeoRadius | Command::GeoRadiusByMember => {
            geo::search_and_store(store, now_ms, command, args, reply)
        }
        Command::XAdd
        | Command::XTrim
        | Command::XDel
        | Command::XSetId
        | Command::XGroup
        | Command::XReadGroup
        | Command::XAck
        | Command::XClaim
        | Command::XAutoClaim => streams::write(store, command, args, reply),
        Command::Sort => sort::sort(store, args, reply),
        Command::Restore => dump::restore(store, now_ms, args, reply),
        _ => Err(CommandError::NotServed),
    }
}

/// Executes a command that changes nothing. Writes no reply when the reader met keys past their expiry.
pub(crate) fn read(
    reader: &mut Reader<'_>,
    command: Command,
    args: &[&[u8]],
    reply: &mut ReplyWriter<'_>,
) -> Done {
    match command {
        Command::Get => strings::get(reader, args, reply),
        Command::MGet => strings::mget(reader, args, reply),
        Command::StrLen => ranges::strlen(reader, args, reply),
        Command::GetRange | Command::SubStr => ranges::getrange(reader, args, reply),
        Command::Lcs => lcs::lcs(reader, args, reply),
        Command::Exists | Command::Touch => keys::exists(reader, args, reply),
        Command::Type => keys::type_of(reader, args, reply),
        Command::Ttl => expire::ttl(reader, args, reply),
        Command::PTtl => expire::pttl(reader, args, reply),
        Command::ExpireTime => expire::expiretime(reader, args, reply),
        Command::PExpireTime => expire::pexpiretime(reader, args, reply),
        Command::Object => introspect::object(reader, args, reply),
        Command::Memory => introspect::memory(reader, args, reply),
        Command::DbSize => server::dbsize(reader, args, reply),
        Command::Keyspace => server::keyspace(reader, reply),
        Command::Scan => scan::scan(reader, args, reply),
        Command::Keys => scan::keys(reader, args, reply),
        Command::RandomKey => scan::random_key(reader, args, reply),
        Command::SlotCount => scan::slot_count(reader, args, reply),
        Command::SlotKeys => scan::slot_keys(reader, args, reply),
        Command::HGet | Command::HMGet | Command::HLen | Command::HStrLen | Command::HExists => {
            hashes::read(reader, command, args, reply)
        }
        Command::HGetAll | Command::HKeys | Command::HVals => hashes::read_all(reader, command, args, reply),
        Command::HRandField => hashes::hrandfield(reader, args, reply),
        Command::HTtl | Command::HPTtl | Command::HExpireTime | Command::HPExpireTime => {
            field_expiry::read(reader, command, args, reply)
        }
        Command::SIsMember | Command::SMIsMember | Command::SCard => sets::read(reader, command, args, reply),
        Command::SMembers => sets::smembers(reader, args, reply),
        Command::SRandMember => sets::srandmember(reader, args, reply),
        Command::SInter | Command::SUnion | Command::SDiff => set_algebra::read(reader, command, args, reply),
        Command::SInterCard => set_algebra::sintercard(reader, args, reply),
        Command::LLen | Command::LIndex => lists::read(reader, command, args, reply),
        Command::LRange => lists::lrange(reader, args, reply),
        Command::LPos => list_search::lpos(reader, args, reply),
        Command::ZCard | Command::ZScore | Command::ZMScore | Command::ZRank | Command::ZRevRank => {
            sorted_sets::read(reader, command, args, reply)
        }
        Command::ZRandMember => sorted_sets::zrandmember(reader, args, reply),
        Command::ZRange
        | Command::ZRevRange
        | Command::ZRangeByScore
        | Command::ZRevRangeByScore
        | Command::ZRangeByLex
        | Command::ZRevRangeByLex => sorted_ranges::zrange(reader, command, args, reply),
        Command::ZCount | Command::ZLexCount => sorted_ranges::zcount(reader, command, args, reply),
        Command::ZUnion | Command::ZInter | Command::ZDiff | Command::ZInterCard => {
            sorted_algebra::read(reader, command, args, reply)
        }
        Command::GetBit => bits::getbit(reader, args, reply),
        Command::BitCount => bits::bitcount(reader, args, reply),
        Command::BitPos => bits::bitpos(reader, args, reply),
        Command::BitFieldRo => bitfield::bitfield_ro(reader, args, reply),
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
        | Command::XInfo => streams::read(reader, command, args, reply),
        Command::SortRo => sort::sort_ro(reader, args, reply),
        Command::Dump => dump::dump(reader, args, reply),
        Command::HScan | Command::SScan | Command::ZScan => element_scan::scan(reader, command, args, reply),
        _ => Err(CommandError::NotServed),
    }
}

/// Whether an argument is the option `name`, in any case. As in Redis, which compares C strings, a zero byte ends it.
fn is_option(arg: &[u8], name: &str) -> bool {
    // Only the beginning is looked at: the argument may have megabytes, and is compared with many names.
    arg.split_at_checked(name.len()).is_some_and(|(start, rest)| {
        rest.first().is_none_or(|byte| *byte == 0) && start.eq_ignore_ascii_case(name.as_bytes())
    })
}

/// The argument up to its first zero byte.
fn c_str(arg: &[u8]) -> &[u8] {
    arg.split(|byte| *byte == 0).next().unwrap_or_default()
}

#[cfg(test)]
pub(super) mod testing {
    //! A store and a clock, driven by lines of text.

    use ringfort_resp::{Command, Protocol, ReplyWriter};
    use ringfort_ring::SLOTS;

    use crate::{ApplyContext, ExpiredKey, Store};

    /// The log time at which every test begins.
    pub(crate) const START_MS: u64 = 1_700_000_000_000;

    /// What every test passes but for the time.
    pub(crate) const CONTEXT: ApplyContext = ApplyContext { log_time_ms: START_MS, seed: 0 };

    /// Applies a command without the checks of [`Session::run`], which would take long with many keys or elements.
    pub(crate) fn apply(store: &mut Store, command: Command, args: &[&[u8]]) {
        store.apply(&CONTEXT, command, args, &mut ReplyWriter::new(&mut Vec::new(), Protocol::Resp2));
    }

    /// A store of all slots at a log time.
    pub(crate) struct Session {
        pub(crate) store: Store,
        pub(crate) now_ms: u64,
        /// Of the last operation.
        pub(crate) seed: u64,
        pub(crate) protocol: Protocol,
    }

    impl Session {
        pub(crate) fn new() -> Self {
            Self { store: Store::new(0, SLOTS - 1), now_ms: START_MS, seed: 0, protocol: Protocol::Resp2 }
        }

        /// One of the slot of `{t}` alone, which is quick to check.
        pub(crate) fn of_tag() -> Self {
            let slot = ringfort_ring::slot_of(b"{t}").0;
            Self { store: Store::new(slot, slot), ..Self::new() }
        }

        /// Applies one line (words divided by one space); the reply without its last line break, others as `|`.
        pub(crate) fn run(&mut self, line: &str) -> String {
            if let Some(database) = line.strip_prefix("SELECT ") {
                self.store.select(database.parse().unwrap());
                return "+OK".into();
            }
            let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            let reply = self.run_args(command(line), &words[1..]);
            String::from_utf8(reply).unwrap().trim_end().replace("\r\n", "|")
        }

        pub(crate) fn run_args(&mut self, command: Command, args: &[&[u8]]) -> Vec<u8> {
            let mut out = Vec::new();
            self.seed += 1;
            let ctx = ApplyContext { log_time_ms: self.now_ms, seed: self.seed };
            self.store.apply(&ctx, command, args, &mut ReplyWriter::new(&mut out, self.protocol));
            self.store.check_invariants();
            out
        }

        /// Reads with one line.
        pub(crate) fn read(&self, line: &str) -> (String, Vec<ExpiredKey>) {
            let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            let (mut out, mut expired) = (Vec::new(), Vec::new());
            let mut reply = ReplyWriter::new(&mut out, Protocol::Resp2);
            self.store.read(self.now_ms, command(line), &words[1..], &mut reply, &mut expired);
            (String::from_utf8(out).unwrap().trim_end().replace("\r\n", "|"), expired)
        }

        /// Applies each line of a script `command -> reply` and compares.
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
