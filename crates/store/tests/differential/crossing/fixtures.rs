//! The keys that every command meets: a few contents of each type, each in every encoding of Ringfort and of Redis.

use super::{Words, words};

/// The expiry of fixtures that have one: the start of the year 2100, in Unix milliseconds.
const FUTURE_MS: u64 = 4_102_444_800_000;
/// The expiry of keys and fields that have already expired. Redis deletes them at once, and the store keeps them
/// because it builds such a fixture at an earlier log time.
pub(super) const PAST_MS: u64 = 2000;
/// Number of elements that fill several leaves of a tree, and several nodes of a stream in Redis.
const MANY: usize = 150;

/// The families of commands that share their fixtures.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Absent,
    String,
    HyperLogLog,
    Hash,
    List,
    Set,
    SortedSet,
    Geo,
    Stream,
}

/// One content in one encoding.
#[derive(Debug, Clone)]
pub(super) struct Fixture {
    pub(super) kind: Kind,
    /// Fixtures with the same content must behave alike.
    pub(super) content: String,
    /// The reply to OBJECT ENCODING, followed by what else sets the fixture apart.
    pub(super) encoding: &'static str,
    /// The commands that build the fixture, with `KEY` for its name.
    recipe: Vec<Words>,
    /// The commands that build a template in database 2. The recipe copies it, which is quicker for many elements
    /// and makes the key share its value.
    pub(super) template: Vec<Words>,
    /// Whether the key, or one of its fields, has already expired.
    pub(super) has_expired: bool,
    pub(super) has_key_expiry: bool,
}

impl Fixture {
    /// `recipe` holds commands that are separated by `; `.
    fn new(kind: Kind, content: &str, encoding: &'static str, recipe: &str) -> Self {
        Self {
            kind,
            content: format!("{kind:?}, {content}"),
            encoding,
            recipe: lines(&recipe.replace("PAST", &PAST_MS.to_string())),
            template: Vec::new(),
            has_expired: recipe.contains("PAST"),
            has_key_expiry: false,
        }
    }

    /// Turns the recipe into a template.
    fn copied(mut self) -> Self {
        let name = format!("{{06S}}{}/{}", self.content, self.encoding).replace(' ', "-");
        let clear = lines(&format!("SELECT 2; DEL {name}"));
        self.template = [clear, self.recipe(name.as_bytes()), lines("SELECT 0")].concat();
        self.recipe = lines(&format!("SELECT 2; COPY {name} KEY DB 0; SELECT 0"));
        self
    }

    fn with_key_expiry(&self) -> Self {
        Self {
            content: format!("{}, with an expiry", self.content),
            recipe: [self.recipe.clone(), lines("PEXPIREAT KEY FUTURE")].concat(),
            template: Vec::new(),
            has_key_expiry: true,
            ..self.clone()
        }
    }

    /// Whether the fixture takes long to build and to read.
    pub(super) fn is_long(&self) -> bool {
        ["many", "medium", "huge"].iter().any(|size| self.content.contains(size))
    }

    /// Returns the commands that build the fixture at `key`.
    pub(super) fn recipe(&self, key: &[u8]) -> Vec<Words> {
        let named = |word: &Vec<u8>| if word == b"KEY" { key.to_vec() } else { word.clone() };
        self.recipe.iter().map(|command| command.iter().map(named).collect()).collect()
    }
}

fn lines(text: &str) -> Vec<Words> {
    let text = text.replace("FUTURE", &FUTURE_MS.to_string());
    text.split("; ").filter(|line| !line.is_empty()).map(words).collect()
}

/// Joins the texts for the numbers below [`MANY`].
fn many(text: impl Fn(usize) -> String) -> String {
    (0..MANY).map(text).collect::<Vec<_>>().join(" ")
}

/// Returns every fixture, without and with an expiry of the key. The first one is the absent key.
pub(super) fn all() -> Vec<Fixture> {
    let absent = [
        Fixture::new(Kind::Absent, "nothing", "none", ""),
        Fixture::new(Kind::Absent, "nothing", "none, an expired string", "SET KEY 10 PXAT PAST"),
        Fixture::new(Kind::Absent, "nothing", "none, an expired set", "SADD KEY LONG; PEXPIREAT KEY PAST"),
    ];
    let present = [strings(), hyperloglogs(), hashes(), lists(), sets(), sorted_sets(), places(), streams()];
    let present = present.concat();
    let expiring: Vec<_> = present.iter().map(Fixture::with_key_expiry).collect();
    absent.into_iter().chain(present).chain(expiring).collect()
}

fn strings() -> Vec<Fixture> {
    let new = |content, encoding, recipe: &str| Fixture::new(Kind::String, content, encoding, recipe);
    vec![
        new("short", "embstr", "SET KEY two"),
        new("short", "*, appended", "SET KEY t; APPEND KEY wo"),
        new("small integer", "int, shared", "SET KEY 10"),
        new("small integer", "*, appended", "SET KEY 1; APPEND KEY 0"),
        new("large integer", "int", "SET KEY 9223372036854775806"),
        new("empty", "embstr", "SET KEY ''"),
        new("long", "raw", "SET KEY LONG"),
        new("huge", "raw", "SET KEY HUGE"),
        new("huge", "raw, shared", "SET KEY HUGE").copied(),
    ]
}

fn hyperloglogs() -> Vec<Fixture> {
    let new = |content, encoding, recipe: &str| Fixture::new(Kind::HyperLogLog, content, encoding, recipe);
    // A header and 16,384 registers of six bits, all zero.
    let dense = "SETRANGE KEY 12303 ZERO; SETRANGE KEY 0 HYLL";
    let elements = many(|n| (0..20).map(|m| format!("e{n}.{m}")).collect::<Vec<_>>().join(" "));
    vec![
        new("few", "*, sparse", "PFADD KEY one two 1"),
        new("few", "*, dense", &format!("{dense}; PFADD KEY one two 1")),
        new("many", "*, dense", &format!("PFADD KEY {elements}")).copied(),
    ]
}

/// No command names the fields `other` and `gone`, so an expiry on them is a matter of encoding alone.
fn hashes() -> Vec<Fixture> {
    let new = |content, encoding, recipe: &str| Fixture::new(Kind::Hash, content, encoding, recipe);
    let few = "HSET KEY one 1 two text 1 2.5 other 4";
    let large = "HSET KEY gone LONG; HDEL KEY gone";
    let expiring = "HPEXPIREAT KEY FUTURE FIELDS 1 other";
    let expired = "HSET KEY gone 5; HPEXPIREAT KEY PAST FIELDS 1 gone";
    let named = "HPEXPIREAT KEY FUTURE FIELDS 2 one two";
    let all = format!("{few} {}", many(|n| format!("field-{n} value-of-the-field-{n}")));
    vec![
        new("few", "listpack", few),
        new("few", "hashtable", &format!("{few}; {large}")),
        new("few", "listpackex", &format!("{few}; {expiring}")),
        new("few", "*, large and expiring", &format!("{few}; {large}; {expiring}")),
        new("few", "*, persisted", &format!("{few}; {expiring}; HPERSIST KEY FIELDS 1 other")),
        new("few", "*, with an expired field", &format!("{few}; {expired}")),
        new("few", "*, `none` has expired", &format!("{few} none 6; HPEXPIREAT KEY PAST FIELDS 1 none")),
        new("named fields expire", "listpackex", &format!("{few}; {named}")),
        new("named fields expire", "*, large", &format!("{few}; {large}; {named}; {expired}")),
        new("many", "listpack", &all).copied(),
        new("many", "hashtable", &format!("{all}; {large}")).copied(),
        new("many", "*, with an expired field", &format!("{all}; {large}; {expiring}; {expired}")),
        Fixture::new(Kind::Absent, "nothing", "none, all fields expired", expired),
    ]
}

fn lists() -> Vec<Fixture> {
    let new = |content, encoding, recipe: &str| Fixture::new(Kind::List, content, encoding, recipe);
    let few = "RPUSH KEY two 1 one two 3 1";
    // Between 4 and 8 KiB, a list keeps the encoding that it has.
    let medium = format!("{few} {}", ["LONG"; 50].join(" "));
    vec![
        new("few", "listpack", few),
        new("numbers", "listpack", "RPUSH KEY 3 1 10 2 1"),
        new("medium", "listpack", &medium).copied(),
        new("medium", "quicklist", &format!("{medium} HUGE; RPOP KEY")).copied(),
        new("many", "quicklist", &format!("RPUSH KEY 1 {} 1", many(|n| format!("{:070}", n * 7 % 100)))),
    ]
}

fn sets() -> Vec<Fixture> {
    let new = |content, encoding, recipe: &str| Fixture::new(Kind::Set, content, encoding, recipe);
    let large = "SADD KEY LONG; SREM KEY LONG";
    let (texts, integers) = ("SADD KEY one two 1 three", "SADD KEY 3 1 10 2");
    let all = format!("SADD KEY {}", many(|n| (n * n * n * n * n * n + n / 100).to_string()));
    vec![
        new("texts", "listpack", texts),
        new("texts", "hashtable", &format!("{texts}; {large}")),
        new("integers", "intset", integers),
        new("integers", "listpack", &format!("{integers} gone; SREM KEY gone")),
        new("integers", "hashtable", &format!("{integers}; {large}")),
        new("many", "intset", &all).copied(),
        new("many", "hashtable", &format!("{all}; {large}")).copied(),
    ]
}

fn sorted_sets() -> Vec<Fixture> {
    let new = |content, encoding, recipe: &str| Fixture::new(Kind::SortedSet, content, encoding, recipe);
    let large = "ZADD KEY 0 LONG; ZREM KEY LONG";
    let scores = "ZADD KEY 1 one 2 two 2 1 2.5 three -inf low 4 10";
    let equal = "ZADD KEY 0 one 0 two 0 1 0 three 0 10 0 2";
    let all = many(|n| format!("{} member-of-the-sorted-set-{n}", n / 3));
    vec![
        new("scores", "listpack", scores),
        new("scores", "skiplist", &format!("{scores}; {large}")),
        new("equal scores", "listpack", equal),
        new("equal scores", "skiplist", &format!("{equal}; {large}")),
        new("many", "skiplist", &format!("{scores} {all}")).copied(),
    ]
}

fn places() -> Vec<Fixture> {
    let new = |content, encoding, recipe: &str| Fixture::new(Kind::Geo, content, encoding, recipe);
    let few = "GEOADD KEY 13.36 38.11 one 15.08 37.5 two 13.3601 38.1102 1 13.9 37.9 three 2.35 48.85 far";
    vec![
        new("few", "listpack", few),
        new("few", "skiplist", &format!("{few}; ZADD KEY 0 LONG; ZREM KEY LONG")),
    ]
}

/// IDs lie far in the future, so that `*` does not depend on a clock. `F` stands for their first digits.
fn streams() -> Vec<Fixture> {
    let new = |content, encoding, recipe: &str| Fixture::new(Kind::Stream, content, encoding, recipe);
    let add = |len| (1..=len).map(|n| format!("XADD KEY F-{n} f {n}; ")).collect::<String>();
    let groups = "XGROUP CREATE KEY group 0; XGROUP CREATE KEY late $; \
        XREADGROUP GROUP group alice COUNT 3 STREAMS KEY >; XREADGROUP GROUP group bob COUNT 1 STREAMS KEY >";
    let deleted = format!("{}{groups}; XDEL KEY F-2 F-5", add(6));
    vec![
        new("no groups", "stream", &add(3)),
        new("empty", "stream", "XGROUP CREATE KEY group $ MKSTREAM; XSETID KEY F-1"),
        new("groups", "stream", &format!("{}{groups}", add(6))).copied(),
        new("deleted entries", "stream", &deleted),
        new("deleted entries", "stream, shared", &deleted).copied(),
        new("trimmed", "stream", &format!("{}{groups}; XTRIM KEY MAXLEN 1", add(6))).copied(),
        new("many", "stream", &format!("{}{groups}", add(MANY))).copied(),
    ]
}
