//! What a session hands on of a pipeline of scripts in one slot, each of which may roam.

use super::*;
use ringfort_wire::script::ROAMS;

struct Pipeline {
    session: Session,
    host: Upstream,
    unanswered: VecDeque<Ticket>,
}

impl Pipeline {
    /// Three scripts and a GET, after the scripts have left as one EXEC.
    fn new() -> Self {
        let clients = Clients::new(1, Default::default());
        let mut session =
            Session::new(Mode::Proxy, clients.accept(1).unwrap(), &Address::default(), clients.worker(0));
        let scripts = "EVAL \"return redis.call('incr', ARGV[1])\" 1 a b\r\n".repeat(3);
        session.push_input(format!("{scripts}GET b\r\n").as_bytes());
        let mut pipeline = Self { session, host: Bench::new().host, unanswered: VecDeque::new() };
        assert_eq!(pipeline.handed_on(), "exec");
        pipeline
    }

    /// The names of the next commands, in capitals for distributed transactions.
    fn handed_on(&mut self) -> String {
        let mut names = Vec::new();
        while let Some(command) = self.session.next(&self.host) {
            self.unanswered.push_back(command.ticket);
            let name = command.spec.name;
            names.push(if command.is_distributed(&self.host) { name.to_uppercase() } else { name.into() });
        }
        names.join(" ")
    }

    fn answer(&mut self, reply: &[u8]) -> String {
        self.session.answer(self.unanswered.pop_front().unwrap(), reply);
        self.handed_on()
    }
}

#[test]
fn each_script_gets_its_own_reply() {
    let mut pipeline = Pipeline::new();
    assert_eq!(pipeline.answer(b"*3\r\n+OK\r\n-ERR own\r\n*1\r\n:3\r\n"), "get");
    assert_eq!(pipeline.session.output(), b"+OK\r\n-ERR own\r\n*1\r\n:3\r\n");
}

#[test]
fn if_one_roams_all_become_transactions_at_once() {
    let mut pipeline = Pipeline::new();
    let replies = [ROAMS, b":1\r\n", b":2\r\n", b":3\r\n"];
    assert_eq!(replies.map(|reply| pipeline.answer(reply)), ["EVAL EVAL EVAL", "", "", "get"]);
}

#[test]
fn after_a_limit_they_run_one_by_one() {
    let mut pipeline = Pipeline::new();
    let replies = [b"-EXECABORT limit\r\n", &b"-ERR limit\r\n"[..], ROAMS, b":2\r\n", b":3\r\n"];
    assert_eq!(replies.map(|reply| pipeline.answer(reply)), ["eval", "eval", "EVAL", "eval", "get"]);
    assert_eq!(pipeline.session.output(), b"-ERR limit\r\n:2\r\n:3\r\n");
}

#[test]
fn none_runs_again_if_the_outcome_is_unknown() {
    let (mut pipeline, unknown) = (Pipeline::new(), error_reply(Failure::Unknown.text(1)));
    assert_eq!(pipeline.answer(&unknown), "get");
    assert_eq!(pipeline.session.output(), unknown.repeat(3));
}
