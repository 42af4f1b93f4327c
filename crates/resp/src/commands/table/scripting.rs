//! The rows of the commands for scripts and functions.

use super::{Command, CommandSpec, Scope, row};

pub(super) const ROWS: &[CommandSpec] = &[
    row(Command::Eval, "eval", -3, Scope::Slot)
        .flags(&["noscript", "stale", "skip_monitor", "no_mandatory_keys", "movablekeys"])
        .acl(&["scripting"])
        .counted_keys(2, &[&["RW", "access", "update"]])
        .key_notes(
            "We cannot tell how the keys will be used so we assume the worst, RW and \
             UPDATE",
        )
        .level(6)
        .about("scripting", "2.6.0", "Execute a Lua script server side")
        .complexity("Depends on the script that is executed.")
        .arguments("script:string numkeys:integer key#0?* arg:string?*"),
    row(Command::EvalRo, "eval_ro", -3, Scope::Slot)
        .flags(&["readonly", "noscript", "stale", "skip_monitor", "no_mandatory_keys", "movablekeys"])
        .acl(&["scripting"])
        .counted_keys(2, &[&["RO", "access"]])
        .key_notes(
            "We cannot tell how the keys will be used so we assume the worst, RO and \
             ACCESS",
        )
        .level(6)
        .about("scripting", "7.0.0", "Execute a read-only Lua script server side")
        .complexity("Depends on the script that is executed.")
        .arguments("script:string numkeys:integer key#0?* arg:string?*"),
    row(Command::EvalSha, "evalsha", -3, Scope::Slot)
        .flags(&["noscript", "stale", "skip_monitor", "no_mandatory_keys", "movablekeys"])
        .acl(&["scripting"])
        .counted_keys(2, &[&["RW", "access", "update"]])
        .level(6)
        .about("scripting", "2.6.0", "Execute a Lua script server side")
        .complexity("Depends on the script that is executed.")
        .arguments("sha1:string numkeys:integer key#0?* arg:string?*"),
    row(Command::EvalShaRo, "evalsha_ro", -3, Scope::Slot)
        .flags(&["readonly", "noscript", "stale", "skip_monitor", "no_mandatory_keys", "movablekeys"])
        .acl(&["scripting"])
        .counted_keys(2, &[&["RO", "access"]])
        .level(6)
        .about("scripting", "7.0.0", "Execute a read-only Lua script server side")
        .complexity("Depends on the script that is executed.")
        .arguments("sha1:string numkeys:integer key#0?* arg:string?*"),
    row(Command::FCall, "fcall", -3, Scope::Slot)
        .flags(&["noscript", "stale", "skip_monitor", "no_mandatory_keys", "movablekeys"])
        .acl(&["scripting"])
        .counted_keys(2, &[&["RW", "access", "update"]])
        .key_notes(
            "We cannot tell how the keys will be used so we assume the worst, RW and \
             UPDATE",
        )
        .level(6)
        .about("scripting", "7.0.0", "Invoke a function")
        .complexity("Depends on the function that is executed.")
        .arguments("function:string numkeys:integer key#0?* arg:string?*"),
    row(Command::FCallRo, "fcall_ro", -3, Scope::Slot)
        .flags(&["readonly", "noscript", "stale", "skip_monitor", "no_mandatory_keys", "movablekeys"])
        .acl(&["scripting"])
        .counted_keys(2, &[&["RO", "access"]])
        .key_notes(
            "We cannot tell how the keys will be used so we assume the worst, RO and \
             ACCESS",
        )
        .level(6)
        .about("scripting", "7.0.0", "Invoke a read-only function")
        .complexity("Depends on the function that is executed.")
        .arguments("function:string numkeys:integer key#0?* arg:string?*"),
    row(Command::Function, "function", -2, Scope::Connection)
        .level(6)
        .about("scripting", "7.0.0", "A container for function commands")
        .complexity("Depends on subcommand.")
        .subcommands(&[
            row(Command::Function, "function|delete", 3, Scope::Connection)
                .flags(&["write", "noscript"])
                .acl(&["scripting"])
                .tips(&["request_policy:all_shards", "response_policy:all_succeeded"])
                .level(6)
                .about("scripting", "7.0.0", "Delete a function by name")
                .complexity("O(1)")
                .arguments("library-name:string"),
            row(Command::Function, "function|dump", 2, Scope::Connection)
                .flags(&["noscript"])
                .acl(&["scripting"])
                .level(6)
                .about("scripting", "7.0.0", "Dump all functions into a serialized binary payload")
                .complexity("O(N) where N is the number of functions"),
            row(Command::Function, "function|flush", -2, Scope::Connection)
                .flags(&["write", "noscript"])
                .acl(&["scripting"])
                .tips(&["request_policy:all_shards", "response_policy:all_succeeded"])
                .level(6)
                .about("scripting", "7.0.0", "Deleting all functions")
                .complexity("O(N) where N is the number of functions deleted")
                .arguments("async:oneof?(async=ASYNC sync=SYNC)"),
            row(Command::Function, "function|help", 2, Scope::Connection)
                .flags(&["loading", "stale"])
                .acl(&["scripting"])
                .level(6)
                .about("scripting", "7.0.0", "Show helpful text about the different subcommands")
                .complexity("O(1)"),
            row(Command::Function, "function|kill", 2, Scope::Connection)
                .flags(&["noscript", "allow_busy"])
                .acl(&["scripting"])
                .tips(&["request_policy:all_shards", "response_policy:one_succeeded"])
                .level(6)
                .about("scripting", "7.0.0", "Kill the function currently in execution.")
                .complexity("O(1)"),
            row(Command::Function, "function|list", -2, Scope::Connection)
                .flags(&["noscript"])
                .acl(&["scripting"])
                .tips(&["nondeterministic_output_order"])
                .level(6)
                .about("scripting", "7.0.0", "List information about all the functions")
                .complexity("O(N) where N is the number of functions")
                .arguments("library-name-pattern:string=LIBRARYNAME? withcode=WITHCODE?"),
            row(Command::Function, "function|load", -3, Scope::Connection)
                .flags(&["write", "denyoom", "noscript"])
                .acl(&["scripting"])
                .tips(&["request_policy:all_shards", "response_policy:all_succeeded"])
                .level(6)
                .about(
                    "scripting",
                    "7.0.0",
                    "Create a function with the given arguments (name, code, description)",
                )
                .complexity("O(1) (considering compilation time is redundant)")
                .arguments("replace=REPLACE? function-code:string"),
            row(Command::Function, "function|restore", -3, Scope::Connection)
                .flags(&["write", "denyoom", "noscript"])
                .acl(&["scripting"])
                .tips(&["request_policy:all_shards", "response_policy:all_succeeded"])
                .level(6)
                .about("scripting", "7.0.0", "Restore all the functions on the given payload")
                .complexity("O(N) where N is the number of functions on the payload")
                .arguments(
                    "serialized-value:string policy:oneof?(flush=FLUSH append=APPEND \
             replace=REPLACE)",
                ),
            row(Command::Function, "function|stats", 2, Scope::Connection)
                .flags(&["noscript", "allow_busy"])
                .acl(&["scripting"])
                .tips(&["nondeterministic_output", "request_policy:all_shards", "response_policy:special"])
                .level(6)
                .about(
                    "scripting",
                    "7.0.0",
                    "Return information about the function currently running (name, \
             description, duration)",
                )
                .complexity("O(1)"),
        ]),
    row(Command::Script, "script", -2, Scope::Connection)
        .level(6)
        .about("scripting", "2.6.0", "A container for Lua scripts management commands")
        .complexity("Depends on subcommand.")
        .subcommands(&[
            row(Command::Script, "script|debug", 3, Scope::Connection)
                .flags(&["noscript"])
                .acl(&["scripting"])
                .level(6)
                .about("scripting", "3.2.0", "Set the debug mode for executed scripts.")
                .complexity("O(1)")
                .arguments("mode:oneof(yes=YES sync=SYNC no=NO)"),
            row(Command::Script, "script|exists", -3, Scope::Connection)
                .flags(&["noscript"])
                .acl(&["scripting"])
                .tips(&["request_policy:all_shards", "response_policy:agg_logical_and"])
                .level(6)
                .about("scripting", "2.6.0", "Check existence of scripts in the script cache.")
                .complexity(
                    "O(N) with N being the number of scripts to check (so checking a single \
             script is an O(1) operation).",
                )
                .arguments("sha1:string*"),
            row(Command::Script, "script|flush", -2, Scope::Connection)
                .flags(&["noscript"])
                .acl(&["scripting"])
                .tips(&["request_policy:all_nodes", "response_policy:all_succeeded"])
                .level(6)
                .about("scripting", "2.6.0", "Remove all the scripts from the script cache.")
                .complexity("O(N) with N being the number of scripts in cache")
                .history(&[("6.2.0", "Added the `ASYNC` and `SYNC` flushing mode modifiers.")])
                .arguments("async:oneof@6.2.0?(async=ASYNC sync=SYNC)"),
            row(Command::Script, "script|help", 2, Scope::Connection)
                .flags(&["loading", "stale"])
                .acl(&["scripting"])
                .level(6)
                .about("scripting", "5.0.0", "Show helpful text about the different subcommands")
                .complexity("O(1)"),
            row(Command::Script, "script|kill", 2, Scope::Connection)
                .flags(&["noscript", "allow_busy"])
                .acl(&["scripting"])
                .tips(&["request_policy:all_shards", "response_policy:one_succeeded"])
                .level(6)
                .about("scripting", "2.6.0", "Kill the script currently in execution.")
                .complexity("O(1)"),
            row(Command::Script, "script|load", 3, Scope::Connection)
                .flags(&["noscript", "stale"])
                .acl(&["scripting"])
                .tips(&["request_policy:all_nodes", "response_policy:all_succeeded"])
                .level(6)
                .about("scripting", "2.6.0", "Load the specified Lua script into the script cache.")
                .complexity("O(N) with N being the length in bytes of the script body.")
                .arguments("script:string"),
        ]),
];
