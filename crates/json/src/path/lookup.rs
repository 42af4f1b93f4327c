//! Finds a child by its name or index.
//!
//! The stored format only allows a scan. That is best for one lookup, but quadratic for a command with many paths or
//! selectors. So a container gets a table once the scans of it have cost about as much as that table.

use std::collections::BTreeMap;

use crate::{
    budget::{Budget, TABLE_STEPS},
    error::Error,
    members::Members,
    node::{Node, Type},
};

/// A scan of up to this many children is no slower than a table.
const SHORT_SCAN_MAX: usize = 64;

/// The tables of one document's containers, by their offsets.
pub(super) struct Lookup<'a> {
    pub(super) root: Node<'a>,
    /// The children that long scans have passed.
    scanned: BTreeMap<usize, usize>,
    objects: BTreeMap<usize, Members<'a>>,
    /// The offset of each element in its array.
    arrays: BTreeMap<usize, Vec<u32>>,
}

impl<'a> Lookup<'a> {
    pub(super) fn new(root: Node<'a>) -> Self {
        Self { root, scanned: BTreeMap::new(), objects: BTreeMap::new(), arrays: BTreeMap::new() }
    }

    /// The value of the member whose name has the JSON text `name`, if `node` is an object.
    pub(super) async fn member(
        &mut self,
        node: Node<'a>,
        name: &[u8],
        budget: &mut Budget<'_>,
    ) -> Result<Option<Node<'a>>, Error> {
        if node.json_type() != Type::Object {
            return Ok(None);
        }
        let offset = node.offset_in(self.root);
        if let Some(members) = self.objects.get(&offset) {
            budget.spend(Members::steps(name)).await?;
            return Ok(members.get(name));
        }
        let mut found = None;
        let mut passed = 0;
        for member in node.children() {
            budget.spend_on(if member.name.len() == name.len() { name } else { &[] }).await?;
            if member.name == name {
                found = Some(member.value);
                break;
            }
            passed += 1;
        }
        if self.count_scan(node, passed) {
            self.objects.insert(offset, Box::pin(Members::of(node, budget)).await?);
        }
        Ok(found)
    }

    /// The element at `index`, if `node` is an array.
    pub(super) async fn element(
        &mut self,
        node: Node<'a>,
        index: usize,
        budget: &mut Budget<'_>,
    ) -> Result<Option<Node<'a>>, Error> {
        if node.json_type() != Type::Array || index >= node.count() {
            return Ok(None);
        }
        let offset = node.offset_in(self.root);
        if let Some(offsets) = self.arrays.get(&offset) {
            return Ok(offsets.get(index).and_then(|offset| node.nodes_from(*offset as usize).next()));
        }
        if self.count_scan(node, index) {
            let mut offsets = Vec::with_capacity(node.count());
            for element in node.nodes() {
                offsets.push(element.offset_in(node) as u32);
                budget.spend(1).await?;
            }
            self.arrays.insert(offset, offsets);
        }
        let mut elements = node.nodes();
        for _ in elements.by_ref().take(index) {
            budget.spend(1).await?;
        }
        Ok(elements.next())
    }

    /// Counts a scan past `passed` children, and returns whether the container should get a table.
    fn count_scan(&mut self, container: Node<'_>, passed: usize) -> bool {
        if passed <= SHORT_SCAN_MAX {
            return false;
        }
        let total = self.scanned.entry(container.offset_in(self.root)).or_default();
        *total += passed;
        *total > TABLE_STEPS * container.count()
    }
}
