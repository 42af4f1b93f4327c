//! Answers the plain reads of a silent partition as if their keys did not exist, under `lost_partitions = "empty"`.
//!
//! The partition may still return with its data. So no command misses whose caller would act on the absence of a key:
//! writes, scripts, transactions, scans and locks wait for the partition, or fail.

use super::Proxy;
use super::deferred_reads::command_of;
use ringfort_resp::{Command, ReplyWriter};
use ringfort_session::Answer;
use ringfort_wire::request::CommandBody;

impl Proxy {
    #[cold]
    pub(super) fn answer_misses(&mut self, unblocked: &mut Vec<u64>) {
        let misses = self.upstream.take_misses(|origin, body| {
            let (client, _) = command_of(origin, &self.gatherings)?;
            let session = &self.clients.get(client)?.session;
            // After WATCH, a false miss would let EXEC overwrite a value that its client has not seen.
            // A tracking client would cache the miss, and get no invalidation if the partition returns with the key.
            (!session.is_watching() && !session.is_tracking() && session.import_mark() == 0)
                .then(|| miss_reply(body))?
        });
        for (origin, reply) in misses {
            self.deliver(origin, Answer::Copied(&reply));
        }
        self.upstream.send(unblocked);
    }
}

/// The reply to an encoded command if its keys do not exist; `None` if it is not a plain read.
fn miss_reply(body: &[u8]) -> Option<Vec<u8>> {
    use Command as C;
    let body = CommandBody::decode(body).ok()?;
    let mut bytes = Vec::new();
    let mut reply = ReplyWriter::new(&mut bytes, body.protocol);
    let after_key = body.each_arg().count().checked_sub(1)?;
    let mut repeat = |count, element: fn(&mut ReplyWriter<'_>)| {
        reply.array(count);
        (0..count).for_each(|_| element(&mut reply));
    };
    match C::from_u16(body.command)? {
        C::MGet => repeat(after_key + 1, |reply| reply.null()),
        C::HMGet | C::ZMScore | C::GeoHash => repeat(after_key, |reply| reply.null()),
        C::GeoPos => repeat(after_key, |reply| reply.null_array()),
        C::SMIsMember => repeat(after_key, |reply| reply.integer(0)),
        C::Get | C::HGet | C::LIndex | C::ZScore | C::GeoDist => reply.null(),
        C::ZRank | C::ZRevRank if after_key == 1 => reply.null(),
        C::ZRank | C::ZRevRank => reply.null_array(),
        C::SRandMember | C::HRandField | C::ZRandMember if after_key == 0 => reply.null(),
        C::SRandMember | C::HRandField | C::ZRandMember => reply.empty_array(),
        C::Exists | C::Touch | C::StrLen | C::GetBit | C::BitCount | C::LLen | C::XLen => reply.integer(0),
        C::HLen | C::HExists | C::HStrLen | C::SCard | C::SIsMember => reply.integer(0),
        C::ZCard | C::ZCount | C::ZLexCount | C::PfCount => reply.integer(0),
        C::Ttl | C::PTtl | C::ExpireTime | C::PExpireTime => reply.integer(-2),
        C::GetRange | C::SubStr => reply.bulk(b""),
        C::Type => reply.simple("none"),
        C::HGetAll => reply.map(0),
        C::SMembers => reply.set(0),
        C::HKeys | C::HVals | C::LRange | C::XRange | C::XRevRange | C::GeoSearch => reply.empty_array(),
        C::ZRange | C::ZRangeByScore | C::ZRangeByLex => reply.empty_array(),
        C::ZRevRange | C::ZRevRangeByScore | C::ZRevRangeByLex => reply.empty_array(),
        _ => return None,
    }
    Some(bytes)
}
