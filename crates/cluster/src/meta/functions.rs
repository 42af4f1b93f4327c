//! Applies changes to the function libraries in the cluster map. Each change is atomic, and takes effect once however
//! often it is resent.

use ringfort_ordered::{OrderedMap, OrderedSet, sort};
use ringfort_wire::ClusterMap;
use ringfort_wire::functions::{
    Action, Change, ChangeOutcome, FUNCTIONS_MAX, LIBRARIES_BYTES_MAX, Library, TOO_LARGE,
};
use ringfort_wire::meta::MetaError;

/// Number of recent outcomes that the map keeps for detecting resent changes. A change is resent for only a few
/// seconds, and mostly while no other change can be made.
const RECEIPTS_MAX: usize = 128;

/// Applies or rejects a change, and records the outcome in the map.
///
/// # Errors
/// The feature level is too low, or the change is so old that its outcome may already have been dropped.
pub fn change(map: &mut ClusterMap, change: &Change) -> Result<(), MetaError> {
    if !map.rules().has_scripts() {
        return Err(MetaError::Malformed);
    }
    if map.functions().outcome(change.id).is_some() {
        return Ok(());
    }
    // Without its outcome, a resent change looks like a new one. Refuse it rather than risk applying it twice.
    if change.known_epoch < map.functions().forgotten_epoch {
        return Err(MetaError::FunctionsOutdated);
    }
    map.epoch += 1;
    let (epoch, functions) = (map.epoch, map.functions_mut());
    let outcome = changed(&functions.libraries, change, epoch).map(|libraries| {
        if libraries != functions.libraries {
            (functions.version, functions.libraries) = (epoch, libraries);
        }
    });
    functions.receipts.push_back(ChangeOutcome { id: change.id, epoch, error: outcome.err() });
    if RECEIPTS_MAX < functions.receipts.len()
        && let Some(oldest) = functions.receipts.pop_front()
    {
        functions.forgotten_epoch = oldest.epoch;
    }
    Ok(())
}

/// Returns the libraries after a change, or Redis's error text. A library whose code is unchanged keeps its version, so
/// that no partition has to log it again.
fn changed(present: &[Library], change: &Change, version: u64) -> Result<Vec<Library>, String> {
    let mut staying = OrderedMap::new();
    staying.extend(present.iter().map(|library| (&library.name, library)));
    let mut new = OrderedMap::new();
    for library @ Library { name, .. } in &change.libraries {
        let old = staying.remove(name);
        let same = old.filter(|old| old.code == library.code);
        let is_taken = old.is_some() && !(change.may_repeat && same.is_some());
        let kept = same.cloned().unwrap_or_else(|| Library { version, ..library.clone() });
        if new.insert(name, kept).is_some() || is_taken && change.action == Action::Load {
            return Err(format!("ERR Library '{name}' already exists"));
        }
        if is_taken && change.action == Action::Append {
            return Err(format!("ERR Library {name} already exists"));
        }
    }
    if let Action::Delete(name) = &change.action
        && staying.remove(name).is_none()
        && !change.may_repeat
    {
        return Err("ERR Library not found".to_owned());
    }
    let staying = staying.into_values().filter(|_| change.action != Action::Flush).cloned();
    let mut libraries: Vec<Library> = staying.chain(new.into_values()).collect();
    check(&libraries)?;
    sort::by(&mut libraries, |a, b| a.name.cmp(&b.name));
    Ok(libraries)
}

fn check(libraries: &[Library]) -> Result<(), String> {
    let mut names = OrderedSet::new();
    for function in libraries.iter().flat_map(|library| &library.functions) {
        if !names.insert(function.name.to_ascii_lowercase()) {
            return Err(format!("ERR Function {} already exists", function.name));
        }
    }
    if FUNCTIONS_MAX < names.len()
        || LIBRARIES_BYTES_MAX < libraries.iter().map(Library::bytes).sum::<usize>()
    {
        return Err(TOO_LARGE.to_owned());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::meta::MetaMachine;
    use crate::samples::{library, make, sample_map};

    #[test]
    fn a_change_that_is_sent_again_is_not_made_again() {
        let (mut map, a) = (sample_map(), [library("a", "")]);
        let delete = || Action::Delete(a[0].name.clone());
        let (load, _) = make(&mut map, Action::Load, &a);
        let (refused, error) = make(&mut map, Action::Load, &a);
        assert_eq!(error.unwrap(), "ERR Library 'a' already exists");
        let (deleted, _) = make(&mut map, delete(), &[]);
        let before = map.clone();
        let mut map = MetaMachine::restore(&map.to_json()).unwrap().map.unwrap();
        for again in [&load, &refused, &deleted] {
            change(&mut map, again).unwrap();
            assert_eq!(map, before);
        }
        for _ in 2..RECEIPTS_MAX {
            make(&mut map, delete(), &[]);
        }
        assert!(change(&mut map, &load).is_err(), "its receipt is gone");
        assert_eq!((map.functions().libraries.len(), map.functions().receipts.len()), (0, RECEIPTS_MAX));
    }

    #[test]
    fn what_passes_the_bounds_or_the_level_changes_nothing() {
        let mut map = sample_map();
        let large = Library { code: vec![1; LIBRARIES_BYTES_MAX / 6][..].into(), ..library("b", "") };
        let (made, error) = make(&mut map, Action::Append, &[library("a", ""), large]);
        assert_eq!((error.as_deref(), map.functions().libraries.len()), (Some(TOO_LARGE), 0));
        let mut old = ClusterMap { feature_level: 5, ..sample_map() };
        assert!(change(&mut old, &made).is_err());
        assert_eq!(old, old.without_functions());
    }

    #[test]
    fn who_follows_the_map_gets_the_code_only_when_it_has_changed() {
        let mut maps = vec![sample_map()];
        let a = [Library { code: b"marker \xff\0\xc3\xa4"[..].into(), ..library("a", "") }];
        for (libraries, is_sent) in [(&a[..], true), (&a, false), (&[], false), (&a, true)] {
            let mut map = maps.last().unwrap().clone();
            make(&mut map, Action::Flush, libraries);
            assert_eq!(
                String::from_utf8(map.to_json_after(map.epoch - 1)).unwrap().contains("marker"),
                is_sent
            );
            for known in maps.iter().map(Some).chain([None]) {
                let json = map.to_json_after(known.map_or(0, |known| known.epoch));
                assert_eq!(ClusterMap::from_json_after(&json, known).unwrap(), map);
            }
            maps.push(map);
        }
    }
}
