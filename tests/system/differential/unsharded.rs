//! Compares what only an unsharded database allows: SORT patterns without a hash tag, and commands on the whole
//! database inside transactions and scripts. They run while the other connections are idle.

use super::link::{Counted, Disturbed, Link, words};
use super::{global, scripts};

/// Sends a SORT and sometimes the commands on the whole database, and compares the replies. `tags` are the key prefixes
/// of all connections.
pub(crate) fn compare(link: &mut Link, tags: &[String]) -> Result<Vec<Counted>, Disturbed> {
    let sort = link.generator.sort_commands(true);
    let mut counted = vec![link.compare(&sort, None)?];
    if link.generator.random(3) != 0 {
        return Ok(counted);
    }
    global::touch(link, tags)?;
    let all = link.generator.keyspace_step();
    counted.push(match link.generator.random(3) {
        0 => link.compare(&all, None)?,
        1 => link.compare(&[vec![words("MULTI")], all, vec![words("EXEC")]].concat(), None)?,
        _ => scripts::compare_in_script(link, &all, "unused", None)?,
    });
    Ok(counted)
}
