//! What the tests share: clusters of real processes, a raw RESP client, and waiting with a deadline.

pub(crate) mod checker;
pub(crate) mod client;
pub(crate) mod cluster;
pub(crate) mod contents;
pub(crate) mod feed;
pub(crate) mod machine;
pub(crate) mod note;
pub(crate) mod pausing_relay;
pub(crate) mod process;
mod timers;
pub(crate) mod tool;
pub(crate) mod wait;

pub(crate) use ringfort_testing::redis;
