//! MONITOR shows the commands of scripts.

use super::*;
use ringfort_wire::monitored::ListBuilder;
use ringfort_wire::request::CommandBody;
use ringfort_wire::transaction::Commands;

/// A script's reply, followed by a list that has room for GET and not for the command after it.
fn with_list(reply: &str) -> Vec<u8> {
    let (mut list, mut bytes) = (ListBuilder::new(20), reply.as_bytes().to_vec());
    list.push(2, &[b"get", b"k"]);
    list.push(2, &[b"del", b"k"]);
    list.append_to(&mut bytes);
    bytes
}

const LISTED: &str = "[2 lua] get k;[2 lua] ... (1 more commands);";

/// Starts a monitor, and sends `lines` on the other session. Returns whether the first command for the host, or any
/// command in it, is marked as monitored.
fn start(pair: &mut Pair, lines: &str) -> (Ticket, bool) {
    pair.say(0, "MONITOR");
    pair.sessions[1].push_input(format!("{lines};").replace(';', "\r\n").as_bytes());
    let (command, mut body) = (pair.sessions[1].next(&pair.host).unwrap(), Vec::new());
    command.encode(&mut body);
    let is_marked = |body: &[u8]| CommandBody::decode(body).unwrap().is_monitored();
    let is_exec = command.spec.command == Command::Exec;
    let found = (command.ticket, is_marked(&body) || is_exec && Commands(command.args.get(2)).any(is_marked));
    assert!(pair.sessions[1].next(&pair.host).is_none(), "later commands wait");
    found
}

/// The monitor's new lines, without time, quotes and the client's address.
fn seen(pair: &mut Pair) -> String {
    let output = pair.go_on(0).replace('"', "").replace("[0 127.0.0.1:5] ", "");
    output.lines().map(|line| line.split_once(' ').unwrap().1.to_owned() + ";").collect()
}

#[test]
fn the_commands_of_a_script_follow_its_own_line() {
    let mut pair = Pair::new();
    let (ticket, is_marked) = start(&mut pair, "RINGFORT MAP;EVAL x 1 k;GET a");
    assert!(is_marked);
    pair.sessions[1].answer(ticket, &with_list(":1\r\n"));
    assert_eq!(pair.go_on(1), "$2\r\n{}\r\n:1\r\n+get\r\n");
    assert_eq!(seen(&mut pair), format!("EVAL x 1 k;{LISTED}GET a;"));
}

#[test]
fn each_script_of_a_transaction_is_followed_by_its_commands() {
    let lines = "MULTI;EVAL x 1 k;PING;INCR k;EVAL y 1 k;EXEC;GET a";
    let executed = [with_list("*3\r\n:1\r\n"), with_list(":2\r\n-no\r\n")].concat();
    for (answer, reply, shown) in [
        (
            &executed[..],
            "*4\r\n:1\r\n+PONG\r\n:2\r\n-no\r\n",
            format!("EVAL x 1 k;{LISTED}PING;INCR k;EVAL y 1 k;{LISTED}"),
        ),
        (b"*-1\r\n", "*-1\r\n", String::new()),
    ] {
        let mut pair = Pair::new();
        let (ticket, is_marked) = start(&mut pair, lines);
        assert!(is_marked);
        pair.sessions[1].answer(ticket, answer);
        assert_eq!(pair.go_on(1), format!("+OK\r\n{}{reply}+get\r\n", "+QUEUED\r\n".repeat(4)));
        assert_eq!(seen(&mut pair), format!("MULTI;{shown}EXEC;GET a;"));
    }
}

#[test]
fn a_script_is_shown_even_if_its_session_ends_before_the_reply() {
    let mut pair = Pair::new();
    assert!(start(&mut pair, "EVAL x 1 k").1);
    pair.sessions[1] = session(Mode::Proxy);
    assert_eq!(seen(&mut pair), "EVAL x 1 k;");
}

#[test]
fn the_login_of_our_tools_is_shown_only_if_it_fails() {
    let mut pair = Pair::new().with_password("right");
    pair.say(0, "AUTH right\r\nMONITOR");
    assert!(pair.say(1, &crate::tool_login("default", "wrong").join(" ")).starts_with("-WRONGPASS"));
    let line = seen(&mut pair);
    assert!(line.starts_with("HELLO 2 AUTH (redacted)") && !line.contains("wrong"), "{line}");
    assert!(pair.say(1, &crate::tool_login("default", "right").join(" ")).starts_with("*14\r\n"));
    assert_eq!(seen(&mut pair), "");
    pair.say(1, "HELLO 2 AUTH default right SETNAME other\r\nAUTH right");
    assert_eq!(seen(&mut pair).matches(';').count(), 2);
}
