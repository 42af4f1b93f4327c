//! Delivers a message to its subscribers. It is encoded once per protocol, and duplicates are dropped.

use super::subscribed_names::SubscribedName;
use crate::hub::split::Factor;
use crate::hub::{Hub, HubClients, SWEEP_US};
use bytes::Bytes;
use core::mem::take;
use ringfort_ordered::OrderedMap;
use ringfort_resp::{Protocol, ReplyWriter};
use ringfort_wire::hub::{Numbers, Topic};

/// Size from which subscribers share one buffer instead of each getting a copy, bytes.
const SHARED_BYTES: usize = 16 << 10;
/// Fewest sweeps for which a publisher's last number is remembered. That is longer than a publisher retries.
const SEEN_SWEEPS: u64 = 120_000_000 / SWEEP_US;

#[derive(Debug, Default)]
pub(in crate::hub) struct Deliveries {
    /// By partition and publisher: the highest message number, and the sweep in which the publisher was last seen.
    seen: OrderedMap<(u16, u64), (u64, u64)>,
    sweeps: u64,
    /// The message in RESP2 and in RESP3.
    encoded: [Vec<u8>; 2],
    /// Messages delivered in this turn.
    pub(in crate::hub) count: u64,
}

impl Deliveries {
    /// Records a message number, and returns whether it is higher than all earlier ones of this publisher and
    /// partition.
    pub(in crate::hub) fn is_new(&mut self, partition: u16, publisher: u64, number: u64) -> bool {
        let seen = self.seen.entry((partition, publisher)).or_default();
        let is_new = seen.0 < number;
        *seen = (seen.0.max(number), self.sweeps);
        is_new
    }

    /// Passes the numbers on to the children, to which a publisher resends what their parent has not answered.
    pub(in crate::hub) fn split(&mut self, factor: Factor) {
        for ((parent, publisher), seen) in take(&mut self.seen) {
            self.seen.extend(factor.children_of(parent).map(|child| ((child, publisher), seen)));
        }
    }

    pub(in crate::hub) fn sweep(&mut self) {
        self.sweeps += 1;
        if self.sweeps.is_multiple_of(SEEN_SWEEPS) {
            self.seen.retain(|_, (_, named)| self.sweeps < *named + SEEN_SWEEPS);
        }
    }
}

impl Hub {
    /// Delivers a message to the subscribers of the names in `ids`, and keeps it for those that are not confirmed yet.
    pub(in crate::hub) fn deliver(
        &mut self,
        partition: u16,
        ids: Numbers<'_>,
        channel: &[u8],
        payload: &[u8],
        clients: &mut impl HubClients,
    ) {
        self.keep_unconfirmed(partition, ids, channel, payload);
        let Deliveries { encoded, count, .. } = &mut self.deliveries;
        for id in ids.iter().map(|id| u64::from_le_bytes(*id)) {
            let Some(subscribed) = self.subscribed_names.by_id.get(id) else { continue };
            // Only a proxy delays bursts: a node's worker has no timer that is fine enough.
            let is_held = self.home.is_none()
                && payload.len() < SHARED_BYTES
                && self.bursts.hold(id, subscribed.members.len());
            let mut shared: [Option<Bytes>; 2] = [None, None];
            encoded.iter_mut().for_each(Vec::clear);
            for &client in &subscribed.members {
                let session = if is_held { clients.session_quietly(client) } else { clients.session(client) };
                // After RESET, a client stays in `members` until the next turn.
                let Some(session) = session.filter(|session| session.is_subscriber()) else {
                    continue;
                };
                let form = usize::from(session.protocol() == Protocol::Resp3);
                let (bytes, shared) = (&mut encoded[form], &mut shared[form]);
                if bytes.is_empty() && shared.is_none() {
                    encode(subscribed, channel, payload, &mut ReplyWriter::new(bytes, session.protocol()));
                    *shared = (SHARED_BYTES <= bytes.len()).then(|| take(bytes).into());
                }
                session.delay_behind_publication();
                match shared {
                    Some(bytes) => session.push_shared(bytes),
                    None => session.push(bytes),
                }
                *count += 1;
            }
        }
    }
}

pub(in crate::hub) fn encode(
    subscribed: &SubscribedName,
    channel: &[u8],
    payload: &[u8],
    out: &mut ReplyWriter<'_>,
) {
    if subscribed.topic == Topic::Pattern {
        out.push(4);
        out.bulk(b"pmessage");
        out.bulk(&subscribed.name);
    } else {
        out.push(3);
        out.bulk(if subscribed.topic == Topic::Shard { b"smessage" } else { b"message" });
    }
    out.bulk(channel);
    out.bulk(payload);
}
