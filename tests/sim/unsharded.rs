//! The clients' use of the unsharded databases: registers here, and transactions and scripts in [`crate::transaction`].
//!
//! The keys have no hash tags, and the registers have the same names as those of database 0.

use crate::client::Workload;
use crate::history::{Key, Request};
use ringfort_testing::Rng;

/// The unsharded databases that the clients of proxies use.
pub(crate) const DATABASES: [u8; 2] = [16, 31];
/// Number of registers in each of them.
const REGISTERS: u64 = 3;

/// Whether a seed uses unsharded databases. Four in seventeen do.
pub(crate) fn is_in(seed: u64) -> bool {
    matches!(seed % (1 << 31) % 17, 1 | 4 | 6 | 8)
}

/// Returns the registers of all unsharded databases.
pub(crate) fn registers() -> impl Iterator<Item = Key> {
    DATABASES.into_iter().flat_map(|database| (0..REGISTERS).map(move |n| Key::Unsharded(database, n)))
}

/// Draws an operation on registers. It is a read if its database is above `selected`, the highest that the connection
/// has selected, because the commands behind a refused SELECT run in database 0.
pub(crate) fn draw(rng: &mut Rng, workload: &mut Workload, selected: u8) -> Request {
    let (database, first) = (DATABASES[rng.index(DATABASES.len())], rng.below(REGISTERS));
    let key = |i: u64| Key::Unsharded(database, (first + i) % REGISTERS);
    match rng.below(if database <= selected { 6 } else { 3 }) {
        0 | 1 => Request::Get(key(0)),
        2 => Request::MGet((0..REGISTERS).map(key).collect()),
        3 | 4 => Request::Set(key(0), workload.fresh()),
        _ => Request::MSet((0..2).map(|i| (key(i), workload.fresh())).collect()),
    }
}
