//! The table of a worker's running replicas.

use crate::shard::Group;

/// Groups indexed by id. Ids are small and dense, and a turn looks its groups up many times, so this is a table and not
/// a map.
#[derive(Debug, Default)]
pub(crate) struct Groups {
    table: Vec<Option<Box<Group>>>,
}

impl Groups {
    pub(crate) fn get(&self, id: u16) -> Option<&Group> {
        self.table.get(usize::from(id))?.as_deref()
    }

    pub(crate) fn get_mut(&mut self, id: u16) -> Option<&mut Group> {
        self.table.get_mut(usize::from(id))?.as_deref_mut()
    }

    pub(crate) fn insert(&mut self, group: Group) {
        let at = usize::from(group.id().0);
        if self.table.len() <= at {
            self.table.resize_with(at + 1, || None);
        }
        self.table[at] = Some(Box::new(group));
    }

    pub(crate) fn remove(&mut self, id: u16) -> Option<Group> {
        self.table.get_mut(usize::from(id))?.take().map(|group| *group)
    }

    /// All groups, in order of id.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Group> {
        self.table.iter().flatten().map(Box::as_ref)
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Group> {
        self.table.iter_mut().flatten().map(Box::as_mut)
    }
}
