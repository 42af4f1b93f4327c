//! Tests `fill` and `run` against mock servers.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use ringfort_load::workload::{Commands, Span, Workload};
use ringfort_load::ycsb::{Form, Letter, Ycsb};
use ringfort_load::{self as load, LoadError, Options, Target};
use ringfort_ordered::OrderedSet;

use crate::server::{Answer, Data, Fault, serve, serve_cluster, serve_data, serve_follower, serve_with};

const KEYS: u64 = 1_000;

pub(crate) fn options(mix: &str) -> Options {
    let default = Options::default();
    let commands = Commands::Mix(mix.parse().expect("a mix"));
    Options {
        workload: Workload { commands, keys: KEYS, value_bytes: Span::of(10), ..default.workload },
        clients: 7,
        threads: 2,
        duration: Duration::from_millis(500),
        interval: Duration::from_millis(100),
        ..default
    }
}

pub(crate) fn server(address: &str) -> Target {
    Target { endpoint: address.into(), is_cluster: false, pids: Vec::new() }
}

fn cluster(address: &str) -> Target {
    Target { is_cluster: true, ..server(address) }
}

fn start(fault: Fault) -> (Target, Arc<Mutex<Data>>) {
    let data = Arc::new(Mutex::new(Data::default()));
    (server(&serve_data(Arc::clone(&data), fault)), data)
}

fn assert_filled(data: &Mutex<Data>) {
    let data = data.lock().expect("no thread panicked");
    let keys: Vec<_> = (0..KEYS).map(|n| format!("key:{n:012}").into_bytes()).collect();
    assert_eq!(data.values.keys().cloned().collect::<Vec<_>>(), keys);
    assert!(data.values.values().all(|value| value.len() == 10));
}

#[test]
fn fill_writes_every_key_once() {
    let (target, data) = start(Fault::None);
    let summary = load::fill(&options("set"), &target).expect("the server runs");
    assert_eq!((summary.operations, summary.errors, summary.broken), (KEYS, 0, 0), "{summary:?}");
    assert_filled(&data);
    assert_eq!(data.lock().expect("no thread panicked").count, KEYS);
}

#[test]
fn a_fill_chooses_the_order_by_key_and_a_run_keeps_the_default() {
    // Whether the connection of each SET had chosen that order.
    let orders = Arc::new(Mutex::new(OrderedSet::new()));
    let seen = Arc::clone(&orders);
    let target = server(&serve_with(move |is_by_key: &mut bool, args| {
        if args[0] == b"SET" {
            seen.lock().expect("no thread panicked").insert(*is_by_key);
        }
        *is_by_key |= args.join(&b' ') == b"CLIENT ORDER KEY";
        Answer::Reply(b"+OK\r\n".to_vec())
    }));
    let take_orders = || std::mem::take(&mut *orders.lock().expect("no thread panicked"));
    load::fill(&options("set"), &target).expect("the server runs");
    assert_eq!(take_orders(), [true].into());
    load::run(&options("set"), &target).expect("the server runs");
    assert_eq!(take_orders(), [false].into());
}

#[test]
fn fill_repeats_what_was_refused_or_cut() {
    for fault in [Fault::Refuses, Fault::CutsConnections] {
        let (target, data) = start(fault);
        let summary = load::fill(&options("set"), &target).expect("the server runs");
        assert_eq!(summary.problems.is_empty(), fault == Fault::Refuses, "{summary:?}");
        assert_filled(&data);
    }
}

#[test]
fn fill_ends_when_a_write_will_never_be_taken() {
    let (target, data) = start(Fault::None);
    let Err(LoadError::Fill(problem)) = load::fill(&options("mset"), &target) else {
        panic!("the server has no MSET")
    };
    assert_eq!(problem.to_string(), "ERR unknown command");
    assert!(data.lock().expect("no thread panicked").values.is_empty());
}

#[test]
fn closed_loop_counts_every_operation() {
    let (target, data) = start(Fault::None);
    let summary = load::run(&options("set"), &target).expect("the server runs");
    assert!(summary.operations > 1_000, "{summary:?}");
    assert_eq!(summary.operations, data.lock().expect("no thread panicked").count);
    assert!((1..=5).contains(&summary.timeline.len()), "{summary:?}");
    assert_eq!(summary.operations, summary.timeline.iter().map(|row| row.operations).sum::<u64>());
    assert_eq!((summary.errors, summary.broken), (0, 0), "{summary:?}");
    assert!(summary.latency.p50_us > 0.0 && summary.latency.p50_us <= summary.latency.max_us, "{summary:?}");
}

#[test]
fn in_a_cluster_every_key_goes_to_its_node() {
    let data = Arc::new(Mutex::new(Data::default()));
    let [first, second] = serve_cluster(&data);
    let filled = load::fill(&options("set"), &cluster(&first)).expect("the nodes run");
    assert_eq!((filled.operations, filled.errors, filled.broken), (KEYS, 0, 0), "{filled:?}");
    assert_filled(&data);

    for rate in [None, Some(2_000.0)] {
        let summary =
            load::run(&Options { rate, ..options("get,set") }, &cluster(&second)).expect("the nodes run");
        assert!(summary.operations >= 1_000, "{summary:?}");
        assert_eq!((summary.errors, summary.broken, summary.not_sent), (0, 0, 0), "{summary:?}");
    }
    let summary = load::run(&options("get,set"), &server(&second)).expect("the nodes run");
    assert!(summary.first_error.is_some_and(|error| error.starts_with("MOVED")));
}

#[test]
fn hashes_and_sets_work_in_a_cluster() {
    for (fill, run) in [("hset", "hset=1,hget=1,hgetall=1"), ("sadd", "sadd=1,srem=1,sismember=1,smembers=1")]
    {
        let [target, _] = serve_cluster(&Arc::default());
        for (commands, work) in [(fill, load::fill as fn(&Options, &Target) -> _), (run, load::run)] {
            let summary = work(&options(commands), &cluster(&target)).expect("the nodes run");
            assert!(summary.operations >= KEYS, "{summary:?}");
            assert_eq!((summary.errors, summary.broken), (0, 0), "{summary:?}");
        }
    }
}

#[test]
fn workloads_of_ycsb_run_on_the_records_that_fill_wrote() {
    for letter in [Letter::A, Letter::B, Letter::C, Letter::D, Letter::E, Letter::F] {
        // Each run lasts a fixed time, so the three of a workload run at once.
        std::thread::scope(|scope| {
            for (form, rate) in [(Form::String, None), (Form::Hash, None), (Form::Hash, Some(2_000.0))] {
                scope.spawn(move || fill_and_run(letter, form, rate));
            }
        });
    }
}

fn fill_and_run(letter: Letter, form: Form, rate: Option<f64>) {
    let (target, data) = start(Fault::None);
    let mut options = Options { rate, duration: Duration::from_millis(200), ..options("get") };
    if letter == Letter::E && rate.is_some() {
        // A scan reads many records, and a busy machine would not answer as many of them before the run ends.
        options.rate = rate.map(|rate| rate / 25.0);
        options.duration *= 25;
    } else if letter == Letter::E {
        // The scans that are in flight at the end have only two seconds for their replies.
        options.pipeline = 2;
        options.duration *= 10;
    }
    options.workload.commands = Commands::Ycsb(Ycsb { letter, form });
    options.workload.distribution = options.workload.commands.default_distribution();
    let filled = load::fill(&options, &target).expect("the server runs");
    assert_eq!((filled.errors, filled.broken), (0, 0), "{filled:?}");
    let names: Vec<_> = (0..KEYS).map(|n| format!("user:{n:012}").into_bytes()).collect();
    let records = || data.lock().expect("no thread panicked").values.clone();
    assert!(records().keys().eq(&names));

    let summary = load::run(&options, &target).expect("the server runs");
    assert!(summary.operations > 10, "{letter:?} {form:?} {summary:?}");
    assert_eq!((summary.errors, summary.broken), (0, 0), "{letter:?} {form:?} {summary:?}");
    let after = records();
    let is_same = match form {
        Form::String => after.values().all(|record| record.len() == 100),
        Form::Hash => after.values().all(|writes| writes.len() == 1),
    };
    let has_updates = matches!(letter, Letter::A | Letter::B | Letter::F);
    assert_eq!(is_same, form == Form::String || !has_updates, "{letter:?} {form:?}");
    let has_inserts = matches!(letter, Letter::D | Letter::E);
    assert_eq!(after.len() > names.len(), has_inserts, "{letter:?} {form:?}");
}

#[test]
fn broken_connections_and_errors_are_counted_and_the_run_goes_on() {
    for rate in [None, Some(5_000.0)] {
        let summary =
            load::run(&Options { rate, ..options("get,set") }, &server(&serve(Fault::CutsConnections)))
                .expect("the server runs");
        assert!(summary.broken > 0 && summary.operations > 200, "{summary:?}");
        assert!(summary.connections_lost > 0 && summary.problems[0].contains("lost"), "{summary:?}");
        let summary = load::run(&Options { rate, ..options("get,set") }, &server(&serve(Fault::Refuses)))
            .expect("the server runs");
        assert!(summary.errors > 0 && summary.operations > summary.errors, "{summary:?}");
        assert_eq!(summary.first_error.as_deref(), Some("TRYAGAIN later"));
    }
}

#[test]
fn open_loop_keeps_its_schedule_and_counts_a_stall_in_full() {
    let (target, data) = start(Fault::None);
    let stall = std::thread::spawn(move || {
        let deadline = Instant::now() + Duration::from_secs(10);
        while data.lock().expect("no thread panicked").values.len() < 10 {
            assert!(Instant::now() < deadline, "no writes arrive");
            std::thread::yield_now();
        }
        let _held = data.lock().expect("no thread panicked");
        // This sleep is the stall being measured, not a wait for a condition.
        std::thread::sleep(Duration::from_millis(400));
    });
    let options = Options { rate: Some(1_000.0), duration: Duration::from_secs(1), ..options("get,set") };
    let summary = load::run(&options, &target).expect("the server runs");
    stall.join().expect("no panic");
    // Each of the two threads rounds its share up.
    assert!((1_000..=1_002).contains(&summary.operations), "{summary:?}");
    assert_eq!((summary.broken, summary.not_sent), (0, 0), "{summary:?}");
    // 400 of the 1,000 requests were due during the stall, and waited 200 ms on average. A closed loop of 7 clients
    // would have seen only 7 slow ones.
    assert!(summary.latency.p90_us > 200_000.0, "{summary:?}");
    // The timeline shows the stall: rows without replies in which `waiting` grows, and then the long latencies.
    let stalled: Vec<_> = summary.timeline.iter().filter(|row| row.is_outage()).collect();
    assert!(stalled.is_sorted_by_key(|row| row.waiting), "{summary:?}");
    assert!(stalled.last().is_some_and(|row| row.waiting > 100), "{summary:?}");
    assert!(summary.timeline.iter().any(|row| row.max_us > 350_000.0), "{summary:?}");
    assert_eq!(summary.timeline.last().map(|row| row.waiting), Some(0));
}

#[test]
fn requests_without_a_reply_count_in_the_percentiles() {
    // Each connection gets ten replies, and then an empty one for each command.
    let hanging = server(&serve_with(|count: &mut u32, _| {
        *count += 1;
        Answer::Reply(if *count <= 10 { "+OK\r\n" } else { "" }.into())
    }));
    let open = Options { rate: Some(200.0), threads: 1, ..options("set") };
    let closed = Options { pipeline: 1, ..options("set") };
    // The sockets and the backlog hold only a few such values, so most of these requests are not sent.
    let mut unsent = Options { clients: 1, ..open.clone() };
    unsent.workload.value_bytes = Span::of(3 << 20);
    let deaf = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let deaf = server(&deaf.local_addr().unwrap().to_string());
    let [open, closed, unsent] = std::thread::scope(|scope| {
        let runs = [(&open, &hanging), (&closed, &hanging), (&unsent, &deaf)];
        runs.map(|(options, target)| scope.spawn(move || load::run(options, target).unwrap()))
            .map(|run| run.join().unwrap())
    });
    assert_eq!((open.operations, open.broken), (70, 30), "{open:?}");
    assert_eq!((closed.operations, closed.broken), (70, 7), "{closed:?}");
    assert!(unsent.not_sent > 50 && unsent.latency.p50_us > 2e6, "{unsent:?}");
    for summary in [&open, &closed, &unsent] {
        assert!(summary.latency.p99_us > 2e6 && summary.commands[0].latency.p99_us > 2e6, "{summary:?}");
        assert!(summary.timeline.last().is_some_and(|row| row.max_us > 2e6), "{summary:?}");
        assert!(summary.timeline.iter().all(|row| row.waiting == 0 || row.max_us > 0.0), "{summary:?}");
        assert!(summary.problems[0].ends_with("got no reply"), "{summary:?}");
    }
    assert!(open.problems[1].starts_with("the rate of 200/s was not reached"), "{open:?}");
}

#[test]
fn a_server_that_answers_after_the_end_has_not_reached_the_rate() {
    let slow = serve_with(|(), _| {
        // This sleep is the server's speed, not a wait for a condition.
        std::thread::sleep(Duration::from_millis(10));
        Answer::Reply("+OK\r\n".into())
    });
    let summary =
        load::run(&Options { rate: Some(300.0), clients: 1, ..options("set") }, &server(&slow)).unwrap();
    assert!(summary.problems.iter().any(|problem| problem.contains("not reached")), "{summary:?}");
    assert!(summary.ops_per_second <= 100.0, "{summary:?}");
}

#[test]
fn a_cluster_gets_the_same_keys_as_a_single_server() {
    for (clients, rate) in [(1, None), (3, None), (1, Some(4_000.0)), (3, Some(4_000.0))] {
        let data = Arc::new(Mutex::new(Data::default()));
        let mut options = Options { clients, rate, ..options("incr") };
        options.workload.distribution = "hotspot:0.001:0.9".parse().unwrap();
        let summary = load::run(&options, &cluster(&serve_cluster(&data)[0])).unwrap();
        let data = data.lock().unwrap();
        let counters: Vec<u64> =
            data.values.values().map(|value| str::from_utf8(value).unwrap().parse().unwrap()).collect();
        let (hot, all) = (counters[0], counters.iter().sum());
        assert_eq!((summary.operations, summary.counts.failed()), (all, 0), "{summary:?}");
        assert!((80..97).contains(&(100 * hot / all)), "{hot} of {all}");
    }
}

#[test]
fn a_redirected_command_is_sent_again_and_is_no_error() {
    let data = Arc::new(Mutex::new(Data::default()));
    // The map names a node that only redirects.
    let outdated = serve_follower(&serve_follower(&serve_data(Arc::clone(&data), Fault::None)));
    let summary = load::fill(&options("set"), &cluster(&outdated)).unwrap();
    assert_eq!((summary.operations, summary.errors, summary.connections_lost), (KEYS, 0, 0), "{summary:?}");
    assert_filled(&data);
}

#[test]
fn the_warmup_is_sent_and_not_counted() {
    let (target, data) = start(Fault::None);
    let options =
        Options { rate: Some(200.0), threads: 1, warmup: Duration::from_millis(250), ..options("set") };
    let summary = load::run(&options, &target).unwrap();
    assert_eq!((summary.operations, data.lock().unwrap().count), (100, 150), "{summary:?}");
}

#[test]
fn bursts_of_an_open_loop_are_whole_and_keep_its_rate() {
    let (target, data) = start(Fault::None);
    let options = Options { rate: Some(1_000.0), burst: 50, threads: 1, ..options("incr") };
    let summary = load::run(&options, &target).expect("the server runs");
    // A burst is due every 50 ms, starting at once.
    assert_eq!((summary.operations, summary.errors, summary.not_sent), (500, 0, 0), "{summary:?}");
    assert!(!data.lock().expect("no thread panicked").values.is_empty());
}

#[test]
fn wrong_options_and_no_server_are_refused() {
    let (good, nowhere) = (options("get"), server("127.0.0.1:1"));
    for wrong in [
        Options { clients: 0, ..good.clone() },
        Options { rate: Some(-1.0), ..good.clone() },
        Options { rate: Some(1.0), burst: 0, ..good.clone() },
    ] {
        assert!(matches!(load::run(&wrong, &nowhere), Err(LoadError::Usage(_))), "{wrong:?}");
    }
    assert!(matches!(load::run(&good, &nowhere), Err(LoadError::Connect { .. })));
}
