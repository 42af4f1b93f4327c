//! Compares pipelines of transactions and scripts, which a proxy commits in groups. They use few keys, and commands whose
//! replies show their order. Some calls fail, and scripts ignore half of their replies.

use super::generator::{Generator, Words};
use super::link::{Counted, Disturbed, Link, words};

/// Executes the calls in ARGV. Each has a way to call, the number of its words, and the words. Pipelines wait behind the script,
/// because its text takes a key from ARGV, so it never answers TRYAGAIN.
const SCRIPT: &str = "local replies, i = {}, 1
    while ARGV[i] do
        local way, last = ARGV[i], i + 1 + ARGV[i + 1]
        if way == 'ignore' then redis.call(unpack(ARGV, i + 2, last))
        elseif way == 'catch' then redis.pcall(unpack(ARGV, i + 2, last))
        elseif way == 'publish' then redis.call('publish', 'nobody', redis.call('exists', ARGV[i + 3]))
        else replies[#replies + 1] = redis.call(unpack(ARGV, i + 2, last)) end
        i = last + 1
    end
    return replies";

/// Sends one pipeline, and compares its replies and the keys that it leaves.
pub(crate) fn compare(link: &mut Link) -> Result<Counted, Disturbed> {
    let (prefix, generator) = (link.tags().swap_remove(1), &mut link.generator);
    let keys: Vec<_> = (0..generator.one_of(&[1, 2, 6, 40])).map(|n| format!("{prefix}series:{n}")).collect();
    let (mut all, mut kind, declared) = (Vec::new(), generator.random(8), generator.one_of(&[0, 1, 1, 2, 2]));
    for _ in 0..generator.one_of(&[2, 5, 20]) {
        if generator.random(8) == 0 {
            kind = generator.random(8);
        }
        let commands: Vec<_> = (0..=generator.random(4)).map(|_| command(generator, &keys)).collect();
        match kind {
            0 => all.extend(commands),
            1 | 2 => all.extend([words("MULTI")].into_iter().chain(commands).chain([words("EXEC")])),
            _ => all.push(script(generator, commands, declared)),
        }
    }
    all.extend(["MGET", "DEL"].map(|name| words(&format!("{name} {}", keys.join(" ")))));
    link.compare_at_once(&all)
}

fn command(generator: &mut Generator, keys: &[String]) -> Words {
    let [key, other] = [(); 2].map(|()| &keys[generator.random(keys.len() as _) as usize]);
    let value = generator.random(100);
    words(&match generator.random(24) {
        0 => format!("INCR {key}"),
        1 => format!("COPY {key} {other} REPLACE"),
        2 => format!("MSET {key} {value} {other} {value}"),
        3 => format!("DEL {key}"),
        4..12 => format!("GET {key}"),
        _ => format!("APPEND {key} ,{value}"),
    })
}

/// A script that declares the first keys of its first `declared` commands.
fn script(generator: &mut Generator, commands: Vec<Words>, declared: usize) -> Words {
    let keys: Words = commands.iter().take(declared).map(|command| command[1].clone()).collect();
    let mut all = vec!["EVAL".into(), SCRIPT.into(), keys.len().to_string().into()];
    all.extend(keys);
    for command in commands {
        let way = generator.one_of(&["ignore", "ignore", "ignore", "catch", "publish", "use", "use", "use"]);
        all.extend([way.into(), command.len().to_string().into()]);
        all.extend(command);
    }
    all
}
