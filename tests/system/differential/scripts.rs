//! Compares scripting: random scripts that call the generator's commands, the SCRIPT commands, and random functions.

use super::Target;
use super::generator::{Generator, Words};
use super::link::{Counted, Disturbed, Link, slots, words};
use super::transactions::{Others, step_of_slot, step_over_slots, step_with};
use ringfort_lua::Sha;
use ringfort_resp::reply::array_elements;

/// Lua snippets that call the command with the arguments `@`, and append its reply to `r`.
const CALLS: &[&str] = &[
    "r[#r + 1] = redis.pcall(@)",
    "table.insert(r, (redis.pcall(unpack({@}))))",
    "do local function f(...) return redis.pcall(...) end r[#r + 1] = f(@) end",
    "r[#r + 1] = select(2, pcall(redis.pcall, @))",
    "r[#r + 1] = coroutine.wrap(function(...) coroutine.yield(redis.pcall(...)) end)(@)",
    "string.gsub('x', 'x', function() r[#r + 1] = redis.pcall(@) end)",
];

/// Lua expressions whose replies must match byte for byte. `@` stands for a nested expression.
const VALUES: &[&str] = &[
    "{@, @}",
    "{@, {@}, @}",
    "type(@)",
    "(@ or @)",
    "not @",
    "nil",
    "true",
    "-3.99",
    "KEYS",
    "ARGV[1]",
    "{ok = 'fine'}",
    "{double = 1.5}",
    "{map = {a = @}}",
    "redis.error_reply('MY error')",
    "redis.call('incr', KEYS[1])",
    "redis.call('get', KEYS[1])",
    "redis.call('del', KEYS[1])",
    "redis.call('hset', KEYS[1], 'f', 7)",
    "redis.pcall('hgetall', KEYS[1])",
    "redis.call('type', KEYS[1])",
    "redis.call('ping')",
    "#redis.call('time')",
    "redis.pcall('multi')",
    "redis.pcall('nosuch')",
    "redis.pcall('get')",
    "(redis.setresp(3))",
    "(pcall(error))",
    "undefined",
];

/// Further expressions for [`Target::Untagged`], with an undeclared key of another slot.
const VALUES_OVER_SLOTS: &[&str] = &[
    "redis.call('incr', KEYS[1] .. 'b')",
    "redis.pcall('hgetall', KEYS[1] .. 'b')",
    "redis.call('del', KEYS[1], KEYS[1] .. 'b')",
    "redis.call('mget', KEYS[1] .. 'b', KEYS[1])",
    "redis.call('rename', KEYS[1], KEYS[1] .. 'b')",
    "redis.pcall('copy', KEYS[1] .. 'b', KEYS[1], 'replace')",
];

const SHEBANGS: &[&str] =
    &["", "", "", "", "", "", "#!lua\n", "#!lua flags=no-writes\n", "#!lua flags=allow-oom,no-cluster\n"];

const MISTAKES: &[&str] = &[
    "EVAL return x",
    "EVAL return -1",
    "EVAL return 2 k",
    "EVAL return(( 0",
    "EVAL #!lua 0",
    "EVAL #!perl\n 0",
    "EVAL #!lua\tflags=x\n 0",
    "EVALSHA short 0",
    "EVALSHA_RO 0123456789012345678901234567890123456789 0",
    "SCRIPT LOAD ((",
    "SCRIPT FLUSH x",
    "SCRIPT KILL",
    "SCRIPT EXISTS x",
    "SCRIPT DEBUG x",
    "SCRIPT DEBUG no",
    "SCRIPT NOSUCH",
];

/// Runs a few random scripts through `link`, and compares the replies. Their keys are in one slot, except for
/// [`Target::Untagged`].
pub(crate) fn compare(link: &mut Link, others: Others) -> Result<Vec<Counted>, Disturbed> {
    let tag = link.generator.random(link.tags().len() as u64) as usize;
    let tag = link.tags().swap_remove(tag);
    let (endpoint, is_untagged) = (Some(link.endpoint_of(&tag)?), link.target == Target::Untagged);
    let mut counted = Vec::new();
    for _ in 0..2 {
        let generator = &mut link.generator;
        let steps = (0..=generator.random(8)).flat_map(|n| match is_untagged {
            true if n % 2 == 1 => step_over_slots(generator, is_comparable),
            true => step_with(generator, |_| true, is_comparable),
            false => step_of_slot(generator, &tag, is_comparable_on_a_node),
        });
        let commands: Vec<Words> = steps.collect();
        counted.push(compare_in_script(link, &commands, &tag, endpoint)?);
    }
    let all = script_lifecycle(&mut link.generator, &tag, link.target);
    counted.push(link.compare(&all, endpoint)?);
    // Test functions rarely: loading one changes the cluster map, which waits for fsync.
    if others == Others::Idle && link.generator.random(8) == 0 {
        let all = function_lifecycle(&mut link.generator, &tag, link.target);
        counted.push(link.compare(&all, endpoint)?);
    }
    Ok(counted)
}

/// Runs `commands` in one script, and compares their replies. The script declares `key`, unless it may use any keys.
pub(crate) fn compare_in_script(
    link: &mut Link,
    commands: &[Words],
    key: &str,
    endpoint: Option<usize>,
) -> Result<Counted, Disturbed> {
    let script = around(&mut link.generator, link.target, commands, key);
    let (ours, theirs) = link.run(core::slice::from_ref(&script), endpoint)?;
    let [a, b] = [&ours[0], &theirs[0]].map(|reply| array_elements(reply).unwrap_or_default());
    link.assert_equal(&script, [a.len(), b.len()] == [commands.len(); 2], &ours[0], &theirs[0]);
    Ok(link.compare_replies(commands, &a, &b))
}

/// Whether a command behaves the same inside a script on both servers. Excluded are times near the integer limit, which
/// Lua rounds, and blocking commands, which Redis 7.0 forbids in scripts.
fn is_comparable(words: &Words) -> bool {
    slots(words).is_some_and(|(spec, _)| {
        !spec.is_blocking && !matches!(spec.name, "pttl" | "pexpiretime" | "expiretime")
    })
}

/// Also excludes MOVE and COPY, because a script on a node can reach other databases.
fn is_comparable_on_a_node(words: &Words) -> bool {
    is_comparable(words) && !matches!(&words[0].to_ascii_lowercase()[..], b"move" | b"copy")
}

/// Builds an EVAL that runs `commands` and returns their replies.
fn around(generator: &mut Generator, target: Target, commands: &[Words], key: &str) -> Words {
    let (mut body, mut last) = ("local r = {}\n".to_owned(), 0);
    for command in commands {
        body += &generator
            .one_of(CALLS)
            .replace('@', &format!("unpack(ARGV, {}, {})", last + 1, last + command.len()));
        body += "\n";
        last += command.len();
    }
    let keys: Words = match (target, generator.random(3)) {
        (Target::Unsharded | Target::Untagged, 0) => Vec::new(),
        (Target::Untagged, 1) => commands.iter().flat_map(keys_of).collect(),
        _ => vec![key.into()],
    };
    let start = ["EVAL", &(body + "return r"), &keys.len().to_string()].map(Vec::from);
    [&start[..], &keys, &commands.concat()].concat()
}

fn keys_of(words: &Words) -> Words {
    let keys = slots(words).map(|(spec, _)| spec.keys_among(words.len(), |i| &words[i]));
    keys.into_iter().flatten().map(|i| words[i].clone()).collect()
}

/// Builds calls of one random script by its source and by its SHA, loaded or not, and sometimes inside a transaction.
fn script_lifecycle(generator: &mut Generator, tag: &str, target: Target) -> Vec<Words> {
    let shebang = generator.one_of(SHEBANGS);
    let body = format!(
        "{shebang}local v = {} return v -- {}",
        value(generator, target, 4),
        generator.random(u64::MAX)
    );
    let (sha, key) = (Sha::of(body.as_bytes()).to_string(), format!("{tag}watched-key:0"));
    let mut all = vec![words(generator.one_of(MISTAKES)), words(&format!("DEL {key}"))];
    if shebang.contains("no-cluster") || generator.random(3) == 0 {
        all.push(["SCRIPT", "LOAD", &body].map(Vec::from).into());
    }
    let is_queued = shebang.is_empty() && generator.random(3) == 0;
    all.extend(is_queued.then(|| words("MULTI")));
    for n in 0..4 {
        // No EVAL_RO in a transaction: Ringfort caches the script when the command is queued, not when it is executed.
        let name =
            generator.one_of(&["EVAL", "EVALSHA", "EVALSHA_RO", if is_queued { "EVAL" } else { "EVAL_RO" }]);
        // A transaction that starts again has cached the scripts of all its EVALs, also of later ones.
        let name = if is_queued && n == 0 && target == Target::Untagged { "EVAL" } else { name };
        let script = if name.contains("SHA") { generator.cased(&sha) } else { body.clone().into() };
        all.push(vec![name.into(), script, "1".into(), key.clone().into(), generator.value()]);
    }
    all.extend(is_queued.then(|| words("EXEC")));
    all.push(words(&format!("SCRIPT EXISTS {sha}")));
    all
}

/// Builds the commands that replace the test library with a random function, and call it.
fn function_lifecycle(generator: &mut Generator, tag: &str, target: Target) -> Vec<Words> {
    let (flags, key) = (generator.one_of(&["", "'no-writes'"]), format!("{tag}watched-key:0"));
    let callback = format!("function(KEYS, ARGV) local v = {} return v end", value(generator, target, 4));
    let code = format!(
        "#!lua name=random\nredis.register_function{{function_name = 'f', flags = {{{flags}}}, callback = {callback}}}"
    );
    let load = ["FUNCTION", "LOAD", "REPLACE", &code].map(Vec::from).into();
    let [call, call_ro] = ["FCALL", "FCALL_RO"].map(|name| words(&format!("{name} f 1 {key} argument")));
    vec![load, words(&format!("DEL {key}")), call, call_ro]
}

fn value(generator: &mut Generator, target: Target, depth: u8) -> String {
    let values = &[VALUES, if target == Target::Untagged { VALUES_OVER_SLOTS } else { &[] }].concat();
    let form = generator.one_of(if 2 < depth { &values[..2] } else { values });
    let fill = |part: &str| match part.strip_suffix('@') {
        Some(before) if depth == 0 => format!("{before}1"),
        Some(before) => format!("{before}{}", value(generator, target, depth - 1)),
        None => part.to_owned(),
    };
    form.split_inclusive('@').map(fill).collect()
}
