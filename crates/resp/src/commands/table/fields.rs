//! The rows of the commands for expiring hash fields.

use super::{Command, CommandSpec, Scope, row};

pub(super) const ROWS: &[CommandSpec] = &[
    row(Command::HExpire, "hexpire", -6, Scope::Slot)
        .flags(&["write", "fast"])
        .acl(&["hash"])
        .key(&[&["RW", "update"]])
        .level(6)
        .about("hash", "7.4.0", "Let fields expire in so many seconds")
        .complexity("O(N) for N fields")
        .arguments(
            "key#0 seconds:integer condition:oneof?(nx=NX xx=XX gt=GT lt=LT) \
             fields:block=FIELDS(numfields:integer field:string*)",
        ),
    row(Command::HExpireAt, "hexpireat", -6, Scope::Slot)
        .flags(&["write", "fast"])
        .acl(&["hash"])
        .key(&[&["RW", "update"]])
        .level(6)
        .about("hash", "7.4.0", "Let fields expire at a Unix time in seconds")
        .complexity("O(N) for N fields")
        .arguments(
            "key#0 unix-time-seconds:unix-time condition:oneof?(nx=NX xx=XX gt=GT \
             lt=LT) fields:block=FIELDS(numfields:integer field:string*)",
        ),
    row(Command::HExpireTime, "hexpiretime", -5, Scope::Slot)
        .flags(&["readonly", "fast"])
        .acl(&["hash"])
        .key(&[&["RO", "access"]])
        .level(6)
        .about("hash", "7.4.0", "Tell when fields expire, as Unix time in seconds")
        .complexity("O(N) for N fields")
        .arguments("key#0 fields:block=FIELDS(numfields:integer field:string*)"),
    row(Command::HGetDel, "hgetdel", -5, Scope::Slot)
        .flags(&["write", "fast"])
        .acl(&["hash"])
        .key(&[&["RW", "access", "delete"]])
        .level(6)
        .about("hash", "8.0.0", "Get fields and delete them")
        .complexity("O(N) for N fields")
        .arguments("key#0 fields:block=FIELDS(numfields:integer field:string*)"),
    row(Command::HGetEx, "hgetex", -5, Scope::Slot)
        .flags(&["write", "fast"])
        .acl(&["hash"])
        .key(&[&["RW", "access", "update"]])
        .level(6)
        .about("hash", "8.0.0", "Get fields and change their expiry")
        .complexity("O(N) for N fields")
        .arguments(
            "key#0 expiration:oneof?(seconds:integer=EX milliseconds:integer=PX \
             unix-time-seconds:unix-time=EXAT unix-time-milliseconds:unix-time=PXAT \
             persist=PERSIST) fields:block=FIELDS(numfields:integer field:string*)",
        ),
    row(Command::HPersist, "hpersist", -5, Scope::Slot)
        .flags(&["write", "fast"])
        .acl(&["hash"])
        .key(&[&["RW", "update"]])
        .level(6)
        .about("hash", "7.4.0", "Take the expiry off fields")
        .complexity("O(N) for N fields")
        .arguments("key#0 fields:block=FIELDS(numfields:integer field:string*)"),
    row(Command::HPExpire, "hpexpire", -6, Scope::Slot)
        .flags(&["write", "fast"])
        .acl(&["hash"])
        .key(&[&["RW", "update"]])
        .level(6)
        .about("hash", "7.4.0", "Let fields expire in so many milliseconds")
        .complexity("O(N) for N fields")
        .arguments(
            "key#0 milliseconds:integer condition:oneof?(nx=NX xx=XX gt=GT lt=LT) \
             fields:block=FIELDS(numfields:integer field:string*)",
        ),
    row(Command::HPExpireAt, "hpexpireat", -6, Scope::Slot)
        .flags(&["write", "fast"])
        .acl(&["hash"])
        .key(&[&["RW", "update"]])
        .level(6)
        .about("hash", "7.4.0", "Let fields expire at a Unix time in milliseconds")
        .complexity("O(N) for N fields")
        .arguments(
            "key#0 unix-time-milliseconds:unix-time condition:oneof?(nx=NX xx=XX gt=GT \
             lt=LT) fields:block=FIELDS(numfields:integer field:string*)",
        ),
    row(Command::HPExpireTime, "hpexpiretime", -5, Scope::Slot)
        .flags(&["readonly", "fast"])
        .acl(&["hash"])
        .key(&[&["RO", "access"]])
        .level(6)
        .about("hash", "7.4.0", "Tell when fields expire, as Unix time in milliseconds")
        .complexity("O(N) for N fields")
        .arguments("key#0 fields:block=FIELDS(numfields:integer field:string*)"),
    row(Command::HPTtl, "hpttl", -5, Scope::Slot)
        .flags(&["readonly", "fast"])
        .acl(&["hash"])
        .key(&[&["RO", "access"]])
        .level(6)
        .about("hash", "7.4.0", "Tell the milliseconds that fields have left")
        .complexity("O(N) for N fields")
        .arguments("key#0 fields:block=FIELDS(numfields:integer field:string*)"),
    row(Command::HSetEx, "hsetex", -6, Scope::Slot)
        .flags(&["write", "denyoom", "fast"])
        .acl(&["hash"])
        .key(&[&["RW", "update"]])
        .level(6)
        .about("hash", "8.0.0", "Set fields and their expiry")
        .complexity("O(N) for N fields")
        .arguments(
            "key#0 condition:oneof?(fnx=FNX fxx=FXX) \
             expiration:oneof?(seconds:integer=EX milliseconds:integer=PX \
             unix-time-seconds:unix-time=EXAT unix-time-milliseconds:unix-time=PXAT \
             keepttl=KEEPTTL) fields:block=FIELDS(numfields:integer \
             data:block*(field:string value:string))",
        ),
    row(Command::HTtl, "httl", -5, Scope::Slot)
        .flags(&["readonly", "fast"])
        .acl(&["hash"])
        .key(&[&["RO", "access"]])
        .level(6)
        .about("hash", "7.4.0", "Tell the seconds that fields have left")
        .complexity("O(N) for N fields")
        .arguments("key#0 fields:block=FIELDS(numfields:integer field:string*)"),
];
