//! The rows of the commands on JSON documents and Bloom filters, which Redis has as modules.
//!
//! They have the values of Redis 8.8, but declare all their keys, and say whether they read or change them: routing and
//! the rights `%R~` and `%W~` depend on that.

use super::{Command, CommandSpec, Scope, row};

type Flags = &'static [&'static str];

const READ: Flags = &["readonly", "module"];
const FAST_READ: Flags = &["readonly", "module", "fast"];
const WRITE: Flags = &["write", "module"];
const GROW: Flags = &["write", "denyoom", "module"];

const READ_KEY: &[Flags; 1] = &[&["RO", "access"]];
/// A write to a document also reads it: a filter in the path lets the reply reveal any value.
const WRITTEN_DOCUMENT: &[Flags; 1] = &[&["RW", "access", "update"]];

const fn json(command: Command, name: &'static str, arity: i16, flags: Flags) -> CommandSpec {
    let spec = row(command, name, arity, Scope::Slot).flags(flags).acl(&["json"]).level(9);
    spec.key(if spec.is_write { WRITTEN_DOCUMENT } else { READ_KEY })
}

const fn bloom(command: Command, name: &'static str, arity: i16, flags: Flags) -> CommandSpec {
    let spec = row(command, name, arity, Scope::Slot).flags(flags).acl(&["bloom"]).level(9);
    spec.key(if spec.is_write { &[&["RW", "update"]] } else { READ_KEY })
}

pub(super) const ROWS: &[CommandSpec] = &[
    bloom(Command::BfAdd, "bf.add", 3, GROW)
        .about("bf", "1.0.0", "Add an item to a Bloom filter")
        .arguments("key#0 item:string"),
    bloom(Command::BfCard, "bf.card", 2, FAST_READ)
        .acl(&["fast", "bloom"])
        .about("bf", "2.4.4", "Count the items of a Bloom filter")
        .arguments("key#0"),
    bloom(Command::BfExists, "bf.exists", 3, FAST_READ)
        .about("bf", "1.0.0", "Check whether a Bloom filter may have an item")
        .arguments("key#0 item:string"),
    bloom(Command::BfInfo, "bf.info", -2, FAST_READ)
        .acl(&["fast", "bloom"])
        .about("bf", "1.0.0", "Get the sizes of a Bloom filter")
        .arguments(
            "key#0 field:oneof?(capacity=CAPACITY size=SIZE filters=FILTERS items=ITEMS expansion=EXPANSION)",
        ),
    bloom(Command::BfInsert, "bf.insert", -4, GROW)
        .about("bf", "1.0.0", "Add items to a Bloom filter, with options for a new one")
        .arguments(
            "key#0 capacity:integer=CAPACITY? error:double=ERROR? expansion:integer=EXPANSION? \
             nocreate=NOCREATE? nonscaling=NONSCALING? item:string=ITEMS*",
        ),
    bloom(Command::BfLoadChunk, "bf.loadchunk", 4, GROW)
        .about("bf", "1.0.0", "Load a chunk that BF.SCANDUMP has returned")
        .arguments("key#0 cursor:integer data:string"),
    bloom(Command::BfMAdd, "bf.madd", -3, GROW)
        .about("bf", "1.0.0", "Add items to a Bloom filter")
        .arguments("key#0 item:string*"),
    bloom(Command::BfMExists, "bf.mexists", -3, FAST_READ)
        .about("bf", "1.0.0", "Check which items a Bloom filter may have")
        .arguments("key#0 item:string*"),
    bloom(Command::BfReserve, "bf.reserve", -4, GROW)
        .acl(&["fast", "bloom"])
        .about("bf", "1.0.0", "Create an empty Bloom filter")
        .arguments("key#0 error:double capacity:integer expansion:integer=EXPANSION? nonscaling=NONSCALING?"),
    bloom(Command::BfScanDump, "bf.scandump", 3, FAST_READ)
        .about("bf", "1.0.0", "Get the next chunk of a Bloom filter")
        .arguments("key#0 cursor:integer"),
    json(Command::JsonArrAppend, "json.arrappend", -3, GROW)
        .about("json", "1.0.0", "Append values to the arrays at a path")
        .arguments("key#0 path:string value:string*"),
    json(Command::JsonArrIndex, "json.arrindex", -4, READ)
        .about("json", "1.0.0", "Find a value in the arrays at a path")
        .arguments("key#0 path:string value:string range:block?(start:integer stop:integer?)"),
    json(Command::JsonArrInsert, "json.arrinsert", -5, GROW)
        .about("json", "1.0.0", "Insert values into the arrays at a path")
        .arguments("key#0 path:string index:integer value:string*"),
    json(Command::JsonArrLen, "json.arrlen", -2, READ)
        .about("json", "1.0.0", "Get the lengths of the arrays at a path")
        .arguments("key#0 path:string?"),
    json(Command::JsonArrPop, "json.arrpop", -2, WRITE)
        .about("json", "1.0.0", "Remove and get an element of the arrays at a path")
        .arguments("key#0 place:block?(path:string index:integer?)"),
    json(Command::JsonArrTrim, "json.arrtrim", 5, WRITE)
        .about("json", "1.0.0", "Trim the arrays at a path to a range")
        .arguments("key#0 path:string start:integer stop:integer"),
    json(Command::JsonClear, "json.clear", -2, WRITE)
        .about("json", "2.0.0", "Empty the containers and zero the numbers at a path")
        .arguments("key#0 path:string?"),
    row(Command::JsonDebug, "json.debug", -2, Scope::Slot)
        .flags(READ)
        .acl(&["json"])
        .level(9)
        .about("json", "1.0.0", "A container for commands that inspect documents")
        .subcommands(&[
            row(Command::JsonDebug, "json.debug|help", 2, Scope::Connection)
                .flags(READ)
                .acl(&["json"])
                .level(9)
                .about("json", "1.0.0", "Show helpful text about the different subcommands"),
            json(Command::JsonDebug, "json.debug|memory", -3, READ)
                .keys_at(2, 2, 1, READ_KEY)
                .about("json", "1.0.0", "Get the bytes that the values at a path take")
                .arguments("key#0 path:string?"),
        ]),
    json(Command::JsonDel, "json.del", -2, WRITE)
        .about("json", "1.0.0", "Delete the values at a path")
        .arguments("key#0 path:string?"),
    json(Command::JsonForget, "json.forget", -2, WRITE)
        .about("json", "1.0.0", "Delete the values at a path, like JSON.DEL")
        .arguments("key#0 path:string?"),
    json(Command::JsonGet, "json.get", -2, READ)
        .about("json", "1.0.0", "Get the values at some paths as JSON")
        .arguments("key#0 indent:string=INDENT? newline:string=NEWLINE? space:string=SPACE? path:string?*"),
    json(Command::JsonMerge, "json.merge", -4, GROW)
        .about("json", "2.6.0", "Apply a merge patch to the values at a path")
        .arguments("key#0 path:string value:string"),
    row(Command::JsonMGet, "json.mget", -3, Scope::Split)
        .flags(READ)
        .acl(&["json"])
        .level(9)
        .keys_at(1, -2, 1, READ_KEY)
        .about("json", "1.0.0", "Get the values at a path from several documents")
        .arguments("key#0* path:string"),
    json(Command::JsonMSet, "json.mset", -4, GROW)
        .keys_at(1, -1, 3, WRITTEN_DOCUMENT)
        .about("json", "2.6.0", "Set values in several documents atomically")
        .arguments("triple:block*(key#0 path:string value:string)"),
    json(Command::JsonNumIncrBy, "json.numincrby", 4, WRITE)
        .about("json", "1.0.0", "Add to the numbers at a path")
        .arguments("key#0 path:string value:double"),
    json(Command::JsonNumMultBy, "json.nummultby", 4, WRITE)
        .about("json", "1.0.0", "Multiply the numbers at a path")
        .arguments("key#0 path:string value:double"),
    json(Command::JsonNumPowBy, "json.numpowby", 4, WRITE)
        .about("json", "1.0.0", "Raise the numbers at a path to a power")
        .arguments("key#0 path:string value:double"),
    json(Command::JsonObjKeys, "json.objkeys", -2, READ)
        .about("json", "1.0.0", "Get the names in the objects at a path")
        .arguments("key#0 path:string?"),
    json(Command::JsonObjLen, "json.objlen", -2, READ)
        .about("json", "1.0.0", "Count the members of the objects at a path")
        .arguments("key#0 path:string?"),
    json(Command::JsonResp, "json.resp", -2, READ)
        .about("json", "1.0.0", "Get the values at a path as nested replies")
        .arguments("key#0 path:string?"),
    json(Command::JsonSet, "json.set", -4, GROW)
        .about("json", "1.0.0", "Set the values at a path")
        .arguments("key#0 path:string value:string condition:oneof?(nx=NX xx=XX) type:string=FPHA?"),
    json(Command::JsonStrAppend, "json.strappend", -3, GROW)
        .about("json", "1.0.0", "Append to the strings at a path")
        .arguments("key#0 path:string? value:string"),
    json(Command::JsonStrLen, "json.strlen", -2, READ)
        .about("json", "1.0.0", "Get the lengths of the strings at a path")
        .arguments("key#0 path:string?"),
    json(Command::JsonToggle, "json.toggle", 3, WRITE)
        .about("json", "2.0.0", "Negate the booleans at a path")
        .arguments("key#0 path:string"),
    json(Command::JsonType, "json.type", -2, READ)
        .about("json", "1.0.0", "Get the types of the values at a path")
        .arguments("key#0 path:string?"),
];
