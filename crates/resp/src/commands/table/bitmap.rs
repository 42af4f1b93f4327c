//! The rows of the bitmap commands.

use super::{Command, CommandSpec, Scope, row};

pub(super) const ROWS: &[CommandSpec] = &[
    row(Command::BitCount, "bitcount", -2, Scope::Slot)
        .flags(&["readonly"])
        .acl(&["bitmap"])
        .key(&[&["RO", "access"]])
        .level(6)
        .about("bitmap", "2.6.0", "Count set bits in a string")
        .complexity("O(N)")
        .history(&[("7.0.0", "Added the `BYTE|BIT` option.")])
        .arguments(
            "key#0 index:block?(start:integer end:integer \
             index_unit:oneof@7.0.0?(byte=BYTE bit=BIT))",
        ),
    row(Command::BitField, "bitfield", -2, Scope::Slot)
        .flags(&["write", "denyoom"])
        .acl(&["bitmap"])
        .key(&[&["RW", "access", "update", "variable_flags"]])
        .key_notes("This command allows both access and modification of the key")
        .level(6)
        .about("bitmap", "3.2.0", "Perform arbitrary bitfield integer operations on strings")
        .complexity("O(1) for each subcommand specified")
        .arguments(
            "key#0 operation:oneof?*(encoding_offset:block=GET(encoding:string \
             offset:integer) write:block(wrap_sat_fail:oneof=OVERFLOW?(wrap=WRAP \
             sat=SAT fail=FAIL) \
             write_operation:oneof(encoding_offset_value:block=SET(encoding:string \
             offset:integer value:integer) \
             encoding_offset_increment:block=INCRBY(encoding:string offset:integer \
             increment:integer))))",
        ),
    row(Command::BitFieldRo, "bitfield_ro", -2, Scope::Slot)
        .flags(&["readonly", "fast"])
        .acl(&["bitmap"])
        .key(&[&["RO", "access"]])
        .level(6)
        .about(
            "bitmap",
            "6.0.0",
            "Perform arbitrary bitfield integer operations on strings. Read-only \
             variant of BITFIELD",
        )
        .complexity("O(1) for each subcommand specified")
        .arguments("key#0 encoding_offset:block=GET?*+(encoding:string offset:integer)"),
    row(Command::BitOp, "bitop", -4, Scope::Slot)
        .flags(&["write", "denyoom"])
        .acl(&["bitmap"])
        .keys_at(2, -1, 1, &[&["OW", "update"], &["RO", "access"]])
        .level(6)
        .about("bitmap", "2.6.0", "Perform bitwise operations between strings")
        .complexity("O(N)")
        .arguments("operation:string destkey#0 key#1*"),
    row(Command::BitPos, "bitpos", -3, Scope::Slot)
        .flags(&["readonly"])
        .acl(&["bitmap"])
        .key(&[&["RO", "access"]])
        .level(6)
        .about("bitmap", "2.8.7", "Find first bit set or clear in a string")
        .complexity("O(N)")
        .history(&[("7.0.0", "Added the `BYTE|BIT` option.")])
        .arguments(
            "key#0 bit:integer index:block?(start:integer end_index:block?(end:integer \
             index_unit:oneof@7.0.0?(byte=BYTE bit=BIT)))",
        ),
    row(Command::GetBit, "getbit", 3, Scope::Slot)
        .flags(&["readonly", "fast"])
        .acl(&["bitmap"])
        .key(&[&["RO", "access"]])
        .level(6)
        .about("bitmap", "2.2.0", "Returns the bit value at offset in the string value stored at key")
        .complexity("O(1)")
        .arguments("key#0 offset:integer"),
    row(Command::SetBit, "setbit", 4, Scope::Slot)
        .flags(&["write", "denyoom"])
        .acl(&["bitmap"])
        .key(&[&["RW", "access", "update"]])
        .level(6)
        .about("bitmap", "2.2.0", "Sets or clears the bit at offset in the string value stored at key")
        .complexity("O(1)")
        .arguments("key#0 offset:integer value:integer"),
];
