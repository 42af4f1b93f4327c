//! The commands that treat their last arguments one element after the other, and can therefore be cut into pieces.

use super::joined::Join;
use ringfort_resp::commands::is_option;
use ringfort_resp::{CommandSpec, parse_i64};

/// Where a command's elements are, such as the keys of DEL or the pairs of HSET. Each piece repeats the arguments before them.
#[derive(Debug, Clone, Copy)]
pub struct Layout {
    /// The index of the first element's first argument.
    pub start: usize,
    /// The number of arguments of one element.
    pub width: usize,
    /// Whether the argument before the elements is their number.
    pub is_counted: bool,
    pub(super) join: Join,
}

impl Layout {
    /// Finds the elements among `len` arguments, the name included. `None` if the command cannot be cut, or is malformed.
    pub fn of<'a>(spec: &CommandSpec, len: usize, arg: impl Fn(usize) -> &'a [u8]) -> Option<Self> {
        let is_any = |i: usize, words: &[&str]| words.iter().any(|word| is_option(arg(i), word));
        let after = |word: &str| (2..len).find(|i| is_any(*i, &[word])).map(|i| i + 1);
        let after_flags = || (2..len).find(|i| !is_any(*i, &["nx", "xx", "gt", "lt", "ch"]));
        let plain = |start, width, join| Self { start, width, is_counted: false, join };
        let counted =
            |word, width, join| Some(Self { start: after(word)? + 1, width, is_counted: true, join });
        let layout = match spec.name {
            "del" | "unlink" | "exists" | "touch" => plain(1, 1, Join::Sum),
            "mget" => plain(1, 1, Join::Concat),
            "mset" => plain(1, 2, Join::Last),
            "sadd" | "srem" | "hdel" | "zrem" | "xdel" => plain(2, 1, Join::Sum),
            "lpush" | "rpush" | "lpushx" | "rpushx" => plain(2, 1, Join::Last),
            "pfadd" => plain(2, 1, Join::Max),
            "hmget" | "smismember" | "zmscore" | "geopos" | "geohash" | "bf.madd" | "bf.mexists" => {
                plain(2, 1, Join::Concat)
            }
            "hset" => plain(2, 2, Join::Sum),
            "hmset" => plain(2, 2, Join::Last),
            "xack" => plain(3, 1, Join::Sum),
            "zadd" => plain(after_flags().filter(|i| !is_any(*i, &["incr"]))?, 2, Join::Sum),
            "geoadd" => plain(after_flags()?, 3, Join::Sum),
            "bf.insert" => plain(after("items")?, 1, Join::Concat),
            // FNX and FXX are conditions on all fields together.
            "hsetex" if (2..after("fields")?).any(|i| is_any(i, &["fnx", "fxx"])) => return None,
            "hsetex" => counted("fields", 2, Join::Last)?,
            "hexpire" | "hpexpire" | "hexpireat" | "hpexpireat" | "hpersist" | "httl" | "hpttl"
            | "hexpiretime" | "hpexpiretime" | "hgetdel" | "hgetex" => counted("fields", 1, Join::Concat)?,
            "xdelex" | "xackdel" => counted("ids", 1, Join::Concat)?,
            "xnack" => counted("ids", 1, Join::Sum)?,
            _ => return None,
        };
        let rest =
            len.checked_sub(layout.start).filter(|rest| *rest > 0 && rest.is_multiple_of(layout.width))?;
        let count = i64::try_from(rest / layout.width).ok();
        (!layout.is_counted || parse_i64(arg(layout.start - 1)) == count).then_some(layout)
    }
}
