//! Compares what makes a proxy run a transaction of its own: commands and scripts with keys in several slots, and commands
//! on the whole database inside transactions and scripts.

use super::generator::Words;
use super::link::{Counted, Disturbed, Link, words};
use super::transactions::{self, Others};
use super::{global, scripts};

/// Deletes the key `ARGV[1]`, creates `ARGV[2]`, and returns the sorted keys of a whole SCAN with the remaining arguments.
const SCAN_ALL: &str = "redis.call('del', ARGV[1]) redis.call('set', ARGV[2], 1)
    local cursor, seen, keys = '0', {}, {}
    repeat
        local reply = redis.call('scan', cursor, unpack(ARGV, 3))
        cursor = reply[1]
        for _, key in ipairs(reply[2]) do
            if not seen[key] then seen[key], keys[#keys + 1] = true, key end
        end
    until cursor == '0'
    table.sort(keys)
    return keys";

/// Sends commands and scripts over several slots of the connection's own keys, and compares the replies.
pub(crate) fn compare(link: &mut Link, others: Others) -> Result<Vec<Counted>, Disturbed> {
    let mut all = transactions::scripts_over_slots(link);
    for _ in 0..link.generator.random(8) {
        all.extend(transactions::step_over_slots(&mut link.generator, |_| true));
    }
    let mut counted = vec![link.compare(&all, None)?];
    counted.extend(scripts::compare(link, others)?);
    Ok(counted)
}

/// Sends a SORT with patterns, and sometimes the commands on the whole database behind a few writes, in a transaction or a
/// script. The other connections must be idle. `tags` are the key prefixes of all connections.
pub(crate) fn compare_whole_database(link: &mut Link, tags: &[String]) -> Result<Vec<Counted>, Disturbed> {
    let sort = link.generator.sort_commands(true);
    let mut counted = vec![link.compare(&sort, None)?];
    counted.push(link.compare(&[vec![words("MULTI")], sort, vec![words("EXEC")]].concat(), None)?);
    if link.generator.random(4) != 0 {
        return Ok(counted);
    }
    global::touch(link, tags)?;
    let [old, new] = [(); 2].map(|()| link.generator.key());
    let count = link.generator.one_of(&["3", "100", "100000"]);
    let options = [b"MATCH".into(), link.generator.pattern(), b"COUNT".into(), count.into()];
    let scan = [&["EVAL", SCAN_ALL, "0"].map(Vec::from)[..], &[new.clone(), old.clone()], &options].concat();
    counted.push(link.compare(&[scan], None)?);
    let mut all: Vec<Words> =
        vec![vec![b"RENAME".into(), old, new], vec![b"DEL".into(), link.generator.key()]];
    // One SCAN need not reach all partitions.
    all.extend(link.generator.keyspace_step().into_iter().take_while(|words| words[0] != b"SCAN"));
    counted.push(match link.generator.random(2) {
        0 => link.compare(&[vec![words("MULTI")], all, vec![words("EXEC")]].concat(), None)?,
        _ => scripts::compare_in_script(link, &all, "unused", None)?,
    });
    let flushes = transactions::flushes(link);
    counted.push(link.compare(&flushes, None)?);
    Ok(counted)
}
