//! The place of one key in a map.

use super::{OrderedMap, Position};

/// What [`OrderedMap::entry`] has found.
pub enum Entry<'a, K, V> {
    /// The key has no value.
    Vacant(VacantEntry<'a, K, V>),
    /// The key has a value.
    Occupied(OccupiedEntry<'a, K, V>),
}

/// The place of a key that has no value.
pub struct VacantEntry<'a, K, V> {
    pub(super) map: &'a mut OrderedMap<K, V>,
    pub(super) at: Position,
    pub(super) key: K,
}

/// The place of a key that has a value.
pub struct OccupiedEntry<'a, K, V> {
    pub(super) map: &'a mut OrderedMap<K, V>,
    pub(super) at: Position,
}

impl<'a, K, V> Entry<'a, K, V> {
    /// The key: the stored one, if there is one.
    pub fn key(&self) -> &K {
        match self {
            Self::Vacant(entry) => &entry.key,
            Self::Occupied(entry) => entry.key(),
        }
    }

    /// Returns the key's value, which is `value` if it had none.
    pub fn or_insert(self, value: V) -> &'a mut V {
        self.or_insert_with(|| value)
    }

    /// Returns the key's value, which `make` makes if it had none.
    pub fn or_insert_with(self, make: impl FnOnce() -> V) -> &'a mut V {
        match self {
            Self::Vacant(entry) => entry.insert(make()),
            Self::Occupied(entry) => entry.into_mut(),
        }
    }

    /// Returns the key's value, which is the default if it had none.
    pub fn or_default(self) -> &'a mut V
    where
        V: Default,
    {
        self.or_insert_with(V::default)
    }

    /// Changes the key's value, if it has one.
    pub fn and_modify(mut self, change: impl FnOnce(&mut V)) -> Self {
        if let Self::Occupied(entry) = &mut self {
            change(entry.get_mut());
        }
        self
    }
}

impl<'a, K, V> VacantEntry<'a, K, V> {
    /// Gives the key a value.
    pub fn insert(self, value: V) -> &'a mut V {
        self.map.insert_at(self.at, self.key, value)
    }
}

impl<'a, K, V> OccupiedEntry<'a, K, V> {
    /// The key.
    pub fn key(&self) -> &K {
        &self.map.at(self.at).0
    }

    /// The value.
    pub fn get(&self) -> &V {
        &self.map.at(self.at).1
    }

    /// The mutable value.
    pub fn get_mut(&mut self) -> &mut V {
        self.map.value_at(self.at)
    }

    /// The mutable value, for as long as the map is borrowed.
    pub fn into_mut(self) -> &'a mut V {
        self.map.value_at(self.at)
    }

    /// Removes the key, and returns its value.
    pub fn remove(self) -> V {
        self.remove_entry().1
    }

    /// Removes the key, and returns it with its value.
    pub fn remove_entry(self) -> (K, V) {
        self.map.remove_at(self.at)
    }
}
