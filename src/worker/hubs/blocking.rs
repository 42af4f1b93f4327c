//! The lines in which the waiters of one office stand. A leader takes nothing for them: it makes *offers*.
//!
//! ```text
//!  Enter --> arrived --state readable--> unproven --lease or round--> in its line <--Pass--> offered
//! ```
//!
//! The first answer is a read: that a key is empty, or what `$` stands for, must not come from a deposed leader.
//! A line is looked at only when its key or its waiters have changed.

mod ack_waiters;
mod condition;
mod wait_queue;

use super::Watchers;
use crate::clock::Now;
use crate::shard::Group;
use crate::worker::ports::PortTable;
use ack_waiters::Marks;
use condition::Want;
use ringfort_store::{Change, Event, EventClass, Name, Store};
use ringfort_wire::WireError;
use ringfort_wire::request::DATABASES;
use ringfort_wire::watch::{Note, PLACE_BYTES, PLACES_BYTES_MAX, Watch};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem::{replace, take};
use std::rc::Rc;
use wait_queue::{Line, Spot};

/// Time after which an offer that is neither used nor passed holds no element back any more, µs.
const OFFER_US: u64 = 100_000;
/// Time that the waiters of all hubs get to come over from the last office, so that they keep their order, µs.
const GATHER_US: u64 = 20_000;

/// Changes that can fill a key.
const FILLING: u16 = EventClass::Generic as u16
    | EventClass::List as u16
    | EventClass::SortedSet as u16
    | EventClass::Stream as u16;
/// Others that can end a stream, and so the wait of its groups.
const ENDING: u16 = EventClass::String as u16
    | EventClass::Set as u16
    | EventClass::Expired as u16
    | EventClass::Evicted as u16;

/// A watcher, and its number of a place.
type PlaceId = (u64, u64);

#[derive(Debug)]
struct Place {
    database: u8,
    key: Rc<[u8]>,
    want: Want,
    /// May be before this machine started.
    since_us: i64,
    is_first: bool,
    /// The ReadIndex round that its first answer waits for.
    round: u64,
    offered_us: u64,
}

impl Place {
    fn name(&self) -> Name<'_> {
        Name { key: &self.key, database: self.database }
    }

    fn spot(&self, (watcher, id): PlaceId) -> Spot {
        Spot { since_us: self.since_us, watcher, id }
    }

    fn bytes(&self) -> usize {
        PLACE_BYTES + self.key.len() + self.want.group().map_or(0, <[u8]>::len)
    }
}

/// The lines of one key.
#[derive(Debug, Default)]
struct Door {
    lines: Vec<(Want, Line)>,
    is_stirred: bool,
}

#[derive(Debug, Default)]
struct Doors {
    by_database: [BTreeMap<Rc<[u8]>, Door>; DATABASES as usize],
    /// Those to look at, in the order in which their keys changed.
    stirred: Vec<(u8, Rc<[u8]>)>,
}

impl Doors {
    /// The line of a place, which will be looked at, and dropped if it is empty then.
    fn line(&mut self, place: &Place) -> &mut Line {
        let door = self.by_database[usize::from(place.database)].entry(Rc::clone(&place.key)).or_default();
        if !replace(&mut door.is_stirred, true) {
            self.stirred.push((place.database, Rc::clone(&place.key)));
        }
        let at = door.lines.binary_search_by(|(want, _)| want.cmp(&place.want)).unwrap_or_else(|at| {
            door.lines.reserve_exact(1);
            door.lines.insert(at, (place.want.clone(), Line::default()));
            at
        });
        &mut door.lines[at].1
    }

    fn stir(&mut self, change: &Change) {
        let doors = &mut self.by_database[usize::from(change.database)];
        let mut stir = |key: &[u8], door: &mut Door| {
            if !replace(&mut door.is_stirred, true) {
                self.stirred.push((change.database, key.into()));
            }
        };
        if change.event == Event::Flush {
            doors.iter_mut().for_each(|(key, door)| stir(key, door));
        } else if let Some(door) = doors.get_mut(&change.key[..]) {
            stir(&change.key, door);
        }
    }
}

/// Who waits in one office.
#[derive(Debug, Default)]
struct Hall {
    partition: u16,
    places: BTreeMap<PlaceId, Place>,
    /// Of each watcher's places.
    bytes: BTreeMap<u64, usize>,
    /// Places of consumers of groups.
    consumers: usize,
    arrived: BTreeSet<PlaceId>,
    /// By their rounds.
    unproven: BTreeSet<(u64, PlaceId)>,
    doors: Doors,
    marks: Marks,
    /// The offers of the last [`OFFER_US`], each with its time.
    offers: VecDeque<(u64, PlaceId)>,
    gathers_until_us: Option<u64>,
}

impl Hall {
    fn enter(&mut self, id: PlaceId, place: Place, now_us: u64) -> Result<(), WireError> {
        let bytes = self.bytes.entry(id.0).or_default();
        if PLACES_BYTES_MAX < *bytes + place.bytes()
            || DATABASES <= place.database
            || self.places.contains_key(&id)
        {
            return Err(WireError::Malformed("place in a line"));
        }
        *bytes += place.bytes();
        self.consumers += usize::from(place.want.group().is_some());
        if !place.is_first {
            self.gathers_until_us.get_or_insert(now_us + GATHER_US);
        }
        self.places.insert(id, place);
        self.arrived.insert(id);
        Ok(())
    }

    fn pass(&mut self, id: PlaceId) {
        if let Some(place) = self.places.get(&id).filter(|place| place.offered_us != 0) {
            self.doors.line(place).pass(place.spot(id));
        }
    }

    fn leave(&mut self, id: PlaceId) {
        let Some(place) = self.places.remove(&id) else { return };
        self.bytes.entry(id.0).and_modify(|bytes| *bytes -= place.bytes());
        self.consumers -= usize::from(place.want.group().is_some());
        if self.arrived.remove(&id) || self.unproven.remove(&(place.round, id)) {
            return;
        }
        match place.want {
            Want::Followers(index) => self.marks.remove(index, id),
            _ => self.doors.line(&place).leave(place.spot(id)),
        }
    }

    fn is_due(&self) -> bool {
        !(self.arrived.is_empty()
            && self.unproven.is_empty()
            && self.doors.stirred.is_empty()
            && self.offers.is_empty()
            && self.marks.is_empty())
    }

    /// Fixes what newcomers mean by "now", before the turn applies what came after them.
    fn receive(&mut self, group: &mut Group, now: Now) {
        let round = group.await_round();
        let Some((store, now_ms)) = group.settled_store(now) else { return };
        for id in take(&mut self.arrived) {
            let Some(place) = self.places.get_mut(&id) else { continue };
            match place.want {
                Want::NewEntries => place.want = Want::after_last(store, place.name(), now_ms),
                Want::Followers(_) => place.want = Want::Followers(group.raft().applied_index()),
                _ => {}
            }
            place.round = round;
            self.unproven.insert((round, id));
        }
    }

    fn serve(&mut self, group: &Group, now: Now, tell: &mut impl FnMut(u64, Note<'_>)) {
        let Some((store, now_ms)) = group.settled_store(now) else { return };
        let partition = self.partition;
        while let Some(&(round, id)) = self.unproven.first()
            && round <= group.proven_round(now)
        {
            self.unproven.pop_first();
            let Some(place) = self.places.get(&id) else { continue };
            if let Want::Followers(index) = place.want {
                self.marks.add(index, id);
                continue;
            }
            // Who waits already waits on when its key gets another type.
            let is_faulty = place.is_first && place.want.is_faulty(store, place.name(), now_ms);
            self.doors.line(place).join(place.spot(id), !is_faulty);
            if is_faulty {
                let after = place.want.after();
                tell(id.0, Note::Entered { partition, id: id.1, is_offered: true, is_faulty, after: &after });
            }
        }
        if !self.marks.is_empty() {
            let held = group.raft().followers().iter().map(|follower| follower.match_index).collect();
            self.marks.follow(held, |(watcher, id), followers| {
                tell(watcher, Note::Held { partition, id, followers })
            });
        }
        self.lapse_offers(now.boot_us);
        if self.gathers_until_us.is_none_or(|until_us| until_us <= now.boot_us) {
            for (database, key) in take(&mut self.doors.stirred) {
                self.offer(Name { key: &key, database }, (store, now_ms), now.boot_us, tell);
            }
        }
    }

    fn lapse_offers(&mut self, now_us: u64) {
        while let Some(&(offered_us, id)) = self.offers.front() {
            match self.places.get(&id).filter(|place| place.offered_us == offered_us) {
                Some(_) if now_us < offered_us + OFFER_US => break,
                Some(place) => self.doors.line(place).lapse(place.spot(id)),
                None => {}
            }
            self.offers.pop_front();
        }
    }

    /// While fewer offers are out than a key has elements, the next in line gets one.
    fn offer(
        &mut self,
        name: Name<'_>,
        (store, now_ms): (&Store, u64),
        now_us: u64,
        tell: &mut impl FnMut(u64, Note<'_>),
    ) {
        let (partition, doors) = (self.partition, &mut self.doors.by_database[usize::from(name.database)]);
        let Some(door) = doors.get_mut(name.key) else { return };
        door.is_stirred = false;
        door.lines.retain(|(_, line)| !line.is_empty());
        for (want, line) in &mut door.lines {
            let (supply, after) = (want.supply(store, name, now_ms), want.after());
            let entered =
                |id, is_offered| Note::Entered { partition, id, is_offered, is_faulty: false, after: &after };
            while let Some((Spot { watcher, id, .. }, is_new)) = line.offer(supply) {
                self.places.entry((watcher, id)).and_modify(|place| place.offered_us = now_us);
                self.offers.push_back((now_us, (watcher, id)));
                tell(watcher, if is_new { entered(id, true) } else { Note::Offer { partition, id } });
            }
            // An offer that is out may have been used already. Told that nothing is left, a newcomer would take from a key
            // of a lower priority.
            if !matches!(want, Want::List | Want::SortedSet) || supply < line.waiting() {
                line.take_new().into_iter().for_each(|spot| tell(spot.watcher, entered(spot.id, false)));
            }
        }
        if door.lines.is_empty() {
            doors.remove(name.key);
        }
    }
}

/// The halls of one worker.
#[derive(Debug, Default)]
pub(super) struct Lines {
    /// By partition.
    halls: BTreeMap<u16, Hall>,
    /// Those that need turns.
    due: BTreeSet<u16>,
}

impl Lines {
    /// The classes of changes that a partition's lines need.
    pub(super) fn wanted_changes(&self, partition: u16) -> u16 {
        let hall = self.halls.get(&partition).filter(|hall| !hall.places.is_empty());
        hall.map_or(0, |hall| if hall.consumers == 0 { FILLING } else { FILLING | ENDING })
    }

    pub(super) fn take_changes(&mut self, partition: u16, changes: &[Change]) {
        if let Some(hall) = self.halls.get_mut(&partition).filter(|_| !changes.is_empty()) {
            changes.iter().for_each(|change| hall.doors.stir(change));
            self.due.insert(partition);
        }
    }

    pub(super) fn end_office(&mut self, partition: u16) {
        self.halls.remove(&partition);
    }

    pub(super) fn remove_watcher(&mut self, watcher: u64) {
        for (partition, hall) in &mut self.halls {
            while let Some((&id, _)) = hall.places.range((watcher, 0)..=(watcher, u64::MAX)).next() {
                hall.leave(id);
            }
            hall.bytes.remove(&watcher);
            self.due.insert(*partition);
        }
    }

    fn change(&mut self, partition: u16, change: impl FnOnce(&mut Hall)) {
        if let Some(hall) = self.halls.get_mut(&partition) {
            change(hall);
            self.due.insert(partition);
        }
    }
}

impl Watchers {
    /// Takes what a hub tells of a place.
    pub(super) fn take_place(
        &mut self,
        watcher: u64,
        watch: &Watch<'_>,
        now_us: u64,
    ) -> Result<(), WireError> {
        match *watch {
            Watch::Enter {
                partition,
                office,
                id,
                waited_us,
                is_first,
                need,
                database,
                key,
                group,
                after,
            } if self.posts.get(&partition).is_some_and(|post| post.office == office) => {
                let (want, since_us) =
                    (Want::of(need, group, after), now_us.wrapping_sub(waited_us).cast_signed());
                let place =
                    Place { database, key: key.into(), want, since_us, is_first, round: 0, offered_us: 0 };
                let hall = self
                    .lines
                    .halls
                    .entry(partition)
                    .or_insert_with(|| Hall { partition, ..Hall::default() });
                hall.enter((watcher, id), place, now_us)?;
                self.lines.due.insert(partition);
            }
            Watch::Pass { partition, id } => self.lines.change(partition, |hall| hall.pass((watcher, id))),
            Watch::Leave { partition, id } => self.lines.change(partition, |hall| hall.leave((watcher, id))),
            _ => {}
        }
        Ok(())
    }

    /// The partitions in which newcomers wait for their first answer.
    pub(in crate::worker) fn receiving(&self) -> Vec<u16> {
        let halls = self.lines.due.iter().filter_map(|partition| self.lines.halls.get(partition));
        halls
            .filter(|hall| !hall.arrived.is_empty() || !hall.unproven.is_empty())
            .map(|hall| hall.partition)
            .collect()
    }

    /// Has one of them use its lease or ask for a round.
    pub(in crate::worker) fn receive(&mut self, partition: u16, group: &mut Group, now: Now) {
        self.lines.change(partition, |hall| hall.receive(group, now));
    }

    /// Answers newcomers and makes offers. Each note answers an `Enter` or a `Pass`, which bounds them.
    pub(in crate::worker) fn serve_lines<'g>(
        &mut self,
        group_of: impl Fn(u16) -> Option<&'g Group>,
        now: Now,
        ports: &mut PortTable,
    ) {
        let Self { lines: Lines { halls, due }, hubs, .. } = self;
        let mut tell = |watcher, note: Note<'_>| {
            if let Some(holder) = hubs.attached.get(watcher).map(|watcher| watcher.holder) {
                hubs.put(holder, ports, |out| note.encode(out));
            }
        };
        due.retain(|partition| {
            let Some((hall, group)) = halls.get_mut(partition).zip(group_of(*partition)) else {
                return false;
            };
            hall.serve(group, now, &mut tell);
            hall.is_due()
        });
    }

    pub(in crate::worker) fn has_lines(&self) -> bool {
        let has_doors = |hall: &Hall| hall.doors.by_database.iter().any(|doors| !doors.is_empty());
        self.lines.halls.values().any(|hall| !hall.places.is_empty() || has_doors(hall))
    }
}
