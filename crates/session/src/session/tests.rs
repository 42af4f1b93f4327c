//! A fake host and helpers for the tests of a session.

mod admissions;
mod batches;
mod clients;
mod commands;
mod cross_slot;
mod databases;
mod distributed;
mod divided;
mod events;
mod flow;
mod guards;
mod memory;
mod monitoring;
mod multi;
mod ordering;
mod scripts;
mod users;

use super::*;
use crate::clients::{Address, Clients};
use crate::{Answer, ClientCommand, Keyspace, OwnedCommand, PendingReads, ProcessInfo, testing};
use ringfort_resp::reply::{self as resp_reply, Value};
use ringfort_resp::{Command, level};
use ringfort_ring::{NodeId, PartitionId, Slot};
use ringfort_wire::ClusterMap;

/// The default hard limit of a subscriber or monitor.
const PUSHED_BYTES_MAX: usize = 32 << 20;

struct Fake {
    map: Option<ClusterMap>,
    me: Option<NodeId>,
    /// Whether each partition is led by its preferred leader. If not, no leader is known.
    has_leaders: bool,
}

impl Host for Fake {
    fn map(&self) -> Option<&ClusterMap> {
        self.map.as_ref()
    }

    fn leader_of(&self, partition: PartitionId) -> Option<&NodeId> {
        let group = self.map.as_ref()?.groups.get(usize::from(partition.0))?;
        Some(&group.leader).filter(|_| self.has_leaders)
    }

    fn my_node(&self) -> Option<&NodeId> {
        self.me.as_ref()
    }

    fn facts(&self) -> ProcessInfo {
        ProcessInfo {
            run_id: "r".repeat(40),
            tcp_port: 6379,
            keyspace: self.me.as_ref().map(|_| Keyspace { keys: 5, expires: 1 }),
            ..ProcessInfo::default()
        }
    }

    fn ringfort(&self, query: RingfortQuery) -> Result<String, String> {
        match query {
            RingfortQuery::Map => Ok("{}".to_owned()),
            RingfortQuery::Node | RingfortQuery::Digest => Err("not a node".to_owned()),
        }
    }

    fn log_levels(&self) -> Option<String> {
        None
    }

    fn set_log_levels(&self, _: &str) -> Result<(), String> {
        Err("this process has no log".to_owned())
    }

    fn fault(&self, _: &[&[u8]]) -> Result<String, String> {
        Err("ERR faults are not enabled".to_owned())
    }
}

fn proxy() -> Fake {
    Fake { map: Some(testing::map(3, 16)), me: None, has_leaders: true }
}

fn node() -> Fake {
    Fake { map: Some(testing::map(3, 16)), me: Some(NodeId("n2".to_owned())), has_leaders: true }
}

fn address() -> Address {
    Address { peer: "127.0.0.1:5".to_owned(), local: "127.0.0.1:6".to_owned(), fd: 7 }
}

fn session(mode: Mode) -> Session {
    let clients = Clients::new(1, Default::default());
    let permit = clients.accept(u64::MAX).unwrap();
    Session::new(mode, permit, &address(), clients.worker(0))
}

/// Feeds `input` in pieces, and answers each client command with its arguments joined by spaces. Returns the output and
/// whether the session is over.
fn talk(mode: Mode, host: &Fake, input: &[u8], piece: usize) -> (String, bool) {
    let mut session = session(mode);
    let mut output = Vec::new();
    for piece in input.chunks(piece) {
        session.push_input(piece);
        let mut answers = Vec::new();
        while let Some(command) = session.next(host) {
            let words: Vec<_> = command.args.iter().map(String::from_utf8_lossy).collect();
            answers.push((command.ticket, format!("+{}\r\n", words.join(" "))));
        }
        for (ticket, answer) in answers.into_iter().rev() {
            session.answer(ticket, answer.as_bytes());
        }
        output.extend_from_slice(session.output());
        let sent = session.output().len();
        session.sent(sent);
    }
    (String::from_utf8(output).unwrap(), session.is_over())
}

/// Takes the next command. Unless that is a step of a batch, it is put back once, which must not change it.
fn next_after_return(session: &mut Session, host: &Fake) -> Option<OwnedCommand> {
    let command = OwnedCommand::copy(&session.next(host)?);
    if session.is_ordered() {
        return Some(command);
    }
    session.return_command();
    Some(OwnedCommand::copy(&session.next(host).unwrap()))
}

fn reply(host: &Fake, command: &str) -> String {
    let mode = if host.me.is_some() { Mode::Node } else { Mode::Proxy };
    talk(mode, host, format!("{command}\r\n").as_bytes(), usize::MAX).0
}

/// Sends `count` commands and answers them with `reply`, one by one.
fn see_replies(session: &mut Session, count: usize, reply: &[u8]) {
    session.push_input(&b"GET a\r\n".repeat(count));
    for _ in 0..count {
        let ticket = session.next(&proxy()).unwrap().ticket;
        session.answer(ticket, reply);
        session.sent(session.output().len());
    }
}

/// Makes a session hold an unread reply of `bytes` bytes.
fn hold(session: &mut Session, bytes: usize) {
    session.push_input(b"GET a\r\n");
    let ticket = session.next(&proxy()).unwrap().ticket;
    session.answer(ticket, &vec![b'x'; bytes]);
}

/// Two sessions of one process, on two workers, and what they share.
struct Pair {
    clients: std::sync::Arc<Clients>,
    sessions: [Session; 2],
    host: Fake,
}

impl Pair {
    fn new() -> Self {
        let clients = Clients::new(2, Default::default());
        let sessions = [0, 1].map(|worker| {
            let mut session =
                Session::new(Mode::Proxy, clients.accept(9).unwrap(), &address(), clients.worker(worker));
            session.set_key(100 + worker as u64);
            session
        });
        Self { clients, sessions, host: proxy() }
    }

    fn with_password(mut self, password: &str) -> Self {
        self.set("requirepass", password);
        self
    }

    fn set(&mut self, name: &str, value: &str) {
        let map = self.host.map.as_mut().unwrap();
        map.settings.insert(name.to_owned(), value.to_owned());
        map.epoch += 1;
        self.clients.follow(map);
    }

    fn set_wall(&self, wall_us: u64) {
        [0, 1].iter().for_each(|worker| self.clients.worker(*worker).set_wall(wall_us));
    }

    fn set_now(&self, now_us: u64) {
        [0, 1].iter().for_each(|worker| self.clients.worker(*worker).set_now(now_us));
    }

    /// Sends lines to a session and returns its output. Commands for the host are answered with their names.
    fn say(&mut self, who: usize, lines: &str) -> String {
        self.sessions[who].push_input(format!("{lines}\r\n").as_bytes());
        self.go_on(who)
    }

    fn go_on(&mut self, who: usize) -> String {
        let session = &mut self.sessions[who];
        for key in self.clients.worker(who).take_signalled() {
            assert_eq!(key, 100 + who as u64);
            session.process_signals();
        }
        while let Some((ticket, name)) =
            session.next(&self.host).map(|command| (command.ticket, command.spec.name))
        {
            session.answer(ticket, format!("+{name}\r\n").as_bytes());
        }
        let output = String::from_utf8(session.output().to_vec()).unwrap();
        session.sent(session.output().len());
        output
    }
}

const NOAUTH: &str = "-NOAUTH Authentication required.\r\n";
const WRONGPASS: &str = "-WRONGPASS invalid username-password pair or user is disabled.\r\n";
