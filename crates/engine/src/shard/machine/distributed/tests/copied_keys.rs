//! `Export` and `WithCopiedKeys` in a `Try`, and `Put` in a `Try` and in its `Run`.

use super::*;
use ringfort_resp::reply::{self, Value};
use ringfort_wire::transaction::put_command;

impl Partition {
    /// Tries encoded commands under the hold of attempt 1. Returns the answer, and the writes for the `Run`.
    fn try_encoded(&mut self, bodies: &[Vec<u8>]) -> (Vec<u8>, Vec<u8>) {
        let mut commands = Vec::new();
        bodies.iter().for_each(|body| put_command(&mut commands, |out| out.extend(body)));
        let answer = self.try_exec(1, 1, &encode(Command::Exec, &[&[][..], &commands]));
        let writes = writes_of(&answer, &commands);
        (answer, writes)
    }

    /// Tries one encoded command that changes nothing, and returns its reply.
    fn try_read(&mut self, body: Vec<u8>) -> Value {
        let (answer, writes) = self.try_encoded(&[body]);
        let Some(StepAnswer::Tried { reply, .. }) = StepAnswer::decode(&answer) else {
            panic!("{}", shown(&answer))
        };
        assert!(writes.is_empty());
        reply::parse(reply).unwrap().unwrap().0.elements().unwrap()[0].clone()
    }
}

#[test]
fn a_long_rename_with_a_copied_key_runs_in_slices_on_every_replica() {
    let mut p = Partition::in_slices(20);
    p.write(&(0..3000).fold("SADD f".to_owned(), |text, n| format!("{text} {n}")));
    p.send(&hold(1, "f b"));
    p.leader.record_changes(u16::MAX);
    let pauses = p.pauses;
    let record = p.try_read(encode(Command::Export, &["f"]));
    let args = [&command("RENAME f b")[..], &[0], b"f", record.as_bytes().unwrap()];
    let answer = p.try_read(encode(Command::WithCopiedKeys, &args));
    let (reply, changes) = answer.elements().unwrap().split_first().unwrap();
    assert_eq!(reply.as_bytes(), Some(&b"+OK\r\n"[..]));
    let put = |[_, key, change]: &[Value; 3]| {
        encode(Command::Put, &[key, change].map(|arg| arg.as_bytes().unwrap()))
    };
    let (answer, writes) = p.try_encoded(&changes.as_chunks().0.iter().map(put).collect::<Vec<_>>());
    assert_eq!((shown(&answer).as_str(), p.pauses - pauses), ("*2|+OK|+OK", 3));
    assert!(p.leader.take_changes().is_empty());
    p.send(&run(1, &writes));
    assert!(p.pauses > pauses + 3, "the Run has not paused");
    assert_eq!([p.peek("SCARD b"), p.peek("EXISTS f")], [":3000", ":0"]);
    assert!(
        p.leader.take_changes().iter().map(|change| change.event.name()).eq(["rename_from", "rename_to"])
    );
}

#[test]
fn a_limit_aborts_a_command_with_copied_keys_as_it_aborts_the_command_itself() {
    let mut p = Partition::new();
    p.send(&hold(1, "b"));
    let long = command(&format!("RENAME b {{b}}{}", "k".repeat(ringfort_store::KEY_BYTES_MAX)));
    let (answer, _) = p.try_encoded(&[encode(Command::WithCopiedKeys, &[&long])]);
    assert!(answer.starts_with(b"-EXECABORT"));
    assert_eq!(answer, p.try_encoded(&[long]).0);
    assert!(p.try_read(encode(Command::WithCopiedKeys, &["x"])).as_error().is_some());
}
