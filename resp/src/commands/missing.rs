//! Commands of Redis that Ringfort does not have yet, by family.

/// What is missing, and the names of its commands.
const MISSING: &[(&str, &str)] = &[
    ("HyperLogLog", "pfadd pfcount pfdebug pfmerge pfselftest"),
    ("bitmaps", "bitcount bitfield bitfield_ro bitop bitpos getbit setbit"),
    ("blocking commands", "blmove blmpop blpop brpop brpoplpush bzmpop bzpopmax bzpopmin"),
    (
        "expiry of hash fields",
        "hexpire hexpireat hexpiretime hgetex hpersist hpexpire hpexpireat hpexpiretime hpttl hsetex httl",
    ),
    ("functions", "fcall fcall_ro function"),
    (
        "geo commands",
        "geoadd geodist geohash geopos georadius georadius_ro georadiusbymember georadiusbymember_ro geosearch \
         geosearchstore",
    ),
    (
        "pub/sub",
        "psubscribe publish pubsub punsubscribe spublish ssubscribe subscribe sunsubscribe unsubscribe",
    ),
    ("scripts", "eval eval_ro evalsha evalsha_ro script"),
    (
        "streams",
        "xack xadd xautoclaim xclaim xdel xgroup xinfo xlen xpending xrange xread xreadgroup xrevrange xsetid xtrim",
    ),
];

/// Returns the family of a command that is not there yet.
pub(super) fn family(name: &[u8]) -> Option<&'static str> {
    let has_it = |names: &str| names.split(' ').any(|known| known.as_bytes().eq_ignore_ascii_case(name));
    MISSING.iter().find(|(_, names)| has_it(names)).map(|(family, _)| *family)
}

#[cfg(test)]
mod tests {
    use super::super::{find, refusal, unknown_command_error};
    use super::*;

    #[test]
    fn what_is_missing_is_neither_there_nor_refused() {
        for name in MISSING.iter().flat_map(|(_, names)| names.split(' ')) {
            assert_eq!((find(name.as_bytes()), refusal(name)), (None, None), "{name}");
        }
    }

    #[test]
    fn the_hint_stands_behind_the_words_of_redis() {
        assert_eq!(
            unknown_command_error(b"XLen", [&b"k"[..]]),
            "ERR unknown command 'XLen', with args beginning with: 'k' (Ringfort has no streams yet)"
        );
    }
}
