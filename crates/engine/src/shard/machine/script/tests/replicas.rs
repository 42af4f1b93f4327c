//! Three machines apply one random log. Each has its own thread, and so its own engines and compiled scripts.

use super::*;
use ringfort_session::random::Random;

/// Lua statements that each append to the table `r`, or fail. `N` is replaced by a number.
const STATEMENTS: &[&str] = &[
    "for i = 1, N do redis.call('sadd', '{k}s', 'm' .. math.random(400)) end",
    "r[#r + 1] = redis.call('spop', '{k}s', 3)",
    "r[#r + 1] = redis.call('srandmember', '{k}s', -4)",
    "r[#r + 1] = redis.call('smembers', '{k}s')[N]",
    "r[#r + 1] = redis.call('sscan', '{k}s', 0)",
    "r[#r + 1] = redis.call('zunionstore', '{k}z', 2, '{k}s', '{k}z')",
    "r[#r + 1] = redis.call('zrandmember', '{k}z', 2)",
    "r[#r + 1] = redis.call('sort', '{k}z', 'alpha', 'store', '{k}l')",
    "r[#r + 1] = redis.call('sort', '{k}s', 'by', '{k}*', 'get', '{k}*', 'limit', 0, 2)",
    "r[#r + 1] = redis.call('lrem', '{k}l', 0, 'mN')",
    "redis.call('set', '{k}N', cmsgpack.pack(r), 'px', N + 1)",
    "r[#r + 1] = {redis.call('keys', '*'), redis.call('scan', 0, 'count', 2), redis.call('time')}",
    "r[#r + 1] = redis.pcall('incr', '{k}s')",
    "redis.call('incr', '{k}l')",
    "redis.call('select', N % 2)",
    "local t = {} for i = 1, 9 do t[{}] = i end for k, v in pairs(t) do r[#r + 1] = tostring(k) .. v end",
    "r[#r + 1] = cjson.encode(1 / 3) cjson.encode_number_precision(N % 9 + 1)",
    "r[#r + 1] = collectgarbage('count')",
    "local t = {N, 5, 9, 1} table.sort(t, function(a, b) redis.call('incr', 'k') return a < b end) r[#r + 1] = t",
    "while N < 15 do pcall(redis.call, 'incr', 'k') end",
    "while N < 15 do redis.call('incr', 'k') redis.call('sunionstore', '{k}u', '{k}s') end",
    "while N < 15 do r[#r + 1] = ('x'):rep(9999) .. redis.call('incr', 'k') end",
];

fn draw_log(seed: u64) -> Vec<Vec<u8>> {
    let mut random = Random::new(seed);
    let mut below = |end: usize| random.next() as usize % end;
    let mut scripts = Vec::new();
    let mut log = vec![budget(3000, 100_000)];
    for _ in 0..300 {
        let statements: Vec<_> = (0..=below(5))
            .map(|_| STATEMENTS[below(STATEMENTS.len())].replace('N', &below(100).to_string()))
            .collect();
        scripts.push(format!("local r = {{}}\n{}\nreturn r", statements.join("\n")));
        let (new, old) = (&scripts[scripts.len() - 1], &scripts[below(scripts.len())]);
        log.push(match below(100) {
            0 => command::<&str>(Command::ScriptFlush, &[]),
            1..3 => budget(1000 + below(9000) as u64, 100_000),
            3..10 => load(new),
            10..20 => exec(&[eval(new), command(Command::Incr, &["k"]), evalsha(old)]),
            20..50 => evalsha(old),
            _ => eval(new),
        });
    }
    log
}

/// Applies `log`, and returns the reply and the digest after each entry. `between` is called before each entry.
fn apply(log: &[Vec<u8>], steps: usize, between: impl Fn(&mut Partition, usize)) -> Vec<(String, u64)> {
    let mut partition = Partition::new(steps);
    let apply = |(n, body): (usize, &Vec<u8>)| {
        between(&mut partition, n);
        partition.now_ms += 3;
        (partition.write(body), partition.machine.digest())
    };
    let applied = log.iter().enumerate().map(apply).collect();
    assert_eq!(partition.turns == 0, steps == usize::MAX);
    applied
}

fn age_this_thread() {
    let mut other = Partition::new(2048);
    for n in 0..10_000 {
        other.read(&eval(&format!(
            "cjson.encode_number_precision(3) return {{math.random(), tostring({{}}), ('x'):rep({n})}}"
        )));
    }
}

#[test]
fn a_fresh_an_aged_and_a_restored_machine_agree() {
    let seed = std::env::var("SEED").map_or(1, |seed| seed.parse().unwrap());
    let log = &draw_log(seed);
    let [fresh, aged, restored] = std::thread::scope(|scope| {
        let fresh = scope.spawn(|| apply(log, usize::MAX, |_, _| ()));
        let aged = scope.spawn(|| {
            age_this_thread();
            apply(log, 1, |partition, n| drop(partition.read(&log[n])))
        });
        let restored = scope.spawn(|| {
            apply(log, 37, |partition, n| {
                if n == log.len() / 2 {
                    partition.machine.pass_through_snapshot();
                }
            })
        });
        [fresh, aged, restored].map(|thread| thread.join().unwrap())
    });
    for (n, body) in log.iter().enumerate() {
        assert_eq!(
            [&aged[n], &restored[n]],
            [&fresh[n]; 2],
            "SEED={seed}, entry {n}: {}",
            body.escape_ascii()
        );
    }
    for end in ["*", "-ERR script exceeded its budget", "-ERR script exceeded its memory", "-WRONGTYPE"] {
        assert!(fresh.iter().any(|(reply, _)| reply.starts_with(end)), "no reply began with {end}");
    }
}
