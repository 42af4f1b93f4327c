//! Which commands become events.

use super::*;
use crate::events::journal;

/// Sends `input` on a connection of this name, answers the host's commands with `answer` unless that is empty, and ends the
/// session. Returns its events; other tests share the journal.
fn events_of(name: &str, input: &str, answer: &str) -> String {
    let (mut session, mut host) = (session(Mode::Proxy), proxy());
    host.map.as_mut().unwrap().feature_level = level::NEWEST;
    host.map.as_mut().unwrap().settings.clear();
    session.push_input(format!("CLIENT SETNAME {name}\r\n{input}\r\n").as_bytes());
    while let Some(ticket) =
        session.next(&host).map(|command| command.ticket).or_else(|| Some(session.take_meta_request()?.0))
        && !answer.is_empty()
    {
        session.answer(ticket, format!("{answer}\r\n").as_bytes());
    }
    drop(session);
    let sender = format!(", by user default, from 127.0.0.1:5, client name {name}");
    let events = journal().newest(usize::MAX);
    events.iter().filter_map(|event| event.sentence().strip_suffix(&sender).map(str::to_owned)).collect()
}

#[test]
fn an_event_follows_the_outcome_and_has_no_secret() {
    let (multi, unknown) = ("MULTI\r\nFLUSHDB\r\nEXEC", "-ERR outcome unknown: no reply");
    let cases = [
        ("SELECT 3\r\nFLUSHDB", "+OK", "FLUSHDB of database 3"),
        ("FLUSHALL soon", "-ERR syntax error", ""),
        ("FLUSHALL", "-CLUSTERDOWN no leader", "FLUSHALL (outcome unknown)"),
        ("SWAPDB 0 1", "", "SWAPDB 0 1 (outcome unknown)"),
        (multi, "*1\r\n+OK", "FLUSHDB of database 0 in MULTI"),
        (multi, "*-1", ""),
        (multi, unknown, "FLUSHDB of database 0 in MULTI (outcome unknown)"),
        ("MULTI\r\nFLUSHDB\r\nDISCARD", "+OK", ""),
        ("CONFIG SET RequirePass hidden timeout 5", "+OK", "CONFIG SET: requirepass (redacted), timeout 5"),
        ("CONFIG SET timeout 5", "-TRYAGAIN too many", ""),
        ("ACL SETUSER app on >hidden", "+OK", "ACL SETUSER: app"),
        ("ACL DELUSER app", unknown, "ACL DELUSER (outcome unknown): app"),
        ("FUNCTION DELETE \"a\\x1b[2J\"", "+OK", "FUNCTION DELETE: a\\u{1b}[2J"),
        (
            "MULTI\r\nINCR a\r\nEXEC",
            "-ERR hidden. Nothing was changed; the limit is hidden.",
            "a transaction has met the limit of a fixed size, and was undone",
        ),
    ];
    for (n, (input, answer, expected)) in cases.into_iter().enumerate() {
        assert_eq!(events_of(&format!("audited-{n}"), input, answer), expected, "{input}: {answer}");
    }
}

#[test]
fn a_flush_has_the_time_that_it_carries_however_late_it_is_executed() {
    let mut host = proxy();
    host.map.as_mut().unwrap().feature_level = level::NEWEST;
    host.map.as_mut().unwrap().settings.clear();
    host.map.as_mut().unwrap().settings.insert("atomic-multikey".to_owned(), "no".to_owned());
    for (sent_ms, first, later, answer) in
        [(771_000, "MULTI\r\nFLUSHALL", "EXEC\r\n", "*1\r\n+OK\r\n"), (772_000, "FLUSHALL", "", "+OK\r\n")]
    {
        let mut session = session(Mode::Proxy);
        session.connection.clients.set_now(sent_ms * 1000);
        session.push_input(format!("{first}\r\n").as_bytes());
        if session.next(&host).is_some() {
            session.return_command();
        }
        session.connection.clients.set_now((sent_ms + 5) * 1000);
        session.push_input(later.as_bytes());
        let ticket = session.next(&host).unwrap().ticket;
        session.answer(ticket, answer.as_bytes());
        let events = journal().newest(usize::MAX);
        assert_eq!(events.iter().filter(|event| event.time_ms == sent_ms).count(), 1, "{first}");
    }
}
