//! The command table: the name, arity, flags, key positions and documentation of every command.
//!
//! Proxies, nodes and the COMMAND command all read this one table, so they agree on which arguments are keys and which
//! commands write. The table and its indexes by name and by number are built at compile time.

mod arguments;
mod describe;
mod errors;
mod key_flags;
mod keyword;
mod refused;
mod spec;
mod table;

pub use describe::{syntax, write_command_docs, write_command_info, write_help};
pub use errors::{unknown_command_error, wrong_arity_error};
pub use key_flags::{key_flags_among, write_key_flags_among};
pub use keyword::is_option;
pub use refused::refusal;
pub use spec::{CommandSpec, KeyIndexes, Keys, Scope, acl_categories};

use table::{INTERNAL, SPECS};

/// A command that this version supports.
///
/// The number is part of the log format, so it never changes and is never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[repr(u16)]
#[expect(missing_docs, reason = "each variant is the Redis command of that name")]
pub enum Command {
    Get = 1,
    Set = 2,
    Del = 3,
    Exists = 4,
    Incr = 5,
    IncrBy = 6,
    Append = 7,
    MGet = 8,
    MSet = 9,
    Expire = 10,
    PExpire = 11,
    Ttl = 12,
    PTtl = 13,
    Persist = 14,
    DbSize = 15,
    FlushAll = 16,
    SetNx = 17,
    SetEx = 18,
    PSetEx = 19,
    GetSet = 20,
    GetDel = 21,
    GetEx = 22,
    GetRange = 23,
    SetRange = 24,
    SubStr = 25,
    StrLen = 26,
    Decr = 27,
    DecrBy = 28,
    IncrByFloat = 29,
    MSetNx = 30,
    Lcs = 31,
    Unlink = 32,
    Touch = 33,
    Type = 34,
    Rename = 35,
    RenameNx = 36,
    Copy = 37,
    ExpireAt = 38,
    PExpireAt = 39,
    ExpireTime = 40,
    PExpireTime = 41,
    FlushDb = 42,
    Object = 43,
    Memory = 44,
    DelIfEq = 45,
    Scan = 46,
    Keys = 47,
    RandomKey = 48,
    // Internal: the part of CLUSTER COUNTKEYSINSLOT and GETKEYSINSLOT that a partition executes. Clients cannot call
    // these.
    SlotCount = 49,
    SlotKeys = 50,
    HSet = 51,
    HSetNx = 52,
    HMSet = 53,
    HGet = 54,
    HMGet = 55,
    HGetAll = 56,
    HKeys = 57,
    HVals = 58,
    HLen = 59,
    HStrLen = 60,
    HExists = 61,
    HDel = 62,
    HIncrBy = 63,
    HIncrByFloat = 64,
    HRandField = 65,
    HScan = 66,
    SAdd = 67,
    SRem = 68,
    SCard = 69,
    SIsMember = 70,
    SMIsMember = 71,
    SMembers = 72,
    SPop = 73,
    SRandMember = 74,
    SMove = 75,
    SInter = 76,
    SInterCard = 77,
    SInterStore = 78,
    SUnion = 79,
    SUnionStore = 80,
    SDiff = 81,
    SDiffStore = 82,
    SScan = 83,
    LPush = 84,
    RPush = 85,
    LPushX = 86,
    RPushX = 87,
    LPop = 88,
    RPop = 89,
    LLen = 90,
    LIndex = 91,
    LRange = 92,
    LSet = 93,
    LInsert = 94,
    LRem = 95,
    LTrim = 96,
    LPos = 97,
    LMove = 98,
    RPopLPush = 99,
    LMPop = 100,
    ZAdd = 101,
    ZIncrBy = 102,
    ZRem = 103,
    ZCard = 104,
    ZScore = 105,
    ZMScore = 106,
    ZRank = 107,
    ZRevRank = 108,
    ZRange = 109,
    ZRangeStore = 110,
    ZRevRange = 111,
    ZRangeByScore = 112,
    ZRevRangeByScore = 113,
    ZRangeByLex = 114,
    ZRevRangeByLex = 115,
    ZCount = 116,
    ZLexCount = 117,
    ZRemRangeByRank = 118,
    ZRemRangeByScore = 119,
    ZRemRangeByLex = 120,
    ZPopMin = 121,
    ZPopMax = 122,
    ZMPop = 123,
    ZUnion = 124,
    ZInter = 125,
    ZDiff = 126,
    ZUnionStore = 127,
    ZInterStore = 128,
    ZDiffStore = 129,
    ZInterCard = 130,
    ZRandMember = 131,
    ZScan = 132,
    Sort = 133,
    SortRo = 134,
    Dump = 135,
    Restore = 136,
    Move = 137,
    SwapDb = 138,
    Exec = 139,
    Watch = 140,
    // Internal, for INFO: counts a partition's keys and expiring keys per database. Clients cannot call it.
    Keyspace = 141,
    BitCount = 142,
    BitField = 143,
    BitFieldRo = 144,
    BitOp = 145,
    BitPos = 146,
    GetBit = 147,
    SetBit = 148,
    PfAdd = 149,
    PfCount = 150,
    PfMerge = 151,
    GeoAdd = 152,
    GeoDist = 153,
    GeoHash = 154,
    GeoPos = 155,
    GeoRadius = 156,
    GeoRadiusRo = 157,
    GeoRadiusByMember = 158,
    GeoRadiusByMemberRo = 159,
    GeoSearch = 160,
    GeoSearchStore = 161,
    XAck = 162,
    XAdd = 163,
    XAutoClaim = 164,
    XClaim = 165,
    XDel = 166,
    XGroup = 167,
    XInfo = 168,
    XLen = 169,
    XPending = 170,
    XRange = 171,
    XRead = 172,
    XReadGroup = 173,
    XRevRange = 174,
    XSetId = 175,
    XTrim = 176,
    BLMove = 177,
    BLMPop = 178,
    BLPop = 179,
    BRPop = 180,
    BRPopLPush = 181,
    BZMPop = 182,
    BZPopMax = 183,
    BZPopMin = 184,
    Eval = 185,
    EvalRo = 186,
    EvalSha = 187,
    EvalShaRo = 188,
    FCall = 189,
    FCallRo = 190,
    HExpire = 191,
    HExpireAt = 192,
    HExpireTime = 193,
    HGetDel = 194,
    HGetEx = 195,
    HPersist = 196,
    HPExpire = 197,
    HPExpireAt = 198,
    HPExpireTime = 199,
    HPTtl = 200,
    HSetEx = 201,
    HTtl = 202,
    DelEx = 203,
    Digest = 204,
    MSetEx = 205,
    // Internal: sessions and leaders use these to manage a partition's scripts and functions. Clients cannot call them.
    ScriptKeep = 230,
    ScriptCount = 231,
    ScriptBody = 232,
    ScriptFlush = 233,
    ScriptKill = 234,
    ScriptBudget = 235,
    ScriptTime = 236,
    NextSequenceNumbers = 237,
    UseSequenceNumbers = 238,
    ConfirmSequenceNumbers = 239,
    FunctionKeep = 240,
    FunctionStats = 241,
    // Internal: puts back what a blocking pop took for a client that has disconnected. Its arguments are `lpush`,
    // `rpush` or `zadd`, followed by the arguments of that command.
    PutBack = 245,
    // Internal: the steps of a distributed transaction, which `ringfort_wire::distributed` describes.
    Hold = 250,
    Try = 251,
    Commit = 252,
    Run = 253,
    Release = 254,
    Resolve = 255,
    Forget = 256,
    KeepAlive = 257,
    Renew = 286,
    Announce = 287,
    Order = 288,
    RunShared = 289,
    // Internal: move keys between the partitions of a transaction; see `ringfort_wire::distributed::copied_keys`.
    Export = 258,
    WithCopiedKeys = 259,
    Put = 260,
    // Internal: removes what a transaction has found expired at its moment.
    ExpireDue = 283,
    LockAcquire = 261,
    LockRenew = 262,
    LockRelease = 263,
    LockInfo = 264,
    LockFence = 265,
    // Internal: sets the databases that follow an import; see `ringfort_wire::following`.
    Follow = 275,
    // Internal: reads or stores how far an import has applied its stream.
    ImportPlace = 305,
    // Internal: a key, and an encoded write of it, which is answered only if it would change nothing.
    Unchanged = 306,
    // Internal: the parts of a SORT whose patterns name keys of other slots; see `SortPattern`.
    SortElements = 290,
    SortStore = 291,
    XDelEx = 295,
    XAckDel = 296,
    XNack = 297,
    IncrEx = 298,
    // Internal: stop a partition for a split, and let it go on if the split is cancelled.
    Seal = 299,
    Unseal = 300,
    JsonArrAppend = 320,
    JsonArrIndex = 321,
    JsonArrInsert = 322,
    JsonArrLen = 323,
    JsonArrPop = 324,
    JsonArrTrim = 325,
    JsonClear = 326,
    JsonDebug = 327,
    JsonDel = 328,
    JsonForget = 329,
    JsonGet = 330,
    JsonMerge = 331,
    JsonMGet = 332,
    JsonMSet = 333,
    JsonNumIncrBy = 334,
    JsonNumMultBy = 335,
    JsonNumPowBy = 336,
    JsonObjKeys = 337,
    JsonObjLen = 338,
    JsonResp = 339,
    JsonSet = 340,
    JsonStrAppend = 341,
    JsonStrLen = 342,
    JsonToggle = 343,
    JsonType = 344,
    BfAdd = 350,
    BfCard = 351,
    BfExists = 352,
    BfInfo = 353,
    BfInsert = 354,
    BfLoadChunk = 355,
    BfMAdd = 356,
    BfMExists = 357,
    BfReserve = 358,
    BfScanDump = 359,
    // Commands from 1000 on are answered by the client's session, and never enter a log.
    Ping = 1000,
    Echo = 1001,
    Hello = 1002,
    Client = 1003,
    Command = 1004,
    Info = 1005,
    Cluster = 1006,
    Config = 1007,
    Select = 1008,
    Quit = 1009,
    Reset = 1010,
    ReadOnly = 1011,
    ReadWrite = 1012,
    Ringfort = 1013,
    Auth = 1014,
    Time = 1015,
    Lolwut = 1016,
    SlowLog = 1017,
    Monitor = 1018,
    Wait = 1019,
    Asking = 1022,
    Latency = 1023,
    Role = 1024,
    Acl = 1025,
    LastSave = 1028,
    WaitAof = 1030,
    Multi = 1031,
    Discard = 1032,
    Unwatch = 1033,
    Function = 1034,
    Script = 1035,
    PSubscribe = 1036,
    Publish = 1037,
    PubSub = 1038,
    PUnsubscribe = 1039,
    SPublish = 1040,
    SSubscribe = 1041,
    Subscribe = 1042,
    SUnsubscribe = 1043,
    Unsubscribe = 1044,
    Module = 1045,
    HotKeys = 1050,
}

/// The error of a client's write to a database that follows an import.
pub(crate) const READ_ONLY_ERROR: &str =
    "READONLY You can't write against a database that is following an import; `ringfort promote` ends that.";

/// Finds a command by its name, ignoring case.
///
/// It does not allocate. Names of up to 16 bytes are found by a binary search over integers.
pub fn lookup(name: &[u8]) -> Option<&'static CommandSpec> {
    if name.len() > NAME_BYTES_MAX {
        return SPECS.iter().find(|spec| spec.name.as_bytes().eq_ignore_ascii_case(name));
    }
    let mut lower = [0; NAME_BYTES_MAX];
    lower[..name.len()].copy_from_slice(name);
    // Convert the whole array: its fixed size makes that cheap, and the NUL padding is unchanged.
    lower.make_ascii_lowercase();
    let spec = &SPECS[NAMES.binary_search(&u128::from_be_bytes(lower)).ok()?];
    // Compare the lengths too: a name with trailing NULs has the same padded form as the name without them.
    (spec.name.len() == name.len()).then_some(spec)
}

/// Finds a command, or a subcommand by its full name (`client|list`), ignoring case.
pub fn find(name: &[u8]) -> Option<&'static CommandSpec> {
    match memchr::memchr(b'|', name) {
        None => lookup(name),
        Some(at) => lookup(&name[..at])?.subcommand(&name[at + 1..]),
    }
}

/// Returns every command, ordered by name.
pub fn all() -> &'static [CommandSpec] {
    &SPECS
}

/// Returns every command, each followed by its subcommands. [`CommandSpec::row`] is an index into this sequence.
pub fn rows() -> impl Iterator<Item = &'static CommandSpec> {
    SPECS.iter().flat_map(|spec| core::iter::once(spec).chain(spec.subcommands))
}

impl Command {
    /// Whether the command runs Lua: EVAL, EVALSHA, FCALL, or one of their read-only forms.
    #[inline]
    pub fn is_script(self) -> bool {
        (Self::Eval..=Self::FCallRo).contains(&self)
    }

    /// Whether the command may write and may also have a reply that is far larger than its arguments.
    ///
    /// Returns `false` for SET, although SET with the GET option is such a command.
    #[inline]
    pub fn may_return_data(self) -> bool {
        !matches!(self, Self::Get | Self::Set)
            && (matches!(self, Self::Exec | Self::Eval | Self::EvalSha | Self::FCall)
                || matches!(self, Self::GetEx | Self::GetDel | Self::GetSet | Self::HGetDel | Self::HGetEx)
                || matches!(self, Self::LPop | Self::RPop | Self::LMPop | Self::LMove | Self::RPopLPush)
                || matches!(self, Self::SPop | Self::ZPopMin | Self::ZPopMax | Self::ZMPop)
                || matches!(self, Self::XReadGroup | Self::XClaim | Self::XAutoClaim)
                || matches!(self, Self::Sort | Self::GeoRadius | Self::GeoRadiusByMember)
                || matches!(self, Self::JsonArrAppend | Self::JsonArrInsert | Self::JsonArrPop)
                || matches!(self, Self::JsonArrTrim | Self::JsonStrAppend | Self::JsonToggle)
                || (Self::JsonNumIncrBy..=Self::JsonNumPowBy).contains(&self)
                || (Self::BLMove..=Self::BZPopMin).contains(&self))
    }

    /// Whether the command's name starts with `JSON.`.
    #[inline]
    pub fn is_json(self) -> bool {
        (Self::JsonArrAppend..=Self::JsonType).contains(&self)
    }

    /// Whether the command's name starts with `BF.`.
    #[inline]
    pub fn is_bloom(self) -> bool {
        (Self::BfAdd..=Self::BfScanDump).contains(&self)
    }

    /// Whether Redis has the command in a module.
    #[inline]
    pub fn is_of_module(self) -> bool {
        self.is_json() || self.is_bloom()
    }

    /// Whether the command is FCALL or FCALL_RO.
    #[inline]
    pub fn is_function_call(self) -> bool {
        matches!(self, Self::FCall | Self::FCallRo)
    }

    /// Whether this is one of the internal commands that manage a partition's scripts and functions.
    #[inline]
    pub fn is_about_scripts(self) -> bool {
        (Self::ScriptKeep..=Self::FunctionStats).contains(&self)
    }

    /// Converts a command number from a frame or a log entry. Returns `None` if this version does not know the number.
    pub fn from_u16(n: u16) -> Option<Self> {
        let row = *ROWS.get(usize::from(n))?;
        (row != NO_ROW).then(|| row_of(row).command)
    }

    /// Returns the command's row in the table.
    pub fn spec(self) -> &'static CommandSpec {
        row_of(ROWS[self as usize])
    }
}

/// Returns the row that an entry of `ROWS` refers to.
fn row_of(row: u16) -> &'static CommandSpec {
    let row = usize::from(row);
    if row < SPECS.len() { &SPECS[row] } else { &INTERNAL[row - SPECS.len()] }
}

/// Bytes of a name that fit in its `u128` search key. Only GEORADIUSBYMEMBER and GEORADIUSBYMEMBER_RO are longer.
const NAME_BYTES_MAX: usize = 16;

/// The search key of each row of `SPECS`, in the same order.
static NAMES: [u128; SPECS.len()] = {
    let mut names = [0; SPECS.len()];
    let mut i = 0;
    while i < names.len() {
        names[i] = padded(SPECS[i].name);
        assert!(i == 0 || names[i - 1] < names[i], "a name occurs once");
        i += 1;
    }
    names
};

/// Returns the search key of a name: its bytes, padded with NUL, as a big-endian integer. Keys sort like their names.
const fn padded(name: &str) -> u128 {
    let name = name.as_bytes();
    let mut padded = [0; NAME_BYTES_MAX];
    let mut i = 0;
    while i < name.len() && i < NAME_BYTES_MAX {
        padded[i] = name[i];
        i += 1;
    }
    if NAME_BYTES_MAX < name.len() {
        // The two long names have the same first 16 bytes, so put the length into the key to keep them distinct.
        padded[NAME_BYTES_MAX - 1] = name.len() as u8;
    }
    u128::from_be_bytes(padded)
}

/// One more than the highest number that a [`Command`] may have.
const NUMBERS: usize = 1100;

/// Marks an entry of `ROWS` whose number belongs to no command.
const NO_ROW: u16 = u16::MAX;

/// Maps a command's number to its row: an index into `SPECS`, or `SPECS.len()` plus an index into `INTERNAL`.
static ROWS: [u16; NUMBERS] = {
    let mut rows = [NO_ROW; NUMBERS];
    let mut i = 0;
    while i < SPECS.len() + INTERNAL.len() {
        let spec = if i < SPECS.len() { &SPECS[i] } else { &INTERNAL[i - SPECS.len()] };
        let number = spec.command as usize;
        assert!(rows[number] == NO_ROW, "a command has one row");
        rows[number] = i as u16;
        i += 1;
    }
    rows
};

/// The index in [`rows`] of each row of `SPECS`. A command's subcommands have the indexes that follow it.
static FIRST_ROWS: [u16; SPECS.len()] = {
    let mut first = [0; SPECS.len()];
    let mut i = 1;
    while i < first.len() {
        first[i] = first[i - 1] + 1 + SPECS[i - 1].subcommands.len() as u16;
        i += 1;
    }
    first
};

#[cfg(test)]
mod tests {
    use super::*;

    /// Even a command that no script may call needs its level: an older replica gives the script another error for it, and
    /// cannot parse a user's rule that names it.
    #[test]
    fn a_final_level_gains_no_command() {
        let counts = [8, 9].map(|level| rows().filter(|spec| spec.feature_level <= level).count());
        assert_eq!(counts, [389, 429]);
    }

    #[test]
    fn finds_every_command_by_name_and_by_number() {
        for spec in all() {
            assert_eq!(lookup(spec.name.as_bytes()), Some(spec));
            assert_eq!(lookup(spec.name.to_ascii_uppercase().as_bytes()), Some(spec));
            for sub in spec.subcommands {
                assert_eq!(find(sub.name.to_ascii_uppercase().as_bytes()), Some(sub));
                assert_eq!((sub.command, sub.name.split('|').next()), (spec.command, Some(spec.name)));
            }
            assert_eq!(Command::from_u16(spec.command as u16), Some(spec.command));
            assert_eq!(spec.command.spec(), spec);
        }
        for (i, spec) in rows().enumerate() {
            assert_eq!(spec.row(), i, "{}", spec.name);
        }
        // Count the numbers that have a row. `spec()` would panic for a variant without one.
        let known: Vec<u16> = (0..=u16::MAX).filter(|n| Command::from_u16(*n).is_some()).collect();
        assert_eq!(known.len(), all().len() + INTERNAL.len());
        for spec in &INTERNAL {
            assert_eq!(spec.command.spec(), spec);
            assert_ne!(lookup(spec.name.as_bytes()), Some(spec));
            assert_eq!(rows().nth(spec.row()).map(|row| row.name), Some(spec.name));
        }
    }

    #[test]
    fn finds_nothing_under_other_names() {
        for name in [
            &b""[..],
            b"ge",
            b"gett",
            b"get\0",
            b"\0get",
            b"g\xc5t",
            b"append append append",
            b"config|",
            b"config|get",
            b"get|x",
        ] {
            assert_eq!(lookup(name), None, "{}", name.escape_ascii());
        }
    }

    #[test]
    fn rows_are_consistent() {
        for spec in all() {
            let is_session = spec.command as u16 >= 1000;
            assert_eq!(spec.scope == Scope::Connection, is_session, "{}", spec.name);
            let rows =
                if spec.subcommands.is_empty() { core::slice::from_ref(spec) } else { spec.subcommands };
            for row in rows {
                let has_keys = row.has_keys();
                assert_eq!(
                    row.keys.count != 0 || !row.hidden_keys.is_empty() || row.keyword.is_some(),
                    row.flags.contains(&"movablekeys"),
                    "{}",
                    row.name
                );
                // EXEC has no key arguments, but is routed by the keys of its queued commands.
                let has_slot = (has_keys && !row.flags.contains(&"pubsub")) || row.command == Command::Exec;
                assert_eq!(has_slot, matches!(row.scope, Scope::Slot | Scope::Split), "{}", row.name);
                assert_eq!(row.keys != Keys::NONE, !row.key_flags.is_empty(), "{}", row.name);
                assert_eq!(row.is_write, row.flags.contains(&"write"), "{}", row.name);
            }
            assert!(spec.subcommands.is_sorted_by_key(|sub| sub.name), "{}", spec.name);
            let has_help = spec.subcommand(b"HELP").is_some();
            assert_eq!(has_help, !spec.subcommands.is_empty(), "{}", spec.name);
        }
    }

    #[test]
    fn arity_counts_the_name() {
        let get = Command::Get.spec();
        assert!(get.is_arity_ok(2) && !get.is_arity_ok(1) && !get.is_arity_ok(3));
        let set = Command::Set.spec();
        assert!(set.is_arity_ok(3) && set.is_arity_ok(9) && !set.is_arity_ok(2));
    }

    #[test]
    fn keys_stay_among_the_arguments() {
        let keys = |command: Command, argc| command.spec().keys_among(argc, |_| b"").collect::<Vec<_>>();
        assert_eq!(keys(Command::Get, 2), [1]);
        assert_eq!(keys(Command::Set, 5), [1]);
        assert_eq!(keys(Command::MGet, 4), [1, 2, 3]);
        assert_eq!(keys(Command::MSet, 5), [1, 3]);
        assert_eq!(keys(Command::MSet, 4), [1, 3]);
        assert_eq!(keys(Command::Ping, 2), []);
        for spec in all() {
            for argc in 0..4 {
                assert!(
                    spec.keys_among(argc, |_| b"2").all(|i| 0 < i && i < argc),
                    "{} with {argc}",
                    spec.name
                );
            }
        }
        let counted = |line: &str| {
            let words: Vec<_> = line.split(' ').collect();
            Command::SInterCard.spec().keys_among(words.len(), |i| words[i].as_bytes()).collect::<Vec<_>>()
        };
        assert_eq!(counted("SINTERCARD 2 a b LIMIT 1"), [2, 3]);
        let stored = |line: &str| {
            let words: Vec<_> = line.split(' ').collect();
            Command::ZUnionStore.spec().keys_among(words.len(), |i| words[i].as_bytes()).collect::<Vec<_>>()
        };
        assert_eq!(stored("ZUNIONSTORE to 2 a b WEIGHTS 1 2"), [1, 3, 4]);
        assert_eq!(stored("ZUNIONSTORE to 2 a"), [1]);
        assert_eq!(stored("ZUNIONSTORE"), []);
        for none in [
            "SINTERCARD",
            "SINTERCARD 1",
            "SINTERCARD 0 a",
            "SINTERCARD -1 a",
            "SINTERCARD x a",
            "SINTERCARD 3 a b",
            "SINTERCARD 9223372036854775807 a",
        ] {
            assert_eq!(counted(none), [], "{none}");
        }
    }

    #[test]
    fn msetex_is_split_only_without_a_condition() {
        for (line, keys, can_split) in [
            ("MSETEX 2 a 1 b 2", &[2, 4][..], true),
            ("MSETEX 2 nx nx xx xx EX 10", &[2, 4], true),
            ("MSETEX 2 a 1 b 2 NX", &[2, 4], false),
            ("MSETEX 2 a 1 b 2 KEEPTTL xx", &[2, 4], false),
            ("MSETEX 2 a 1 b 2 EX 1 EX 2", &[2, 4], false),
            ("MSETEX 2 a 1 b", &[], false),
            ("MSETEX 0 a 1", &[], false),
            ("MSETEX 9223372036854775807 a 1", &[], false),
        ] {
            let words: Vec<_> = line.split(' ').map(str::as_bytes).collect();
            let (spec, arg) = (Command::MSetEx.spec(), |i: usize| words[i]);
            assert_eq!(spec.keys_among(words.len(), arg).collect::<Vec<_>>(), keys, "{line}");
            assert_eq!(spec.can_split(words.len(), arg), can_split, "{line}");
        }
    }

    #[test]
    fn json_mget_is_split_unless_its_path_is_long() {
        let spec = Command::JsonMGet.spec();
        assert!(spec.keys_among(4, |_| b"$").eq([1, 2]));
        assert!(spec.can_split(4, |_| &[b'a'; 1024]) && !spec.can_split(4, |_| &[b'a'; 1025]));
    }

    #[test]
    fn a_container_validates_its_subcommands() {
        let validate = |line: &str| {
            let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            let spec = lookup(words[0]).unwrap();
            spec.validate(words[1..].iter().copied()).map(|spec| spec.name)
        };
        for (line, expected) in [
            ("GET k", Ok("get")),
            ("COMMAND", Ok("command")),
            ("command Info", Ok("command|info")),
            ("OBJECT ENCODING k", Ok("object|encoding")),
            ("MEMORY USAGE k x", Ok("memory|usage")),
            ("OBJECT HELP", Ok("object|help")),
            ("GET", Err("ERR wrong number of arguments for 'get' command")),
            ("MSET a 1 b", Err("ERR wrong number of arguments for 'mset' command")),
            ("OBJECT", Err("ERR wrong number of arguments for 'object' command")),
            ("OBJECT foo", Err("ERR unknown subcommand 'foo'. Try OBJECT HELP.")),
            ("OBJECT encoding", Err("ERR wrong number of arguments for 'object|encoding' command")),
            ("OBJECT REFCOUNT a b", Err("ERR wrong number of arguments for 'object|refcount' command")),
            ("OBJECT HELP x", Err("ERR wrong number of arguments for 'object|help' command")),
            ("MEMORY usage", Err("ERR wrong number of arguments for 'memory|usage' command")),
        ] {
            assert_eq!(validate(line), expected.map_err(str::to_owned), "{line}");
        }
    }

    #[test]
    fn help_lists_each_subcommand() {
        let mut out = Vec::new();
        write_help(Command::Object.spec(), &mut crate::ReplyWriter::new(&mut out, crate::Protocol::Resp2));
        let out = String::from_utf8(out).unwrap();
        let lines = 1 + 2 * Command::Object.spec().subcommands.len();
        let head =
            format!("*{lines}\r\n+OBJECT <subcommand> [<arg> [value] [opt] ...]. Subcommands are:\r\n");
        assert!(out.starts_with(&head), "{out}");
        assert!(
            out.contains("+REFCOUNT key\r\n+    Get the number of references to the value of the key.\r\n")
        );
    }
}
