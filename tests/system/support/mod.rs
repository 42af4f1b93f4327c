//! What the tests share: clusters of real processes, a raw RESP client, and waiting with a deadline.

pub(crate) mod client;
pub(crate) mod cluster;
pub(crate) mod contents;
pub(crate) mod process;
#[path = "../../../store/tests/differential/redis.rs"]
pub(crate) mod redis;
pub(crate) mod wait;
