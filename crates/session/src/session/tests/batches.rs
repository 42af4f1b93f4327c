//! The steps in which a proxy's session hands a pipeline to its host.

mod charges;
mod gaps;
mod messages;
mod model;
mod reads;
mod resends;
mod unchanged;
mod writes;

use super::*;
use crate::link::Failure;
use crate::{Freshness, QueuedCommands};
use ringfort_resp::error_reply;

const ONE: &str = ":1\r\n";
const OK: &str = "+OK\r\n";

/// A proxy's session in a cluster with default settings, and the commands that its host has got.
struct Client {
    session: Session,
    host: Fake,
    /// The tickets of the commands, in the order in which the host has got them.
    taken: Vec<Ticket>,
}

impl Client {
    fn new() -> Self {
        let mut client = Self { session: session(Mode::Proxy), host: proxy(), taken: Vec::new() };
        client.change_map(|map| {
            map.feature_level = level::NEWEST;
            map.settings.clear();
        });
        client
    }

    fn change_map(&mut self, change: impl FnOnce(&mut ClusterMap)) {
        let map = self.host.map.as_mut().unwrap();
        change(map);
        map.epoch += 1;
        self.session.connection.clients.all().follow(map);
    }

    fn set(&mut self, name: &str, value: &str) {
        self.change_map(|map| drop(map.settings.insert(name.to_owned(), value.to_owned())));
    }

    fn set_now(&self, now_us: u64) {
        self.session.connection.clients.set_now(now_us);
    }

    /// Lets the session see so many small replies that it decodes whole pipelines.
    fn warmed_up(mut self) -> Self {
        see_replies(&mut self.session, 400, ONE.as_bytes());
        self
    }

    /// Sends commands that are separated by `;`. Returns what the host gets.
    fn send(&mut self, commands: &str) -> String {
        self.session.push_input(format!("{commands};").replace(';', "\r\n").as_bytes());
        self.take()
    }

    /// Lists the commands that the host gets now.
    fn take(&mut self) -> String {
        let mut shown = Vec::new();
        while let Some(command) = self.session.next(&self.host) {
            self.taken.push(command.ticket);
            let mark = if command.is_distributed(&self.host) { "+" } else { "" };
            shown.push(format!("{}{mark}", show(&command)));
        }
        assert!(!self.session.wants_next(), "the host would ask for ever");
        shown.join("; ")
    }

    /// Answers the command that the host got as its `i`-th. Returns what the host gets next.
    fn answer_as(&mut self, i: usize, freshness: Freshness, reply: &str) -> String {
        deliver(&mut self.session, self.taken[i], freshness, reply.as_bytes());
        self.take()
    }

    fn answer(&mut self, i: usize, reply: &str) -> String {
        self.answer_as(i, Freshness::Quiet, reply)
    }

    fn answer_last(&mut self, reply: &str) -> String {
        self.answer(self.taken.len() - 1, reply)
    }

    /// Takes the output, and returns the first word of each line. `-ERR:TRYAGAIN` stands for a reworded `-TRYAGAIN`.
    fn output(&mut self) -> String {
        let output = String::from_utf8(take_output(&mut self.session)).unwrap();
        let output = output.replace(ringfort_resp::NOT_EXECUTED, "ERR:");
        output.lines().filter_map(|line| line.split(' ').next()).collect::<Vec<_>>().join(" ")
    }
}

/// A command's name and keys. The commands of a batch's EXEC stand in brackets.
fn show(command: &ClientCommand<'_>) -> String {
    if command.is_batch() {
        let (mut queued, mut shown) = (QueuedCommands::of(command), Vec::new());
        while let Some((command, _)) = queued.take() {
            shown.push(show(&command));
        }
        return format!("[{}]", shown.join(", "));
    }
    let keys = command.args.keys(command.spec).take(4).map(String::from_utf8_lossy);
    keys.fold(command.spec.name.to_owned(), |shown, key| format!("{shown} {key}"))
}

/// Answers a command as a proxy does.
fn deliver(session: &mut Session, ticket: Ticket, freshness: Freshness, reply: &[u8]) {
    if session.takes_reply(ticket, freshness, reply.strip_prefix(b"-")) {
        session.answer(ticket, reply);
    }
}

fn take_output(session: &mut Session) -> Vec<u8> {
    let mut output = Vec::new();
    while let piece @ [_, ..] = session.output() {
        output.extend_from_slice(piece);
        session.sent(piece.len());
    }
    output
}

/// The reply to a command that has missed its deadline.
fn failed(failure: Failure) -> String {
    String::from_utf8(error_reply(failure.text(1))).unwrap()
}

/// The reply to an EXEC of so many commands, each of which has replied 1.
fn ones(count: usize) -> String {
    format!("*{count}\r\n{}", ONE.repeat(count))
}

#[test]
fn a_step_starts_when_all_earlier_commands_are_answered() {
    let client = &mut Client::new();
    assert_eq!(client.send("GET a;GET b;SET c 1;PING;GET a;GET b"), "get a; get b");
    assert_eq!([client.answer(1, ONE), client.answer(0, ONE)], ["", "set c"]);
    assert_eq!(client.answer(2, OK), "get a; get b");
    assert_eq!([client.answer(3, ONE), client.answer(4, ONE)], ["", ""]);
    assert_eq!(client.output(), ":1 :1 +OK +PONG :1 :1");
}

#[test]
fn a_lone_command_is_not_copied_and_the_next_one_waits_for_it() {
    let client = &mut Client::new();
    assert_eq!(client.send("SET a 1"), "set a");
    assert_eq!(client.session.batch.held_bytes(), 0);
    assert!(client.session.wants_input(), "the next batch collects meanwhile");
    assert_eq!([client.send("GET b"), client.answer(0, OK)], ["", "get b"]);
}

#[test]
fn a_waiting_step_does_not_lift_the_limits_of_decoding() {
    let client = &mut Client::new().warmed_up();
    client.session.set_pipeline_max(5);
    assert_eq!(client.send(&["SET a 1"; 8].join(";")), format!("[{}]", ["set a"; 5].join(", ")));
    assert_eq!(client.answer_last(&ones(5)), "[set a, set a, set a]");
}

#[test]
fn commands_of_the_connection_and_of_the_hub_wait_for_the_batch() {
    for command in
        ["HELLO 3", "CLIENT ORDER KEY", "SPUBLISH c m", "BLPOP l 0", "MULTI;PUBLISH c m;EXEC", "QUIT"]
    {
        let client = &mut Client::new();
        assert_eq!(client.send(&format!("SET a 1;SET b 1;{command}")), "set a", "{command}");
        assert_eq!(client.answer_last(OK), "set b", "{command}");
        let session = &client.session;
        let has_started =
            session.has_hub_ops() || session.ending.is_closing() || session.protocol() != Protocol::Resp2;
        assert!(!has_started && session.connection.is_batched(), "{command}");
        assert_eq!(client.answer_last(OK), "", "{command}");
        assert!(client.session.input.is_all_decoded(), "{command} is not decoded");
    }
}

#[test]
fn an_open_batch_keeps_its_order_when_the_setting_changes() {
    let client = &mut Client::new();
    assert_eq!(client.send("GET a;GET b"), "get a; get b");
    client.set("pipeline-order", "key");
    assert!(!client.session.can_use_fast_path());
    assert_eq!([client.send("SET c 1"), client.answer(0, ONE), client.answer(1, ONE)], ["", "", "set c"]);
    client.answer_last(OK);
    assert_eq!(client.send("SET a 1;GET b"), "set a; get b");
    client.set("pipeline-order", "connection");
    assert_eq!([client.send("GET c"), client.answer(4, ONE), client.answer(3, OK)], ["", "", "get c"]);
}

#[test]
fn the_batch_of_a_client_that_has_left_is_executed() {
    let client = &mut Client::new();
    assert_eq!(client.send("GET a;SET b 1;SET c 1"), "get a");
    for (reply, next) in [(ONE, "set b"), (OK, "set c")] {
        assert!(client.session.outlives_connection());
        assert_eq!(client.answer_last(reply), next);
    }
    assert!(!client.session.outlives_connection());
}

#[test]
fn a_pause_lets_the_open_batch_end() {
    let client = &mut Client::new();
    assert_eq!(client.send("GET a;SET b 1"), "get a");
    let clients = client.session.connection.clients.clone();
    let mut other = Session::new(Mode::Proxy, clients.all().accept(9).unwrap(), &address(), clients);
    other.push_input(b"CLIENT PAUSE 1000 WRITE\r\n");
    assert!(other.next(&client.host).is_none());
    assert_eq!([client.send("SET c 1"), client.answer(0, ONE), client.answer(1, OK)], ["", "set b", ""]);
    assert!(client.session.is_paused());
}

#[test]
fn the_next_step_waits_for_a_client_that_does_not_read() {
    let client = &mut Client::new();
    assert_eq!(client.send("GET a;GETDEL b"), "get a");
    assert_eq!(client.answer_last(&format!("+{}\r\n", "x".repeat(OUTPUT_PAUSE_BYTES))), "");
    client.output();
    assert_eq!(client.take(), "getdel b");
}

#[test]
fn an_answered_batch_holds_no_memory() {
    let client = &mut Client::new();
    let value = "x".repeat(50_000);
    client.send(&format!("SET a {value};SET a {value};SET a {value}"));
    assert!(client.session.memory.counted() >= 3 * value.len());
    client.session.answer(client.taken[0], ones(3).as_bytes());
    client.output();
    assert_eq!(client.session.memory.counted(), 0);
}
