//! Connects a worker to the meta group: publishes its cluster map, and submits the changes that clients and proxies
//! request.

use super::WorkerCore;
use crate::log::Disk;
use crate::meta::Change;
use crate::shard::{Machine, Origin, Submission};
use ringfort_session::meta_requests;
use ringfort_wire::entry::OpKind;
use ringfort_wire::map::DurabilityStep;
use ringfort_wire::settings;
use ringfort_wire::{GroupId, MetaAnswer, MetaWrite, level};
use std::collections::BTreeMap;

impl<D: Disk> WorkerCore<D> {
    /// Submits a cluster map change. [`Self::take_meta_answers`] returns its answer under `number`.
    pub fn meta_write(&mut self, number: u64, body: &[u8]) {
        match checked(body).and_then(|write| self.check_level(write)) {
            Ok(write) => {
                // Function libraries may be megabytes and the checks do not alter them, so skip encoding them again.
                let body =
                    if matches!(write, MetaWrite::Functions(_)) { body.to_vec() } else { write.to_json() };
                let submission = Submission {
                    origin: Origin::Meta { number },
                    session: 0,
                    seq: 0,
                    acked: 0,
                    is_after_queued: false,
                    body: &body,
                };
                self.submit_write(GroupId::META, OpKind::Command, submission);
            }
            Err(error) => self.ports.meta_answers.push((number, MetaAnswer::Refused(error))),
        }
    }

    /// On the meta group's leader, refuses to raise the feature level beyond what any node or linked proxy knows, and
    /// to change the durability at a level whose nodes would not follow.
    fn check_level(&self, write: MetaWrite) -> Result<MetaWrite, String> {
        let leads = self.groups.get(GroupId::META.0).is_some_and(|group| group.raft().is_leader());
        let is_durability = matches!(&write, MetaWrite::Set(pairs) if is_durability_request(pairs));
        if leads && is_durability && self.shared.level() < level::BOUNDS {
            return Err("ERR run `ringfort upgrade --finish` before you change the durability".to_owned());
        }
        let (&MetaWrite::Level(level), Some(map)) = (&write, &self.ports.map) else { return Ok(write) };
        if !leads || level <= map.feature_level {
            return Ok(write);
        }
        let own = self.options.limits.feature_level;
        let refuse = |who: &str, known| Err(format!("ERR {}", level::too_old(who, known, level)));
        if own < level {
            return refuse("this node", own);
        }
        let others = map.nodes.iter().filter(|node| node.id != self.options.node && node.store_id != 0);
        for node in others {
            match self.ports.peer_level(&node.id) {
                Some(known) if level <= known => {}
                Some(known) => return refuse(&format!("node {}", node.id), known),
                None => {
                    return Err(format!(
                        "ERR node {} cannot be reached, and may run an older version: start it, or take it out of the cluster, \
                         and ask again",
                        node.id
                    ));
                }
            }
        }
        let statuses = self.shared.worker_statuses();
        let linked = self.ports.links.values().map(|link| link.level);
        match linked.chain(statuses.iter().filter_map(|status| status.proxy_level)).min() {
            Some(known) if known < level => refuse("a proxy that is linked", known),
            _ => Ok(write),
        }
    }

    /// Takes the answers to cluster map changes. When one reports success, this node's map already contains the change.
    pub fn take_meta_answers(&mut self) -> Vec<(u64, MetaAnswer)> {
        let mut answers = std::mem::take(&mut self.ports.meta_answers);
        if !answers.is_empty() {
            self.follow_meta();
        }
        let shown = std::cell::LazyCell::new(|| self.shared.map().map_or_else(Vec::new, |map| map.to_json()));
        for (_, answer) in &mut answers {
            if let MetaAnswer::Done(json) = answer {
                json.clone_from(&shown);
            }
        }
        answers
    }

    /// Takes the meta requests of this worker's clients, with their numbers.
    pub fn take_meta_requests(&mut self) -> Vec<(u64, MetaWrite)> {
        self.meta_requests.take()
    }

    /// Answers a meta request with success or the text of an error reply. On success this node's map already contains
    /// the change.
    pub fn meta_request_done(&mut self, number: u64, outcome: &Result<(), String>) {
        if let Some((client, ticket)) = self.meta_requests.end(number) {
            self.ports.client_reply(client, ticket, &meta_requests::reply(outcome));
        }
    }

    /// Publishes the meta group's map to the node. If the group has no map yet, its leader proposes the initial one.
    pub(super) fn follow_meta(&mut self) {
        let Some(group) = self.groups.get_mut(GroupId::META.0) else { return };
        let Machine::Meta(machine) = group.machine() else { return };
        if let Some(map) = machine.map() {
            self.shared.set_map(map);
        } else if group.raft().is_leader()
            && !group.has_proposable()
            && !group.has_inflight()
            && let Some(map) = self.shared.map()
        {
            let body = Change { expected_epoch: 0, map: (*map).clone() }.encode();
            let submission = Submission {
                origin: Origin::None,
                session: 0,
                seq: 0,
                acked: 0,
                is_after_queued: false,
                body: &body,
            };
            group.write(OpKind::Command, submission, &mut self.ports);
            self.schedule(GroupId::META.0);
        }
    }
}

fn is_durability_request(pairs: &BTreeMap<String, String>) -> bool {
    matches!(DurabilityStep::from_pairs(pairs), Some(DurabilityStep::Request { .. }))
}

/// Decodes and validates a change before it is logged. Once it is in the log, every version must accept it.
fn checked(body: &[u8]) -> Result<MetaWrite, String> {
    match MetaWrite::from_json(body).map_err(|error| format!("ERR {error}"))? {
        MetaWrite::Set(pairs) if let Some(change) = ringfort_wire::following::Change::from_pairs(&pairs) => {
            Ok(change.to_write())
        }
        MetaWrite::Set(pairs) if is_durability_request(&pairs) => Ok(MetaWrite::Set(pairs)),
        MetaWrite::Set(pairs) if let Some(change) = ringfort_wire::acl::Change::from_pairs(&pairs) => {
            Ok(change.to_write())
        }
        MetaWrite::Set(pairs) if ringfort_wire::backup::is_report(&pairs) => Ok(MetaWrite::Set(pairs)),
        MetaWrite::Set(pairs) if crate::meta::addresses::is_sentinel_report(&pairs) => {
            Ok(MetaWrite::Set(pairs))
        }
        MetaWrite::Set(pairs) => {
            let args: Vec<&[u8]> =
                pairs.iter().flat_map(|(name, value)| [name.as_bytes(), value.as_bytes()]).collect();
            settings::parse_pairs(&args).map(MetaWrite::Set)
        }
        write @ (MetaWrite::TlsClient(..)
        | MetaWrite::Addresses(_)
        | MetaWrite::WorkerPorts(..)
        | MetaWrite::Functions(_)
        | MetaWrite::Lead(..)
        | MetaWrite::Drain(..)) => Ok(write),
        // Only an operator can accept data loss. The cluster starts the other recoveries itself.
        write @ MetaWrite::Recover { accept_loss: true, .. } => Ok(write),
        write @ (MetaWrite::Apply(_) | MetaWrite::Abort | MetaWrite::Level(_)) => Ok(write),
        MetaWrite::Replace { .. }
        | MetaWrite::Arrived(_)
        | MetaWrite::Left(_)
        | MetaWrite::Aside(_)
        | MetaWrite::Reseat(_)
        | MetaWrite::Here(_)
        | MetaWrite::Down(_)
        | MetaWrite::Recover { .. } => Err("ERR this change is not a client's to make".to_owned()),
    }
}
