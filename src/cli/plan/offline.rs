//! `ringfort plan NEW --from OLD` plans the change of a cluster that has just formed from OLD, by the code of the real plan.

use std::path::Path;

use ringfort_cluster::config::Config;
use ringfort_cluster::memory::machine_id;
use ringfort_cluster::meta::form::first_map;
use ringfort_cluster::meta::plan::split::SplitRoom;
use ringfort_cluster::meta::plan::{ObservedCluster, Wanted};
use ringfort_toolkit::settings::of_map;
use ringfort_toolkit::terminal::output::bytes;
use ringfort_wire::map::Machine;
use ringfort_wire::map::split::FIRST_FACTOR_MAX;
use ringfort_wire::settings::PROTECTED_MODE;

use super::{Planned, Scope, SettingsPlan, refused};

/// The memory that is assumed for the machine of a node without the key `memory`.
const MACHINE_BYTES: u64 = 16 << 30;

/// # Errors
/// A file is invalid, or the change would be refused.
pub(super) fn plan(old: &Path, new: &Path) -> anyhow::Result<Planned> {
    let (before, config) = (Config::load(old)?, Config::load(new)?);
    let stores: Vec<_> = before.nodes.iter().map(|node| (node.id.clone(), 1)).collect();
    let mut map = first_map(&before, 1, &stores)?;
    for node in &mut map.nodes {
        node.machine = Some(Machine { id: machine_id(&node.peer, None), bytes: MACHINE_BYTES });
    }
    map.follow_capacity();
    let room = SplitRoom { factor_max: FIRST_FACTOR_MAX, disk_bytes: u64::MAX };
    let rooms = map.nodes.iter().map(|node| (node.id.clone(), room)).collect();
    let mut present = of_map(&map);
    // That key of `[cluster]` changes by a restart.
    if !config.settings.contains_key(PROTECTED_MODE) && !present.contains_key(PROTECTED_MODE) {
        present.extend(config.stated_settings().remove_entry(PROTECTED_MODE));
    }
    let settings = SettingsPlan::between(&config, &present);
    let is_guessed = before.nodes.iter().chain(&config.nodes).any(|node| node.memory == 0);
    let (wanted, observed) = (Wanted::of_config(&config, &map), ObservedCluster::empty(&map));
    let name = new.display().to_string();
    let planned = Planned::observing(config, wanted, Scope::File, settings, &name, (map, &observed, &rooms));
    let mut planned = planned.and_then(Planned::complete).map_err(|refusals| refused(new, refusals))?;
    planned.notes.extend(is_guessed.then(|| {
        format!("nodes without 'memory' in either file share {} on each host", bytes(MACHINE_BYTES))
    }));
    Ok(planned)
}
