//! Lets a process run only a few handshakes at a time, and gives them more time while others have needed it.
//!
//! When many nodes start on few cores, handshakes that all begin at once all end after their timeouts, and begin again.

use core::net::SocketAddr;
use core::time::Duration;
use parking_lot::Mutex;
use ringfort_ordered::OrderedMap;
use std::io;
use std::sync::{Arc, Weak};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout, timeout_at};

/// The places for handshakes, each with another address. So one peer that is paused cannot take them all.
static PLACES: Semaphore = Semaphore::const_new(4);
/// The lock of each address with which a handshake runs or waits.
static ADDRESSES: Mutex<OrderedMap<SocketAddr, Weak<tokio::sync::Mutex<()>>>> = Mutex::new(OrderedMap::new());

/// The longest handshake that has succeeded lately, and its end. A paused peer completes none, and so lengthens no timeout.
static LONGEST: Mutex<Option<(Duration, Instant)>> = Mutex::new(None);
const REMEMBERED: Duration = Duration::from_secs(5);
/// The most time that a handshake gets because of others.
pub(super) const PATIENCE_MAX: Duration = Duration::from_secs(3);

/// A handshake that takes longer gives up its place, and goes on.
const PLACE_TIME: Duration = Duration::from_millis(250);
/// The longest wait for a place. A node closes a connection whose handshake has not ended after 5 s.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(2);

/// Runs a `handshake` with `address` when it is its turn, or at the latest after `wait`.
pub(super) async fn in_turn<T>(address: SocketAddr, wait: Duration, handshake: impl Future<Output = T>) -> T {
    let lock = lock_of(address);
    let place = timeout(wait, async { (lock.lock().await, PLACES.acquire().await) }).await;
    let mut handshake = core::pin::pin!(handshake);
    if let Ok(outcome) = timeout(PLACE_TIME, &mut handshake).await {
        return outcome;
    }
    drop(place);
    handshake.await
}

/// Gives a `handshake` its `time`, or several times that of the longest recent one.
pub(super) async fn patiently<T>(
    time: Duration,
    handshake: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    let longest = || {
        LONGEST.lock().filter(|(_, at)| at.elapsed() < REMEMBERED).map_or(Duration::ZERO, |(took, _)| took)
    };
    let (started, mut handshake) = (Instant::now(), core::pin::pin!(handshake));
    let deadline = || started + time.max(PATIENCE_MAX.min(8 * longest()));
    loop {
        match timeout_at(deadline(), &mut handshake).await {
            Ok(outcome) => {
                if outcome.is_ok() && longest() < started.elapsed() {
                    *LONGEST.lock() = Some((started.elapsed(), Instant::now()));
                }
                return outcome;
            }
            Err(elapsed) if deadline() <= Instant::now() => return Err(elapsed.into()),
            Err(_) => {}
        }
    }
}

fn lock_of(address: SocketAddr) -> Arc<tokio::sync::Mutex<()>> {
    let mut all = ADDRESSES.lock();
    all.retain(|_, lock| lock.strong_count() > 0);
    let lock = all.get(&address).and_then(Weak::upgrade).unwrap_or_default();
    all.insert(address, Arc::downgrade(&lock));
    lock
}

#[cfg(test)]
mod tests {
    use super::*;
    use core::cell::Cell;
    use ringfort_resolver::next_finished;

    #[test]
    fn handshakes_take_turns() {
        let (running, most) = (Cell::new(0), Cell::new(0));
        let handshake = async || {
            running.set(running.get() + 1);
            most.set(most.get().max(running.get()));
            tokio::task::yield_now().await;
            running.set(running.get() - 1);
        };
        let most_with = |addresses: u16| {
            let address = |n: u16| SocketAddr::from(([127, 0, 0, 1], 1 + n % addresses));
            let queued = (0..40).map(|n| Box::pin(in_turn(address(n), Duration::from_secs(60), handshake())));
            let mut all: Vec<_> = queued.collect();
            crate::system::runtime()
                .unwrap()
                .block_on(async { while next_finished(&mut all).await.is_some() {} });
            most.take()
        };
        assert_eq!(most_with(1), 1);
        assert!(most_with(40) <= 4);
    }
}
