//! Tests `replay` and `--write-on-miss` against mock servers.

use std::io::Write as _;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};

use ringfort_load::rng::Rng;
use ringfort_ordered::OrderedSet;
use ringfort_testing::TempFolder;

use crate::server::{Answer, Data, Fault, serve, serve_cluster, serve_data, serve_follower, serve_with};

/// Pipes `trace` into a replay, and demands an exit code and a text in the output.
#[track_caller]
fn replay(target: &str, flags: &[&str], trace: &str, code: i32, expected: &str) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ringfort-loadgen"));
    command.args(["replay", "--quiet", "--at", target]).args(flags);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("it runs");
    child.stdin.take().expect("a pipe").write_all(trace.as_bytes()).expect("it reads the trace");
    let output = child.wait_with_output().expect("it ends");
    let said = String::from_utf8([output.stdout, output.stderr].concat()).expect("UTF-8");
    assert_eq!(output.status.code(), Some(code), "{said}");
    assert!(said.contains(expected), "{said}");
}

#[test]
fn the_misses_do_not_depend_on_batches_or_nodes() {
    let mut rng = Rng::new(1, 0);
    let mut cached = OrderedSet::new();
    let mut trace = String::new();
    let (mut hits, mut misses) = (0, 0);
    for _ in 0..1000 {
        let key = rng.below(20);
        let operation = ["get", "get", "get", "set", "delete"][rng.index(5)];
        trace += &format!("0,k{key},3,{},1,{operation},0\n", if key == 0 { 70_000 } else { 10 });
        let is_changed = if operation == "delete" { cached.remove(&key) } else { cached.insert(key) };
        misses += u32::from(operation == "get" && is_changed);
        hits += u32::from(operation == "get" && !is_changed);
    }
    let expected = format!("hits {hits}, misses {misses}\n");
    for pipeline in ["1", "7", "1000"] {
        replay(&serve(Fault::None), &["--pipeline", pipeline], &trace, 0, &expected);
    }
    replay(&serve_cluster(&Arc::default())[0], &["--cluster", "-"], &trace, 0, &expected);
}

#[test]
fn the_warmup_fills_the_cache_and_does_not_count() {
    let folder = TempFolder::new();
    folder.write("trace", "a 10\na 10\nb 70\na 10\na 10\n");
    let flags = [&folder.argument("trace"), "--warmup", "1", "--json", &folder.argument("json")];
    let target = serve(Fault::None);
    replay(&target, &flags, "", 0, "miss rate 25.00 %, by bytes 70.00 %: hits 3, misses 1");
    let json: serde_json::Value = serde_json::from_str(&folder.read("json")).expect("JSON");
    assert_eq!([&json["requests"], &json["misses"], &json["missed_bytes"]], [5, 1, 70]);
    replay(&target, &flags, "", 0, "the server already has keys");
}

#[test]
fn each_operation_of_twitter_has_its_command() {
    let log = Arc::new(Mutex::new(Vec::new()));
    let commands = Arc::clone(&log);
    let target = serve_with(move |(), args| {
        let mut words = args.to_vec();
        if let Some(value) = words.get_mut(2) {
            value.fill(b'v');
        }
        commands.lock().unwrap().push(String::from_utf8(words.join(&b' ')).unwrap());
        Answer::Reply(b"$-1\r\n".to_vec())
    });
    let writes =
        ["set", "add", "cas", "prepend", "incr", "delete"].map(|name| format!("0,k,1,3,1,{name},9\n"));
    replay(&target, &[], &format!("0,k,1,0,1,get,0\n0,k,1,2,1,gets,0\n{}", writes.concat()), 0, "misses 2");
    assert_eq!(
        log.lock().unwrap().join(", "),
        "DBSIZE, GET k, GET k, SET k vv, SET k vvv EX 9, SET k vvv NX EX 9, SET k vvv XX EX 9, APPEND k vvv, \
         SET k vvv XX KEEPTTL, DEL k"
    );
}

#[test]
fn a_replay_prefixes_keys_and_counts_deletions_that_find_nothing() {
    let data = Arc::new(Mutex::new(Data::default()));
    let target = serve_data(Arc::clone(&data), Fault::None);
    replay(
        &target,
        &["--key-prefix", "p:"],
        "0,a,1,3,1,delete,0\n0,a,1,3,1,get,0\n",
        0,
        "1 write found nothing",
    );
    assert!(data.lock().unwrap().values.keys().eq([b"p:a"]));
}

#[test]
fn a_replay_that_measures_nothing_or_too_little_fails() {
    let trace = "a 1\nb 1\n";
    replay(&serve(Fault::None), &[], "a 1\nb\n", 2, "standard input: line 2: \"b\"");
    replay(&serve(Fault::None), &[], "", 1, "no read has been counted");
    replay(&serve(Fault::None), &["--warmup", "2"], trace, 1, "no read has been counted");
    replay(&serve(Fault::WantsPassword), &[], trace, 1, "the server requires a password");
    replay(&serve_cluster(&Arc::default())[0], &[], trace, 1, "use --cluster");
    replay(&serve_with(|(), _| Answer::Cut), &[], trace, 1, "stopped");
    let dying = serve_with(|(), _| Answer::Cut);
    replay(&serve_follower(&dying), &["--cluster"], trace, 1, &format!("on {dying} stopped"));
    let full = serve_with(|(), args| {
        Answer::Reply(if args[0] == b"SET" { "-OOM full\r\n" } else { "$-1\r\n" }.into())
    });
    replay(&full, &[], trace, 1, "first error: OOM full");
    let slow = serve_with(|(), _| {
        // This sleep is the server's speed, not a wait for a condition.
        std::thread::sleep(std::time::Duration::from_millis(150));
        Answer::Reply("$0\r\n\r\n".into())
    });
    replay(&slow, &["--rate", "1000"], trace, 1, "the rate of 1000/s was not reached");
}

#[test]
fn a_run_writes_exactly_the_keys_that_it_has_missed() {
    let data = Arc::new(Mutex::new(Data::default()));
    let target = serve_data(Arc::clone(&data), Fault::None);
    let flags =
        format!("run --at {target} --write-on-miss --keys 5 --clients 1 --pipeline 1 --duration 500ms");
    let output = crate::run(format!("{flags} --mix get").split(' '));
    let data = data.lock().unwrap();
    assert!(
        String::from_utf8_lossy(&output.stdout).contains(&format!("misses {}\n", data.count)),
        "{output:?}"
    );
    assert_eq!(data.values.len() as u64, data.count);
    assert_eq!(crate::run(format!("{flags} --mix hget").split(' ')).status.code(), Some(2));
}
