//! Answers the plain reads of a silent partition as if their keys did not exist, under `lost_partitions = "empty"`.
//!
//! The partition may still return with its data. So no command misses whose caller would act on the absence of a key:
//! scripts, transactions and scans wait for the partition, or fail. A plain write gets an error at once, so that it holds up
//! no other command of its connection, but is still sent if the partition returns soon.

use super::Proxy;
use super::deferred_reads::command_of;
use ringfort_resp::{Command, ReplyWriter, Scope, error_reply};
use ringfort_ring::SLOTS;
use ringfort_session::{Answer, PARTITION_LOST};
use ringfort_store::{ReadContext, Store};
use ringfort_wire::request::CommandBody;
use std::cell::LazyCell;

/// Stands in for the key counts of a silent partition.
pub(super) const NOT_COUNTED: &[u8] =
    b"-CLUSTERDOWN A partition does not answer, so its keys cannot be counted\r\n";

impl Proxy {
    #[cold]
    pub(super) fn answer_misses(&mut self, unblocked: &mut Vec<u64>) {
        let empty = LazyCell::new(|| Store::new(0, SLOTS - 1));
        let misses = self.upstream.take_misses(|origin, body| {
            let (client, _) = command_of(origin, &self.gatherings)?;
            let session = &self.clients.get(client)?.session;
            // After WATCH, a false miss would let EXEC overwrite a value that its client has not seen.
            // A tracking client would cache the miss, and get no invalidation if the partition returns with the key.
            let may_miss = !session.is_watching() && !session.is_tracking() && session.import_mark() == 0;
            let body = CommandBody::decode(body).ok()?;
            let command = Command::from_u16(body.command)?;
            // INFO has a way on without the counts, and need not wait for its deadline.
            if command == Command::Keyspace {
                return Some(NOT_COUNTED.to_vec());
            }
            if is_plain_write(command) || body.is_batch() {
                return (session.import_mark() == 0).then(|| error_reply(PARTITION_LOST));
            }
            (may_miss && is_plain_read(command)).then(|| read(&empty, command, &body))
        });
        if !misses.is_empty() {
            self.shared.all().count_own_misses(empty.lookups().misses);
        }
        for (origin, reply) in misses {
            self.deliver(origin, Answer::Copied(&reply));
        }
        self.upstream.send(unblocked);
    }
}

/// The reply of an empty store, which also checks the arguments and counts the misses.
fn read(empty: &Store, command: Command, body: &CommandBody<'_>) -> Vec<u8> {
    let (args, mut reply) = (body.each_arg().collect::<Vec<_>>(), Vec::new());
    let context = ReadContext { now_ms: 0, is_use: false, is_replica: false, steps: usize::MAX };
    let mut writer = ReplyWriter::new(&mut reply, body.protocol);
    empty.read_begin(0, &context, command, &args, &mut writer, &mut Vec::new());
    reply
}

fn is_plain_write(command: Command) -> bool {
    let spec = command.spec();
    spec.is_write && matches!(spec.scope, Scope::Slot | Scope::Split) && !spec.is_blocking
}

/// The reads of Bloom filters are left out: their miss would claim that an item certainly does not exist.
#[rustfmt::skip]
fn is_plain_read(command: Command) -> bool {
    use Command as C;
    matches!(
        command,
        C::Exists | C::Touch | C::Type | C::Ttl | C::PTtl | C::ExpireTime | C::PExpireTime
            | C::Get | C::MGet | C::StrLen | C::GetRange | C::SubStr | C::GetBit | C::BitCount | C::PfCount
            | C::HGet | C::HMGet | C::HGetAll | C::HKeys | C::HVals | C::HLen | C::HExists | C::HStrLen | C::HRandField
            | C::LIndex | C::LLen | C::LRange | C::XLen | C::XRange | C::XRevRange
            | C::SCard | C::SIsMember | C::SMIsMember | C::SMembers | C::SRandMember
            | C::ZScore | C::ZMScore | C::ZRank | C::ZRevRank | C::ZCard | C::ZCount | C::ZLexCount | C::ZRandMember
            | C::ZRange | C::ZRangeByScore | C::ZRangeByLex | C::ZRevRange | C::ZRevRangeByScore | C::ZRevRangeByLex
            | C::GeoHash | C::GeoPos | C::GeoDist | C::GeoSearch | C::JsonGet | C::JsonMGet
    )
}
