//! Checks that a blocked client gets its element before a later command can take it.
//!
//! In each round a client of a proxy blocks on a new key. Once the key's leader has marked it, a client of any proxy
//! pipelines a push and a command that would take the element.

use super::local_clients::LocalClient;
use super::{Event, World};
use crate::laws::{Taking, no_waiter_beside_an_element, one_element};
use ringfort_engine::shard::Machine;
use ringfort_resp::reply::Value;
use ringfort_store::Name;

/// The blocking command, the push and the taker of each kind of round. `K` stands for the key.
const KINDS: [[&str; 3]; 6] = [
    ["BLPOP K 0", "RPUSH K x", "LPOP K"],
    ["BRPOP K-other K 0", "LPUSH K x", "DEL K K-none"],
    ["BZPOPMIN K 0", "ZADD K 1 x", "PEXPIRE K 0"],
    ["BLMOVE K K-other LEFT LEFT 0", "RPUSH K x", "DEL K"],
    [
        "BLPOP K 0",
        "EVAL \"return redis.call('rpush',KEYS[1],'x')\" 1 K",
        "EVAL \"return redis.call('del',KEYS[1])\" 1 K",
    ],
    ["BLMPOP 0 1 K LEFT", "RPUSH K x", "LTRIM K-none 1 0\r\nDEL K"],
];
/// Time between two steps of a round, in µs. The law must learn soon when a reply has come.
pub(super) const STEP_US: u64 = 5_000;

#[derive(Default)]
pub(super) struct Signals {
    round: Option<Round>,
    rounds: u64,
    /// When a worker last lost a link, and with it the waiters of that link's hub.
    pub(super) detached_us: u64,
}

struct Round {
    key: String,
    kind: usize,
    waiter: LocalClient,
    waiting_since_us: u64,
    /// The client that pushes and takes, and when it has sent its pipeline.
    sender: Option<(LocalClient, u64)>,
    /// The replies to that pipeline.
    replies: Vec<Value>,
}

impl Round {
    fn pipeline(&self) -> String {
        KINDS[self.kind][1..].join("\r\n").replace(" K", &format!(" {}", self.key))
    }

    fn is_answered(&self) -> bool {
        self.replies.len() == self.pipeline().lines().count()
    }
}

impl Signals {
    pub(super) fn is_idle(&self) -> bool {
        self.round.is_none()
    }
}

impl World {
    /// Takes a step of the present round, or begins the next one.
    pub(super) fn send_signals(&mut self) -> Result<(), String> {
        self.after(STEP_US, Event::Signals);
        let Some(mut round) = self.signals.round.take() else {
            self.signals.round =
                (!self.is_healed && self.rng.one_in(10)).then(|| self.begin_round()).flatten();
            return Ok(());
        };
        let clients: Vec<_> =
            [round.waiter].into_iter().chain(round.sender.map(|(sender, _)| sender)).collect();
        let is_paused = clients.iter().any(|client| self.is_local_client_paused(*client));
        if is_paused
            || !clients.iter().any(|client| self.is_local_client_closed(*client))
                && self
                    .continue_round(&mut round)
                    .map_err(|error| format!("signals: {}: {error}", round.key))?
        {
            self.signals.round = Some(round);
        } else {
            clients.into_iter().for_each(|client| self.close_local_client(client));
        }
        Ok(())
    }

    fn open_any_proxy_client(&mut self) -> Option<LocalClient> {
        let proxy = self.rng.index(self.proxies.len().max(1));
        self.open_proxy_client(proxy)
    }

    fn begin_round(&mut self) -> Option<Round> {
        let waiter = self.open_any_proxy_client()?;
        self.signals.rounds += 1;
        let (key, kind) = (format!("signal{}", self.signals.rounds), self.rng.index(KINDS.len()));
        self.send_as(waiter, &KINDS[kind][0].replace(" K", &format!(" {key}")));
        Some(Round { key, kind, waiter, waiting_since_us: self.now, sender: None, replies: Vec::new() })
    }

    /// Returns whether the round goes on.
    fn continue_round(&mut self, round: &mut Round) -> Result<bool, String> {
        let Some((sender, sent_us)) = round.sender else {
            if self.is_marked(&round.key)
                && let Some(sender) = self.open_any_proxy_client()
            {
                round.sender = Some((sender, self.now));
                self.send_as(sender, &round.pipeline());
            }
            return Ok(round.sender.is_some() || !self.is_healed);
        };
        while let Some(reply) = self.local_clients.read(sender)? {
            round.replies.push(reply);
        }
        if round.replies.iter().any(|reply| reply.as_error().is_some()) {
            return Ok(false);
        }
        let Some(last) = round.replies.last().filter(|_| round.is_answered()) else { return Ok(true) };
        let is_taken = !matches!(last, Value::Null | Value::Integer(0));
        if is_taken && self.signals.detached_us < round.waiting_since_us {
            let taking = Taking {
                since_wait_us: self.now - round.waiting_since_us,
                since_push_us: self.now - sent_us,
            };
            no_waiter_beside_an_element(taking).map_err(|violation| violation.to_string())?;
        }
        let reply = self.local_clients.read(round.waiter)?;
        if reply.is_none() && !is_taken {
            return Ok(true);
        }
        let has_failed = reply.as_ref().is_some_and(|reply| reply.as_error().is_some());
        let is_received = !has_failed && reply.is_some_and(|reply| reply != Value::Null);
        one_element(usize::from(is_taken) + usize::from(is_received), has_failed)
            .map_err(|violation| violation.to_string())?;
        self.report.signals += u64::from(is_received);
        Ok(false)
    }

    fn is_marked(&self, key: &str) -> bool {
        let name = Name { key: key.as_bytes(), database: 0 };
        let mut groups = self.nodes.iter().flat_map(|node| node.cores()).flat_map(|core| core.groups());
        groups.any(|group| matches!(group.machine(), Machine::Partition(machine) if machine.is_awaited(name)))
    }
}
