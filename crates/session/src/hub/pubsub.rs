//! The hub's part in pub/sub and keyspace events.
//!
//! The leader of a channel's partition knows which hubs have subscribed to it, and sends each of them one copy of a message.
//! The hub knows which of its clients have subscribed, and copies the message into their sessions.
//!
//! - [`routing`] chooses a channel's partition.
//! - Subscribing: [`subscribed_names`] holds the channels and patterns, and [`subscriptions`] sends their changes to the leaders.
//! - Publishing: [`publications`] numbers each PUBLISH and retries it until a leader answers.
//! - The order of commits: [`order`] holds a message back for those of earlier commits, and [`late`] detects one that was overtaken.
//! - Receiving: [`deliveries`] and [`events`] write to the subscribers; [`event_order`], [`unconfirmed`] and [`bursts`] decide when.
//! - [`queries`] answers the PUBSUB command.

pub(super) mod bursts;
pub(super) mod confirmations;
pub(super) mod deliveries;
pub(super) mod event_order;
pub(super) mod events;
pub(super) mod late;
pub(super) mod order;
pub(super) mod publications;
pub(super) mod queries;
pub(super) mod routing;
pub(super) mod subscribed_names;
pub(super) mod subscriptions;
pub(super) mod unconfirmed;
