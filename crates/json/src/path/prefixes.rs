//! Finds the matches that an older Redis would pass over.
//!
//! Before 8.2.2, JSON.DEL takes a match for a descendant of another if its names, joined by commas, start with the other's.
//! So it keeps the element 10 when it deletes the element 1. Some versions do the same in JSON.SET.

use std::collections::BTreeSet;

use super::{Path, imported::Meaning};
use crate::{
    budget::{Budget, TABLE_STEPS},
    error::Error,
    node::{Child, Node},
    string::unquoted,
};

/// Steps for each byte of a joined path. At this price, the budget bounds all those paths by the largest document.
const BYTE_STEPS: usize = 8;

/// Fails if the source of an imported write may have passed over one of the `matches` of `path` in `root`.
pub async fn check_prefixes(
    root: Node<'_>,
    path: &Path,
    matches: &[Node<'_>],
    budget: &mut Budget<'_>,
) -> Result<(), Error> {
    if path.options.meaning != Meaning::OlderRedis || matches.len() < 2 {
        return Ok(());
    }
    let mut offsets = BTreeSet::new();
    for node in matches {
        budget.spend(TABLE_STEPS).await?;
        offsets.insert(node.offset_in(root));
    }
    let mut joined_paths = BTreeSet::new();
    let mut open = vec![(root, Vec::new())];
    while let Some((container, prefix)) = open.pop() {
        for (index, Child { name, value }) in container.children().enumerate() {
            budget.spend(TABLE_STEPS).await?;
            let start = value.offset_in(root);
            let Some(&first_match) = offsets.range(start..value.end_in(root)).next() else { continue };
            let index = index.to_string();
            let joined =
                [&prefix[..], b",", if name.is_empty() { index.as_bytes() } else { unquoted(name) }].concat();
            budget.spend(BYTE_STEPS * joined.len()).await?;
            if first_match == start {
                joined_paths.insert(joined);
            } else {
                open.push((value, joined));
            }
        }
    }
    let has_prefix =
        joined_paths.iter().zip(joined_paths.iter().skip(1)).any(|(one, next)| next.starts_with(one));
    if has_prefix { Err(Error::OtherMeaning) } else { Ok(()) }
}
