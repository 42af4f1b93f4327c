//! A workload that changes cluster settings during faults, and checks that the changes are atomic and ordered.

use ringfort_wire::{ClusterMap, MetaAnswer, MetaChange};

/// Longest time between two changes, µs.
pub(crate) const EVERY_US: u64 = 300_000;

/// Whether a seed changes settings. One in four does.
pub(crate) fn is_in(seed: u64) -> bool {
    seed % 4 == 2
}

/// One requested change. It sets two settings to the change's number.
#[derive(Debug, Clone, Copy)]
struct Asked {
    at: u64,
    acknowledged_at: Option<u64>,
}

/// The changes of a run, numbered from 1.
#[derive(Debug, Default)]
pub(crate) struct Settings {
    asked: Vec<Asked>,
    healed_at: Option<u64>,
}

impl Settings {
    /// Records a new change, and returns its number and its encoded write.
    pub(crate) fn ask(&mut self, now: u64) -> (u64, Vec<u8>) {
        self.asked.push(Asked { at: now, acknowledged_at: None });
        let number = self.asked.len();
        let pairs = ["timeout", "slowlog-max-len"].map(|name| (name.to_owned(), number.to_string()));
        (number as u64, MetaChange::Set(pairs.into()).to_json())
    }

    /// Records the end of the faults. A change requested from now on must succeed.
    pub(crate) fn heal(&mut self, now: u64) {
        self.healed_at = Some(now);
    }

    /// Whether a change requested after the last fault has been acknowledged.
    pub(crate) fn is_alive(&self) -> bool {
        let healed_at = self.healed_at.unwrap_or(u64::MAX);
        self.asked.iter().any(|a| healed_at <= a.at && a.acknowledged_at.is_some())
    }

    /// Checks the answer to a change. `Done` must carry a map that shows this change or a later one.
    pub(crate) fn answer(&mut self, now: u64, number: u64, answer: &MetaAnswer) -> Result<(), String> {
        let MetaAnswer::Done(map) = answer else { return Ok(()) };
        let map = ClusterMap::from_json(map).map_err(|error| error.to_string())?;
        self.asked[number as usize - 1].acknowledged_at = Some(now);
        self.check(&map).map_err(|error| format!("the answer to change {number}: {error}"))
    }

    /// Checks that the map shows neither half a change nor one that a later acknowledged change has replaced.
    pub(crate) fn check(&self, map: &ClusterMap) -> Result<(), String> {
        let (value, other) = (map.setting_integer("timeout"), map.setting_integer("slowlog-max-len"));
        let number = usize::try_from(value).unwrap_or(usize::MAX);
        let shown = match number.checked_sub(1) {
            None => Asked { at: 0, acknowledged_at: Some(0) },
            Some(i) => *self.asked.get(i).ok_or_else(|| format!("change {number} was never asked"))?,
        };
        if number > 0 && value != other {
            return Err(format!("half a change: {value} and {other}"));
        }
        let later = self.asked.iter().position(|later| {
            later.acknowledged_at.is_some() && shown.acknowledged_at.is_some_and(|at| at < later.at)
        });
        match later {
            Some(i) => {
                Err(format!("the map shows change {number} although {} was acknowledged later", i + 1))
            }
            None => Ok(()),
        }
    }
}
