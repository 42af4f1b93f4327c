//! Carries each replica's [`Fitness`] to its leader, in heartbeat responses.

use super::{Fitness, Message, Raft};

impl Raft {
    /// Whether this replica must not campaign, even if its leader tells it to.
    #[inline]
    pub fn ignores_transfers(&self) -> bool {
        self.silent_ticks > 0 || self.installing.is_some() || self.is_replaying
    }

    pub(in crate::shard) fn set_fitness(&mut self, fitness: Fitness) {
        self.fitness = fitness;
    }

    pub(in crate::shard) fn fitness(&self) -> Fitness {
        self.fitness
    }

    /// What a follower has last reported in this term. Without a report, it may be unable to write.
    pub(in crate::shard) fn fitness_of(&self, replica: u64) -> Fitness {
        let report = self.reported_fitness.get(&replica).filter(|(term, _)| *term == self.term());
        report.map_or(Fitness::CannotWrite, |(_, fitness)| *fitness)
    }

    #[inline]
    pub(super) fn fitness_to_report(&self) -> Fitness {
        if self.ignores_transfers() { Fitness::Starting } else { self.fitness }
    }

    /// Records the fitness that a heartbeat response reports, and strips it before the crate sees the message.
    pub(super) fn record_fitness(&mut self, message: &mut Message) {
        if let Some(fitness) = message.take_fitness()
            && message.inner.term == self.term()
            && self.engine.prs().get(message.from()).is_some()
        {
            self.reported_fitness.insert(message.from(), (message.inner.term, fitness));
        }
    }
}
