//! `Follow` sets the partition's [following](ringfort_wire::following) databases.
//!
//! The command waits for all slots, as FLUSHALL does. So the set never changes between the `Try` and the `Run` of a
//! transaction.

use super::{MALFORMED, PartitionMachine};
use ringfort_resp::ReplyWriter;

impl PartitionMachine {
    /// The version of the set of following databases; 0 if none was ever logged.
    pub fn following_version(&self) -> u64 {
        self.following_version
    }

    #[cold]
    pub(super) fn apply_follow(&mut self, args: &[&[u8]], reply: &mut ReplyWriter<'_>) {
        let [version, databases] = *args else { return reply.error(MALFORMED) };
        let (Ok(version), Ok(databases)) = (version.try_into(), databases.try_into()) else {
            return reply.error(MALFORMED);
        };
        // The sender's map may be older than that of an earlier leader or proxy.
        if u64::from_le_bytes(version) > self.following_version {
            self.following_version = u64::from_le_bytes(version);
            self.store.set_following(u32::from_le_bytes(databases));
        }
        reply.ok();
    }
}
