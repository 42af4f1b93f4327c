//! Locks in the state machine: their tokens in snapshots, and LOCK.FENCE in transactions and scripts.

use super::*;
use crate::laws::{TokenUse, growing_token};

const FENCED: &str = "-EXECABORT Transaction discarded because of: FENCED The token does not hold the lock";

impl Partition {
    /// Takes the lock `f` for a second, and returns the token.
    fn acquire(&mut self, owner: &str) -> u64 {
        self.write(&format!("LOCK.ACQUIRE f {owner} 1000"))[1..].parse().unwrap()
    }
}

#[test]
fn tokens_grow_over_flushes_and_snapshots_while_the_clock_stands() {
    let (mut p, mut last) = (Partition::new(), 0);
    for end in ["DEL f", "FLUSHALL", "SWAPDB 0 1", "SWAPDB 0 1", "FLUSHDB"] {
        let token = p.acquire("ann");
        growing_token(last, TokenUse::Granted(token)).unwrap();
        p.write(end);
        p.leader.pass_through_snapshot();
        assert!(p.write(&format!("LOCK.FENCE f {last}")).starts_with("-FENCED"), "{end}");
        last = token;
    }
}

#[test]
fn the_digest_shows_the_last_token() {
    let [with, without] = ["LOCK.ACQUIRE f ann 1000", "SET f v"].map(|line| {
        let mut p = Partition::new();
        p.write(line);
        p.write("DEL f");
        p.leader.digest()
    });
    assert_ne!(with, without);
}

#[test]
fn a_fence_is_checked_before_the_first_command_wherever_it_stands() {
    let mut p = Partition::new();
    let token = p.acquire("ann");
    let (fence, release) = (format!("LOCK.FENCE f {token}"), format!("LOCK.RELEASE f {token}"));
    assert_eq!(p.send(&exec(&[], &["INCR {f}n", &release, &fence])), "*3|:1|:1|+OK");
    assert_eq!(p.send(&exec(&[], &["INCR {f}n", &fence])), FENCED);
    assert!(p.send(&exec(&[], &["INCR {f}n", "LOCK.FENCE f None"])).starts_with("-EXECABORT"));
    assert_eq!(p.peek("GET {f}n"), "$1|1");
}

#[test]
fn a_transaction_that_only_reads_is_fenced_once_the_lock_is_deleted() {
    let mut p = Partition::new();
    let fenced_read = exec(&[], &["GET {f}n".to_owned(), format!("LOCK.FENCE f {}", p.acquire("ann"))]);
    let read = |p: &Partition| {
        let mut out = Vec::new();
        let outcome = p.leader.read(p.now_ms, 0, 0, &fenced_read, &mut out);
        (outcome == crate::shard::machine::ReadOutcome::Done).then(|| shown(&out))
    };
    assert_eq!(read(&p).unwrap(), "*2|$-1|+OK");
    p.now_ms += 1000;
    assert_eq!(read(&p), None);
    p.expire();
    assert_eq!(read(&p).unwrap(), FENCED);
}

#[test]
fn a_fence_in_a_script_raises_its_error_where_it_stands() {
    let mut p = Partition::new();
    let script = "redis.call('LOCK.FENCE',KEYS[1],ARGV[1])~return~redis.call('INCR','{f}n')";
    let eval = format!("EVAL {script} 1 f {}", p.acquire("ann"));
    assert_eq!(p.write(&eval), ":1");
    p.now_ms += 1000;
    assert!(p.write(&eval).starts_with("-FENCED"));

    // A proxy sends each call of a script as an EXEC.
    let token = p.acquire("bob");
    let calls = [format!("LOCK.RELEASE f {token}"), format!("LOCK.FENCE f {token} in-place")];
    assert_eq!(p.send(&exec(&[], &calls)), "*2|:1|-FENCED The token does not hold the lock");
}

#[test]
fn the_next_owner_waits_for_the_writes_that_a_fence_has_let_pass() {
    let mut p = Partition::new();
    let token = p.acquire("ann");
    let commands = ["SET b ann".to_owned(), format!("LOCK.FENCE f {token}")];
    let commands = commands.each_ref().map(String::as_str);
    let writes = p.prepare(1, "f b", &commands);
    p.now_ms += 1000;
    p.expire();
    assert_eq!(p.write("LOCK.ACQUIRE f bob 1000"), WAITS);
    assert_eq!(p.try_commands(1, &commands).0, "*2|+OK|+OK", "the lease counts as of the grant");
    p.send(&run(1, &writes));
    assert_eq!((p.peek("GET b"), p.late()), ("$3|ann".to_owned(), vec![format!(":{}", token + 1_000_000)]));

    assert_eq!(p.send(&hold(2, "f b")), "Granted");
    assert_eq!(p.try_commands(2, &commands), (FENCED.to_owned(), Vec::new()));
}

#[test]
fn no_transaction_or_script_takes_a_lock() {
    let mut p = Partition::new();
    let lines = ["LOCK.ACQUIRE f ann 1000", "EVAL return~redis.pcall('LOCK.ACQUIRE','f','ann',1000) 1 f"];
    assert_eq!(p.send(&exec(&[], &lines)).matches("-ERR LOCK.ACQUIRE is not allowed").count(), 2);
    let writes = p.prepare(1, "f", &lines);
    p.send(&run(1, &writes));
    assert_eq!((p.leader.store().len(), p.leader.store().lock_tokens().last()), (0, 0));
}

#[test]
fn a_put_back_frees_the_lock() {
    let mut p = Partition::new();
    let token = p.acquire("ann").to_string();
    assert_eq!(p.send(&encode(Command::PutBack, &["lock.release", "f", &token, "undelivered"])), ":1");
    assert_eq!(p.peek("EXISTS f"), ":0");
}
