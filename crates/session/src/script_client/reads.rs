//! Lists the keys that a script reads without having declared them, for its client's cache.
//!
//! The session tracks the declared keys before it sends the script. The list is not charged to the script's budget, so
//! tracking changes no outcome.

use super::ScriptClient;
use ringfort_ordered::OrderedSet;
use ringfort_resp::CommandSpec;
use ringfort_ring::ImpliedTags;
use ringfort_wire::carried::reports;
use ringfort_wire::hub::NAME_BYTES_MAX;

/// Most bytes that one run lists, with [`ENTRY_BYTES`] more for each key. Beyond that the whole cache is invalidated.
const LISTED_BYTES_MAX: usize = 64 << 10;
const ENTRY_BYTES: usize = 64;

#[derive(Debug)]
pub(super) struct ReportedReads {
    /// The declared keys and the listed ones.
    known: OrderedSet<Box<[u8]>>,
    listed_bytes: usize,
}

impl ScriptClient {
    /// Lets the run list the keys that it reads besides the `declared` ones.
    #[cold]
    pub fn report_reads(&mut self, declared: &[&[u8]]) {
        let known = declared.iter().copied().map(Box::from).collect();
        self.reads = Some(Box::new(ReportedReads { known, listed_bytes: 0 }));
    }

    /// Lists the keys of an accepted command. As in Redis, a command that may write tracks none.
    #[inline]
    pub fn record_reads(&mut self, tags: &ImpliedTags, spec: &CommandSpec, words: &[&[u8]]) {
        if self.reads.is_some() && !spec.is_write {
            self.list_keys(tags, spec, words);
        }
    }

    #[cold]
    fn list_keys(&mut self, tags: &ImpliedTags, spec: &CommandSpec, words: &[&[u8]]) {
        let Some(reads) = &mut self.reads else { return };
        for key in spec.keys_among(words.len(), |i| words[i]).map(|i| words[i]) {
            let cannot_exist = key.len() > NAME_BYTES_MAX && !self.rules.has_long_keys();
            if cannot_exist || !reads.known.insert(key.into()) {
                continue;
            }
            reads.listed_bytes += ENTRY_BYTES + key.len();
            if reads.listed_bytes > LISTED_BYTES_MAX {
                self.reads = None;
                return reports::put_read(&mut self.published, None);
            }
            reports::put_read(&mut self.published, Some((tags.slot_in(self.database, key), key)));
        }
    }
}
