//! The denied commands and failed logins of one process, for ACL LOG and INFO.

use ringfort_wire::acl::{Denial, NAME_BYTES_MAX, Reason};
use std::collections::VecDeque;

/// Most entries, Redis's default for `acllog-max-len`.
const ENTRIES_MAX: usize = 128;
/// As in Redis, an event is counted in an equal one among this many latest entries, unless that is older than
/// [`GROUPED_MS`].
const GROUPED_ENTRIES: usize = 10;
const GROUPED_MS: u64 = 60_000;
/// Most bytes of an entry's line of CLIENT LIST, which has names that the client chose.
const CLIENT_BYTES_MAX: usize = 1024;

/// The entries, the latest first.
#[derive(Debug, Default)]
pub(crate) struct AclLog {
    pub(crate) entries: VecDeque<Entry>,
    next_id: u64,
    /// The denials of commands, keys and channels since CONFIG RESETSTAT.
    pub(crate) counts: [u64; 3],
    /// The failed logins since CONFIG RESETSTAT, of clients and of the page's viewers.
    pub(crate) failed_logins: u64,
}

/// What has happened. Equal events share an entry.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Event {
    /// `auth`, `command`, `key` or `channel`.
    pub(crate) reason: &'static str,
    /// `toplevel`, `multi` or `lua`.
    pub(crate) context: &'static str,
    pub(crate) object: Vec<u8>,
    pub(crate) user: Vec<u8>,
}

#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) event: Event,
    pub(crate) count: u64,
    pub(crate) id: u64,
    /// When the event happened first and last, ms since 1970.
    pub(crate) created_ms: u64,
    pub(crate) updated_ms: u64,
    /// The line of CLIENT LIST of the latest client; empty if it had gone.
    pub(crate) client: String,
}

impl AclLog {
    pub(crate) fn add_denial(
        &mut self,
        user: &[u8],
        denial: &Denial,
        context: &'static str,
        client: String,
        now_ms: u64,
    ) {
        let (index, reason) = match denial.reason {
            Reason::Command => (0, "command"),
            Reason::Key => (1, "key"),
            Reason::Channel => (2, "channel"),
            _ => return,
        };
        self.counts[index] += 1;
        self.add(
            Event { reason, context, object: denial.object.clone(), user: user.to_vec() },
            client,
            now_ms,
        );
    }

    /// Records that `command` had a wrong name or password.
    pub(crate) fn add_failed_login(
        &mut self,
        user: &[u8],
        command: &str,
        context: &'static str,
        client: String,
        now_ms: u64,
    ) {
        self.failed_logins += 1;
        let user = user[..user.len().min(NAME_BYTES_MAX)].to_vec();
        self.add(Event { reason: "auth", context, object: command.into(), user }, client, now_ms);
    }

    pub(crate) fn reset_counts(&mut self) {
        self.counts = [0; 3];
        self.failed_logins = 0;
    }

    fn add(&mut self, event: Event, mut client: String, now_ms: u64) {
        client.truncate(client.floor_char_boundary(CLIENT_BYTES_MAX));
        let is_equal =
            |entry: &Entry| entry.event == event && now_ms.abs_diff(entry.updated_ms) <= GROUPED_MS;
        let position = self.entries.iter().take(GROUPED_ENTRIES).position(is_equal);
        let entry = match position.and_then(|position| self.entries.remove(position)) {
            Some(entry) => Entry { count: entry.count + 1, updated_ms: now_ms, client, ..entry },
            None => {
                self.next_id += 1;
                Entry {
                    event,
                    count: 1,
                    id: self.next_id - 1,
                    created_ms: now_ms,
                    updated_ms: now_ms,
                    client,
                }
            }
        };
        self.entries.push_front(entry);
        self.entries.truncate(ENTRIES_MAX);
    }
}
