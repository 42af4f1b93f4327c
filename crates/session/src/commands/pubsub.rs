//! Checks the pub/sub commands, and turns them into operations for the [hub](crate::hub).

use crate::connection::{Connection, Outcome, subcommand_error};
use crate::dispatch::{Dispatch, slots_of};
use crate::session::NO_MAP;
use crate::session::hub_ops::HubOp;
use crate::{Args, Host, Slots};
use ringfort_resp::{Command, CommandSpec, Protocol};
use ringfort_ring::ImpliedTags;
use ringfort_wire::hub::{NAME_BYTES_MAX, Topic};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Approximate memory overhead of a queued message, bytes.
const MESSAGE_BYTES: usize = 128;
/// How many times its encoded size a sequence number takes while its run waits.
const SEQUENCE_NUMBER_OVERHEAD: usize = 4;

/// A message to publish.
#[derive(Debug)]
pub(crate) struct Message {
    pub(crate) topic: Topic,
    channel_len: usize,
    bytes: Vec<u8>,
    /// `None` unless the message is a PUBLISH of a script or a transaction that has sequence numbers.
    pub(crate) sequenced: Option<Sequenced>,
    /// The script or transaction that has published the message, if that has sequence numbers.
    pub(crate) run: Option<Arc<SequencedRun>>,
}

/// A run with sequence numbers, which its partitions count as lost unless the hub confirms it.
#[derive(Debug)]
pub(crate) struct SequencedRun {
    pub(crate) sequence_numbers: Arc<[u8]>,
    unpublished: AtomicUsize,
}

impl SequencedRun {
    /// Counts a message that a leader has acknowledged, and returns whether that was the last one.
    pub(crate) fn count_published(&self) -> bool {
        self.unpublished.fetch_sub(1, Ordering::Relaxed) == 1
    }
}

/// The encoded sequence numbers of a message's run, and its place among that run's messages.
#[derive(Debug)]
pub(crate) struct Sequenced {
    pub(crate) sequence_numbers: Arc<[u8]>,
    pub(crate) is_first: bool,
    pub(crate) is_last: bool,
}

/// Gives the sequence numbers of one run to each of its messages, those of its scripts and those queued in MULTI.
#[derive(Debug, Clone, Default)]
pub(crate) struct SequenceCounter {
    run: Option<Arc<SequencedRun>>,
    /// The number of the run's messages that keep the order of commits, and how many of them are sequenced.
    ordered: usize,
    sequenced: usize,
}

impl SequenceCounter {
    /// `are_shard` says for each message of the run whether it goes to a shard channel.
    pub(crate) fn new(sequence_numbers: &[u8], are_shard: &[bool]) -> Self {
        let run =
            SequencedRun { sequence_numbers: sequence_numbers.into(), unpublished: are_shard.len().into() };
        let ordered = are_shard.iter().filter(|is_shard| !**is_shard).count();
        Self { run: Some(Arc::new(run)), ordered, sequenced: 0 }
    }

    pub(crate) fn sequence_number(&mut self, message: &mut Message) {
        message.run.clone_from(&self.run);
        if let Some(run) = self.run.as_ref().filter(|_| message.topic == Topic::Channel) {
            self.sequenced += 1;
            let (is_first, is_last) = (self.sequenced == 1, self.sequenced == self.ordered);
            message.sequenced =
                Some(Sequenced { sequence_numbers: Arc::clone(&run.sequence_numbers), is_first, is_last });
        }
    }
}

impl Message {
    pub(crate) fn new(is_shard: bool, channel: &[u8], payload: &[u8]) -> Self {
        let topic = if is_shard { Topic::Shard } else { Topic::Channel };
        Self {
            topic,
            channel_len: channel.len(),
            bytes: [channel, payload].concat(),
            sequenced: None,
            run: None,
        }
    }

    pub(crate) fn channel(&self) -> &[u8] {
        &self.bytes[..self.channel_len]
    }

    pub(crate) fn payload(&self) -> &[u8] {
        &self.bytes[self.channel_len..]
    }

    pub(crate) fn held_bytes(&self) -> usize {
        let first = self.sequenced.as_ref().filter(|sequenced| sequenced.is_first);
        MESSAGE_BYTES
            + self.bytes.len()
            + first.map_or(0, |first| SEQUENCE_NUMBER_OVERHEAD * first.sequence_numbers.len())
    }
}

/// A PUBSUB query.
#[derive(Debug)]
pub(crate) enum Query {
    /// The active channels that match a pattern.
    Channels(Topic, Vec<u8>),
    /// The number of subscribers of each of these channels.
    Subscribers(Topic, Vec<Vec<u8>>),
    Patterns,
    /// The number that a PUBLISH or SPUBLISH to this channel would answer.
    Receivers(Topic, Vec<u8>),
}

impl Query {
    /// Parses a subcommand of PUBSUB other than HELP. `rest` are the arguments after `PUBSUB`.
    pub(crate) fn of<'a>(spec: &CommandSpec, rest: impl Iterator<Item = &'a [u8]>) -> Self {
        let mut names = rest.skip(1).map(<[u8]>::to_vec);
        let mut pattern = || names.next().unwrap_or_else(|| b"*".to_vec());
        match spec.short_name() {
            "channels" => Self::Channels(Topic::Channel, pattern()),
            "shardchannels" => Self::Channels(Topic::Shard, pattern()),
            "numsub" => Self::Subscribers(Topic::Channel, names.collect()),
            "shardnumsub" => Self::Subscribers(Topic::Shard, names.collect()),
            _ => Self::Patterns,
        }
    }
}

/// Checks the lengths of channels or patterns.
pub(crate) fn check_names<'a>(mut names: impl Iterator<Item = &'a [u8]>) -> Outcome {
    match names.any(|name| NAME_BYTES_MAX < name.len()) {
        true => Err(format!("ERR a channel or pattern has at most {NAME_BYTES_MAX} bytes")),
        false => Ok(()),
    }
}

/// Checks that PUBSUB CHANNELS or SHARDCHANNELS has at most one pattern. `rest` are the arguments after the command's name.
pub(crate) fn check_pattern_count<'a>(
    spec: &CommandSpec,
    mut rest: impl Iterator<Item = &'a [u8]>,
) -> Outcome {
    let word = rest.next().unwrap_or_default();
    if rest.nth(1).is_some() && spec.name.ends_with("channels") {
        return Err(subcommand_error("PUBSUB", word));
    }
    Ok(())
}

pub(crate) fn is_publication(spec: &CommandSpec) -> bool {
    matches!(spec.command, Command::Publish | Command::SPublish)
}

/// How long a subscription waits for the end of an outage, µs. Then its connection closes, because libraries subscribe once on
/// each connection, and would never hear anything after an error.
pub(crate) const SUBSCRIBE_WAIT_US: u64 = 30_000_000;

pub(crate) fn is_subscribe(spec: &CommandSpec) -> bool {
    matches!(spec.command, Command::Subscribe | Command::PSubscribe | Command::SSubscribe)
}

pub(crate) fn is_subscription(spec: &CommandSpec) -> bool {
    is_subscribe(spec)
        || matches!(spec.command, Command::Unsubscribe | Command::PUnsubscribe | Command::SUnsubscribe)
}

/// Whether the hub answers a command.
pub(crate) fn is_hub_op(spec: &CommandSpec) -> bool {
    is_publication(spec)
        || is_subscription(spec)
        || spec.command == Command::PubSub && spec.name != "pubsub|help"
}

/// Builds the hub operation for a command that [`is_hub_op`] accepts and that has been classified.
pub(crate) fn hub_op(spec: &CommandSpec, args: Args<'_>) -> HubOp {
    let names = |first| args.iter().skip(first).map(<[u8]>::to_vec).collect();
    match spec.command {
        Command::Publish => HubOp::Publish(Message::new(false, args.get(1), args.get(2))),
        Command::SPublish => HubOp::Publish(Message::new(true, args.get(1), args.get(2))),
        Command::Subscribe => HubOp::Subscribe(Topic::Channel, names(1)),
        Command::PSubscribe => HubOp::Subscribe(Topic::Pattern, names(1)),
        Command::SSubscribe => HubOp::Subscribe(Topic::Shard, names(1)),
        Command::Unsubscribe => HubOp::Unsubscribe(Topic::Channel, names(1)),
        Command::PUnsubscribe => HubOp::Unsubscribe(Topic::Pattern, names(1)),
        Command::SUnsubscribe => HubOp::Unsubscribe(Topic::Shard, names(1)),
        _ => HubOp::Query(Query::of(spec, args.rest())),
    }
}

impl Connection {
    /// Whether the client is a RESP2 subscriber. It could not tell a reply from a message, so it may send only a few
    /// commands.
    pub(crate) fn is_in_subscriber_mode(&self) -> bool {
        self.is_subscriber && self.protocol() == Protocol::Resp2
    }

    /// Classifies a pub/sub command, or refuses one that a subscriber may not send. Returns `None` for any other
    /// command.
    pub(crate) fn classify_pubsub(
        &self,
        spec: &'static CommandSpec,
        args: Args<'_>,
        host: &dyn Host,
    ) -> Option<Dispatch> {
        let refuse = |error: &str| Some(Dispatch::error(spec, error));
        if self.is_in_subscriber_mode()
            && !is_subscription(spec)
            && !matches!(spec.command, Command::Ping | Command::Quit | Command::Reset)
        {
            return refuse(&format!(
                "ERR Can't execute '{}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this \
                 context",
                spec.name
            ));
        }
        if !is_hub_op(spec) {
            return None;
        }
        let Some(map) = host.map() else { return refuse(NO_MAP) };
        if self.is_monitor && is_publication(spec) {
            return refuse("ERR Replica can't interact with the keyspace");
        }
        let names = if is_publication(spec) { 1 } else { args.len() };
        if let Err(error) = check_names(args.rest().take(names)) {
            return refuse(&error);
        }
        if let Err(error) = check_pattern_count(spec, args.rest()) {
            return Some(Dispatch::Fails(spec, error));
        }
        // On a node's port, shard channels are routed by slot like keys, but have no implied tags.
        match host.my_node().map(|me| (me, slots_of(spec, args, ImpliedTags::NONE))) {
            Some((_, Slots::Many)) => return refuse(crate::dispatch::CROSSSLOT),
            // Redirect only to a known leader. While there is none, the hub waits for one.
            Some((me, Slots::One(slot))) if spec.command != Command::SUnsubscribe => {
                // An unsharded cluster announces one leader for all slots, whose hub reaches every partition.
                let partition = map.partitions.of(map.implied_tags().shared_slot().unwrap_or(slot));
                // As in Redis Cluster, any replica takes subscribers. Not all libraries follow MOVED when they subscribe again.
                let is_served = spec.command == Command::SSubscribe
                    && map
                        .groups
                        .get(usize::from(partition.0))
                        .is_some_and(|group| group.replicas.iter().any(|replica| replica.node == *me));
                let other = host.leader_of(partition).filter(|leader| *leader != me && !is_served);
                if let Some(address) = other.and_then(|node| map.client_address(node, partition, self.is_tls))
                {
                    return refuse(&format!("MOVED {} {address}", slot.0));
                }
            }
            _ => {}
        }
        Some(Dispatch::Connection(spec))
    }
}
