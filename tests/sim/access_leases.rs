//! Access leases among processes that are paused, cut off and restarted, and whose clocks differ in speed.
//!
//! The leases run in the shells, beside the workers of the [world](crate::world). So their cores get a small world of their
//! own, in which a change is an epoch that reaches each node by chance.

use crate::laws::answered_change_holds;
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_ring::NodeId;
use ringfort_samples::{five_nodes, sample_map};
use ringfort_session::access_lease::{
    AccessLease, AccessReport, Grant, Grants, LEASE_US, LeaseRequest, RENEW_US, holds_everywhere,
};
use ringfort_session::random::Random;
use ringfort_wire::ClusterMap;

const STEP_US: u64 = 25_000;
const STEPS: u64 = 2400;
/// How long the process that asks keeps the report of a silent node.
const REPORT_US: u64 = 1_000_000;
const PROXIES: usize = 2;
const SEEDS: u64 = 24;
/// The time in which a change must be answered although one process is silent.
const ANSWER_US: u64 = 2 * LEASE_US;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Running,
    Paused,
    Dead,
}

struct Process {
    node: Option<NodeId>,
    state: State,
    /// The speed of its clock, in percent.
    speed: u64,
    epoch: u64,
    stored_epoch: u64,
    lease: AccessLease,
    until_us: u64,
    grants: Grants,
    /// Its request to each node, with the time at which it was sent.
    exchanges: OrderedMap<usize, (u64, Exchange)>,
}

#[derive(Debug, Clone, Copy)]
enum Exchange {
    Sent(LeaseRequest),
    /// The node has received the request at this time.
    Waiting(LeaseRequest, u64),
    Answered(Grant),
}

struct World {
    random: Random,
    now_us: u64,
    /// The map of each epoch.
    maps: OrderedMap<u64, ClusterMap>,
    /// The nodes, and then the proxies.
    processes: Vec<Process>,
    /// The pairs of processes between which nothing arrives.
    cuts: OrderedSet<(usize, usize)>,
    /// The latest report of each node on the newest change, with its time.
    reports: OrderedMap<usize, (u64, AccessReport)>,
    changed_us: u64,
    answered_epoch: u64,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut map = if seed.is_multiple_of(2) { sample_map() } else { five_nodes() };
        map.nodes.iter_mut().for_each(|node| node.store_id = 1);
        if seed.is_multiple_of(3) {
            map.groups
                .iter_mut()
                .map(|group| &mut **group)
                .for_each(|group| group.replicas.retain(|replica| replica.node == group.leader));
        }
        let mut random = Random::new(seed);
        let nodes = map.nodes.iter().map(|node| Some(node.id.clone()));
        let process = |node: Option<NodeId>| Process {
            lease: AccessLease::new(random.next(), node.clone()),
            node,
            state: State::Running,
            speed: 95 + random.next() % 2 * 10,
            epoch: map.epoch,
            stored_epoch: map.epoch,
            until_us: 0,
            grants: Grants::default(),
            exchanges: OrderedMap::new(),
        };
        let processes = nodes.chain([const { None }; PROXIES]).map(process).collect();
        let (answered_epoch, maps) = (map.epoch, [(map.epoch, map)].into());
        let (cuts, reports) = Default::default();
        Self { random, now_us: 0, maps, processes, cuts, reports, changed_us: 0, answered_epoch }
    }

    fn one_in(&mut self, n: u64) -> bool {
        self.random.next().is_multiple_of(n)
    }

    fn any_process(&mut self) -> usize {
        self.random.next() as usize % self.processes.len()
    }

    fn nodes(&self) -> usize {
        self.processes.len() - PROXIES
    }

    fn clock(&self, process: usize) -> u64 {
        self.now_us * self.processes[process].speed / 100
    }

    fn newest(&self) -> &ClusterMap {
        self.maps.last_key_value().unwrap().1
    }

    fn isolate(&mut self, process: usize) {
        self.cuts.extend((0..self.processes.len()).flat_map(|other| [(process, other), (other, process)]));
    }

    fn resume(&mut self, n: usize) {
        let (now_us, random) = (self.clock(n), self.random.next());
        let process = &mut self.processes[n];
        if std::mem::replace(&mut process.state, State::Running) == State::Dead {
            process.epoch = process.stored_epoch;
            process.lease = AccessLease::new(random, process.node.clone());
            process.grants = Grants::default();
            process.grants.assume_unknown(now_us);
        }
    }

    fn kill(&mut self, n: usize) {
        let process = &mut self.processes[n];
        (process.state, process.until_us) = (State::Dead, 0);
        process.exchanges.clear();
        self.reports.remove(&n);
        for other in &mut self.processes {
            other
                .exchanges
                .retain(|node, (_, exchange)| *node != n || matches!(exchange, Exchange::Answered(_)));
        }
    }

    fn inject_fault(&mut self) {
        let (one, other) = (self.any_process(), self.any_process());
        match self.random.next() % 8 {
            0 if self.processes[one].state == State::Running => self.processes[one].state = State::Paused,
            1 => self.kill(one),
            2 => self.isolate(one),
            3 | 4 => self.cuts.extend([(one, other), (other, one)]),
            5 => self.cuts.clear(),
            _ => (0..self.processes.len()).for_each(|n| self.resume(n)),
        }
    }

    /// Runs one step, and checks the law.
    fn step(&mut self) -> Result<(), String> {
        self.now_us += STEP_US;
        for holder in 0..self.processes.len() {
            for node in (0..self.nodes()).filter(|node| *node != holder) {
                if !self.cuts.contains(&(holder, node)) && !self.one_in(3) {
                    self.advance_exchange(holder, node);
                }
            }
        }
        self.advance_change();
        for n in 0..self.processes.len() {
            let now_us = self.clock(n);
            let process = &mut self.processes[n];
            if process.state == State::Running {
                process.until_us = process.lease.renew(&self.maps[&process.epoch], now_us);
            }
            // A paused process may resume at any moment.
            if now_us < process.until_us {
                answered_change_holds(process.epoch, self.answered_epoch)
                    .map_err(|why| format!("{n}: {why}"))?;
            }
        }
        Ok(())
    }

    fn advance_exchange(&mut self, holder: usize, node: usize) {
        let (holder_us, node_us) = (self.clock(holder), self.clock(node));
        let [asker, granter] = self.processes.get_disjoint_mut([holder, node]).unwrap();
        let id = granter.node.as_ref().unwrap();
        let (sent_us, next) = match (asker.exchanges.get(&node).copied(), asker.state, granter.state) {
            (None, ..) if !asker.lease.needed(&self.maps[&asker.epoch], holder_us).contains(&id) => return,
            (None, State::Running, State::Dead) => {
                return asker.lease.handle_absence(id, holder_us, holder_us);
            }
            (None, State::Running, _) => {
                (holder_us, Exchange::Sent(asker.lease.request(id, &self.maps[&asker.epoch], holder_us)))
            }
            (Some((sent_us, Exchange::Sent(request))), _, State::Running) => {
                granter.grants.receive(request);
                (sent_us, Exchange::Waiting(request, node_us))
            }
            (Some((sent_us, Exchange::Waiting(request, received_us))), _, State::Running)
                if !request.may_wait
                    || request.epoch < granter.epoch
                    || received_us + RENEW_US <= node_us =>
            {
                let map = &self.maps[&granter.epoch];
                let grant = granter.grants.grant(request, received_us, map, granter.until_us, node_us);
                (sent_us, Exchange::Answered(grant))
            }
            (Some((sent_us, Exchange::Answered(grant))), State::Running, _) => {
                // The fetch of the map may fail.
                if !self.random.next().is_multiple_of(4) {
                    asker.epoch = asker.epoch.max(grant.epoch);
                }
                asker.lease.receive(id, grant, sent_us, &self.maps[&asker.epoch]);
                asker.exchanges.remove(&node);
                return;
            }
            _ => return,
        };
        asker.exchanges.insert(node, (sent_us, next));
    }

    /// Makes, spreads and answers the changes. The process that asks is the last proxy.
    fn advance_change(&mut self) {
        let (epoch, asker) = (self.newest().epoch, self.processes.len() - 1);
        if self.answered_epoch == epoch {
            if self.one_in(20) {
                let mut map = ClusterMap { epoch: epoch + 1, ..self.newest().clone() };
                map.record_access_change(0);
                self.maps.insert(map.epoch, map);
                self.reports.clear();
                self.changed_us = self.now_us;
            }
            return;
        }
        for n in 0..self.nodes() {
            let (now_us, chance) = (self.clock(n), self.random.next() % 4);
            let node = &mut self.processes[n];
            match chance {
                _ if node.state != State::Running || self.cuts.contains(&(asker, n)) => {}
                0 => node.epoch = epoch,
                1 => node.stored_epoch = node.epoch,
                _ => {
                    let report = node.grants.report(node.lease.holder(), node.stored_epoch, epoch, now_us);
                    self.reports.insert(n, (self.now_us, report));
                }
            }
        }
        self.reports.retain(|_, (at_us, _)| self.now_us < *at_us + REPORT_US);
        let reports = self.reports.iter().map(|(n, (_, report))| (&self.newest().nodes[*n].id, report));
        if holds_everywhere(self.newest(), &reports.collect::<Vec<_>>()) {
            self.answered_epoch = epoch;
        }
    }
}

#[test]
fn an_answered_change_holds_under_any_faults() {
    let mut left_behind = 0;
    for seed in 0..SEEDS {
        let mut world = World::new(seed);
        for _ in 0..STEPS {
            if world.one_in(25) {
                world.inject_fault();
            }
            assert_eq!(world.step(), Ok(()), "seed {seed} at {} µs", world.now_us);
            let is_behind =
                |process: &&Process| process.state == State::Running && process.epoch < world.answered_epoch;
            left_behind += world.processes.iter().filter(is_behind).count();
        }
    }
    assert!(left_behind > 0, "no running process has missed an answered change");
}

#[test]
fn one_silent_process_stops_neither_changes_nor_the_others() {
    for seed in 0..SEEDS {
        let mut world = World::new(seed);
        let silent = world.any_process() % (world.processes.len() - 1);
        for step in 0..STEPS / 6 {
            match (step, seed / 6 % 3) {
                (100, 0) => world.processes[silent].state = State::Paused,
                (100, 1) => world.isolate(silent),
                (100, _) => world.kill(silent),
                _ => {}
            }
            assert_eq!(world.step(), Ok(()), "seed {seed}");
            let is_answered = world.answered_epoch == world.newest().epoch;
            assert!(is_answered || world.now_us < world.changed_us + ANSWER_US, "seed {seed}");
            let has_lease = |n: usize| n == silent || world.clock(n) < world.processes[n].until_us;
            assert!(step < 40 || (0..world.processes.len()).all(has_lease), "seed {seed}");
        }
    }
}
