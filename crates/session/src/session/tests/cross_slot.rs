//! Scripts that need more than their slot, and the commands behind them.

use super::*;
use ringfort_wire::request::CommandBody;
use ringfort_wire::script::{CROSSES_SLOTS, ELSEWHERE};

/// A script whose text does not show whether it stays in its slot.
const OPAQUE: &str = "redis.call(unpack(ARGV))";
const ONE: &[u8] = b":1\r\n";
/// What `ScriptCount` answers for a loaded script that calls commands.
const LOADED: &[u8] = b"*6\r\n:1\r\n:1\r\n:1\r\n:0\r\n:0\r\n:1\r\n";

/// A proxy's session, with the commands that its host has got.
struct Client {
    session: Session,
    host: Fake,
    /// The ticket and the encoding of each command, in the order in which the host has got them.
    taken: Vec<(Ticket, Vec<u8>)>,
}

impl Client {
    fn new() -> Self {
        let mut host = proxy();
        host.map.as_mut().unwrap().feature_level = level::NEWEST;
        host.map.as_mut().unwrap().settings.clear();
        Self { session: session(Mode::Proxy), host, taken: Vec::new() }
    }

    /// Creates a client whose worker has seen [`OPAQUE`] stay with an untagged key.
    fn trusting() -> Self {
        let mut client = Self::new();
        client.send("EVAL $ 1 k");
        client.answer(0, ONE);
        client.taken.clear();
        client.output();
        client
    }

    /// Sends commands separated by `;`, with `$` for [`OPAQUE`] and `#` for a SHA1. Returns what the host gets.
    fn send(&mut self, commands: &str) -> String {
        let text =
            format!("{commands};").replace(';', "\r\n").replace('$', OPAQUE).replace('#', &"a".repeat(40));
        self.session.push_input(text.as_bytes());
        self.take()
    }

    /// Lists the commands that the host gets now. A distributed one ends with `+`.
    fn take(&mut self) -> String {
        let mut names = Vec::new();
        while let Some(taken) = next_after_return(&mut self.session, &self.host) {
            let (command, mut body) = (taken.command(), Vec::new());
            command.encode(&mut body);
            names.push(format!(
                "{:?}{}",
                command.spec.command,
                if command.slots == Slots::Many { "+" } else { "" }
            ));
            self.taken.push((command.ticket, body));
        }
        names.join(" ")
    }

    /// Answers the command that the host got as its `i`-th. Returns what the host gets next.
    fn answer(&mut self, i: usize, reply: &[u8]) -> String {
        let (ticket, body) = &self.taken[i];
        match reply {
            CROSSES_SLOTS => self.session.answer_cross_slot(*ticket, body),
            _ => self.session.answer(*ticket, reply),
        }
        self.take()
    }

    /// Answers the latest command.
    fn answer_last(&mut self, reply: &[u8]) -> String {
        self.answer(self.taken.len() - 1, reply)
    }

    /// Takes the output, and returns the first word of each line.
    fn output(&mut self) -> String {
        let output = String::from_utf8(self.session.output().to_vec()).unwrap();
        self.session.sent(output.len());
        output.lines().filter_map(|line| line.split(' ').next()).collect::<Vec<_>>().join(" ")
    }
}

#[test]
fn only_a_proxy_marks_scripts_and_only_where_they_can_cross_slots() {
    let is_marked = |mut client: Client, commands| {
        client.send(commands);
        CommandBody::decode(&client.taken[0].1).unwrap().may_cross_slots()
    };
    assert!(is_marked(Client::new(), "EVAL $ 1 k") && is_marked(Client::new(), "EVAL $ 1 {t}k"));
    assert!(!is_marked(Client::new(), "SELECT 16;EVAL $ 1 k"));
    let mut on_node = Client { session: session(Mode::Node), ..Client::new() };
    on_node.host.me = node().me;
    assert!(!is_marked(on_node, "EVAL $ 1 k"));
}

#[test]
fn a_script_with_keys_in_several_slots_is_probed_in_one_and_runs_alone() {
    let client = &mut Client::new();
    assert_eq!(client.send("GET a;EVALSHA # 2 a b;GET b"), "Get");
    assert_eq!(client.answer_last(ONE), "ScriptCount");
    assert_eq!(client.answer_last(LOADED), "EvalSha+");
    assert_eq!(client.answer_last(ONE), "Get");
    client.answer_last(ONE);
    assert_eq!(client.send("EVAL_RO $ 2 a b;GET b"), "ScriptKeep");
    assert_eq!(client.answer_last(b"+OK\r\n"), "EvalRo+");
    assert_eq!(client.answer_last(ONE), "Get");
    client.answer_last(ONE);
    assert_eq!(client.send("MULTI;EVALSHA # 2 b a;EXEC;GET b"), "ScriptCount");
    assert_eq!(client.answer_last(LOADED), "Exec+");
    assert_eq!(client.answer_last(b"*1\r\n:2\r\n"), "Get");
    assert_eq!(client.output(), ":1 :1 :1 :1 :1 +OK +QUEUED *1 :2");
}

#[test]
fn decoding_resumes_after_a_pipelined_script_has_crossed_slots_and_answered_ok() {
    let client = &mut Client::trusting();
    assert_eq!(client.send("EVAL $ 1 k"), "Eval");
    assert_eq!(client.answer_last(CROSSES_SLOTS), "Eval+");
    client.answer_last(b"+OK\r\n");
    assert_eq!(client.send("GET a"), "Get");
}

#[test]
fn a_script_that_crosses_slots_is_sent_again_between_the_earlier_and_the_later_commands() {
    let client = &mut Client::new();
    assert_eq!(client.send("SET a 1;GET b;EVAL $ 1 k;GET c"), "Set Get Eval");
    assert_eq!([client.answer(2, CROSSES_SLOTS), client.answer(1, ONE)], ["", ""]);
    assert_eq!(client.answer(0, b"+OK\r\n"), "Eval+");
    assert_eq!(client.taken[3], client.taken[2]);
    assert_eq!(client.answer(3, b":2\r\n"), "Get");
    assert_eq!(client.output(), "+OK :1 :2");
}

#[test]
fn a_transaction_whose_script_crosses_slots_is_sent_again_as_a_whole() {
    let client = &mut Client::trusting();
    assert_eq!(client.send("GET a;MULTI;INCR k;EVAL $ 1 k;EXEC;GET c"), "Get");
    assert_eq!([client.answer(0, ONE), client.answer(1, CROSSES_SLOTS)], ["Exec", "Exec+"]);
    assert_eq!(client.taken[2], client.taken[1]);
    assert_eq!(client.answer(2, b"*2\r\n:2\r\n:3\r\n"), "Get");
    assert_eq!(client.output(), ":1 +OK +QUEUED +QUEUED *2 :2 :3");
}

#[test]
fn a_script_without_keys_crosses_slots_as_the_client_sent_it() {
    let elsewhere = format!("-{ELSEWHERE}7\r\n");
    for last in [CROSSES_SLOTS, elsewhere.as_bytes()] {
        let client = &mut Client::new();
        client.send("EVAL $ 0 x;GET k");
        (0..3).for_each(|_| assert_eq!(client.answer_last(elsewhere.as_bytes()), "Eval"));
        assert_eq!(client.answer_last(last), "Eval+");
        assert_eq!(client.taken[4], client.taken[0]);
    }
}

#[test]
fn a_pipeline_waits_as_long_as_a_script_is_doubtful() {
    let (never, once, always) = ([false; 2], [true, false], [true; 2]);
    for (script, untagged, tagged) in [
        ("return 1", never, never),
        ("redis.call('GET', KEYS[1])", once, never),
        ("redis.call('PUBLISH', 'news', 1)", once, once),
        ("redis.call('GET', KEYS[1] .. ':job')", always, once),
        ("return redis.call('PUBLISH', 'news', 1)", always, always),
        ("redis.call('DBSIZE')", always, always),
    ] {
        let client = &mut Client::new();
        for (key, expected) in [("{t}k", tagged), ("k", untagged)] {
            let waits = expected.map(|_| {
                let (first, sent) =
                    (client.taken.len(), client.send(&format!("EVAL \"{script}\" 1 {key};GET a")));
                (first..first + 2).for_each(|i| drop(client.answer(i, ONE)));
                sent == "Eval"
            });
            assert_eq!(waits, expected, "{script} with {key}");
        }
    }
}

#[test]
fn the_probe_tells_what_the_text_of_a_sha1_calls() {
    let client = &mut Client::new();
    let reach = crate::script_cache::Reach::of(b"redis.call('KEYS', '*')").count();
    client.send("EVALSHA # 1 {t}k");
    client.answer_last(format!("*6\r\n:1\r\n:1\r\n:1\r\n:0\r\n:0\r\n:{reach}\r\n").as_bytes());
    client.answer_last(ONE);
    assert_eq!(client.send("EVALSHA # 1 {t}k;GET a"), "EvalSha");
}

#[test]
fn a_script_that_was_overtaken_must_be_tried_again_and_is_then_awaited() {
    let client = &mut Client::trusting();
    assert_eq!(client.send("EVAL $ 1 k;GET a"), "Eval Get");
    assert_eq!([client.answer(0, CROSSES_SLOTS), client.answer(1, ONE)], ["", ""]);
    assert_eq!(client.output(), "-TRYAGAIN :1");
    client.send("SCRIPT FLUSH");
    client.answer_last(b"+OK\r\n");
    for _ in 0..2 {
        assert_eq!(client.send("EVAL $ 1 k;GET a"), "Eval");
        assert_eq!([client.answer_last(ONE), client.answer_last(ONE)], ["Get", ""]);
    }
    // The script still starts in its partition, and its use with a hash tag is another matter.
    assert_eq!(client.send("EVAL $ 1 {t}k;GET a"), "Eval Get");
    client.answer(client.taken.len() - 2, ONE);
    client.answer_last(ONE);
    let sha = ringfort_lua::Sha::of(OPAQUE.as_bytes());
    assert_eq!(client.send(&format!("EVALSHA {sha} 1 k;EVALSHA {sha} 1 k;GET a")), "ScriptCount");
    assert_eq!([client.answer_last(LOADED), client.answer_last(ONE)], ["EvalSha", "EvalSha"]);
}

#[test]
fn pipelined_scripts_that_cross_slots_together_keep_their_order() {
    let client = &mut Client::trusting();
    assert_eq!(client.send("EVAL $ 1 a;EVAL $ 1 b;EVAL $ 1 c;PING;EVAL $ 1 d"), "Eval Eval Eval Eval");
    assert_eq!(
        [client.answer(2, CROSSES_SLOTS), client.answer(0, CROSSES_SLOTS), client.send("GET a")],
        ["", "", ""]
    );
    // The second script has stayed, and so has overtaken the first.
    assert_eq!([client.answer(1, ONE), client.answer(3, CROSSES_SLOTS)], ["", "Eval+"]);
    assert_eq!([client.answer(4, b":3\r\n"), client.answer(5, b":4\r\n")], ["Eval+", "Get"]);
    assert_eq!(client.taken[4..6], client.taken[2..4]);
    assert_eq!(client.output(), "-TRYAGAIN :1 :3 +PONG :4");
}

#[test]
fn commands_that_reach_no_partition_do_not_overtake() {
    let client = &mut Client::trusting();
    assert_eq!(client.send("SELECT 1;EVAL $ 1 k;SELECT 2;HELLO 3;PUBLISH news 1;BLPOP list 0"), "Eval");
    assert_eq!(client.answer(0, CROSSES_SLOTS), "Eval+");
    assert_eq!(client.taken[1], client.taken[0], "the database and the protocol are the script's own");
    assert!(client.session.take_hub_op().is_none());
}

#[test]
fn a_later_script_that_has_published_has_overtaken() {
    let client = &mut Client::trusting();
    client.send("EVAL $ 1 a;EVAL $ 1 b");
    client.answer(0, CROSSES_SLOTS);
    client.session.add_carried(client.taken[1].0, b"P");
    assert_eq!([client.take(), client.output()], ["", "-TRYAGAIN"]);
}

#[test]
fn the_script_of_a_client_that_has_gone_still_crosses_slots() {
    let client = &mut Client::trusting();
    client.send("EVAL $ 1 k");
    assert!(client.session.outlives_connection());
    assert_eq!(client.answer(0, CROSSES_SLOTS), "Eval+");
    client.answer(1, ONE);
    assert!(!client.session.outlives_connection());
}

#[test]
fn only_scripts_of_other_slots_wait_behind_one_that_publishes() {
    let client = &mut Client::new();
    assert_eq!(client.send("EVAL $ 1 {a} publish;GET b;EVAL $ 1 {a} publish;EVAL $ 1 {b}"), "Eval Get Eval");
    assert_eq!([0, 1, 2].map(|i| client.answer(i, ONE)), ["", "", "Eval"]);
    assert_eq!(client.send("EVAL $ 1 {c} spublish;EVAL $ 1 {d}"), "Eval Eval");
}
