//! What keeps a client library from resending a pipeline that has written.

use super::*;
use crate::link::DEADLINE_US;

const LOADING: &str = "-LOADING Ringfort is loading\r\n";

/// The client of a cluster port.
fn on_cluster_port() -> Client {
    Client { session: session(Mode::Node), host: node(), taken: Vec::new() }
}

/// Sends commands as a library does, in arrays.
fn send_encoded(client: &mut Client, commands: &str) {
    for command in commands.split(';') {
        let words: Vec<_> = command.split(' ').collect();
        client.session.push_input(format!("*{}\r\n", words.len()).as_bytes());
        for word in words {
            client.session.push_input(format!("${}\r\n{word}\r\n", word.len()).as_bytes());
        }
    }
}

/// Answers each command as soon as the host has it: those on the key `dead` with `error`, and all others with 1.
fn serve(client: &mut Client, error: &str) -> String {
    while let Some((ticket, shown)) =
        client.session.next(&client.host).map(|command| (command.ticket, show(&command)))
    {
        let reply = if shown.contains("dead") { error } else { ONE };
        deliver(&mut client.session, ticket, Freshness::Quiet, reply.as_bytes());
    }
    client.output()
}

#[test]
fn an_error_invites_a_resend_only_if_its_pipeline_writes_nothing() {
    for code in ["CLUSTERDOWN", "TRYAGAIN", "LOADING"] {
        for (commands, expected) in [
            ("GET dead", "-?"),
            ("INCR dead", "-?"),
            ("GET dead;GET a", "-? :1"),
            ("GET a;GET dead", ":1 -?"),
            ("GET dead;INCR a", "-ERR:? :1"),
            ("INCR a;GET dead", ":1 -ERR:?"),
            ("INCR a;INCR dead", ":1 -ERR:?"),
            ("GET dead;MULTI;INCR a", "-ERR:? +OK +QUEUED"),
            ("GET dead;PUBLISH c m", "-ERR:?"),
        ] {
            for client in [&mut Client::new(), &mut on_cluster_port()] {
                send_encoded(client, commands);
                let output = serve(client, &format!("-{code} the command was not executed\r\n"));
                assert_eq!(output, expected.replace('?', code), "{commands} on {:?}", client.session.mode);
            }
        }
    }
}

#[test]
fn the_writes_of_an_earlier_pipeline_do_not_count() {
    let client = &mut Client::new();
    for (commands, expected) in [("INCR a", ":1"), ("INCR dead;INCR a", "-LOADING -TRYAGAIN")] {
        send_encoded(client, commands);
        assert_eq!(serve(client, LOADING), expected);
    }
}

#[test]
fn a_pipeline_that_arrives_in_pieces_is_one() {
    let client = &mut on_cluster_port();
    client.session.push_input(format!("INCR a\r\nGET {}\r\n", "k".repeat(6000)).as_bytes());
    assert_eq!(serve(client, LOADING), ":1 :1");
    send_encoded(client, "GET dead");
    assert_eq!(serve(client, LOADING), "-ERR:LOADING");
    client.session.push_input(format!("SET dead {}\r\n", "v".repeat(6000)).as_bytes());
    assert_eq!(serve(client, LOADING), "-LOADING");
}

#[test]
fn the_error_of_a_script_stays_as_it_is() {
    let client = &mut Client::new();
    send_encoded(client, "INCR a;EVAL s 1 dead");
    assert_eq!(serve(client, "-TRYAGAIN says the script\r\n"), ":1 -TRYAGAIN");
}

#[test]
fn a_pipeline_that_has_written_waits_for_one_deadline_however_deep_it_is() {
    for order in ["CONNECTION", "KEY"] {
        for (mut client, head) in
            [(Client::new(), "INCR a"), (Client::new(), "INCR a;GET b"), (on_cluster_port(), "INCR a")]
        {
            client.send(&format!("CLIENT ORDER {order}"));
            client.output();
            client.session.set_pipeline_max(2);
            client.send(&format!("{head};{}", ["GET b;INCR b"; 50].join(";")));
            client.answer(0, ONE);
            client.set_now(DEADLINE_US);
            let started = client.taken.len();
            (1..started)
                .for_each(|i| assert_eq!(client.answer(i, &failed(Failure::NotExecuted)), "", "{head}"));
            let output = client.output();
            assert_eq!(output.matches("-ERR:").count(), 100 + head.matches(';').count(), "{output}");
            assert_eq!(client.send("INCR b"), "incr b");
        }
    }
}

#[test]
fn only_reads_go_on_behind_a_read_that_has_waited_long() {
    let client = &mut Client::new();
    assert_eq!(client.send("GET a;INCR b;GET c"), "get a");
    client.set_now(DEADLINE_US);
    assert_eq!([client.answer_last(&failed(Failure::NotExecuted)), client.answer_last(ONE)], ["get c", ""]);
    assert_eq!(client.output(), "-CLUSTERDOWN -TRYAGAIN :1");
}

#[test]
fn joined_writes_that_have_waited_long_are_not_sent_again() {
    let client = &mut Client::new();
    assert_eq!(client.send(&["INCR a;GET a"; 12].join(";")).matches('[').count(), 1);
    client.set_now(DEADLINE_US);
    assert_eq!(client.answer_last(&failed(Failure::NotExecuted)), "");
    assert_eq!(client.session.unanswered(), 0);
}

#[test]
fn a_cluster_port_gives_up_on_a_write_before_its_client_does_unless_the_node_works() {
    let client = &mut on_cluster_port();
    client.send("INCR a;GET b");
    client.set_now(DEADLINE_US);
    assert!(!client.session.is_overdue(0));
    client.set_now(4_000_000);
    assert!(client.session.is_overdue(0) && !client.session.is_overdue(3_900_000));
    client.session.fail_overdue();
    client.answer(0, ONE);
    assert_eq!(client.output(), "-ERR -ERR:CLUSTERDOWN");
}

#[test]
fn a_subscription_that_a_starting_process_cannot_take_ends_its_connection() {
    for command in ["SUBSCRIBE", "PSUBSCRIBE", "SSUBSCRIBE"] {
        let host = Fake { map: None, ..proxy() };
        let input = format!("{command} c\r\nPING\r\n");
        assert_eq!(talk(Mode::Proxy, &host, input.as_bytes(), usize::MAX), (String::new(), true));
    }
}

#[test]
fn a_port_that_is_cut_off_answers_a_write_before_it_closes_the_connection() {
    for (command, is_over) in [("GET a", true), ("INCR a", false)] {
        let client = &mut Client::new();
        client.send(command);
        crate::clients::SentinelRole::CutOff.assign(client.session.connection.clients.all());
        client.session.process_signals();
        assert_eq!(client.session.is_over(), is_over);
        client.answer_last(&failed(Failure::Unknown));
        assert_eq!(client.output(), if is_over { "" } else { "-ERR" });
        assert!(client.session.is_over());
    }
}

#[test]
fn a_cluster_port_lets_redis_py_repeat_only_the_one_command() {
    for code in ["CLUSTERDOWN", "TRYAGAIN", "LOADING"] {
        for (mut client, expected) in [(on_cluster_port(), "TRYAGAIN"), (Client::new(), code)] {
            send_encoded(&mut client, "CLIENT SETINFO LIB-NAME redis-py(django-redis_v7)");
            assert_eq!(serve(&mut client, ONE), "+OK");
            send_encoded(&mut client, "INCR dead");
            assert_eq!(serve(&mut client, &format!("-{code} not now\r\n")), format!("-{expected}"));
        }
    }
}
