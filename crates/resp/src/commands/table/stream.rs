//! The rows of the stream commands.

use super::{Command, CommandSpec, Scope, row};
use crate::commands::keyword::Keyword;

pub(super) const ROWS: &[CommandSpec] = &[
    row(Command::XAck, "xack", -4, Scope::Slot)
        .flags(&["write", "fast"])
        .acl(&["stream"])
        .key(&[&["RW", "update"]])
        .level(6)
        .about(
            "stream",
            "5.0.0",
            "Marks a pending message as correctly processed, effectively removing it \
             from the pending entries list of the consumer group. Return value of the \
             command is the number of messages successfully acknowledged, that is, the \
             IDs we were actually able to resolve in the PEL.",
        )
        .complexity("O(1) for each message ID processed.")
        .arguments("key#0 group:string id:string*"),
    row(Command::XAckDel, "xackdel", -6, Scope::Slot)
        .flags(&["write", "fast"])
        .acl(&["stream"])
        .key(&[&["RW", "update", "delete"]])
        .level(8)
        .about("stream", "8.2.0", "Acknowledge pending entries of a group, and delete them from the stream")
        .complexity("O(log N) for each ID, and with DELREF or ACKED for each group")
        .arguments(
            "key#0 group:string condition:oneof?(keepref=KEEPREF delref=DELREF acked=ACKED) \
             ids:block=IDS(numids:integer id:string*)",
        ),
    row(Command::XAdd, "xadd", -5, Scope::Slot)
        .flags(&["write", "denyoom", "fast"])
        .acl(&["stream"])
        .tips(&["nondeterministic_output"])
        .key(&[&["RW", "update"]])
        .key_notes("UPDATE instead of INSERT because of the optional trimming feature")
        .level(6)
        .about("stream", "5.0.0", "Appends a new entry to a stream")
        .complexity(
            "O(1) when adding a new entry, O(N) when trimming where N being the number \
             of entries evicted.",
        )
        .history(&[
            (
                "6.2.0",
                "Added the `NOMKSTREAM` option, `MINID` trimming strategy and the `LIMIT` \
             option.",
            ),
            ("7.0.0", "Added support for the `<ms>-*` explicit ID form."),
        ])
        .arguments(
            "key#0 nomkstream=NOMKSTREAM@6.2.0? \
             condition:oneof@8.2.0?(keepref=KEEPREF delref=DELREF acked=ACKED) \
             trim:block?(strategy:oneof(maxlen=MAXLEN minid=MINID@6.2.0) \
             operator:oneof?(equal== approximately=~) threshold:string \
             count:integer=LIMIT@6.2.0?) id_or_auto:oneof(auto_id=* id:string) \
             field_value:block*(field:string value:string)",
        ),
    row(Command::XAutoClaim, "xautoclaim", -6, Scope::Slot)
        .flags(&["write", "fast"])
        .acl(&["stream"])
        .tips(&["nondeterministic_output"])
        .key(&[&["RW", "delete"]])
        .level(6)
        .about(
            "stream",
            "6.2.0",
            "Changes (or acquires) ownership of messages in a consumer group, as if the \
             messages were delivered to the specified consumer.",
        )
        .complexity("O(1) if COUNT is small.")
        .history(&[(
            "7.0.0",
            "Added an element to the reply array, containing deleted entries the \
             command cleared from the PEL",
        )])
        .arguments(
            "key#0 group:string consumer:string min-idle-time:string start:string \
             count:integer=COUNT? justid=JUSTID?",
        ),
    row(Command::XClaim, "xclaim", -6, Scope::Slot)
        .flags(&["write", "fast"])
        .acl(&["stream"])
        .tips(&["nondeterministic_output"])
        .key(&[&["RW", "update"]])
        .level(6)
        .about(
            "stream",
            "5.0.0",
            "Changes (or acquires) ownership of a message in a consumer group, as if \
             the message was delivered to the specified consumer.",
        )
        .complexity(
            "O(log N) with N being the number of messages in the PEL of the consumer \
             group.",
        )
        .arguments(
            "key#0 group:string consumer:string min-idle-time:string id:string* \
             ms:integer=IDLE? unix-time-milliseconds:unix-time=TIME? \
             count:integer=RETRYCOUNT? force=FORCE? justid=JUSTID? id:string=LASTID?",
        ),
    row(Command::XDel, "xdel", -3, Scope::Slot)
        .flags(&["write", "fast"])
        .acl(&["stream"])
        .key(&[&["RW", "delete"]])
        .level(6)
        .about(
            "stream",
            "5.0.0",
            "Removes the specified entries from the stream. Returns the number of items \
             actually deleted, that may be different from the number of IDs passed in \
             case certain IDs do not exist.",
        )
        .complexity(
            "O(1) for each single item to delete in the stream, regardless of the \
             stream size.",
        )
        .arguments("key#0 id:string*"),
    row(Command::XDelEx, "xdelex", -5, Scope::Slot)
        .flags(&["write", "fast"])
        .acl(&["stream"])
        .key(&[&["RW", "delete"]])
        .level(8)
        .about(
            "stream",
            "8.2.0",
            "Delete entries, with a choice of what happens to those that groups still need",
        )
        .complexity("O(log N) for each ID, and with DELREF or ACKED for each group")
        .arguments(
            "key#0 condition:oneof?(keepref=KEEPREF delref=DELREF acked=ACKED) \
             ids:block=IDS(numids:integer id:string*)",
        ),
    row(Command::XGroup, "xgroup", -2, Scope::Slot)
        .level(6)
        .about("stream", "5.0.0", "A container for consumer groups commands")
        .complexity("Depends on subcommand.")
        .subcommands(&[
            row(Command::XGroup, "xgroup|create", -5, Scope::Slot)
                .flags(&["write", "denyoom"])
                .acl(&["stream"])
                .keys_at(2, 2, 1, &[&["RW", "insert"]])
                .level(6)
                .about("stream", "5.0.0", "Create a consumer group.")
                .complexity("O(1)")
                .history(&[("7.0.0", "Added the `entries_read` named argument.")])
                .arguments(
                    "key#0 groupname:string id:oneof(id:string new_id=$) mkstream=MKSTREAM? \
             entries_read:integer=ENTRIESREAD?",
                ),
            row(Command::XGroup, "xgroup|createconsumer", 5, Scope::Slot)
                .flags(&["write", "denyoom"])
                .acl(&["stream"])
                .keys_at(2, 2, 1, &[&["RW", "insert"]])
                .level(6)
                .about("stream", "6.2.0", "Create a consumer in a consumer group.")
                .complexity("O(1)")
                .arguments("key#0 groupname:string consumername:string"),
            row(Command::XGroup, "xgroup|delconsumer", 5, Scope::Slot)
                .flags(&["write"])
                .acl(&["stream"])
                .keys_at(2, 2, 1, &[&["RW", "delete"]])
                .level(6)
                .about("stream", "5.0.0", "Delete a consumer from a consumer group.")
                .complexity("O(1)")
                .arguments("key#0 groupname:string consumername:string"),
            row(Command::XGroup, "xgroup|destroy", 4, Scope::Slot)
                .flags(&["write"])
                .acl(&["stream"])
                .keys_at(2, 2, 1, &[&["RW", "delete"]])
                .level(6)
                .about("stream", "5.0.0", "Destroy a consumer group.")
                .complexity(
                    "O(N) where N is the number of entries in the group's pending entries list \
             (PEL).",
                )
                .arguments("key#0 groupname:string"),
            row(Command::XGroup, "xgroup|help", 2, Scope::Connection)
                .flags(&["loading", "stale"])
                .acl(&["stream"])
                .level(6)
                .about("stream", "5.0.0", "Show helpful text about the different subcommands")
                .complexity("O(1)"),
            row(Command::XGroup, "xgroup|setid", -5, Scope::Slot)
                .flags(&["write"])
                .acl(&["stream"])
                .keys_at(2, 2, 1, &[&["RW", "update"]])
                .level(6)
                .about("stream", "5.0.0", "Set a consumer group to an arbitrary last delivered ID value.")
                .complexity("O(1)")
                .history(&[("7.0.0", "Added the optional `entries_read` argument.")])
                .arguments(
                    "key#0 groupname:string id:oneof(id:string new_id=$) \
             entries_read:integer=ENTRIESREAD?",
                ),
        ]),
    row(Command::XInfo, "xinfo", -2, Scope::Slot)
        .level(6)
        .about("stream", "5.0.0", "A container for stream introspection commands")
        .complexity("Depends on subcommand.")
        .subcommands(&[
            row(Command::XInfo, "xinfo|consumers", 4, Scope::Slot)
                .flags(&["readonly"])
                .acl(&["stream"])
                .tips(&["nondeterministic_output"])
                .keys_at(2, 2, 1, &[&["RO", "access"]])
                .level(6)
                .about("stream", "5.0.0", "List the consumers in a consumer group")
                .complexity("O(1)")
                .arguments("key#0 groupname:string"),
            row(Command::XInfo, "xinfo|groups", 3, Scope::Slot)
                .flags(&["readonly"])
                .acl(&["stream"])
                .keys_at(2, 2, 1, &[&["RO", "access"]])
                .level(6)
                .about("stream", "5.0.0", "List the consumer groups of a stream")
                .complexity("O(1)")
                .history(&[("7.0.0", "Added the `entries-read` and `lag` fields")])
                .arguments("key#0"),
            row(Command::XInfo, "xinfo|help", 2, Scope::Connection)
                .flags(&["loading", "stale"])
                .acl(&["stream"])
                .level(6)
                .about("stream", "5.0.0", "Show helpful text about the different subcommands")
                .complexity("O(1)"),
            row(Command::XInfo, "xinfo|stream", -3, Scope::Slot)
                .flags(&["readonly"])
                .acl(&["stream"])
                .keys_at(2, 2, 1, &[&["RO", "access"]])
                .level(6)
                .about("stream", "5.0.0", "Get information about a stream")
                .complexity("O(1)")
                .history(&[
                    ("6.0.0", "Added the `FULL` modifier."),
                    (
                        "7.0.0",
                        "Added the `max-deleted-entry-id`, `entries-added`, \
             `recorded-first-entry-id`, `entries-read` and `lag` fields",
                    ),
                ])
                .arguments("key#0 full:block=FULL?(count:integer=COUNT?)"),
        ]),
    row(Command::XLen, "xlen", 2, Scope::Slot)
        .flags(&["readonly", "fast"])
        .acl(&["stream"])
        .key(&[&["RO"]])
        .level(6)
        .about("stream", "5.0.0", "Return the number of entries in a stream")
        .complexity("O(1)")
        .arguments("key#0"),
    row(Command::XNack, "xnack", -7, Scope::Slot)
        .flags(&["write", "fast"])
        .acl(&["stream"])
        .key(&[&["RW", "update"]])
        .level(8)
        .about("stream", "8.8.0", "Release pending entries, so that any consumer can claim them at once")
        .complexity("O(log N) for each ID")
        .arguments(
            "key#0 group:string mode:oneof(silent=SILENT fail=FAIL fatal=FATAL) \
             ids:block=IDS(numids:integer id:string*) count:integer=RETRYCOUNT? force=FORCE?",
        ),
    row(Command::XPending, "xpending", -3, Scope::Slot)
        .flags(&["readonly"])
        .acl(&["stream"])
        .tips(&["nondeterministic_output"])
        .key(&[&["RO", "access"]])
        .level(6)
        .about(
            "stream",
            "5.0.0",
            "Return information and entries from a stream consumer group pending \
             entries list, that are messages fetched but never acknowledged.",
        )
        .complexity(
            "O(N) with N being the number of elements returned, so asking for a small \
             fixed number of entries per call is O(1). O(M), where M is the total \
             number of entries scanned when used with the IDLE filter. When the command \
             returns just the summary and the list of consumers is small, it runs in \
             O(1) time; otherwise, an additional O(N) time for iterating every \
             consumer.",
        )
        .history(&[("6.2.0", "Added the `IDLE` option and exclusive range intervals.")])
        .arguments(
            "key#0 group:string filters:block?(min-idle-time:integer=IDLE@6.2.0? \
             start:string end:string count:integer consumer:string?)",
        ),
    row(Command::XRange, "xrange", -4, Scope::Slot)
        .flags(&["readonly"])
        .acl(&["stream"])
        .key(&[&["RO", "access"]])
        .level(6)
        .about(
            "stream",
            "5.0.0",
            "Return a range of elements in a stream, with IDs matching the specified \
             IDs interval",
        )
        .complexity(
            "O(N) with N being the number of elements being returned. If N is constant \
             (e.g. always asking for the first 10 elements with COUNT), you can \
             consider it O(1).",
        )
        .history(&[("6.2.0", "Added exclusive ranges.")])
        .arguments("key#0 start:string end:string count:integer=COUNT?"),
    row(Command::XRead, "xread", -4, Scope::Slot)
        .flags(&["readonly", "blocking", "movablekeys"])
        .acl(&["stream"])
        .keyword(Keyword::Streams { from: 1 })
        .level(6)
        .about(
            "stream",
            "5.0.0",
            "Return never seen elements in multiple streams, with IDs greater than the \
             ones reported by the caller for each stream. Can block.",
        )
        .complexity(
            "For each stream mentioned: O(N) with N being the number of elements being \
             returned, it means that XREAD-ing with a fixed COUNT is O(1). Note that \
             when the BLOCK option is used, XADD will pay O(M) time in order to serve \
             the M clients blocked on the stream getting new data.",
        )
        .arguments(
            "count:integer=COUNT? milliseconds:integer=BLOCK? \
             streams:block=STREAMS(key#0* id:string*)",
        ),
    row(Command::XReadGroup, "xreadgroup", -7, Scope::Slot)
        .flags(&["write", "blocking", "movablekeys"])
        .acl(&["stream"])
        .keyword(Keyword::Streams { from: 4 })
        .level(6)
        .about(
            "stream",
            "5.0.0",
            "Return new entries from a stream using a consumer group, or access the \
             history of the pending entries for a given consumer. Can block.",
        )
        .complexity(
            "For each stream mentioned: O(M) with M being the number of elements \
             returned. If M is constant (e.g. always asking for the first 10 elements \
             with COUNT), you can consider it O(1). On the other side when XREADGROUP \
             blocks, XADD will pay the O(N) time in order to serve the N clients \
             blocked on the stream getting new data.",
        )
        .arguments(
            "group_consumer:block=GROUP(group:string consumer:string) \
             count:integer=COUNT? milliseconds:integer=BLOCK? \
             min-idle-time:integer=CLAIM@8.4.0? noack=NOACK? \
             streams:block=STREAMS(key#0* id:string*)",
        ),
    row(Command::XRevRange, "xrevrange", -4, Scope::Slot)
        .flags(&["readonly"])
        .acl(&["stream"])
        .key(&[&["RO", "access"]])
        .level(6)
        .about(
            "stream",
            "5.0.0",
            "Return a range of elements in a stream, with IDs matching the specified \
             IDs interval, in reverse order (from greater to smaller IDs) compared to \
             XRANGE",
        )
        .complexity(
            "O(N) with N being the number of elements returned. If N is constant (e.g. \
             always asking for the first 10 elements with COUNT), you can consider it \
             O(1).",
        )
        .history(&[("6.2.0", "Added exclusive ranges.")])
        .arguments("key#0 end:string start:string count:integer=COUNT?"),
    row(Command::XSetId, "xsetid", -3, Scope::Slot)
        .flags(&["write", "denyoom", "fast"])
        .acl(&["stream"])
        .key(&[&["RW", "update"]])
        .level(6)
        .about("stream", "5.0.0", "An internal command for replicating stream values")
        .complexity("O(1)")
        .history(&[("7.0.0", "Added the `entries_added` and `max_deleted_entry_id` arguments.")])
        .arguments(
            "key#0 last-id:string entries_added:integer=ENTRIESADDED@7.0.0? \
             max_deleted_entry_id:string=MAXDELETEDID@7.0.0?",
        ),
    row(Command::XTrim, "xtrim", -4, Scope::Slot)
        .flags(&["write"])
        .acl(&["stream"])
        .tips(&["nondeterministic_output"])
        .key(&[&["RW", "delete"]])
        .level(6)
        .about("stream", "5.0.0", "Trims the stream to (approximately if '~' is passed) a certain size")
        .complexity(
            "O(N), with N being the number of evicted entries. Constant times are very \
             small however, since entries are organized in macro nodes containing \
             multiple entries that can be released with a single deallocation.",
        )
        .history(&[("6.2.0", "Added the `MINID` trimming strategy and the `LIMIT` option.")])
        .arguments(
            "key#0 trim:block(strategy:oneof(maxlen=MAXLEN minid=MINID@6.2.0) \
             operator:oneof?(equal== approximately=~) threshold:string \
             count:integer=LIMIT@6.2.0? \
             condition:oneof@8.2.0?(keepref=KEEPREF delref=DELREF acked=ACKED))",
        ),
];
