//! The part of a plan that concerns the settings.

use ringfort_cluster::config::settings::SettingValues;
use ringfort_cluster::config::{Config, Place};
use ringfort_cluster::meta::plan::{Difference, NodeChange, Plan, Refusal};
use ringfort_toolkit::access::client::AccessDenied;
use ringfort_toolkit::settings::{self, SettingChange, compare, shown, values_of};
use ringfort_toolkit::status::Status;
use ringfort_toolkit::terminal::output::bytes;
use ringfort_transfer::load::EVICTION_RATIO;
use ringfort_wire::ClusterMap;
use ringfort_wire::settings::{
    ACKNOWLEDGE, AUTO, MAXMEMORY, MAXMEMORY_POLICY, PIPELINE_ORDER, PROTECTED_MODE,
};

use super::{password, whole_map};

/// The settings that a plan changes. The default changes none.
#[derive(Default)]
pub(in crate::cli) struct SettingsPlan {
    pub(in crate::cli) changes: Vec<SettingChange>,
    /// The content of `password_file`, if the cluster has no password.
    pub(in crate::cli) password: Option<String>,
    /// Whether the changes make the cluster evict keys that it has now.
    pub(in crate::cli) evicts: bool,
    /// One sentence for each difference that is not due.
    pub(super) notes: Vec<String>,
    /// The keys that the cluster cannot follow, each with the reason.
    pub(super) left_out: Vec<(Place, String)>,
}

impl SettingsPlan {
    /// Compares the cluster's settings and password with `config`, which was loaded from `file`. Only the settings that
    /// are `due` change, and other differences get a note.
    ///
    /// # Errors
    /// There are settings to set, and those of the cluster cannot be read.
    pub(super) fn fetch(
        config: &Config,
        file: &str,
        (map, status): (&ClusterMap, &Status),
        due: &dyn Fn(&str) -> bool,
    ) -> Result<Self, Vec<Refusal>> {
        let mut plan = Self::fetch_settings(config, file, (map, status), due)?;
        match password::plan(config, map, status) {
            Ok(password) => plan.password = password,
            Err(error) => plan.left_out.push((Place::Cluster("password_file"), format!("{error:#}"))),
        }
        Ok(plan)
    }

    fn fetch_settings(
        config: &Config,
        file: &str,
        (map, status): (&ClusterMap, &Status),
        due: &dyn Fn(&str) -> bool,
    ) -> Result<Self, Vec<Refusal>> {
        let wanted = config.stated_settings();
        if wanted.is_empty() {
            return Ok(Self::default());
        }
        let mut present = match settings::connect_to_newest(status).and_then(|mut it| settings::read(&mut it))
        {
            Ok(present) => present,
            Err(error) => {
                let text = format!("the settings cannot be compared with the cluster's: {error:#}");
                if !wanted.keys().any(|name| due(name)) {
                    return Ok(Self { notes: vec![text], ..Self::default() });
                }
                return Err(vec![Refusal {
                    place: Place::File,
                    text,
                    may_pass: !error.is::<AccessDenied>(),
                }]);
            }
        };
        present.extend(status.is_maxmemory_auto.then(|| (MAXMEMORY.to_owned(), AUTO.to_owned())));
        // Cluster ports keep the weaker order until the setting is stored, even with its default value.
        if wanted.get(PIPELINE_ORDER).is_some_and(|order| order == "connection")
            && whole_map(config, map).is_ok_and(|map| !map.settings.contains_key(PIPELINE_ORDER))
        {
            present.insert(PIPELINE_ORDER.to_owned(), "key".to_owned());
        }
        let mut plan = Self::between(config, &present);
        // Each process reads `protected_mode` of `[cluster]` when it starts, so the key is set only where CONFIG SET would
        // go on overriding it. A stored "no" would otherwise outlive the key, and keep the cluster open.
        plan.changes.retain(|change| {
            change.name != PROTECTED_MODE
                || config.settings.contains_key(PROTECTED_MODE)
                || whole_map(config, map).ok().is_none_or(|map| map.settings.contains_key(PROTECTED_MODE))
        });
        plan.notes.extend(plan.changes.extract_if(.., |change| !due(change.name)).map(|change| {
            match config.settings.contains_key(change.name) {
                true => {
                    let difference = change.sentence("in [settings]", "in the cluster");
                    format!("{difference}: saving {file} sets it, and so does `ringfort apply`")
                }
                false => {
                    format!("{}: `ringfort apply` sets it", change.sentence("in [cluster]", "in the cluster"))
                }
            }
        }));
        Ok(plan)
    }

    /// Compares `config` with the `present` settings of a cluster.
    pub(super) fn between(config: &Config, present: &SettingValues) -> Self {
        let (changes, refusals) = compare(&config.stated_settings(), present);
        let left_out = refusals.into_iter().map(|text| (Place::File, text)).collect();
        Self { changes, notes: config.override_warnings(), left_out, ..Self::default() }
    }

    /// Makes the changes in a copy of the map, by which the moves are then judged.
    pub(super) fn apply_to(&self, map: &mut ClusterMap) {
        for (name, value) in values_of(&self.changes) {
            if name == MAXMEMORY {
                map.set_maxmemory(&value);
            } else {
                map.settings.insert(name, value);
            }
        }
    }

    /// Adds the changes and their warnings to `plan`. `map` must have the settings after the changes.
    pub(super) fn add_to(&mut self, plan: &mut Plan, map: &ClusterMap) {
        plan.changes.extend(self.changes.iter().map(|change| Difference {
            node: None,
            key: change.name,
            from: Some(change.from.clone()),
            to: Some(change.to.clone()),
        }));
        let change = |name| self.changes.iter().find(|change| change.name == name);
        let limit = |value: &str| value.parse::<u64>().ok().filter(|bytes| *bytes != 0).unwrap_or(u64::MAX);
        let is_lower =
            change(MAXMEMORY).map(|change| change.to == AUTO || limit(&change.to) < limit(&change.from));
        self.evicts = plan.memory.evicts;
        let is_evicting = map.setting(MAXMEMORY_POLICY) != "noeviction";
        if (is_lower == Some(true) || is_evicting && change(MAXMEMORY_POLICY).is_some())
            && let Some(excess) = excess(plan, map, is_evicting)
        {
            let effect = if is_evicting { "keys will be evicted" } else { "writes will fail with OOM" };
            let (limit, policy) = (shown(MAXMEMORY, map.setting(MAXMEMORY)), map.setting(MAXMEMORY_POLICY));
            plan.warnings.push(format!("{effect} under maxmemory {limit} and {policy}: {excess}"));
            self.evicts |= is_evicting;
        }
        if is_lower == Some(false) && plan.nodes.iter().any(|node| node.change == NodeChange::Added) {
            let text = "the higher maxmemory holds at once: if the present nodes lack the memory for it, add the new \
                        ones first";
            plan.warnings.push(text.to_owned());
        }
        if change(ACKNOWLEDGE).is_some_and(|change| change.to == "leader") {
            plan.warnings.push("under acknowledge leader, a failure can lose acknowledged writes".to_owned());
        }
    }
}

/// Says how much data the cluster has, if that is too much for the limit in `map`.
fn excess(plan: &Plan, map: &ClusterMap, is_evicting: bool) -> Option<String> {
    let (limit, used) = (map.setting_integer(MAXMEMORY).cast_unsigned(), plan.memory.used_bytes);
    let kept_free = if is_evicting { limit / EVICTION_RATIO } else { 0 };
    (limit != 0 && used > limit - kept_free).then(|| format!("the cluster has {}", bytes(used)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringfort_cluster::meta::plan::{Wanted, plan_change};
    use ringfort_samples::{observe, sample_map};

    #[test]
    fn a_plan_warns_before_keys_are_evicted() {
        // The cluster holds 64,000 bytes.
        for (before, after, warning) in [
            (["0", "allkeys-lru"], ["60000", "allkeys-lru"], "keys will be evicted"),
            (["90000", "allkeys-lru"], ["65000", "allkeys-lru"], "keys will be evicted"),
            (["60000", "noeviction"], ["60000", "volatile-ttl"], "keys will be evicted"),
            (["90000", "noeviction"], ["60000", "noeviction"], "writes will fail with OOM"),
            (["90000", "allkeys-lru"], ["80000", "allkeys-lru"], ""),
            (["60000", "noeviction"], ["0", "allkeys-lru"], ""),
        ] {
            let values = |values: [&str; 2]| -> SettingValues {
                [MAXMEMORY, MAXMEMORY_POLICY]
                    .map(str::to_owned)
                    .into_iter()
                    .zip(values.map(str::to_owned))
                    .collect()
            };
            let map = ClusterMap { settings: values(after), ..sample_map() };
            let mut plan =
                plan_change(&map, &Wanted::of_map(&map), map.leader_preference(), &observe(&map, 10, 1000))
                    .unwrap();
            let changes = compare(&map.settings, &values(before)).0;
            let mut settings = SettingsPlan { changes, ..SettingsPlan::default() };
            settings.add_to(&mut plan, &map);
            assert_eq!(plan.warnings.concat().split(" under").next(), Some(warning), "{after:?}");
            assert_eq!(settings.evicts, warning.contains("evicted"));
        }
    }
}
