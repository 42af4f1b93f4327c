//! The rows of the pub/sub commands.

use super::{Command, CommandSpec, Scope, row};

pub(super) const ROWS: &[CommandSpec] = &[
    row(Command::PSubscribe, "psubscribe", -2, Scope::Connection)
        .flags(&["pubsub", "noscript", "loading", "stale"])
        .level(6)
        .about("pubsub", "2.0.0", "Listen for messages published to channels matching the given patterns")
        .complexity(
            "O(N) where N is the number of patterns the client is already subscribed \
             to.",
        )
        .arguments("pattern:block*(pattern:pattern)"),
    row(Command::Publish, "publish", 3, Scope::Connection)
        .flags(&["pubsub", "loading", "stale", "fast"])
        .level(6)
        .about("pubsub", "2.0.0", "Post a message to a channel")
        .complexity(
            "O(N+M) where N is the number of clients subscribed to the receiving \
             channel and M is the total number of subscribed patterns (by any client).",
        )
        .arguments("channel:string message:string"),
    row(Command::PubSub, "pubsub", -2, Scope::Connection)
        .level(6)
        .about("pubsub", "2.8.0", "A container for Pub/Sub commands")
        .complexity("Depends on subcommand.")
        .subcommands(&[
            row(Command::PubSub, "pubsub|channels", -2, Scope::Connection)
                .flags(&["pubsub", "loading", "stale"])
                .level(6)
                .about("pubsub", "2.8.0", "List active channels")
                .complexity(
                    "O(N) where N is the number of active channels, and assuming constant time \
             pattern matching (relatively short channels and patterns)",
                )
                .arguments("pattern:pattern?"),
            row(Command::PubSub, "pubsub|help", 2, Scope::Connection)
                .flags(&["loading", "stale"])
                .level(6)
                .about("pubsub", "6.2.0", "Show helpful text about the different subcommands")
                .complexity("O(1)"),
            row(Command::PubSub, "pubsub|numpat", 2, Scope::Connection)
                .flags(&["pubsub", "loading", "stale"])
                .level(6)
                .about("pubsub", "2.8.0", "Get the count of unique patterns pattern subscriptions")
                .complexity("O(1)"),
            row(Command::PubSub, "pubsub|numsub", -2, Scope::Connection)
                .flags(&["pubsub", "loading", "stale"])
                .level(6)
                .about("pubsub", "2.8.0", "Get the count of subscribers for channels")
                .complexity(
                    "O(N) for the NUMSUB subcommand, where N is the number of requested \
             channels",
                )
                .arguments("channel:string?*"),
            row(Command::PubSub, "pubsub|shardchannels", -2, Scope::Connection)
                .flags(&["pubsub", "loading", "stale"])
                .level(6)
                .about("pubsub", "7.0.0", "List active shard channels")
                .complexity(
                    "O(N) where N is the number of active shard channels, and assuming constant \
             time pattern matching (relatively short shard channels).",
                )
                .arguments("pattern:pattern?"),
            row(Command::PubSub, "pubsub|shardnumsub", -2, Scope::Connection)
                .flags(&["pubsub", "loading", "stale"])
                .level(6)
                .about("pubsub", "7.0.0", "Get the count of subscribers for shard channels")
                .complexity(
                    "O(N) for the SHARDNUMSUB subcommand, where N is the number of requested \
             shard channels",
                )
                .arguments("shardchannel:string?*"),
        ]),
    row(Command::PUnsubscribe, "punsubscribe", -1, Scope::Connection)
        .flags(&["pubsub", "noscript", "loading", "stale"])
        .level(6)
        .about(
            "pubsub",
            "2.0.0",
            "Stop listening for messages posted to channels matching the given patterns",
        )
        .complexity(
            "O(N+M) where N is the number of patterns the client is already subscribed \
             and M is the number of total patterns subscribed in the system (by any \
             client).",
        )
        .arguments("pattern:pattern?*"),
    row(Command::SPublish, "spublish", 3, Scope::Connection)
        .flags(&["pubsub", "loading", "stale", "fast"])
        .key(&[&["not_key"]])
        .level(6)
        .about("pubsub", "7.0.0", "Post a message to a shard channel")
        .complexity(
            "O(N) where N is the number of clients subscribed to the receiving shard \
             channel.",
        )
        .arguments("shardchannel:string message:string"),
    row(Command::SSubscribe, "ssubscribe", -2, Scope::Connection)
        .flags(&["pubsub", "noscript", "loading", "stale"])
        .keys_at(1, -1, 1, &[&["not_key"]])
        .level(6)
        .about("pubsub", "7.0.0", "Listen for messages published to the given shard channels")
        .complexity("O(N) where N is the number of shard channels to subscribe to.")
        .arguments("shardchannel:string*"),
    row(Command::Subscribe, "subscribe", -2, Scope::Connection)
        .flags(&["pubsub", "noscript", "loading", "stale"])
        .level(6)
        .about("pubsub", "2.0.0", "Listen for messages published to the given channels")
        .complexity("O(N) where N is the number of channels to subscribe to.")
        .arguments("channel:string*"),
    row(Command::SUnsubscribe, "sunsubscribe", -1, Scope::Connection)
        .flags(&["pubsub", "noscript", "loading", "stale"])
        .keys_at(1, -1, 1, &[&["not_key"]])
        .level(6)
        .about("pubsub", "7.0.0", "Stop listening for messages posted to the given shard channels")
        .complexity(
            "O(N) where N is the number of clients already subscribed to a shard \
             channel.",
        )
        .arguments("shardchannel:string?*"),
    row(Command::Unsubscribe, "unsubscribe", -1, Scope::Connection)
        .flags(&["pubsub", "noscript", "loading", "stale"])
        .level(6)
        .about("pubsub", "2.0.0", "Stop listening for messages posted to the given channels")
        .complexity("O(N) where N is the number of clients already subscribed to a channel.")
        .arguments("channel:string?*"),
];
