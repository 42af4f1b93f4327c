//! Gives writes their [stamps](ringfort_wire::stamp) while keyspace events are on.

use super::Coordinator;
use crate::route::Key;
use ringfort_ordered::OrderedMap;
use ringfort_resp::Command;
use ringfort_session::hub::STAMP_US;
use ringfort_wire::ClusterMap;
use ringfort_wire::distributed::{Write, WriteSource};
use ringfort_wire::request::CommandBody;
use ringfort_wire::settings::EventLetters;
use ringfort_wire::stamp::Stamp;

/// The last stamp of each client that has lately written, with its time.
#[derive(Debug, Default)]
pub(super) struct LastStamps {
    by_client: OrderedMap<u64, (u64, u64)>,
    next_sweep_us: u64,
}

impl LastStamps {
    pub(super) fn set(&mut self, client: u64, id: u64, now_us: u64) {
        if self.next_sweep_us <= now_us {
            self.next_sweep_us = now_us + STAMP_US;
            self.by_client.retain(|_, (_, at_us)| now_us < *at_us + STAMP_US);
        }
        self.by_client.insert(client, (id, now_us));
    }

    fn get(&self, client: u64, now_us: u64) -> Option<u64> {
        self.by_client.get(&client).filter(|(_, at_us)| now_us < at_us + STAMP_US).map(|(id, _)| *id)
    }
}

/// Stamps the writes of one transaction.
#[derive(Debug, Clone)]
pub(super) struct Stamper {
    pub(super) id: u64,
    previous: Vec<[u8; 8]>,
    next_rank: u32,
}

impl Stamper {
    /// Gives an encoded command the next rank, if it is a write without a stamp.
    pub(super) fn stamp(&mut self, command: &mut Vec<u8>) {
        self.stamp_part(command, &[]);
        self.pass(1);
    }

    /// Like [`Self::stamp`], for the part of a split command with these keys. Call [`Self::pass`] after the last part.
    pub(super) fn stamp_part(&self, part: &mut Vec<u8>, keys: &[Key]) {
        let name = CommandBody::decode(part).ok().and_then(|body| Command::from_u16(body.command));
        if name.is_some_and(|name| name.spec().is_write || name == Command::XGroup) {
            let offsets = keys.iter().map(|key| key.arg() as u32).chain(keys.is_empty().then_some(0));
            let ranks: Vec<_> =
                offsets.map(|offset| self.next_rank.saturating_add(offset).to_le_bytes()).collect();
            CommandBody::add_stamp(part, &Stamp { id: self.id, ranks: &ranks, ..Stamp::default() }.encode());
        }
    }

    /// Goes past the ranks of a command with so many arguments.
    pub(super) fn pass(&mut self, args: usize) {
        self.next_rank = self.next_rank.saturating_add(args as u32);
    }

    /// Encodes the announcement for one of `parts` partitions. Only the first needs to name the previous stamps.
    pub(super) fn announcement(&self, parts: usize, is_first: bool) -> Vec<u8> {
        let previous = if is_first { &self.previous[..] } else { &[] };
        Stamp { id: self.id, parts: parts as u16, previous, ranks: &[] }.announcement()
    }

    /// Like [`Self::announcement`], but appends it to encoded writes.
    pub(super) fn announce(&self, parts: usize, is_first: bool, writes: &mut Vec<u8>) {
        Write::new(0, None, WriteSource::Command(&self.announcement(parts, is_first))).encode(writes);
    }
}

impl Coordinator {
    /// Begins to stamp a transaction of these clients; `None` if the cluster needs no stamps.
    pub(super) fn stamper(&mut self, clients: &[u64], map: &ClusterMap) -> Option<Stamper> {
        EventLetters::need_stamps(map).then(|| {
            let previous =
                clients.iter().filter_map(|client| self.last_stamps.get(*client, self.environment.now_us));
            let mut previous: Vec<_> = previous.map(u64::to_le_bytes).collect();
            previous.dedup();
            Stamper { id: self.random.next().max(1), previous, next_rank: 0 }
        })
    }

    /// Returns the encoded stamp for a client's write that goes to one partition.
    #[cold]
    pub(crate) fn stamp_of_write(&mut self, client: u64, now_us: u64) -> Vec<u8> {
        let (id, previous) =
            (self.random.next().max(1), self.last_stamps.get(client, now_us).map(u64::to_le_bytes));
        self.last_stamps.set(client, id, now_us);
        Stamp { id, parts: 1, previous: previous.as_slice(), ranks: &[] }.encode()
    }
}
