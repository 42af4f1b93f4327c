//! Splits in the model of the nodes. The proxy hears of each only afterwards.

use super::*;
use ringfort_wire::map::split::NOT_EXECUTED;

impl Sim {
    /// Doubles the partitions, and lets the map arrive later.
    pub(super) fn split(&mut self) {
        self.map = testing::split(&self.map, 2);
        let mut parents = core::mem::take(&mut self.groups);
        for parent in parents.iter().flat_map(|parent| [parent; 2]) {
            let leader = parent.leader.or(Some(0));
            self.groups.push(Group { leader, next_session: parent.next_session, ..Group::default() });
        }
        for (key, value) in parents.iter_mut().flat_map(|parent| core::mem::take(&mut parent.data)) {
            self.groups[usize::from(self.map.partitions.of(slot_of(&key)).0)].data.insert(key, value);
        }
        self.parents.push(parents);
        let delay = if self.random.one_in(2) { 0 } else { self.random.below(200_000) };
        self.at(self.now_us + delay, Event::Map);
    }

    /// Answers a request if it names a parent, and returns whether it does.
    pub(super) fn answer_late(&mut self, link: LinkId, request: &Request<'_>) -> bool {
        let Some(parents) = self.parents.get(usize::from(splits_of(request.partition.0))) else {
            return false;
        };
        let p = usize::from(without_splits(request.partition.0));
        let first_child = p * self.groups.len() / parents.len();
        let stored = parents[p]
            .sessions
            .get(&request.session)
            .map(|session| session.replies.get(&request.seq).cloned());
        let status = match &stored {
            _ if first_child % usize::from(self.workers[link.node]) != usize::from(link.worker) => {
                Status::NotHere(self.map.epoch)
            }
            _ if matches!(request.kind, RequestKind::Read | RequestKind::OpenSession) => {
                Status::Refused(NOT_EXECUTED)
            }
            Some(Some(reply)) => Status::Done(reply),
            Some(None) => Status::Refused(NOT_EXECUTED),
            None => Status::NoSession,
        };
        self.send_reply(link, request.id, status);
        true
    }
}

#[test]
fn pipelines_run_once_and_in_order_across_splits() {
    for seed in 0..ringfort_testing::repetitions(12) {
        let mut sim = Sim::new(seed, Chaos { link: 6, retry: 10, slow: 30, ..Chaos::default() }, 1);
        sim.connect();
        for step in 1..20 {
            (0..12).for_each(|_| sim.ask(0));
            sim.disturb();
            let pause = sim.random.below(30_000);
            sim.run_until(sim.now_us + pause);
            if [8, 9, 15].contains(&step) {
                sim.split();
            }
        }
        sim.chaos = Chaos::default();
        sim.run_until(sim.now_us + DEADLINE_US);
        assert!(sim.is_quiet() && sim.proxy.unanswered() == 0, "seed {seed}");
        assert!(sim.clients[0].history.iter().all(|(_, reply)| !reply.starts_with(b"-")), "seed {seed}");
        sim.check();
        // The sort is stable, so each key's tokens stay in the order of their execution.
        sim.appends.sort_by(|(a, _), (b, _)| a.cmp(b));
        assert!(sim.appends.iter().map(|(key, token)| (key, token.len(), token)).is_sorted(), "seed {seed}");
    }
}
