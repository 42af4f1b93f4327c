//! Drives the cores of an import's cut-over against a model of its source. [`crate::world`] covers the cluster's side.
//!
//! Time passes before and after each command, in which clients write and faults occur. The comparison never finds a difference
//! here, so only the order of the steps keeps a write from being lost.

mod source;

use crate::laws;
use anyhow::{Result, ensure};
use ringfort_ordered::OrderedMap;
use ringfort_testing::Rng;
use ringfort_transfer::import::core::Info;
use ringfort_transfer::import::core::cut_over::*;
use source::{ADDRESSES, ReplicaSet, Server};
use std::ops::Range;
use std::time::Duration;

const SEEDS: u64 = 1000;
const HOLD: Duration = Duration::from_secs(3);
/// Virtual time after which a cut-over counts as stuck.
const TIME_MAX: Duration = Duration::from_secs(600);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    Succeeded,
    Refused,
    Killed,
    LateWrites,
    /// The hold has failed, because it cannot rule out late writes.
    Unknown,
}

#[derive(Debug, Clone, Copy)]
enum Fault {
    LostAnswer,
    SilentServer(usize),
    BrokenStream,
    StalledCluster,
    /// The import's whole process stands still, so that a pause can run out.
    FrozenImport,
    Failover,
    EndedPrimary {
        restarts: bool,
    },
    Write,
}

struct World {
    rng: Rng,
    now: Duration,
    /// `Pause`, `Quiet`, `Feed` or `SourceLost`.
    plan: Plan,
    sets: Vec<ReplicaSet>,
    /// For each set, the servers that the import has connected to, with their latest INFO, the primary first.
    members: Vec<Vec<(usize, Info)>>,
    writes: Writes,
    faults_left: u64,
    /// For a failure's message: each fault with its set and its time.
    faults: Vec<(Fault, usize, Range<Duration>)>,
    /// After this time the clients have left the source, and a write is a fault.
    busy_until: Duration,
    loses_answer: bool,
    /// Whether a pause may have ended unseen since the latest offsets, which only the hold can find out.
    may_be_unpaused: bool,
}

#[test]
fn cut_overs() {
    let first = crate::variable("FIRST").unwrap_or(0);
    let len = crate::variable("SEEDS");
    let mut seen = OrderedMap::new();
    for seed in first..first + len.unwrap_or_else(|| ringfort_testing::short_or_long(SEEDS, 50 * SEEDS)) {
        let mut world = World::new(seed);
        let has_faults = world.faults_left != 0;
        let outcome = world.run().unwrap_or_else(|why| {
            panic!(
                "FIRST={seed} SEEDS=1 fails at {:?}: {why}\n{:?} with {:?}",
                world.now, world.plan, world.faults
            )
        });
        assert!(
            has_faults || outcome == Outcome::Succeeded,
            "FIRST={seed} SEEDS=1 has no fault, and is {outcome:?}"
        );
        *seen.entry(outcome).or_insert(0) += 1;
    }
    println!("{seen:?}");
    assert!(len.is_some() || seen.len() == 5, "an outcome has not occurred");
}

impl World {
    fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let plan =
            [Plan::Pause, Plan::Pause, Plan::Quiet, Plan::Quiet, Plan::Feed, Plan::SourceLost][rng.index(6)];
        let len = if plan == Plan::Feed { 1 } else { 1 + rng.index(2) };
        Self {
            now: Duration::ZERO,
            plan,
            sets: (0..len).map(|_| ReplicaSet::new()).collect(),
            members: vec![Vec::new(); len],
            writes: Writes::default(),
            faults_left: rng.below(6),
            busy_until: if plan == Plan::Quiet {
                Duration::from_millis(rng.below(3000))
            } else {
                Duration::MAX
            },
            faults: Vec::new(),
            loses_answer: false,
            may_be_unpaused: false,
            rng,
        }
    }

    /// Fails if a law is violated.
    fn run(&mut self) -> Result<Outcome> {
        let has_hold = matches!(self.plan, Plan::Pause | Plan::Quiet);
        let mut core = CutOver::new(if has_hold { Plan::Redis } else { self.plan });
        let mut answer = Ok(Answer::Done);
        let mut is_unpause_lost = false;
        loop {
            ensure!(self.now < TIME_MAX, "the cut-over does not end");
            let streams: Vec<_> = self.sets.iter().map(|set| set.stream.clone()).collect();
            let view = View { now: self.now, streams: &streams, is_answering: self.rng.one_in(4) };
            let action = match core.step(answer, &view, &mut self.writes) {
                Ok(Some(action)) => action,
                Ok(None) => break,
                Err(_) => {
                    ensure!(
                        self.writes.begin_batch() && !self.writes.is_stopped(),
                        "the import does not go on"
                    );
                    laws::source_resumes(
                        self.pause_left(),
                        if is_unpause_lost { PAUSE } else { Duration::ZERO },
                    )?;
                    return Ok(Outcome::Refused);
                }
            };
            if self.faults_left != 0 && self.rng.one_in(500) {
                laws::source_resumes(self.pause_left(), PAUSE)?;
                return Ok(Outcome::Killed);
            }
            answer = self.carry_out(action);
            is_unpause_lost |=
                action == Action::Unpause && std::mem::replace(&mut answer, Ok(Answer::Done)).is_err();
        }
        laws::whole_batches(self.sets.iter().filter(|set| set.stream.complete_until_ms.is_none()).count())?;
        if self.plan == Plan::Feed || self.plan == Plan::Pause && !self.may_be_unpaused {
            let time = if self.plan == Plan::Feed { self.now + TIME_MAX } else { self.now };
            laws::one_side_writes(self.servers().filter(|server| server.takes_writes(time)).count())?;
            laws::complete_import(self.sets.iter().map(|set| set.missing(self.now)).sum())?;
        }
        if has_hold { self.hold() } else { Ok(Outcome::Succeeded) }
    }

    fn carry_out(&mut self, action: Action) -> Result<Answer> {
        let started = self.now;
        self.pass(if let Action::Sleep(time) = action { time } else { Duration::ZERO });
        self.may_be_unpaused &= action != Action::ReadOffsets;
        self.may_be_unpaused |= action == Action::WaitForBatches && self.now > started + PAUSE / 2;
        let mut offsets = Vec::new();
        for set in 0..self.sets.len() {
            let primary = self.members[set].first().map_or(0, |(server, _)| *server);
            match action {
                Action::TryPause => return Ok(Answer::CanPause(self.plan == Plan::Pause)),
                Action::Connect | Action::ConnectFeed => {
                    let followed = self.sets[set].followed;
                    self.members[set] = vec![(followed, self.info(set, followed)?)];
                }
                Action::ReadOffsets | Action::ReadFeedOffset => {
                    let info = self.info(set, primary)?;
                    offsets.push((self.sets[set].stream.ids.offset_of("it", &info)?, info.clone()));
                    self.members[set][0].1 = info;
                }
                Action::FindReplicas { .. } | Action::CheckReplicas
                    if !self.sets[set].servers[1 - primary].is_down =>
                {
                    let info = self.info(set, 1 - primary)?;
                    ensure!(!info.is_primary(), Refusal::FailingOver);
                    self.members[set].splice(1.., [(1 - primary, info)]);
                }
                Action::PausePrimaries(time) => self.pause(set, primary, Some(time))?,
                Action::Fence => self.pause(set, primary, Some(FENCE_TIMEOUT))?,
                Action::PauseAll | Action::Unpause => {
                    for member in 0..self.members[set].len() {
                        self.pause(
                            set,
                            self.members[set][member].0,
                            (action == Action::PauseAll).then_some(PAUSE),
                        )?;
                    }
                }
                Action::FinalizeFence => {
                    ensure!(self.now < self.sets[set].servers[primary].paused_until, Refusal::Fence);
                    self.pause(set, primary, Some(Duration::MAX))?;
                }
                _ => {}
            }
        }
        Ok(if offsets.is_empty() { Answer::Done } else { Answer::Offsets(offsets) })
    }

    fn hold(&mut self) -> Result<Outcome> {
        let end = self.now + HOLD;
        let mut holds = Vec::new();
        for (set, members) in self.members.iter().enumerate() {
            let servers = members.iter().map(|(server, info)| (ADDRESSES[*server].to_owned(), info.clone()));
            holds.push((
                set,
                SourcePause::new(self.now, set, servers.collect(), self.plan == Plan::Pause, true),
            ));
        }
        while let Some((set, mut hold)) = holds.pop() {
            ensure!(self.now < TIME_MAX, "the hold does not end");
            match hold.step(self.now, Some(end), &self.sets[set].stream, &mut self.writes) {
                Err(_) => return Ok(Outcome::Unknown),
                Ok(None) => continue,
                Ok(Some(PauseAction::Wait)) => self.pass(POLL / 2),
                Ok(Some(PauseAction::Round)) => self.round(set, &mut hold),
                Ok(Some(PauseAction::Probe(addresses))) => {
                    hold.handle_probe(
                        addresses.into_iter().find(|it| !self.sets[set].servers[index_of(it)].is_down),
                    );
                }
            }
            holds.insert(0, (set, hold));
        }
        if self.writes.late() != 0 {
            return Ok(Outcome::LateWrites);
        }
        laws::complete_import(self.sets.iter().map(|set| set.missing(end)).sum())?;
        Ok(Outcome::Succeeded)
    }

    fn round(&mut self, set: usize, hold: &mut SourcePause) {
        for address in
            hold.take_new_addresses(&self.sets[set].stream, ADDRESSES.map(String::from).into(), |_| false)
        {
            let server = index_of(&address);
            let info = self.info(set, server).ok();
            if hold.handle_new_server(self.now, address, info.clone(), &self.sets[set].stream) {
                self.members[set].push((server, info.unwrap()));
            }
        }
        let renew = |member: usize| {
            let server = self.members[set][member].0;
            let asked_at = self.now;
            let paused = if self.plan == Plan::Pause { self.pause(set, server, Some(PAUSE)) } else { Ok(()) };
            let info = paused.and_then(|()| self.info(set, server)).ok();
            Renewal { asked_at, is_down: info.is_none() && self.sets[set].servers[server].is_down, info }
        };
        let renewals = (0..hold.infos().count()).map(renew).collect();
        hold.handle_renewals(renewals, &self.sets[set].stream, &mut self.writes);
    }

    fn info(&mut self, set: usize, server: usize) -> Result<Info> {
        self.call(set, server, |set| set.info(server))
    }

    /// `None` ends the pause. A fence that is final stays.
    fn pause(&mut self, set: usize, server: usize, time: Option<Duration>) -> Result<()> {
        let now = self.now;
        self.call(set, server, |set| {
            let until = &mut set.servers[server].paused_until;
            if *until != Duration::MAX {
                *until = time.map_or(now, |time| now.saturating_add(time).max(*until));
            }
        })
    }

    fn call<T>(
        &mut self,
        set: usize,
        server: usize,
        command: impl FnOnce(&mut ReplicaSet) -> T,
    ) -> Result<T> {
        let answer = self.sets[set].servers[server].answers(self.now).then(|| command(&mut self.sets[set]));
        self.pass(Duration::ZERO);
        Ok(answer.filter(|_| !std::mem::take(&mut self.loses_answer)).ok_or(Refusal::Unavailable)?)
    }

    /// Lets more than `time` pass.
    fn pass(&mut self, time: Duration) {
        let until = self.now + time;
        while self.now <= until {
            self.now += Duration::from_millis(self.rng.range(1, 50));
            if self.faults_left != 0 && self.rng.one_in(30) {
                self.faults_left -= 1;
                self.inject_fault();
            }
            for (index, set) in self.sets.iter_mut().enumerate() {
                set.apply(self.now, index, &mut self.writes);
                if self.rng.one_in(2) {
                    set.receive(self.now);
                }
                if self.rng.one_in(2) {
                    set.execute(self.now, self.now < self.busy_until, &mut self.rng);
                }
            }
        }
    }

    fn inject_fault(&mut self) {
        let Self { rng, sets, .. } = self;
        let index = rng.index(sets.len());
        let set = &mut sets[index];
        let until = self.now + [POLL, 5 * POLL, PAUSE + POLL][rng.index(3)];
        let fault = match rng.below(9) {
            0 => Fault::LostAnswer,
            1 => Fault::SilentServer(rng.index(2)),
            2 => Fault::BrokenStream,
            3 => Fault::StalledCluster,
            4 => Fault::FrozenImport,
            5 if self.plan != Plan::Feed => Fault::Failover,
            6 if set.servers[0].paused_until != Duration::MAX => {
                Fault::EndedPrimary { restarts: rng.one_in(2) }
            }
            _ => Fault::Write,
        };
        self.faults.push((fault, index, self.now..until));
        match fault {
            Fault::LostAnswer => self.loses_answer = true,
            Fault::SilentServer(server) => set.servers[server].silent_until = until,
            Fault::BrokenStream => set.broken_until = until,
            Fault::StalledCluster => set.stalled_until = until,
            Fault::FrozenImport => self.now = until,
            Fault::Failover => set.fail_over(rng),
            Fault::EndedPrimary { restarts } => {
                set.end_process(restarts, rng);
                self.may_be_unpaused = true;
            }
            Fault::Write => set.execute(self.now, true, rng),
        }
    }

    /// The longest rest of a pause, except that of a final fence, which only an operator lifts.
    fn pause_left(&self) -> Duration {
        let ends = self.servers().map(|server| server.paused_until).filter(|until| *until != Duration::MAX);
        ends.max().unwrap_or_default().saturating_sub(self.now)
    }

    fn servers(&self) -> impl Iterator<Item = &Server> {
        self.sets.iter().flat_map(|set| &set.servers)
    }
}

fn index_of(address: &str) -> usize {
    usize::from(address == ADDRESSES[1])
}
