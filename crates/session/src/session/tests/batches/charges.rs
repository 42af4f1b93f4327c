//! The time that the commands of a pipeline are charged.

use super::*;
use ringfort_resp::cost::{Cost, Label};

impl Client {
    /// Reports at `now_us` that a command has done so many steps.
    fn report(&self, now_us: u64, command: Command, args: &str, steps: usize) {
        self.set_now(now_us);
        let label = Label::of(command, &mut args.split(' ').map(str::as_bytes));
        self.session.connection.clients.add_cost(Cost::of_start(label, steps));
    }

    /// The commands in the slow log, oldest first, each with its ms.
    fn slow_log(&self) -> String {
        let entries = self.session.connection.clients.all().slow_log().lock().newest(usize::MAX);
        let show = |entry: &crate::clients::SlowEntry| {
            format!("{} {}", entry.args.join(&b' ').escape_ascii(), (entry.us + 500) / 1000)
        };
        entries.iter().rev().map(show).collect::<Vec<_>>().join("; ")
    }

    /// The time that all commands together were charged, µs.
    fn charged_us(&self) -> u64 {
        let mut counts = crate::stats::Snapshot::default();
        counts.add(self.session.connection.clients.stats());
        counts.commands.values().map(|command| command.charged_us).sum()
    }
}

#[test]
fn the_time_of_a_batch_goes_to_the_commands_that_did_the_work() {
    for (commands, replies) in [
        ("LREM a 0 x;LREM b 0 x;SET c 1;LREM d 0 x;SET e 1", ones(5)),
        ("LREM a 0 x;MULTI;LREM b 0 x;SET c 1;EXEC;LREM d 0 x;SET e 1", ones(5)),
        ("MULTI;LREM a 0 x;LREM b 0 x;SET c 1;LREM d 0 x;SET e 1;EXEC", ones(5)),
    ] {
        let client = &mut Client::new().warmed_up();
        client.send(commands);
        client.report(50_000, Command::LRem, "b 0 x", 100_000);
        client.report(60_000, Command::LRem, "of-another-client 0 x", 900_000);
        client.report(100_000, Command::LRem, "d 0 x", 300_000);
        client.answer_last(&replies);
        assert_eq!(client.slow_log().to_lowercase(), "lrem b 0 x 25; lrem d 0 x 75", "{commands}");
        assert_eq!(client.charged_us(), 100_000, "{commands}");
    }
}

#[test]
fn a_long_read_keeps_its_time_when_others_are_answered_before_it() {
    let client = &mut Client::new().warmed_up();
    assert_eq!(client.send("GET a;SMEMBERS b;GET c"), "get a; smembers b; get c");
    client.report(30_000, Command::SMembers, "b", 100_000);
    client.answer_last(ONE);
    client.answer(0, ONE);
    client.set_now(40_000);
    client.answer(1, ONE);
    assert_eq!((client.slow_log().as_str(), client.charged_us()), ("SMEMBERS b 40", 40_000));
}

#[test]
fn a_split_command_is_known_by_its_name_and_its_number_of_keys() {
    let client = &mut Client::new().warmed_up();
    client.send(&format!("SET a 1;DEL b;DEL{};DEL d", " k".repeat(999)));
    client.report(100_000, Command::Del, "only some keys", 100_000);
    client.answer_last(&ones(4));
    assert!(client.slow_log().starts_with("DEL k k ") && client.slow_log().ends_with(") 100"));
}

#[test]
fn a_delay_without_a_cause_is_logged_once_and_a_short_one_is_shared() {
    for (took_us, logged) in [(200_000, "SET a 1 200"), (4000, ""), (400, "")] {
        let client = &mut Client::new().warmed_up();
        client.send("SET a 1;SET b 1;SET c 1;INCR d");
        client.set_now(took_us);
        client.answer_last(&ones(4));
        assert_eq!((client.slow_log().as_str(), client.charged_us()), (logged, took_us));
        client.send("INFO commandstats");
        let info = String::from_utf8(take_output(&mut client.session)).unwrap();
        let usec = if logged.is_empty() { took_us / 4 } else { 10 };
        assert!(info.contains(&format!("cmdstat_incr:calls=1,usec={usec},")), "{info}");
    }
}
