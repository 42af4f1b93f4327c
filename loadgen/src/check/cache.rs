//! Checks a cache that may lose any key: a read may miss, but must not return a value that was overwritten or deleted.
//!
//! Each key is a [`Register`], in which a DEL is a write whose value nobody reads. Misses are only counted.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use tokio::task::{JoinHandle, spawn_local};
use tokio::time::{MissedTickBehavior, interval};

use super::delivery::link::{CallError, Link};
use super::history::{Outcome, Phase, Violations};
use super::leader_writes::call;
use super::plan::bucket_of;
use super::register::Register;
use super::{RECORDED_MAX, Shared};
use ringfort_load::reply::Reply;
use ringfort_load::rng::Rng;

/// One write in this many is a DEL.
const DELETE_ONE_IN: u64 = 4;

/// The histories of the keys, and the number of reads that found nothing.
#[derive(Debug, Default)]
pub(super) struct Cache {
    pub(super) registers: Vec<Register>,
    pub(super) misses: u64,
}

/// Starts the clients. Their tasks end when the run is over.
pub(super) fn spawn(shared: &Rc<RefCell<Shared>>) -> Vec<JoinHandle<()>> {
    let Shared { options, cache, .. } = &mut *shared.borrow_mut();
    cache.registers.resize_with(options.keys as usize, Register::new);
    (0..options.clients).map(|id| spawn_local(run_client(Rc::clone(shared), id))).collect()
}

async fn run_client(shared: Rc<RefCell<Shared>>, id: u16) {
    let options = shared.borrow().options.clone();
    let mut link = Link::new(&shared, id.into());
    let mut rng = Rng::new(options.seed, id.into());
    let mut pace = options.rate.map(|rate| {
        let seconds = (f64::from(options.clients) / rate).min(options.duration.as_secs_f64());
        let mut pace = interval(Duration::from_secs_f64(seconds).max(Duration::from_nanos(1)));
        pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
        pace
    });
    // A write of a lost partition waits for seconds. Every third client only reads, and so goes on meanwhile.
    let reads_percent = if id % 3 == 2 { 100 } else { options.reads_percent.into() };
    while !shared.borrow().is_over() && shared.borrow().report.acknowledged < RECORDED_MAX {
        let key = rng.index(options.keys as usize);
        if rng.below(100) < reads_percent {
            read(&mut link, key).await;
        } else {
            write(&mut link, key, rng.below(DELETE_ONE_IN) == 0).await;
        }
        if let Some(pace) = &mut pace {
            pace.tick().await;
        }
    }
}

fn name_of(shared: &RefCell<Shared>, key: usize) -> String {
    format!("rfcheck:{}:cache:{key}", shared.borrow().report.run)
}

async fn write(link: &mut Link<'_>, key: usize, is_delete: bool) {
    let (name, begun) = (name_of(link.shared, key), link.shared.borrow().now());
    let bucket = bucket_of(name.as_bytes());
    link.shared.borrow_mut().outages.begin(bucket, begun);
    let value = link.shared.borrow_mut().cache.registers[key].begin_write(begun);
    let line = if is_delete { format!("DEL {name}") } else { format!("SET {name} {value}") };
    let answer = call(link, &name, &line).await;
    let shared = &mut *link.shared.borrow_mut();
    let (now, batch) = (shared.now(), shared.next_batch());
    let (outcome, count) = match answer {
        Ok(_) => (Outcome::Done(Reply::Null), &mut shared.report.acknowledged),
        Err(CallError::Refused) => (Outcome::Failed, &mut shared.report.failed),
        Err(CallError::Unknown | CallError::TimedOut) => (Outcome::Unknown, &mut shared.report.unknown),
    };
    *count += 1;
    shared.cache.registers[key].end_write(value, batch, &outcome, now);
    match answer {
        Ok(_) => shared.outages.succeed(bucket, begun, now),
        Err(_) => shared.outages.fail(bucket),
    }
}

/// Returns whether the read was answered.
async fn read(link: &mut Link<'_>, key: usize) -> bool {
    let (name, begun) = (name_of(link.shared, key), link.shared.borrow().now());
    let floor = link.shared.borrow().cache.registers[key].floor();
    let answer = call(link, &name, &format!("GET {name}")).await;
    let shared = &mut *link.shared.borrow_mut();
    let Ok(reply) = answer else {
        shared.report.reads_failed += 1;
        return false;
    };
    shared.report.reads += 1;
    let Some(value) = reply.as_bytes() else {
        shared.cache.misses += 1;
        return true;
    };
    let times = (floor, shared.next_batch(), begun, shared.now());
    let number = String::from_utf8_lossy(value).parse().ok();
    if let Some(complaint) = shared.cache.registers[key].end_read(number, times, Phase::Run) {
        shared.history.add_violations(&name, Violations { stale: 1, ..Violations::default() }, &[complaint]);
    }
    true
}

/// Reads every key once more, and deletes it.
pub(super) async fn verify(shared: &RefCell<Shared>) {
    let (mut link, start) = (Link::new(shared, 0), std::time::Instant::now());
    let keys = shared.borrow().cache.registers.len();
    for key in 0..keys {
        while !read(&mut link, key).await {
            if start.elapsed() > super::VERIFY_MAX {
                return shared.borrow_mut().report.keys_unread += (keys - key) as u64;
            }
        }
    }
    for key in (0..keys).filter(|_| !shared.borrow().options.keep) {
        let name = name_of(shared, key);
        // Cleanup is best effort, and each key of a lost partition would take seconds.
        if call(&mut link, &name, &format!("DEL {name}")).await.is_err() {
            return;
        }
    }
}
