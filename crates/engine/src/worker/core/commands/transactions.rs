//! Passes the unlogged steps of distributed transactions to their groups, and connects the groups'
//! [finishers](crate::shard::transactions::finisher) to other partitions through the worker's forwarder.

use crate::clock::Now;
use crate::shard::{Origin, Ports as _, Submission};
use crate::worker::core::Core;
use ringfort_resp::Command;
use ringfort_session::Host as _;
use ringfort_wire::distributed::{Announcement, Step, step_of};
use ringfort_wire::request::Status;
use ringfort_wire::working::Working;
use ringfort_wire::{GroupId, WireError};

impl Core {
    /// Handles a step that a proxy has sent as a read.
    ///
    /// # Errors
    /// The step is malformed. The caller drops the link.
    #[inline(never)]
    pub(crate) fn read_step(&mut self, id: GroupId, read: Submission<'_>, now: Now) -> Result<(), WireError> {
        if step_of(read.body) == Some(Command::Announce) {
            let announcement = Announcement::decode(read.body)?;
            match self.groups.get_mut(id.0) {
                Some(group) => group.take_announcement(read.origin, announcement, now, &mut self.ports),
                None => self.ports.reply(read.origin, Status::NotHere(self.shared.epoch())),
            }
            self.schedule(id.0);
            return Ok(());
        }
        let (step, origin) = (Step::decode(read.body)?, read.origin);
        if let Step::KeepAlive { ids } = &step {
            // A sign of life counts on arrival, because no read is executed during a long write.
            self.groups.get_mut(id.0).into_iter().for_each(|group| group.hear_of(ids));
            self.queue_read(id, read, false, now);
            return Ok(());
        }
        let Step::Try { exec, .. } = step else { return Err(WireError::Malformed("step of a transaction")) };
        if let Some(is_after_queued) = self.provide_functions(id, origin, exec) {
            match self.groups.get_mut(id.0) {
                Some(group) => group.queue_try(origin, &step, is_after_queued, &mut self.ports),
                None => self.ports.reply(origin, Status::NotHere(self.shared.epoch())),
            }
            self.schedule(id.0);
        }
        Ok(())
    }

    /// Lets `passed_ms` pass for every finisher, and queues the steps that are due.
    pub(crate) fn finish_transactions(&mut self, passed_ms: u64, now: Now) {
        let Some(map) = self.view.map() else { return };
        for group in self.groups.iter_mut().filter(|group| group.needs_finisher()) {
            let id = group.id();
            group.finish_transactions(passed_ms, now, |request, step| {
                self.local_hub.submit_step(id, request, step, self.options.seed, map, now);
            });
            if group.has_proposable() {
                self.run_queue.push(id.0);
            }
        }
    }

    /// Reports to the proxies that their requests wait for a slot. They would otherwise take the silence for a failure.
    pub(crate) fn report_waiting_for_slots(&mut self) {
        for group in self.groups.iter_mut().filter(|group| group.has_announced()) {
            let Some(partition) = group.id().partition() else { continue };
            let links = self.ports.links.keys();
            group.report_long_holds(partition, &links, |link, report| self.ports.report_holds(link, report));
        }
        for group in self.groups.iter().filter(|group| group.has_transactions() && group.raft().is_leader()) {
            // One report keeps a whole lane waiting.
            let mut links = Vec::new();
            for origin in group.waiting_for_slots() {
                if let Origin::Link { link, id } = origin
                    && !links.contains(&link)
                {
                    links.push(link);
                    self.ports.report(link, Working::Request(id));
                }
            }
        }
    }
}
