//! The leaders' end of [watches](ringfort_wire::watch): the hubs that are attached to a worker, and what they are told.
//!
//! Subscriptions belong to the worker, whether it leads or not. What ends with an office belongs to its [`Post`].

mod blocking;
mod caches;
mod events;
mod leader_state;
mod publications;
mod topics;

use super::exchange::Item;
use super::ports::PortTable;
use crate::shard::Origin;
use crate::shard::limits::Limits;
use leader_state::Post;
use ringfort_proxy::slab::Slab;
use ringfort_wire::WireError;
use ringfort_wire::settings::EventLetters;
use ringfort_wire::watch::{Note, Topic, Watch};
use std::collections::BTreeMap;
use std::rc::Rc;

/// Time after which the next turn sends a beat, µs; a worker that rests has one each 100 ms.
const BEAT_US: u64 = 150_000;
/// How long a hub that went with subscriptions is named in receipts, µs: by then it has cut its subscribers by itself.
const DEPARTED_US: u64 = 20_000_000;

/// The way to a hub.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Holder {
    /// A link of a proxy or of another node.
    Link(u64),
    /// A worker of this node, perhaps this one.
    Worker(u16),
}

/// One attachment of a hub.
#[derive(Debug)]
struct Watcher {
    holder: Holder,
    hub: u64,
    serial: u64,
    /// From its first `Sync` until it is forgotten.
    is_listening: bool,
    /// Whether it is another node's.
    is_foreign: bool,
    subscriptions: BTreeMap<u64, (Topic, Rc<[u8]>)>,
    name_bytes: usize,
}

/// Notes for a worker of this node.
#[derive(Debug, Default)]
struct Mail {
    frames: Vec<u8>,
    /// Sent, and not said to be taken.
    ahead_bytes: usize,
}

/// The hubs, and how notes reach them.
#[derive(Debug, Default)]
struct Hubs {
    attached: Slab<Watcher>,
    by_holder: BTreeMap<Holder, u64>,
    mail: BTreeMap<u16, Mail>,
    /// Those that have not kept up, and are still to be removed.
    forgotten: Vec<Holder>,
    backlog_bytes_max: usize,
}

impl Hubs {
    /// Sends frames that a hub has asked for.
    fn put(&mut self, holder: Holder, ports: &mut PortTable, encode: impl FnOnce(&mut Vec<u8>)) {
        match holder {
            Holder::Worker(worker) => encode(&mut self.mail.entry(worker).or_default().frames),
            Holder::Link(id) => {
                let Some(link) = ports.links.get_mut(id) else { return };
                if link.replies.is_flushed() {
                    ports.touched_links.push(id);
                }
                link.replies.put_frames(encode);
            }
        }
    }

    /// Sends a note unasked, or forgets a hub that has not taken those before.
    fn tell(&mut self, watcher: u64, note: &Note<'_>, ports: &mut PortTable) {
        let Some(&Watcher { holder, is_listening: true, .. }) = self.attached.get(watcher) else { return };
        let backlog = match holder {
            Holder::Link(id) => ports.links.get(id).map_or(0, |link| link.replies.small_bytes()),
            Holder::Worker(worker) => {
                self.mail.get(&worker).map_or(0, |mail| mail.frames.len() + mail.ahead_bytes)
            }
        };
        match backlog < self.backlog_bytes_max {
            true => self.put(holder, ports, |out| note.encode(out)),
            false => self.forget(watcher, ports),
        }
    }

    fn tell_all(&mut self, note: &Note<'_>, ports: &mut PortTable) {
        self.attached.keys().into_iter().for_each(|watcher| self.tell(watcher, note, ports));
    }

    #[cold]
    fn forget(&mut self, watcher: u64, ports: &mut PortTable) {
        let Some(state) = self.attached.get_mut(watcher).filter(|state| state.is_listening) else { return };
        tracing::warn!(
            "a proxy or node does not keep up with its messages: its subscribers will be disconnected"
        );
        state.is_listening = false;
        let holder = state.holder;
        self.forgotten.push(holder);
        self.put(holder, ports, |out| Note::Forgot {}.encode(out));
    }

    /// Whether a hub's clients hear of this node's keys.
    fn is_told_of_keys(&self, watcher: u64) -> bool {
        self.attached.get(watcher).is_some_and(|watcher| !watcher.is_foreign)
    }

    /// What a hub calls the origin of a write; 0: it is not one of its own.
    fn author(&self, watcher: u64, origin: Origin) -> u64 {
        match (self.attached.get(watcher).map(|watcher| watcher.holder), origin) {
            (Some(Holder::Link(own)), Origin::Link { link, id }) if own == link => id,
            (Some(Holder::Worker(own)), Origin::Client { worker, client, .. }) if own == worker => client,
            _ => 0,
        }
    }

    fn find(&self, hub: u64) -> Option<(u64, &Watcher)> {
        let mut all = self.by_holder.values().filter_map(|&key| Some((key, self.attached.get(key)?)));
        all.find(|(_, watcher)| watcher.hub == hub)
    }
}

/// Who watches one worker.
#[derive(Debug, Default)]
pub(super) struct Watchers {
    hubs: Hubs,
    /// Hubs that went with subscriptions, and until when they count as missing all that is published.
    departed: BTreeMap<u64, u64>,
    lines: blocking::Lines,
    topics: topics::Topics,
    events: events::Events,
    caches: caches::Caches,
    /// By partition.
    posts: BTreeMap<u16, Post>,
    publishing: publications::Publishing,
    beat_us: u64,
}

impl Watchers {
    pub(super) fn new(limits: &Limits) -> Self {
        // 64 MiB in a process: a message of the largest size may follow another.
        let backlog_bytes_max = limits.reply_room_bytes.saturating_mul(8).max(256);
        Self {
            hubs: Hubs { backlog_bytes_max, ..Hubs::default() },
            caches: caches::Caches::new(limits),
            ..Self::default()
        }
    }

    /// Takes what a hub tells.
    ///
    /// # Errors
    /// It is beyond the bounds that hubs keep: drop the link.
    pub(super) fn take(
        &mut self,
        holder: Holder,
        watch: &Watch<'_>,
        ports: &mut PortTable,
    ) -> Result<(), WireError> {
        self.remove_forgotten(ports.now_us);
        if let Watch::Attach { hub, serial, is_foreign } = *watch {
            self.attach(holder, hub, serial, is_foreign, ports.now_us);
        }
        let Some(&watcher) = self.hubs.by_holder.get(&holder) else { return Ok(()) };
        match *watch {
            Watch::Sync { serial } => self.sync(watcher, serial, ports),
            Watch::Subscribe { id, topic, subscribers, name } => {
                self.subscribe(watcher, id, topic, subscribers, name)?;
                self.listen((watcher, id), subscribers != 0 && topic.may_hear_events(name), ports);
            }
            Watch::Notify { epoch, letters } => self.follow_letters(epoch, EventLetters(letters), ports),
            Watch::Track { .. } | Watch::Untrack { .. } | Watch::Probe { .. } => {
                self.take_of_cache(watcher, watch, ports)
            }
            Watch::Resume { partition, office, receipts } => {
                self.resume(watcher, partition, office, receipts, ports)
            }
            Watch::Publish { .. } => self.queue_publication(watcher, watch, ports),
            Watch::Count { question, part, topic, name } => {
                let answer =
                    Note::Answer { question, part, count: self.topics.count(topic, name), names: &[] };
                self.hubs.put(holder, ports, |out| answer.encode(out));
            }
            Watch::List { question, topic, pattern } => {
                let (count, names) = self.list(topic, pattern, ports);
                self.hubs.tell(watcher, &Note::Answer { question, part: 0, count, names: &names }, ports);
            }
            Watch::Enter { .. } | Watch::Pass { .. } | Watch::Leave { .. } => {
                self.take_place(watcher, watch, ports.now_us)?
            }
            Watch::Attach { .. } => {}
        }
        Ok(())
    }

    fn attach(&mut self, holder: Holder, hub: u64, serial: u64, is_foreign: bool, now_us: u64) {
        self.detach(holder, now_us);
        match self.hubs.find(hub) {
            // What a broken link left behind may be read after its successor.
            Some((_, other)) if serial < other.serial => return,
            Some((_, other)) => self.detach(other.holder, now_us),
            None => {}
        }
        let watcher = Watcher {
            holder,
            hub,
            serial,
            is_listening: false,
            is_foreign,
            subscriptions: BTreeMap::new(),
            name_bytes: 0,
        };
        self.hubs.by_holder.insert(holder, self.hubs.attached.insert(watcher));
    }

    fn sync(&mut self, watcher: u64, serial: u64, ports: &mut PortTable) {
        let Some(state) = self.hubs.attached.get_mut(watcher) else { return };
        let (holder, is_first) = (state.holder, !std::mem::replace(&mut state.is_listening, true));
        self.departed.remove(&state.hub);
        self.hubs.put(holder, ports, |out| {
            Note::Synced { serial }.encode(out);
            if is_first {
                let notes =
                    self.posts.iter().flat_map(|(partition, post)| post.notes(*partition, &self.events));
                notes.for_each(|note| note.encode(out));
            }
        });
    }

    /// Ends all watches that came this way.
    pub(super) fn detach(&mut self, holder: Holder, now_us: u64) {
        let Some(key) = self.hubs.by_holder.remove(&holder) else { return };
        let Some(watcher) = self.hubs.attached.remove(key) else { return };
        self.lines.remove_watcher(key);
        if !watcher.subscriptions.is_empty() {
            self.departed.insert(watcher.hub, now_us + DEPARTED_US);
        }
        self.events.forget(key);
        self.caches.forget(key);
        for (id, (topic, name)) in watcher.subscriptions {
            self.topics.remove(topic, &name, (key, id));
        }
    }

    fn remove_forgotten(&mut self, now_us: u64) {
        while let Some(holder) = self.hubs.forgotten.pop() {
            self.detach(holder, now_us);
        }
    }

    /// A worker of this node has taken so many bytes of notes.
    pub(super) fn taken(&mut self, worker: u16, bytes: usize) {
        self.hubs.mail.entry(worker).or_default().ahead_bytes -= bytes;
    }

    /// Takes the notes for this worker's own hub.
    pub(super) fn take_own_notes(&mut self, worker: u16) -> Vec<u8> {
        self.hubs.mail.get_mut(&worker).map_or_else(Vec::new, |mail| std::mem::take(&mut mail.frames))
    }

    /// Sends the beats that are due, and the notes for this node's other workers.
    pub(super) fn end_turn(&mut self, ports: &mut PortTable) {
        let now_us = ports.now_us;
        if self.beat_us + BEAT_US <= now_us {
            self.beat_us = now_us;
            self.hubs.tell_all(&Note::Beat {}, ports);
            self.departed.retain(|_, until_us| now_us < *until_us);
        }
        self.remove_forgotten(now_us);
        for (&to, mail) in
            self.hubs.mail.iter_mut().filter(|(to, mail)| **to != ports.worker && !mail.frames.is_empty())
        {
            mail.ahead_bytes += mail.frames.len();
            ports.workers.put(to, Item::Notes { worker: ports.worker }, &std::mem::take(&mut mail.frames));
        }
    }
}
