//! Tests the `ringfort-loadgen` binary: its output files and exit codes.

use std::process::Output;
use std::sync::{Arc, Mutex};

use ringfort_testing::TempFolder;

use crate::server::{Answer, Fault, serve, serve_cluster, serve_with};

fn loadgen(args: &[&str]) -> Output {
    crate::run(args.iter().chain(&["--quiet", "--clients", "3", "--keys", "100"]))
}

fn text(bytes: Vec<u8>) -> String {
    String::from_utf8(bytes).expect("UTF-8")
}

#[test]
fn a_run_writes_what_it_is_asked_for() {
    let (target, folder) = (serve(Fault::None), TempFolder::new());
    let filled = loadgen(&["fill", "--target", &target, "--workload", "ycsb-f"]);
    assert!(filled.status.success(), "{filled:?}");
    let (json, csv, html) =
        (folder.argument("run.json"), folder.argument("run.csv"), folder.argument("run.html"));
    let run = ["run", "--target", &target, "--workload", "ycsb-f", "--duration", "500ms", "--rate", "1000"];
    let run = loadgen(&[&run[..], &["--json", &json, "--timeline", &csv, "--html", &html]].concat());
    assert_eq!(run.status.code(), Some(0), "{run:?}");
    assert!(
        text(run.stdout)
            .starts_with("run ycsb-f (strings) scrambled:0.99, 100 keys, 100 B, 3 clients, rate 1000/s -> ")
    );

    let json: serde_json::Value = serde_json::from_str(&folder.read("run.json")).expect("JSON");
    let operations = json["operations"].as_u64().expect("a number");
    assert!(operations >= 500, "{json}");
    let csv = folder.read("run.csv");
    let mut lines = csv.lines();
    let names: Vec<_> = lines.next().expect("names").split(',').collect();
    let at = names.iter().position(|name| *name == "operations").expect("a column");
    let of_rows =
        lines.map(|line| line.split(',').nth(at).and_then(|n| n.parse::<u64>().ok()).expect("a number"));
    assert_eq!(of_rows.sum::<u64>(), operations, "{csv}");
    assert!(folder.read("run.html").contains("ycsb-f (strings)"));
}

#[test]
fn a_timeline_without_a_file_follows_the_summary() {
    let target = serve(Fault::None);
    let run = loadgen(&["run", "--target", &target, "--duration", "300ms", "--timeline"]);
    assert_eq!(run.status.code(), Some(0), "{run:?}");
    let said = text(run.stdout);
    let rows = said.lines().skip_while(|line| !line.starts_with("at_s,")).count();
    assert!(rows >= 2, "{said}");
}

#[test]
fn a_comparison_names_its_targets_everywhere() {
    let (a, b) = (format!("first={}", serve(Fault::None)), format!("second={}", serve(Fault::None)));
    let folder = TempFolder::new();
    let (json, lines, html) =
        (folder.argument("c.json"), folder.argument("c.jsonl"), folder.argument("c.html"));
    let compare = ["compare", "--a", &a, "--b", &b, "--rounds", "2", "--duration", "200ms"];
    let compare =
        loadgen(&[&compare[..], &["--json", &json, "--timeline", &lines, "--html", &html]].concat());
    assert_eq!(compare.status.code(), Some(0), "{compare:?}");
    let printed = text(compare.stdout);
    assert!(printed.contains("first / second"), "{printed}");
    let json: serde_json::Value = serde_json::from_str(&folder.read("c.json")).expect("JSON");
    assert_eq!(json["targets"][1]["rounds"].as_array().map(Vec::len), Some(2));
    assert_eq!(json["ratios"][0]["of"], "first");
    assert!(
        folder
            .read("c.jsonl")
            .lines()
            .last()
            .is_some_and(|row| row.starts_with(r#"{"target":"second","round":2,"#))
    );
    let html = folder.read("c.html");
    assert!(html.contains("<h3>second</h3>"));
    let p99 = printed.lines().find(|line| line.starts_with("p99 ms")).expect("a row");
    for cell in p99.split("  ").map(str::trim).filter(|cell| !cell.is_empty()) {
        assert!(html.contains(&format!(">{cell}<")), "{cell}");
    }
}

#[test]
fn usage_and_no_connection_are_2_and_failure_is_1() {
    let target = serve(Fault::None);
    let code = |args: &[&str]| loadgen(args).status.code();
    assert_eq!(code(&["run", "--target", "127.0.0.1:1"]), Some(2));
    assert_eq!(code(&["run", "--target", &target, "--workload", "ycsb-g"]), Some(2));
    let [node, _] = serve_cluster(&Arc::default());
    assert_eq!(code(&["run", "--target", &node, "--workload", "ycsb-e", "--cluster"]), Some(2));
    let tagged =
        ["--command", "SET {__key__}a 1; MGET {__key__}a {__key__}b", "--cluster", "--duration", "10ms"];
    assert_eq!(code(&[&["run", "--target", &node][..], &tagged].concat()), Some(0));
    assert_eq!(
        code(&[
            "run",
            "--target",
            &serve(Fault::CutsConnections),
            "--mix",
            "set",
            "--rate",
            "2000",
            "--duration",
            "100ms"
        ]),
        Some(1)
    );
    assert_eq!(code(&["compare", "--a", &target, "--b", &target, "--pids", "c=1"]), Some(2));
    let nowhere = ["run", "--target", &target, "--duration", "10ms", "--html", "/nowhere/x.html"];
    assert_eq!(code(&nowhere), Some(1));
    // The server has no MSET: every reply is an error.
    assert_eq!(code(&["run", "--target", &target, "--mix", "mset", "--duration", "10ms"]), Some(1));
}

#[test]
fn a_run_of_misses_names_the_fill_that_makes_them_hits() {
    let (target, folder) = (serve(Fault::None), TempFolder::new());
    let json = folder.argument("run.json");
    let run = ["run", "--target", &target, "--duration", "100ms", "--rate", "1000", "--json", &json];
    let flags = ["--mix", "get,mget,hget,sismember", "--value-bytes", "7", "--elements", "3", "--seed", "5"];
    let run = || text(loadgen(&[&run[..], &flags].concat()).stdout);
    let said = run();
    assert!(said.contains("hit rate 0.0 %"), "{said}");
    let fills: Vec<_> = said.lines().filter_map(|line| line.strip_prefix("  ringfort-loadgen ")).collect();
    assert_eq!(fills.len(), 3, "{said}");
    for fill in fills {
        assert!(crate::run(fill.split(' ')).status.success(), "{fill}");
    }
    let said = run();
    assert!(said.contains("hit rate 100.0 %") && !said.contains("fill"), "{said}");
    let json: serde_json::Value = serde_json::from_str(&folder.read("run.json")).expect("JSON");
    assert!(json["misses"] == 0 && json["hits"].as_u64() >= json["operations"].as_u64(), "{json}");
}

#[test]
fn each_command_has_its_figures_and_the_json_its_setup() {
    let (target, folder) = (serve(Fault::None), TempFolder::new());
    let json = folder.argument("run.json");
    let run =
        ["run", "--at", &target, "--rate", "1000", "--duration", "200ms", "--json", &json, "--mix", "del=1"];
    let own = ["--command", "SET other:__rand_int__ __data__", "--weight", "3", "--value-bytes", "1-9"];
    let said = text(loadgen(&[&run[..], &own].concat()).stdout);
    assert!(said.contains("\nSET other:__rand_int__ __data__  ") && said.contains("found nothing"), "{said}");
    let json: serde_json::Value = serde_json::from_str(&folder.read("run.json")).expect("JSON");
    let (del, set) = (&json["commands"][0], &json["commands"][1]);
    assert!(del["misses"] == del["operations"] && del["misses"] == json["misses"], "{json}");
    assert!(set["operations"].as_u64() > del["operations"].as_u64(), "{json}");
    assert_eq!(json["version"], env!("CARGO_PKG_VERSION"));
    assert!(json["date"].as_str().is_some_and(|date| date.parse::<jiff::Timestamp>().is_ok()), "{json}");
    let setup = &json["setup"];
    assert_eq!([&setup["keys"], &setup["mix"][1]["weight"], &setup["value_bytes"]["max"]], [100, 3, 9]);
}

#[test]
fn compared_targets_have_their_own_logins_and_databases() {
    let recorder = || {
        let seen = Arc::new(Mutex::new(ringfort_ordered::OrderedSet::new()));
        let commands = Arc::clone(&seen);
        let address = serve_with(move |(), args| {
            commands.lock().unwrap().insert(text(args.join(&b' ')));
            Answer::Reply(b"+OK\r\n".to_vec())
        });
        (address, move || Vec::from_iter(seen.lock().unwrap().clone()).join(", "))
    };
    let ((a, seen_by_a), (b, seen_by_b), (c, seen_by_c)) = (recorder(), recorder(), recorder());
    let folder = TempFolder::new();
    let line = format!(
        "compare --a redis://u:sesame@{a}/3 --b redis://:other@{b} --also {c} --database 5 --key-prefix p: --keys 1 \
         --mix get --rounds 1 --duration 10ms --clients 1 --json {}",
        folder.argument("c.json")
    );
    assert!(crate::run(line.split(' ')).status.success());
    let load = "GET p:key:000000000000, INFO server, SELECT";
    assert_eq!(seen_by_a(), format!("AUTH u sesame, {load} 3"));
    assert_eq!(seen_by_b(), format!("AUTH other, {load} 5"));
    assert_eq!(seen_by_c(), format!("{load} 5"));
    assert!(!folder.read("c.json").contains("sesame"));
}

#[test]
fn a_missing_password_is_named_instead_of_a_rate() {
    let (locked, open) = (serve(Fault::WantsPassword), serve(Fault::None));
    for args in [
        &["run", "--target", &locked, "--duration", "50ms"][..],
        &["run", "--target", &locked, "--duration", "50ms", "--cluster"],
        &["fill", "--target", &locked],
        &["compare", "--a", &locked, "--b", &open, "--rounds", "1", "--duration", "50ms"],
    ] {
        let output = loadgen(args);
        let said = text([output.stdout, output.stderr].concat());
        assert_eq!(output.status.code(), Some(1), "{said}");
        assert!(said.contains("set RINGFORT_PASSWORD"), "{said}");
        assert!(!said.contains(" op/s") && !said.contains("a / b"), "{said}");
    }
}

#[test]
fn the_text_of_a_server_is_escaped() {
    let (target, folder) = (serve(Fault::SendsControls), TempFolder::new());
    let (html, json) = (folder.argument("run.html"), folder.argument("run.json"));
    let run = [
        "run",
        "--target",
        &target,
        "--duration",
        "100ms",
        "--rate",
        "100",
        "--html",
        &html,
        "--json",
        &json,
    ];
    let escaped = r"\u{1b}[2J\u{9b}\u{202e}";
    let said = text(loadgen(&run).stdout);
    assert!(said.contains("mostly errors") && said.contains(&format!("ERR <b>{escaped}")), "{said}");
    let html = folder.read("run.html");
    assert!(html.contains(&format!("<br>{target}: Redis &lt;b&gt;{escaped}")), "{html}");
    assert!(html.contains("mostly errors") && !html.contains("<b>"), "{html}");
    assert!(
        [said, html, folder.read("run.json")].iter().all(|it| !it.contains(['\x1b', '\u{9b}', '\u{202e}']))
    );
}
