//! Writes that are tried as reads. Such a read shows as `exists`.

use super::*;

const NIL: &str = "$-1\r\n";

fn needs_log() -> &'static str {
    str::from_utf8(ringfort_wire::request::NEEDS_LOG).unwrap()
}

/// A client whose last writes have changed nothing.
fn polling() -> Client {
    let mut client = Client::new().warmed_up();
    for _ in 0..2 {
        assert_eq!(client.send("LPOP a"), "lpop a");
        client.answer_last(NIL);
    }
    client.output();
    client
}

#[test]
fn a_write_goes_as_a_read_until_it_needs_the_log() {
    let client = &mut polling();
    assert_eq!(
        [client.send("SET a 1 NX"), client.answer_last(NIL), client.output()],
        ["exists a", "", "$-1"]
    );
    assert_eq!([client.send("SET a 1"), client.answer_last(OK), client.output()], ["set a", "", "+OK"]);
    assert_eq!(
        [client.send("LPOP a"), client.answer_last(needs_log()), client.output()],
        ["exists a", "lpop a", ""]
    );
    assert_eq!([client.answer_last(ONE), client.output(), client.send("LPOP a")], ["", ":1", "lpop a"]);
}

#[test]
fn a_read_of_a_group_is_tried_under_the_name_of_its_stream() {
    let (client, read) = (&mut polling(), "XREADGROUP GROUP g c STREAMS a >");
    assert_eq!([client.send(read), client.answer_last("*-1\r\n"), client.output()], ["exists a", "", "*-1"]);
    assert_eq!(client.send(read), "exists a");
    assert!(client.answer_last(needs_log()).starts_with("xreadgroup"));
}

#[test]
fn reads_behind_a_write_that_needs_the_log_are_sent_again() {
    let client = &mut polling();
    assert_eq!(client.send("DEL a;GET b"), "exists a; get b");
    assert_eq!([client.answer(3, "+old\r\n"), client.answer(2, needs_log())], ["", "del a"]);
    assert_eq!(
        [client.answer_last(ONE), client.answer_last("+new\r\n"), client.output()],
        ["get b", "", ":1 +new"]
    );
}

#[test]
fn a_failed_try_stops_the_writes_behind_it() {
    let client = &mut polling();
    assert_eq!(client.send("DEL a;DEL b;SET c 1"), "exists a; exists b");
    assert_eq!([client.answer(2, &failed(Failure::NotExecuted)), client.answer(3, needs_log())], ["", ""]);
    assert_eq!(client.output(), "-CLUSTERDOWN -TRYAGAIN -TRYAGAIN");
}
