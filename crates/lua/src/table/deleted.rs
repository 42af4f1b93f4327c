//! Keys whose value has become nil.
//!
//! Such a key stays in its node, because a traversal may continue from it. It must not keep a string or an object alive,
//! so the collector replaces it with a fingerprint, which only a traversal or a new assignment of that key looks for.
//! The assignment takes the node again, so the order of `pairs` does not depend on collections.

use super::{Table, hash_words};
use crate::{strings::Strings, value::Value};

impl Table {
    /// Replaces the key at a traversal position with its fingerprint, if the key refers to the heap. Its value must be nil.
    #[inline]
    pub(crate) fn forget_key(&mut self, position: usize, strings: &Strings) {
        if let (Some(key), _) = self.entry_mut(position)
            && let Some(fingerprint) = fingerprint(key, strings)
        {
            *key = Value::Deleted(fingerprint);
            self.has_forgotten_keys = true;
        }
    }

    /// Finds the node that held `key` until [`Table::forget_key`].
    #[inline]
    pub(super) fn find_forgotten(&self, key: &Value, hash: u32, strings: &Strings) -> Option<usize> {
        if self.has_forgotten_keys { self.find_fingerprint(key, hash, strings) } else { None }
    }

    #[cold]
    fn find_fingerprint(&self, key: &Value, hash: u32, strings: &Strings) -> Option<usize> {
        let deleted = Value::Deleted(fingerprint(key, strings)?);
        let is_wanted = |node: &super::Node| node.hash == hash && node.key.is_same(&deleted);
        self.seek(self.main_position(key, hash), strings, is_wanted).map(|(at, _)| at)
    }
}

#[inline]
fn fingerprint(key: &Value, strings: &Strings) -> Option<u64> {
    let (kind, id) = match *key {
        Value::Long(string) => {
            strings.charge_copy(string.len as usize);
            return Some(hash_words(strings.long(string)));
        }
        Value::Table(id) => (0, id.0),
        Value::Function(function) => (1, function.upvalues),
        Value::Bound(id) => (2, id),
        Value::Coroutine(id) => (3, id),
        _ => return None,
    };
    Some(kind << 32 | u64::from(id))
}
