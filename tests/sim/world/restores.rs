//! Checks `whole_restore`: restores write their ids into two partitions, one key at a time, while clients read both keys at
//! once. A restore may fail at any step, or be replaced while one of its writes is still on the way.
//!
//! The requests are a part of the [import's workload](super::imports).

use super::World;
use crate::laws::whole_restore;
use ringfort_engine::shard::{Group, Machine};
use ringfort_resp::reply::Value;
use ringfort_wire::GroupId;
use ringfort_wire::following::{Change, Import, mark_of};

/// The database of the restores, which no other workload uses.
const DATABASE: u8 = 14;
/// Keys in two partitions.
const KEYS: [&str; 2] = ["lock", "far"];
/// The highest mark of the imports with fixed ids.
const FIXED_MARKS_MAX: u8 = 4;

/// A restore, and how many of its keys are acknowledged.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Progress {
    id: u32,
    keys: usize,
}

impl Progress {
    /// The write of the next key, and its line.
    pub(super) fn next_write(self) -> (Request, String) {
        let Self { id, keys } = self;
        (Request::Write(Self { id, keys: keys + 1 }), format!("SET {} {id}", KEYS[keys]))
    }
}

/// A request in the database of the restores.
#[derive(Clone, Copy)]
pub(super) enum Request {
    /// Precedes the next write of a restore, which is that restore's only once this is answered.
    Announce(Progress),
    /// A write, with the progress that its success means.
    Write(Progress),
    Read,
}

impl World {
    /// The restore that has the database in the newest map.
    pub(super) fn listed_restore(&self) -> Option<Import> {
        let map = self.newest_map();
        map.following().imports().iter().copied().find(|import| import.databases >> DATABASE & 1 == 1)
    }

    /// Takes the next step of the restores in the map. Returns the next request, and its lines.
    pub(super) fn next_restore_request(&mut self, progress: Progress) -> (Request, String) {
        let running = self.listed_restore().filter(|restore| !restore.is_replaced).map(|restore| restore.id);
        let keys = if running == Some(progress.id) { progress.keys } else { 0 };
        match running {
            Some(id) if self.rng.one_in(30) => self.change_imports(Change::Abandon(id)),
            Some(_) if self.rng.one_in(30) => self.begin_restore(),
            Some(id) if keys == KEYS.len() => self.change_imports(Change::Forget(id)),
            Some(id) if !self.is_loading_everywhere() => self.change_imports(Change::Load(id, 1 << DATABASE)),
            Some(id) if self.rng.one_in(2) => {
                let lines = format!("SELECT {DATABASE}\r\nRINGFORT IMPORT WRITES {id}");
                return (Request::Announce(Progress { id, keys }), lines);
            }
            None if self.rng.one_in(2) => self.begin_restore(),
            _ => {}
        }
        (Request::Read, format!("SELECT {DATABASE}\r\nMULTI\r\nGET {}\r\nGET {}\r\nEXEC", KEYS[0], KEYS[1]))
    }

    /// Checks the last reply to a request. Returns the new progress, if there is any.
    pub(super) fn check_restore_reply(
        &mut self,
        request: Request,
        reply: Value,
    ) -> Result<Option<Progress>, String> {
        match (request, reply) {
            (Request::Write(progress), Value::Simple(_)) => return Ok(Some(progress)),
            (Request::Read, Value::Array(values)) => match values.iter().find_map(Value::as_error) {
                Some(error) => self.report.loading_reads += u64::from(error.contains("LOADING")),
                None => {
                    let values: Vec<_> = values.iter().map(Value::as_bytes).collect();
                    whole_restore(&values).map_err(|violation| violation.to_string())?;
                    self.report.restored_reads += u64::from(values[0].is_some());
                }
            },
            _ => {}
        }
        Ok(None)
    }

    /// Whether the database is loading in the newest map, and each partition has logged that, as the tool's probes show.
    fn is_loading_everywhere(&self) -> bool {
        let map = self.newest_map();
        let has_logged = |group: &Group| matches!(group.machine(), Machine::Partition(it) if it.following_version() >= map.following().version());
        let cores = || self.nodes.iter().flat_map(|node| node.cores());
        map.following().loading() >> DATABASE & 1 == 1
            && map
                .partitions
                .iter()
                .all(|p| cores().filter_map(|core| core.group(GroupId::of(p))).any(has_logged))
    }

    fn begin_restore(&mut self) {
        let following = self.newest_map().following().clone();
        let id = following.new_restore_id(self.rng.index(1 << 30) as u32);
        if mark_of(id) > FIXED_MARKS_MAX {
            let version = following.version() as u32;
            self.change_imports(Change::Claim { id, databases: 1 << DATABASE, version });
        } else {
            // The marks rotate with the version, which each claim raises.
            self.change_imports(Change::Claim { id: 2, databases: 0, version: following.version() as u32 });
        }
    }
}
