//! A table with constant-time lookup by group number.

/// Maps group numbers to values. The numbers are small, so it is an array that costs 8 bytes per number up to the
/// largest.
#[derive(Debug, Default)]
pub(super) struct ByGroup<T> {
    table: Vec<Option<Box<T>>>,
}

impl<T: Default> ByGroup<T> {
    pub(super) fn get(&self, group: u16) -> Option<&T> {
        self.table.get(usize::from(group))?.as_deref()
    }

    #[inline(always)]
    pub(super) fn get_or_default(&mut self, group: u16) -> &mut T {
        let at = usize::from(group);
        if self.table.len() <= at {
            self.table.resize_with(at + 1, || None);
        }
        self.table[at].get_or_insert_default()
    }

    pub(super) fn remove(&mut self, group: u16) -> Option<Box<T>> {
        self.table.get_mut(usize::from(group))?.take()
    }

    /// Iterates over the groups from number `first` on, in ascending order.
    pub(super) fn iter_from(&self, first: u16) -> impl Iterator<Item = (u16, &T)> {
        let values = self.table.iter().skip(usize::from(first));
        (first..=u16::MAX).zip(values).filter_map(|(group, value)| Some((group, value.as_deref()?)))
    }
}
