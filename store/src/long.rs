//! Commands that take long are done in several turns, so that they hold nobody up.
//!
//! A command that has more to do than a turn allows leaves a [`Task`]. Until that is done, nothing is asked of the store but its
//! next part, the next bytes of a snapshot that has begun, and [`Store::reclaim`]: what stands here meanwhile is nobody's to see.
//! How many turns it takes changes nothing of the outcome, so replicas need not agree on that.

use ringfort_resp::ReplyWriter;

use crate::{
    Store,
    commands::{Join, Pop},
};

/// How far a command is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use]
pub enum Progress {
    /// It is done, and its reply is written.
    Done,
    /// Another turn goes on with it.
    Pending,
}

/// What is left of a command.
#[derive(Debug)]
pub(crate) enum Task {
    Join(Box<Join>),
    Pop(Pop),
}

impl Store {
    /// Whether a command is not done yet.
    pub fn is_busy(&self) -> bool {
        self.task.is_some()
    }

    /// Goes on with a command for about so many elements. `reply` is the same as before, with what was written to it.
    pub fn go_on(&mut self, steps: usize, reply: &mut ReplyWriter<'_>) -> Progress {
        self.garbage.step(steps);
        self.task = match self.task.take() {
            Some(Task::Join(join)) => join.go_on(self, steps, reply).map(Task::Join),
            Some(Task::Pop(pop)) => pop.go_on(self, steps).map(Task::Pop),
            None => None,
        };
        if self.is_busy() { Progress::Pending } else { Progress::Done }
    }
}
