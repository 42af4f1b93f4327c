//! Buffers messages that arrive before a subscription is confirmed, and delivers them after the confirmation.
//!
//! A leader counts a subscriber as soon as it knows of it, while the confirmation may still wait for other leaders.
//! Many clients also publish on another connection without waiting for the confirmation.
//!
//! When a message is dropped here, so are all earlier ones of its partition: a subscriber may start later, but sees no
//! gap in the messages of one partition.

use super::deliveries::encode;
use super::subscribed_names::EVERYWHERE;
use crate::hub::{Hub, HubClients};
use ringfort_resp::ReplyWriter;
use ringfort_wire::hub::Numbers;
use std::collections::VecDeque;

/// Most messages that are kept, and their bytes.
const KEPT_MAX: usize = 1024;
const KEPT_BYTES_MAX: usize = 4 << 20;

#[derive(Debug)]
struct Kept {
    partition: u16,
    subscribed: u64,
    /// The serial up to which the sending leader had the subscriptions.
    synced: u64,
    channel_len: usize,
    bytes: Vec<u8>,
}

#[derive(Debug, Default)]
pub(in crate::hub) struct Unconfirmed {
    kept: VecDeque<Kept>,
    bytes: usize,
}

impl Unconfirmed {
    fn add(&mut self, kept: Kept) {
        self.bytes += kept.bytes.len();
        self.kept.push_back(kept);
        while (KEPT_MAX < self.kept.len() || KEPT_BYTES_MAX < self.bytes)
            && let Some(oldest) = self.kept.pop_front()
        {
            self.bytes -= oldest.bytes.len();
        }
    }

    /// Drops a partition's buffered messages, because later ones may be missing.
    pub(in crate::hub) fn forget(&mut self, partition: u16) {
        self.kept.retain(|kept| kept.partition != partition);
        self.bytes = self.kept.iter().map(|kept| kept.bytes.len()).sum();
    }
}

impl Hub {
    /// Buffers a message for each name in `ids` that has an unconfirmed subscriber.
    pub(in crate::hub) fn keep_unconfirmed(
        &mut self,
        partition: u16,
        ids: Numbers<'_>,
        channel: &[u8],
        payload: &[u8],
    ) {
        if self.changes.is_empty() {
            return;
        }
        let Some((link, _)) = self.leader(partition) else { return self.unconfirmed.forget(partition) };
        for id in ids.iter().map(|id| u64::from_le_bytes(*id)) {
            if let Some(subscribed) =
                self.subscribed_names.by_id.get(id).filter(|subscribed| subscribed.has_unconfirmed())
            {
                let place = if subscribed.is_everywhere() { EVERYWHERE } else { partition };
                let synced = self.links.synced(link, place);
                let bytes = [channel, payload].concat();
                self.unconfirmed.add(Kept {
                    partition,
                    subscribed: id,
                    synced,
                    channel_len: channel.len(),
                    bytes,
                });
            }
        }
    }

    /// Pushes the buffered messages for the names that a client subscribed to under `serial`.
    pub(in crate::hub) fn deliver_unconfirmed(
        &mut self,
        client: u64,
        mut joined: Vec<u64>,
        serial: u64,
        clients: &mut impl HubClients,
    ) {
        let Some(session) = clients.session(client) else { return };
        joined.sort_unstable();
        for kept in &self.unconfirmed.kept {
            // Skip messages that were sent before the leader knew of this subscription.
            if serial <= kept.synced
                && joined.binary_search(&kept.subscribed).is_ok()
                && let Some(subscribed) = self.subscribed_names.by_id.get(kept.subscribed)
            {
                let ((channel, payload), mut push) = (kept.bytes.split_at(kept.channel_len), Vec::new());
                encode(subscribed, channel, payload, &mut ReplyWriter::new(&mut push, session.protocol()));
                session.push(&push);
                self.deliveries.count += 1;
            }
        }
    }
}
