//! Connections that an outdated map has admitted.

use super::*;
use crate::clients::{Drain, LeaseState};
use crate::session::lease::NO_LEASE;
use std::sync::Arc;

const NOAUTH: &str = "-NOAUTH Authentication required.\r\n";

/// One process, and the cluster's map, which reaches the process only when the test says so.
struct Process {
    clients: Arc<Clients>,
    host: Fake,
    current: ClusterMap,
    now_ms: u64,
}

impl Process {
    fn new(password: &str) -> Self {
        let current = testing::map(3, 16);
        let mut process =
            Self { clients: Clients::new(1, Default::default()), host: proxy(), current, now_ms: 1_000_000 };
        process.set("requirepass", password);
        process.catch_up();
        process
    }

    /// Simulates a whole CONFIG SET on another process, from its start to its reply.
    fn set(&mut self, name: &str, value: &str) {
        self.current.settings.insert(name.to_owned(), value.to_owned());
        self.current.epoch += 1;
        self.current.record_access_change(self.now_ms);
        self.now_ms += 500;
        self.clients.worker(0).set_now(self.now_ms * 1000);
    }

    fn catch_up(&mut self) {
        self.clients.follow(&self.current);
        self.host.map = Some(self.current.clone());
    }

    /// Publishes a lease that lasts `ms`, and lets the sessions take their signals.
    fn lease(&self, ms: u64, is_lost: bool, sessions: &mut [&mut Session]) {
        let state = LeaseState { until_us: (self.now_ms + ms) * 1000, is_lost, wait_us: 0 };
        self.clients.publish_lease(self.host.map.as_ref().unwrap(), state, self.now_ms * 1000);
        self.clients.worker(0).take_signalled();
        for session in sessions {
            session.process_signals();
            session.finish_wait();
        }
    }

    /// Deletes and creates the user `app`.
    fn set_app(&mut self, rules: Option<&str>) {
        let request = match rules {
            Some(rules) => ringfort_wire::acl::Request::set(b"app", rules.split(' ').map(str::as_bytes)),
            None => ringfort_wire::acl::Request::delete([&b"app"[..]].into_iter()),
        };
        let change = request.unwrap().to_change(&self.current).unwrap();
        self.current.change_users(&change, self.now_ms).unwrap();
        self.catch_up();
    }

    fn connect_from(&self, peer: &str) -> Session {
        let address = Address { peer: peer.to_owned(), ..address() };
        Session::new(Mode::Proxy, self.clients.accept(99).unwrap(), &address, self.clients.worker(0))
    }

    /// A connection that has sent `first` without an error.
    fn connect(&self, first: &str) -> Session {
        let mut session = self.connect_from("127.0.0.1:5");
        let reply = self.call(&mut session, first);
        assert!(!reply.starts_with('-'), "{first}: {reply}");
        session
    }

    /// Sends a command and returns the output so far. A command for a partition is answered with `+executed`.
    fn call(&self, session: &mut Session, command: &str) -> String {
        session.push_input(format!("{command}\r\n").as_bytes());
        while let Some(ticket) = session.next(&self.host).map(|command| command.ticket) {
            session.answer(ticket, b"+executed\r\n");
        }
        let output = String::from_utf8(session.output().to_vec()).unwrap();
        session.sent(output.len());
        output
    }

    fn writes(&self, session: &mut Session) -> bool {
        match self.call(session, "SET k v").as_str() {
            "+executed\r\n" => true,
            NOAUTH => false,
            other => panic!("{other}"),
        }
    }
}

#[test]
fn the_refused_polls_of_tools_are_not_among_the_errors() {
    let mut process = Process::new("secret");
    let mut session = process.connect_from("127.0.0.1:5");
    for command in ["RINGFORT MAP", "RINGFORT NODE", "DBSIZE"] {
        assert!(process.call(&mut session, command).starts_with("-NOAUTH"));
    }
    process.host.map = None;
    assert!(
        process.call(&mut session, &crate::tool_login("default", "secret").join(" ")).starts_with("-LOADING")
    );
    let mut errors = OrderedMap::new();
    process.clients.worker(0).stats().add_errors_to(&mut errors);
    assert_eq!(errors, [("NOAUTH".to_owned(), 1)].into());
}

#[test]
fn a_connection_that_never_authenticated_is_served_only_without_a_password() {
    let mut process = Process::new("a");
    let mut unauthenticated = process.connect_from("127.0.0.1:5");
    assert!(!process.writes(&mut unauthenticated));
    process.set("requirepass", "");
    process.catch_up();
    assert!(process.writes(&mut unauthenticated));
    process.set("requirepass", "b");
    process.catch_up();
    assert!(!process.writes(&mut unauthenticated));
}

#[test]
fn protected_mode_revokes_only_other_machines() {
    let mut process = Process::new("");
    process.lease(0, true, &mut []);
    let [mut near, mut far] = ["127.0.0.1:5", "192.0.2.1:5"].map(|peer| process.connect_from(peer));
    for session in [&mut near, &mut far] {
        assert!(!process.call(session, &crate::tool_login("default", "x").join(" ")).starts_with('-'));
    }
    process.set("protected-mode", "yes");
    process.catch_up();
    process.lease(1, false, &mut []);
    assert!(process.writes(&mut near));
    assert!(process.call(&mut far, "SET k v").starts_with("-DENIED "));
}

#[test]
fn a_worker_whose_map_is_behind_its_process_admits_nobody_by_it() {
    for (old, login, refusal) in [("", "PING", "-NOAUTH "), ("old", "AUTH old", "-WRONGPASS ")] {
        let mut process = Process::new(old);
        process.set("requirepass", "new");
        process.clients.follow(&process.current);
        assert!(process.call(&mut process.connect_from("127.0.0.1:5"), login).starts_with(refusal));
    }
}

#[test]
fn a_process_that_doubts_its_map_admits_nobody() {
    let mut process = Process::new("");
    process.clients.suspend_admissions(true);
    let mut session = process.connect("PING\r\nHELLO 2\r\nCLIENT SETNAME a");
    for command in
        ["SET k v", "AUTH default a", "HELLO 2 AUTH default a", "CONFIG GET *", "MONITOR", "CLIENT PAUSE 9"]
    {
        assert!(process.call(&mut session, command).starts_with("-LOADING "), "{command}");
    }
    process.set("requirepass", "new");
    process.catch_up();
    process.clients.suspend_admissions(false);
    assert!(!process.writes(&mut session));
}

#[test]
fn a_command_waits_for_the_lease_and_is_judged_by_its_map() {
    let mut process = Process::new("");
    process.set_app(Some("on nopass +@all ~*"));
    let mut session = process.connect("AUTH app x");
    process.lease(0, false, &mut []);
    assert_eq!(process.call(&mut session, "GET k"), "");
    process.set_app(Some("-get"));
    process.lease(1, false, &mut [&mut session]);
    assert!(process.call(&mut session, "").starts_with("-NOPERM "));
}

#[test]
fn a_message_waits_for_the_lease_and_reaches_no_deleted_user() {
    for (is_deleted, is_lost) in [(false, false), (true, false), (false, true)] {
        let mut process = Process::new("");
        process.set_app(Some("on nopass +@all &*"));
        let mut session = process.connect("AUTH app x");
        session.set_subscriptions([1, 0, 0]);
        process.lease(0, false, &mut []);
        session.push(b"+news\r\n");
        assert_eq!(session.output(), b"");
        if is_deleted {
            process.set_app(None);
        }
        process.lease(u64::from(!is_lost), is_lost, &mut [&mut session]);
        assert_eq!([session.is_over(), session.output().is_empty()], [is_deleted || is_lost; 2]);
    }
}

#[test]
fn a_port_that_has_lost_its_lease_serves_only_operators_and_checks_their_logins_again() {
    let mut process = Process::new("old");
    process.lease(1, false, &mut []);
    let mut before = process.connect("AUTH old");
    process.lease(0, true, &mut []);
    let mut tool = process.connect(&crate::tool_login("default", "old").join(" "));
    assert_eq!(process.call(&mut tool, "RINGFORT MAP\r\nPING"), "$2\r\n{}\r\n+PONG\r\n");
    for command in [
        "GET k",
        "AUTH old",
        "HELLO 2 AUTH default old",
        "ACL LIST",
        "FUNCTION LIST",
        "CONFIG GET req*",
        "MONITOR",
    ] {
        assert_eq!(process.call(&mut tool, command), format!("-{NO_LEASE}\r\n"), "{command}");
    }
    process.set("requirepass", "new");
    process.catch_up();
    process.lease(1, false, &mut []);
    assert!(process.writes(&mut before) && !process.writes(&mut tool));
}

#[test]
fn a_worker_whose_map_is_older_than_the_lease_calls_no_function() {
    let mut process = Process::new("");
    let mut session = process.connect("PING");
    process.current.epoch += 1;
    process.current.functions_mut().version = process.current.epoch;
    let state = LeaseState { until_us: u64::MAX - 1, is_lost: false, wait_us: 0 };
    process.clients.publish_lease(&process.current, state, 0);
    assert_eq!(process.call(&mut session, "FCALL f 0"), "");
}

#[test]
fn a_pause_is_drained_when_the_writes_in_flight_are_answered() {
    let process = Process::new("");
    let mut session = process.connect("PING");
    session.push_input(b"SET a v\r\nGET b\r\n");
    let [write, _] = [(); 2].map(|()| session.next(&process.host).unwrap().ticket);
    process.connect("CLIENT PAUSE 1000 WRITE");
    let (mut drain, now_us) = (Drain::begin(&process.clients), process.now_ms * 1000);
    session.process_signals();
    assert!(!drain.is_done(now_us));
    session.answer(write, b"+OK\r\n");
    session.process_signals();
    assert!(drain.is_done(now_us));
}
