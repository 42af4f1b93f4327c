//! Scripts that need more than their slot, and the commands behind them.

use super::*;
use ringfort_wire::request::CommandBody;
use ringfort_wire::script::ELSEWHERE;

const OPAQUE: &str = "redis.call(unpack(ARGV))";
const ONE: &[u8] = b":1\r\n";
/// What `ScriptCount` answers for a loaded script that calls commands.
const LOADED: &[u8] = b"*6\r\n:1\r\n:1\r\n:1\r\n:0\r\n:0\r\n:1\r\n";

/// A session with the order `key`, and the commands that its host has got.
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

    fn on_node() -> Self {
        let mut client = Self { session: session(Mode::Node), ..Self::new() };
        client.host.me = node().me;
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
        self.session.answer(self.taken[i].0, reply);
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
    assert!(!is_marked(Client::on_node(), "EVAL $ 1 k"));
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
fn nothing_is_sent_beside_a_script_of_a_proxy() {
    for (commands, name) in [("EVAL $ 1 k", "Eval"), ("MULTI;EVAL $ 1 k;EXEC", "Exec")] {
        for database in [0, 16] {
            let client = &mut Client::new();
            assert_eq!(client.send(&format!("SELECT {database};GET a;{commands};GET c")), "Get");
            assert_eq!(client.answer_last(ONE), name);
            assert_eq!(client.answer_last(b"*1\r\n:1\r\n"), "Get");
        }
    }
}

#[test]
fn a_script_without_keys_that_keeps_moving_is_distributed_as_the_client_sent_it() {
    let (client, elsewhere) = (&mut Client::new(), format!("-{ELSEWHERE}7\r\n"));
    client.send("EVAL $ 0 x;GET k");
    (0..3).for_each(|_| assert_eq!(client.answer_last(elsewhere.as_bytes()), "Eval"));
    assert_eq!(client.answer_last(elsewhere.as_bytes()), "Eval+");
    assert_eq!(client.taken[4], client.taken[0]);
}

#[test]
fn on_a_cluster_port_only_scripts_of_other_slots_wait_behind_one_that_may_publish() {
    for publisher in ["EVAL $ 1 {a} publish", "EVAL redis.call(Publish) 1 {a}"] {
        let client = &mut Client::on_node();
        assert_eq!(client.send(&format!("{publisher};GET b;{publisher};EVAL $ 1 {{b}}")), "Eval Get Eval");
        assert_eq!([0, 1, 2].map(|i| client.answer(i, ONE)), ["", "", "Eval"]);
        assert_eq!(client.send("EVAL $ 1 {c} spublish;EVAL $ 1 {d}"), "Eval Eval");
    }
}

#[test]
fn scripts_are_tried_as_reads_while_they_seem_to_change_nothing() {
    let client = &mut Client::new();
    let mut runs_until_tried = |reply: &[u8]| {
        let runs = (0..200).position(|_| {
            client.send("EVAL $ 1 k");
            client.answer_last(reply);
            client.session.tries_scripts()
        });
        client.session.note_needed_log();
        runs.map(|runs| runs + 1)
    };
    assert_eq!([runs_until_tried(b"$-1\r\n"), runs_until_tried(ONE)], [Some(2), Some(129)]);
}
