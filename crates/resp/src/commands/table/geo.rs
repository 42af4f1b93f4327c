//! The rows of the geospatial commands.

use super::{Command, CommandSpec, Scope, row};
use crate::commands::keyword::Keyword;

pub(super) const ROWS: &[CommandSpec] = &[
    row(Command::GeoAdd, "geoadd", -5, Scope::Slot)
        .flags(&["write", "denyoom"])
        .acl(&["geo"])
        .key(&[&["RW", "update"]])
        .level(6)
        .about(
            "geo",
            "3.2.0",
            "Add one or more geospatial items in the geospatial index represented using \
             a sorted set",
        )
        .complexity(
            "O(log(N)) for each item added, where N is the number of elements in the \
             sorted set.",
        )
        .history(&[("6.2.0", "Added the `CH`, `NX` and `XX` options.")])
        .arguments(
            "key#0 condition:oneof@6.2.0?(nx=NX xx=XX) change=CH@6.2.0? \
             longitude_latitude_member:block*(longitude:double latitude:double \
             member:string)",
        ),
    row(Command::GeoDist, "geodist", -4, Scope::Slot)
        .flags(&["readonly"])
        .acl(&["geo"])
        .key(&[&["RO", "access"]])
        .level(6)
        .about("geo", "3.2.0", "Returns the distance between two members of a geospatial index")
        .complexity("O(log(N))")
        .arguments("key#0 member1:string member2:string unit:oneof?(m=M km=KM ft=FT mi=MI)"),
    row(Command::GeoHash, "geohash", -2, Scope::Slot)
        .flags(&["readonly"])
        .acl(&["geo"])
        .key(&[&["RO", "access"]])
        .level(6)
        .about("geo", "3.2.0", "Returns members of a geospatial index as standard geohash strings")
        .complexity(
            "O(log(N)) for each member requested, where N is the number of elements in \
             the sorted set.",
        )
        .arguments("key#0 member:string*"),
    row(Command::GeoPos, "geopos", -2, Scope::Slot)
        .flags(&["readonly"])
        .acl(&["geo"])
        .key(&[&["RO", "access"]])
        .level(6)
        .about("geo", "3.2.0", "Returns longitude and latitude of members of a geospatial index")
        .complexity("O(N) where N is the number of members requested.")
        .arguments("key#0 member:string*"),
    row(Command::GeoRadius, "georadius", -6, Scope::Slot)
        .flags(&["write", "denyoom", "movablekeys"])
        .acl(&["geo"])
        .key(&[&["RO", "access"]])
        .keyword(Keyword::Store { from: 6 })
        .level(6)
        .about(
            "geo",
            "3.2.0",
            "Query a sorted set representing a geospatial index to fetch members \
             matching a given maximum distance from a point",
        )
        .complexity(
            "O(N+log(M)) where N is the number of elements inside the bounding box of \
             the circular area delimited by center and radius and M is the number of \
             items inside the index.",
        )
        .deprecated("6.2.0", "`GEOSEARCH` and `GEOSEARCHSTORE` with the `BYRADIUS` argument")
        .history(&[
            ("6.2.0", "Added the `ANY` option for `COUNT`."),
            ("7.0.0", "Added support for uppercase unit names."),
        ])
        .arguments(
            "key#0 longitude:double latitude:double radius:double unit:oneof(m=M km=KM \
             ft=FT mi=MI) withcoord=WITHCOORD? withdist=WITHDIST? withhash=WITHHASH? \
             count:block?(count:integer=COUNT any=ANY@6.2.0?) order:oneof?(asc=ASC \
             desc=DESC) key#1=STORE? key#2=STOREDIST?",
        ),
    row(Command::GeoRadiusRo, "georadius_ro", -6, Scope::Slot)
        .flags(&["readonly"])
        .acl(&["geo"])
        .key(&[&["RO", "access"]])
        .level(6)
        .about("geo", "3.2.10", "A read-only variant for GEORADIUS")
        .complexity(
            "O(N+log(M)) where N is the number of elements inside the bounding box of \
             the circular area delimited by center and radius and M is the number of \
             items inside the index.",
        )
        .deprecated("6.2.0", "`GEOSEARCH` with the `BYRADIUS` argument")
        .history(&[("6.2.0", "Added the `ANY` option for `COUNT`.")])
        .arguments(
            "key#0 longitude:double latitude:double radius:double unit:oneof(m=M km=KM \
             ft=FT mi=MI) withcoord=WITHCOORD? withdist=WITHDIST? withhash=WITHHASH? \
             count:block?(count:integer=COUNT any=ANY@6.2.0?) order:oneof?(asc=ASC \
             desc=DESC)",
        ),
    row(Command::GeoRadiusByMember, "georadiusbymember", -5, Scope::Slot)
        .flags(&["write", "denyoom", "movablekeys"])
        .acl(&["geo"])
        .key(&[&["RO", "access"]])
        .keyword(Keyword::Store { from: 5 })
        .level(6)
        .about(
            "geo",
            "3.2.0",
            "Query a sorted set representing a geospatial index to fetch members \
             matching a given maximum distance from a member",
        )
        .complexity(
            "O(N+log(M)) where N is the number of elements inside the bounding box of \
             the circular area delimited by center and radius and M is the number of \
             items inside the index.",
        )
        .deprecated(
            "6.2.0",
            "`GEOSEARCH` and `GEOSEARCHSTORE` with the `BYRADIUS` and `FROMMEMBER` \
             arguments",
        )
        .history(&[("7.0.0", "Added support for uppercase unit names.")])
        .arguments(
            "key#0 member:string radius:double unit:oneof(m=M km=KM ft=FT mi=MI) \
             withcoord=WITHCOORD? withdist=WITHDIST? withhash=WITHHASH? \
             count:block?(count:integer=COUNT any=ANY?) order:oneof?(asc=ASC desc=DESC) \
             key#1=STORE? key#2=STOREDIST?",
        ),
    row(Command::GeoRadiusByMemberRo, "georadiusbymember_ro", -5, Scope::Slot)
        .flags(&["readonly"])
        .acl(&["geo"])
        .key(&[&["RO", "access"]])
        .level(6)
        .about("geo", "3.2.10", "A read-only variant for GEORADIUSBYMEMBER")
        .complexity(
            "O(N+log(M)) where N is the number of elements inside the bounding box of \
             the circular area delimited by center and radius and M is the number of \
             items inside the index.",
        )
        .deprecated("6.2.0", "`GEOSEARCH` with the `BYRADIUS` and `FROMMEMBER` arguments")
        .arguments(
            "key#0 member:string radius:double unit:oneof(m=M km=KM ft=FT mi=MI) \
             withcoord=WITHCOORD? withdist=WITHDIST? withhash=WITHHASH? \
             count:block?(count:integer=COUNT any=ANY?) order:oneof?(asc=ASC desc=DESC)",
        ),
    row(Command::GeoSearch, "geosearch", -7, Scope::Slot)
        .flags(&["readonly"])
        .acl(&["geo"])
        .key(&[&["RO", "access"]])
        .level(6)
        .about(
            "geo",
            "6.2.0",
            "Query a sorted set representing a geospatial index to fetch members inside \
             an area of a box or a circle.",
        )
        .complexity(
            "O(N+log(M)) where N is the number of elements in the grid-aligned bounding \
             box area around the shape provided as the filter and M is the number of \
             items inside the shape",
        )
        .history(&[("7.0.0", "Added support for uppercase unit names.")])
        .arguments(
            "key#0 from:oneof(member:string=FROMMEMBER \
             longitude_latitude:block=FROMLONLAT(longitude:double latitude:double)) \
             by:oneof(circle:block(radius:double=BYRADIUS unit:oneof(m=M km=KM ft=FT \
             mi=MI)) box:block(width:double=BYBOX height:double unit:oneof(m=M km=KM \
             ft=FT mi=MI))) order:oneof?(asc=ASC desc=DESC) \
             count:block?(count:integer=COUNT any=ANY?) withcoord=WITHCOORD? \
             withdist=WITHDIST? withhash=WITHHASH?",
        ),
    row(Command::GeoSearchStore, "geosearchstore", -8, Scope::Slot)
        .flags(&["write", "denyoom"])
        .acl(&["geo"])
        .keys_at(1, 2, 1, &[&["OW", "update"], &["RO", "access"]])
        .level(6)
        .about(
            "geo",
            "6.2.0",
            "Query a sorted set representing a geospatial index to fetch members inside \
             an area of a box or a circle, and store the result in another key.",
        )
        .complexity(
            "O(N+log(M)) where N is the number of elements in the grid-aligned bounding \
             box area around the shape provided as the filter and M is the number of \
             items inside the shape",
        )
        .history(&[("7.0.0", "Added support for uppercase unit names.")])
        .arguments(
            "destination#0 source#1 from:oneof(member:string=FROMMEMBER \
             longitude_latitude:block=FROMLONLAT(longitude:double latitude:double)) \
             by:oneof(circle:block(radius:double=BYRADIUS unit:oneof(m=M km=KM ft=FT \
             mi=MI)) box:block(width:double=BYBOX height:double unit:oneof(m=M km=KM \
             ft=FT mi=MI))) order:oneof?(asc=ASC desc=DESC) \
             count:block?(count:integer=COUNT any=ANY?) storedist=STOREDIST?",
        ),
];
