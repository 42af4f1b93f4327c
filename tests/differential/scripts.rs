//! Compares scripting: random scripts that call the generator's commands, the SCRIPT commands, and random functions.

use crate::generator::{Generator, Words};
use crate::link::{Counted, Disturbed, Link, slots, words};
use crate::transactions::step_of_slot;
use ringfort_resp::reply::array_elements;
use ringfort_script::Sha;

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

/// Runs a few random scripts on the keys of one slot through `link`, and compares the replies.
pub(crate) fn compare(link: &mut Link) -> Result<Vec<Counted>, Disturbed> {
    let tag = link.generator.random(link.tags().len() as u64) as usize;
    let tag = link.tags().swap_remove(tag);
    let endpoint = Some(link.endpoint_of(&tag)?);
    let mut counted = Vec::new();
    for _ in 0..2 {
        let steps = (0..=link.generator.random(8))
            .flat_map(|_| step_of_slot(&mut link.generator, &tag, is_comparable));
        let commands: Vec<Words> = steps.collect();
        counted.push(compare_in_script(link, &commands, &tag, endpoint)?);
    }
    let all = script_lifecycle(&mut link.generator, &tag);
    counted.push(link.compare(&all, endpoint)?);
    // Test functions rarely: loading one changes the cluster map, which waits for fsync.
    if link.generator.random(8) == 0 {
        let all = function_lifecycle(&mut link.generator, &tag);
        counted.push(link.compare(&all, endpoint)?);
    }
    Ok(counted)
}

/// Runs `commands` in one script that declares at most `key`, and compares their replies.
pub(crate) fn compare_in_script(
    link: &mut Link,
    commands: &[Words],
    key: &str,
    endpoint: Option<usize>,
) -> Result<Counted, Disturbed> {
    let script = around(&mut link.generator, commands, key);
    let (ours, theirs) = link.run(core::slice::from_ref(&script), endpoint)?;
    let [a, b] = [&ours[0], &theirs[0]].map(|reply| array_elements(reply).unwrap_or_default());
    link.assert_equal(&script, [a.len(), b.len()] == [commands.len(); 2], &ours[0], &theirs[0]);
    for ((command, a), b) in commands.iter().zip(a).zip(b) {
        link.compare_reply(command, a, b);
    }
    Ok(Counted { replies: commands.len() as u64, ..Counted::default() })
}

/// Whether a command behaves the same inside a script on both servers. Excluded are times near the integer limit, which
/// Lua rounds; blocking commands, which Redis 7.0 forbids in scripts; `SORT BY`, for which it sorts sets in scripts;
/// and MOVE and COPY, because a script on a node can reach other databases.
fn is_comparable(words: &Words) -> bool {
    slots(words).is_some_and(|(spec, _)| {
        let has = |option: &[u8]| words.iter().any(|word| word.eq_ignore_ascii_case(option));
        !spec.is_blocking
            && !has(b"by")
            && !matches!(spec.name, "pttl" | "pexpiretime" | "expiretime" | "move" | "copy")
    })
}

/// Builds an EVAL that runs `commands` and returns their replies.
fn around(generator: &mut Generator, commands: &[Words], key: &str) -> Words {
    let (mut body, mut last) = ("local r = {}\n".to_owned(), 0);
    for command in commands {
        body += &generator
            .one_of(CALLS)
            .replace('@', &format!("unpack(ARGV, {}, {})", last + 1, last + command.len()));
        body += "\n";
        last += command.len();
    }
    let keys: &[&str] =
        if generator.is_unsharded() && generator.random(2) == 0 { &["0"] } else { &["1", key] };
    [&["EVAL", &(body + "return r")], keys]
        .concat()
        .into_iter()
        .map(Vec::from)
        .chain(commands.concat())
        .collect()
}

/// Builds calls of one random script by its source and by its SHA, loaded or not, and sometimes inside a transaction.
fn script_lifecycle(generator: &mut Generator, tag: &str) -> Vec<Words> {
    let shebang = generator.one_of(SHEBANGS);
    let body =
        format!("{shebang}local v = {} return v -- {}", value(generator, 4), generator.random(u64::MAX));
    let (sha, key) = (Sha::of(body.as_bytes()).to_string(), format!("{tag}watched-key:0"));
    let mut all = vec![words(generator.one_of(MISTAKES)), words(&format!("DEL {key}"))];
    if shebang.contains("no-cluster") || generator.random(3) == 0 {
        all.push(["SCRIPT", "LOAD", &body].map(Vec::from).into());
    }
    let is_queued = shebang.is_empty() && generator.random(3) == 0;
    all.extend(is_queued.then(|| words("MULTI")));
    for _ in 0..4 {
        // No EVAL_RO in a transaction: Ringfort caches the script when the command is queued, not when it is executed.
        let name =
            generator.one_of(&["EVAL", "EVALSHA", "EVALSHA_RO", if is_queued { "EVAL" } else { "EVAL_RO" }]);
        let script = if name.contains("SHA") { generator.cased(&sha) } else { body.clone().into() };
        all.push(vec![name.into(), script, "1".into(), key.clone().into(), generator.value()]);
    }
    all.extend(is_queued.then(|| words("EXEC")));
    all.push(words(&format!("SCRIPT EXISTS {sha}")));
    all
}

/// Builds the commands that replace the test library with a random function, and call it.
fn function_lifecycle(generator: &mut Generator, tag: &str) -> Vec<Words> {
    let (flags, key) = (generator.one_of(&["", "'no-writes'"]), format!("{tag}watched-key:0"));
    let callback = format!("function(KEYS, ARGV) local v = {} return v end", value(generator, 4));
    let code = format!(
        "#!lua name=random\nredis.register_function{{function_name = 'f', flags = {{{flags}}}, callback = {callback}}}"
    );
    let load = ["FUNCTION", "LOAD", "REPLACE", &code].map(Vec::from).into();
    let [call, call_ro] = ["FCALL", "FCALL_RO"].map(|name| words(&format!("{name} f 1 {key} argument")));
    vec![load, words(&format!("DEL {key}")), call, call_ro]
}

fn value(generator: &mut Generator, depth: u8) -> String {
    let form = generator.one_of(if 2 < depth { &VALUES[..2] } else { VALUES });
    let fill = |part: &str| match part.strip_suffix('@') {
        Some(before) if depth == 0 => format!("{before}1"),
        Some(before) => format!("{before}{}", value(generator, depth - 1)),
        None => part.to_owned(),
    };
    form.split_inclusive('@').map(fill).collect()
}
