//! What a script over the keys `b` and `c` learns from INFO, PUBSUB and PUBLISH.

use super::*;
use ringfort_resp::Command;
use ringfort_wire::NEXT_SEQUENCE_NUMBERS;
use ringfort_wire::distributed::{StepAnswer, step_of};
use ringfort_wire::hub::{RECEIVERS, Topic};

impl Bench {
    /// Starts a script, and grants its holds.
    fn with_script(script: &str) -> (Self, ClientId) {
        let (mut bench, client) = Self::with_lanes("PING");
        bench.send(client, &format!("EVAL \"{script}\" 2 b c"));
        bench.answer_steps(Command::Hold, StepAnswer::Granted(1));
        (bench, client)
    }

    /// Takes the one `Count` that node 1 has, and returns its number, part and topic.
    fn count(&mut self) -> (u64, u32, Topic) {
        let count = |body: &Vec<u8>| match HubRequest::decode(body).unwrap() {
            HubRequest::Count { question, part, topic, name: b"c" } => Some((question, part, topic)),
            _ => None,
        };
        let counts: Vec<_> = self.take(1, FrameKind::HubRequest).iter().filter_map(count).collect();
        <[_; 1]>::try_from(counts).unwrap()[0]
    }

    fn has_commit(&self) -> bool {
        let is_commit = |body: &[u8]| {
            Request::decode(body).is_ok_and(|request| step_of(request.command) == Some(Command::Commit))
        };
        self.unread[1].iter().any(|(kind, body)| *kind == FrameKind::Request && is_commit(body))
    }

    /// Lets a script commit that has ended, and returns what its client gets.
    fn finish(&mut self, client: ClientId) -> String {
        self.answer_steps(Command::Commit, StepAnswer::Committed);
        self.answer_steps(Command::Run, StepAnswer::Done);
        self.read(client)
    }
}

#[test]
fn receivers_are_counted_before_anything_is_published_even_if_the_client_is_gone() {
    for (name, expected) in [("publish", Topic::Channel), ("spublish", Topic::Shard)] {
        let (mut bench, client) = Bench::with_script(&format!("return redis.call('{name}','c','m')"));
        bench.proxy.client_close(client);
        let (question, part, topic) = bench.count();
        assert_eq!((part, topic, bench.has_commit()), (RECEIVERS, expected, false));
        bench.send_events(1, &[HubEvent::Answer { question, part: 0, count: 3, names: b"" }]);
        bench.answer_requests(Command::NextSequenceNumbers, &[NEXT_SEQUENCE_NUMBERS]);
        assert!(bench.serve(1).is_empty());
        bench.finish(client);
        assert_eq!(bench.serve(1), ["1 m"]);
    }
}

#[test]
fn a_question_that_no_leader_answers_fails_at_the_deadline() {
    let (mut bench, _) = Bench::with_lanes("PING");
    let mut body = Vec::new();
    let args = [&b"numsub"[..], b"c"];
    ringfort_wire::request::CommandBody::encode(
        &mut body,
        Command::PubSub as u16,
        Default::default(),
        args.iter(),
    );
    assert!(bench.proxy.hub.ask(7, &body, &bench.proxy.upstream, 0).is_none());
    bench.turn();
    bench.count();
    let (hub, mut clients) = bench.proxy.hub();
    hub.turn(2 * SECOND_US, &mut clients);
    let [(id, reply)] = <[_; 1]>::try_from(hub.take_replies()).unwrap();
    assert!(id == 7 && reply.starts_with(b"-CLUSTERDOWN "), "{}", reply.escape_ascii());
}

#[test]
fn pubsub_is_checked_as_for_a_client() {
    for (args, expected) in
        [("'channels','a','b'", "-ERR unknown subcommand or wrong"), ("'help'", "+PUBSUB")]
    {
        let (mut bench, client) = Bench::with_script(&format!("return redis.pcall('pubsub',{args})"));
        let reply = bench.finish(client);
        assert!(reply.starts_with(expected), "{reply}");
    }
}

#[test]
fn a_script_that_asks_in_a_loop_gets_one_answer_in_each_turn() {
    let (mut bench, client) = Bench::with_script("for i=1,5 do redis.call('info','server') end return 9");
    for _ in 1..5 {
        assert!(bench.proxy.has_work() && !bench.has_commit());
        bench.turn();
    }
    assert_eq!(bench.finish(client), ":9");
}
