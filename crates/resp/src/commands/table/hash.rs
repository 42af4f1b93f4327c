//! The rows of the hash commands.

use super::{Command, CommandSpec, Scope, row};

pub(super) const ROWS: &[CommandSpec] = &[
    row(Command::HDel, "hdel", -3, Scope::Slot)
        .flags(&["write", "fast"])
        .acl(&["hash"])
        .key(&[&["RW", "delete"]])
        .level(3)
        .about("hash", "2.0.0", "Delete one or more hash fields")
        .complexity("O(N) where N is the number of fields to be removed.")
        .history(&[("2.4.0", "Accepts multiple `field` arguments.")])
        .arguments("key#0 field:string*"),
    row(Command::HExists, "hexists", 3, Scope::Slot)
        .flags(&["readonly", "fast"])
        .acl(&["hash"])
        .key(&[&["RO"]])
        .level(3)
        .about("hash", "2.0.0", "Determine if a hash field exists")
        .complexity("O(1)")
        .arguments("key#0 field:string"),
    row(Command::HGet, "hget", 3, Scope::Slot)
        .flags(&["readonly", "fast"])
        .acl(&["hash"])
        .key(&[&["RO", "access"]])
        .level(3)
        .about("hash", "2.0.0", "Get the value of a hash field")
        .complexity("O(1)")
        .arguments("key#0 field:string"),
    row(Command::HGetAll, "hgetall", 2, Scope::Slot)
        .flags(&["readonly"])
        .acl(&["hash"])
        .tips(&["nondeterministic_output_order"])
        .key(&[&["RO", "access"]])
        .level(3)
        .about("hash", "2.0.0", "Get all the fields and values in a hash")
        .complexity("O(N) where N is the size of the hash.")
        .arguments("key#0"),
    row(Command::HIncrBy, "hincrby", 4, Scope::Slot)
        .flags(&["write", "denyoom", "fast"])
        .acl(&["hash"])
        .key(&[&["RW", "access", "update"]])
        .level(3)
        .about("hash", "2.0.0", "Increment the integer value of a hash field by the given number")
        .complexity("O(1)")
        .arguments("key#0 field:string increment:integer"),
    row(Command::HIncrByFloat, "hincrbyfloat", 4, Scope::Slot)
        .flags(&["write", "denyoom", "fast"])
        .acl(&["hash"])
        .key(&[&["RW", "access", "update"]])
        .level(3)
        .about("hash", "2.6.0", "Increment the float value of a hash field by the given amount")
        .complexity("O(1)")
        .arguments("key#0 field:string increment:double"),
    row(Command::HKeys, "hkeys", 2, Scope::Slot)
        .flags(&["readonly"])
        .acl(&["hash"])
        .tips(&["nondeterministic_output_order"])
        .key(&[&["RO", "access"]])
        .level(3)
        .about("hash", "2.0.0", "Get all the fields in a hash")
        .complexity("O(N) where N is the size of the hash.")
        .arguments("key#0"),
    row(Command::HLen, "hlen", 2, Scope::Slot)
        .flags(&["readonly", "fast"])
        .acl(&["hash"])
        .key(&[&["RO"]])
        .level(3)
        .about("hash", "2.0.0", "Get the number of fields in a hash")
        .complexity("O(1)")
        .arguments("key#0"),
    row(Command::HMGet, "hmget", -3, Scope::Slot)
        .flags(&["readonly", "fast"])
        .acl(&["hash"])
        .key(&[&["RO", "access"]])
        .level(3)
        .about("hash", "2.0.0", "Get the values of all the given hash fields")
        .complexity("O(N) where N is the number of fields being requested.")
        .arguments("key#0 field:string*"),
    row(Command::HMSet, "hmset", -4, Scope::Slot)
        .flags(&["write", "denyoom", "fast"])
        .acl(&["hash"])
        .key(&[&["RW", "update"]])
        .level(3)
        .about("hash", "2.0.0", "Set multiple hash fields to multiple values")
        .complexity("O(N) where N is the number of fields being set.")
        .deprecated("4.0.0", "`HSET` with multiple field-value pairs")
        .arguments("key#0 field_value:block*(field:string value:string)"),
    row(Command::HRandField, "hrandfield", -2, Scope::Slot)
        .flags(&["readonly"])
        .acl(&["hash"])
        .tips(&["nondeterministic_output"])
        .key(&[&["RO", "access"]])
        .level(3)
        .about("hash", "6.2.0", "Get one or multiple random fields from a hash")
        .complexity("O(N) where N is the number of fields returned")
        .arguments("key#0 options:block?(count:integer withvalues=WITHVALUES?)"),
    row(Command::HScan, "hscan", -3, Scope::Slot)
        .flags(&["readonly"])
        .acl(&["hash"])
        .tips(&["nondeterministic_output"])
        .key(&[&["RO", "access"]])
        .level(3)
        .about("hash", "2.8.0", "Incrementally iterate hash fields and associated values")
        .complexity(
            "O(1) for every call. O(N) for a complete iteration, including enough \
             command calls for the cursor to return back to 0. N is the number of \
             elements inside the collection..",
        )
        .arguments(
            "key#0 cursor:integer pattern:pattern=MATCH? count:integer=COUNT? novalues=NOVALUES@7.4.0?",
        ),
    row(Command::HSet, "hset", -4, Scope::Slot)
        .flags(&["write", "denyoom", "fast"])
        .acl(&["hash"])
        .key(&[&["RW", "update"]])
        .level(3)
        .about("hash", "2.0.0", "Set the string value of a hash field")
        .complexity(
            "O(1) for each field/value pair added, so O(N) to add N field/value pairs \
             when the command is called with multiple field/value pairs.",
        )
        .history(&[("4.0.0", "Accepts multiple `field` and `value` arguments.")])
        .arguments("key#0 field_value:block*(field:string value:string)"),
    row(Command::HSetNx, "hsetnx", 4, Scope::Slot)
        .flags(&["write", "denyoom", "fast"])
        .acl(&["hash"])
        .key(&[&["RW", "insert"]])
        .level(3)
        .about("hash", "2.0.0", "Set the value of a hash field, only if the field does not exist")
        .complexity("O(1)")
        .arguments("key#0 field:string value:string"),
    row(Command::HStrLen, "hstrlen", 3, Scope::Slot)
        .flags(&["readonly", "fast"])
        .acl(&["hash"])
        .key(&[&["RO"]])
        .level(3)
        .about("hash", "3.2.0", "Get the length of the value of a hash field")
        .complexity("O(1)")
        .arguments("key#0 field:string"),
    row(Command::HVals, "hvals", 2, Scope::Slot)
        .flags(&["readonly"])
        .acl(&["hash"])
        .tips(&["nondeterministic_output_order"])
        .key(&[&["RO", "access"]])
        .level(3)
        .about("hash", "2.0.0", "Get all the values in a hash")
        .complexity("O(N) where N is the size of the hash.")
        .arguments("key#0"),
];
