//! One round of the check of locks: it runs the contenders of a few new locks, and checks their histories.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use ringfort_resp::reply::Value;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep};

use super::Locking;
use super::history::{Grant, History, Write};
use crate::check::delivery::link::{CallError, Link};
use crate::check::history::Time;
use crate::check::{Shared, VERIFY_MAX, join};
use ringfort_load::rng::Rng;

/// Length of a round. Further rounds spread the locks over the partitions.
const LENGTH: Duration = Duration::from_secs(30);
const LOCKS: usize = 4;
/// The clients of each lock.
const CONTENDERS: usize = 4;
const LEASE_MS: u64 = 200;
/// How much earlier than by the checker's clock a lease may end. Servers round their time down, and their clocks differ.
const CLOCK_MARGIN_MS: u64 = 50;
/// How long a contender waits for the lock. Its turn comes far sooner, even across a failover.
const WAIT: Duration = Duration::from_secs(10);
/// One holder in this many pauses.
const PAUSE_ONE_IN: u64 = 8;
/// A pause ends when the lock has a new holder, and at the latest after this long.
const PAUSE_MAX: Duration = Duration::from_secs(3);
/// Time between two turns of a contender, and between two looks for a new holder.
const REST: Duration = Duration::from_millis(10);

// A link splits its commands at spaces, so the scripts have none.
const FENCED_APPEND: &str =
    "redis.call('LOCK.FENCE',KEYS[1],ARGV[1]);return(redis.call('RPUSH',KEYS[2],ARGV[2]))";
const DELETE_IF_EQUAL: &str = "return(redis.call('GET',KEYS[1])==ARGV[1])and(redis.call('DEL',KEYS[1]))";

/// One lock of a round.
struct Lock {
    shared: Rc<RefCell<Shared>>,
    locking: Locking,
    name: String,
    /// The key of the list that the lock protects.
    list: String,
    end: Instant,
    history: RefCell<History>,
}

/// Runs rounds until the check is over.
pub(super) async fn run_all(shared: Rc<RefCell<Shared>>, locking: Locking) {
    let mut seeds = Rng::new(shared.borrow().options.seed, u64::MAX);
    for round in 0_u64.. {
        let locks: [_; LOCKS] = std::array::from_fn(|n| {
            let name = format!("rfcheck:{}:lock.{round}.{n}", shared.borrow().report.run);
            let (list, end, history) = (format!("{name}:list"), Instant::now() + LENGTH, RefCell::default());
            Rc::new(Lock { shared: Rc::clone(&shared), locking, name, list, end, history })
        });
        let contenders = locks.iter().flat_map(|lock| (0..CONTENDERS).map(move |id| (Rc::clone(lock), id)));
        join(
            contenders
                .map(|(lock, id)| spawn_local(lock.contend(id, Rng::new(seeds.next_u64(), 0))))
                .collect(),
        )
        .await;
        join(locks.into_iter().map(|lock| spawn_local(lock.close())).collect()).await;
        if shared.borrow().is_over() {
            return;
        }
    }
}

impl Lock {
    fn now(&self) -> Time {
        self.shared.borrow().now()
    }

    fn is_over(&self) -> bool {
        self.end <= Instant::now() || self.shared.borrow().is_over()
    }

    async fn contend(self: Rc<Self>, id: usize, mut rng: Rng) {
        let mut link = Link::new(&self.shared, id);
        for turn in (0_u64..).take_while(|_| !self.is_over()) {
            let owner = format!("{id}.{turn}");
            if let Some((grant, token)) = self.acquire(&mut link, &owner).await {
                self.write(&mut link, token, &mut rng).await;
                // The first holder always pauses, so that even a short run is conclusive.
                if grant == 0 || rng.below(PAUSE_ONE_IN) == 0 {
                    self.pause(token).await;
                }
                self.write(&mut link, token, &mut rng).await;
                self.release(&mut link, grant, token, &owner).await;
            }
            sleep(REST).await;
        }
    }

    /// Asks for the lock once. Returns the index of the grant in the history, and the token.
    async fn acquire(&self, link: &mut Link<'_>, owner: &str) -> Option<(usize, i64)> {
        let (name, wait_ms, sent) = (&self.name, WAIT.as_millis(), self.now());
        let line = match self.locking {
            Locking::Fenced => format!("LOCK.ACQUIRE {name} {owner} {LEASE_MS} WAIT {wait_ms}"),
            Locking::SetNx => format!("SET {name} {owner} NX PX {LEASE_MS}"),
        };
        link.send(&[line]).await.ok()?;
        let answer = link.answer(WAIT).await;
        let history = &mut *self.history.borrow_mut();
        let token = match (answer, self.locking) {
            (Ok(Value::Integer(token)), Locking::Fenced) => token,
            // SET has no tokens, so its holders are numbered in the order of their replies.
            (Ok(Value::Simple(_)), Locking::SetNx) => history.newest_token + 1,
            (Ok(_), Locking::Fenced) => {
                history.add_timeout(sent);
                return None;
            }
            (Err(CallError::TimedOut), Locking::Fenced) => {
                history.add_unanswered();
                return None;
            }
            _ => return None,
        };
        let held_until = sent + (LEASE_MS - CLOCK_MARGIN_MS) * 1_000_000;
        history.grants.push(Grant { token, sent, answered: self.now(), held_until });
        history.newest_token = history.newest_token.max(token);
        Some((history.grants.len() - 1, token))
    }

    /// Does nothing until another client has the lock, as a holder does whose process is stopped.
    async fn pause(&self, token: i64) {
        let end = Instant::now() + PAUSE_MAX;
        while self.history.borrow().newest_token == token && Instant::now() < end {
            sleep(REST).await;
        }
    }

    /// Appends to the list, in the belief that the token still holds the lock.
    async fn write(&self, link: &mut Link<'_>, token: i64, rng: &mut Rng) {
        let number = {
            let history = &mut *self.history.borrow_mut();
            history.writes.push(Write {
                token,
                is_late: history.newest_token > token,
                is_acknowledged: false,
            });
            history.writes.len() - 1
        };
        let Self { name, list, .. } = self;
        let append = format!("RPUSH {list} {number}");
        let lines = match self.locking {
            Locking::SetNx => vec![append],
            _ if rng.below(2) == 0 => vec![format!("EVAL {FENCED_APPEND} 2 {name} {list} {token} {number}")],
            _ => vec!["MULTI".to_owned(), append, format!("LOCK.FENCE {name} {token}"), "EXEC".to_owned()],
        };
        if link.send(&lines).await.is_ok() {
            let mut is_acknowledged = false;
            for _ in lines {
                is_acknowledged = link.answer(Duration::ZERO).await.is_ok();
            }
            self.history.borrow_mut().writes[number].is_acknowledged = is_acknowledged;
        }
    }

    async fn release(&self, link: &mut Link<'_>, grant: usize, token: i64, owner: &str) {
        let held_until = self.history.borrow().grants[grant].held_until;
        self.history.borrow_mut().grants[grant].held_until = held_until.min(self.now());
        let line = match self.locking {
            Locking::Fenced => format!("LOCK.RELEASE {} {token}", self.name),
            Locking::SetNx => format!("EVAL {DELETE_IF_EQUAL} 1 {} {owner}", self.name),
        };
        // A lock that is not released ends with its lease.
        let _ = link.call(&line).await;
    }

    /// Checks the history, and then deletes the list unless it is to be kept.
    async fn close(self: Rc<Self>) {
        let mut link = Link::new(&self.shared, 0);
        let Some(list) = self.read_list(&mut link).await else {
            self.shared.borrow_mut().report.keys_unread += 1;
            return;
        };
        if !self.shared.borrow().options.keep {
            // Cleanup is best effort.
            let _ = link.call(&format!("DEL {}", self.list)).await;
        }
        let (counts, violations) = self.history.borrow().check(&list);
        let found = [
            (counts.old_writes, "writes took effect with an old token"),
            (counts.overlaps, "grants overlapped another holder's, or their token did not grow"),
            (counts.left_behind, "waiters were left behind"),
            (violations.lost, "acknowledged writes are gone"),
            (violations.duplicated, "writes took effect twice"),
        ];
        let found = found.into_iter().filter(|(count, _)| *count != 0);
        let complaints: Vec<_> = found.map(|(count, what)| format!("{count} {what}")).collect();
        let shared = &mut *self.shared.borrow_mut();
        shared.history.add_violations(&self.name, violations, &complaints);
        shared.locks.add(counts);
    }

    /// The numbers in the list; `None` if it could not be read.
    async fn read_list(&self, link: &mut Link<'_>) -> Option<Vec<usize>> {
        let number = |value: &Value| std::str::from_utf8(value.as_bytes()?).ok()?.parse().ok();
        let deadline = Instant::now() + VERIFY_MAX;
        while Instant::now() < deadline {
            if let Ok(Value::Array(values)) = link.call(&format!("LRANGE {} 0 -1", self.list)).await {
                return Some(values.iter().map(|value| number(value).unwrap_or(usize::MAX)).collect());
            }
            sleep(REST).await;
        }
        None
    }
}
