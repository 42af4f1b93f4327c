//! Tries every address of a name, in the manner of Happy Eyeballs (RFC 8305, section 5).
//!
//! Unlike in the RFC, an attempt includes the caller's handshake, because an address may accept connections and still
//! be the wrong server.

use crate::Resolver;
use core::future::poll_fn;
use core::net::SocketAddr;
use core::pin::Pin;
use core::task::Poll;
use core::time::Duration;
use std::io;
use tokio::time::{sleep, timeout};

/// How long an attempt runs alone before the next address is tried beside it: the least that RFC 8305 recommends.
const ATTEMPT_DELAY: Duration = Duration::from_millis(100);

impl Resolver {
    /// Calls `attempt` with the addresses of `HOST:PORT` until one succeeds.
    ///
    /// Waits up to `lookup_wait` for the first lookup of the name. Each attempt then has its own timeout of
    /// `attempt_time`.
    ///
    /// # Errors
    /// The lookup's error, or an attempt's if all fail. `PermissionDenied` takes precedence, because a server that
    /// refuses the caller says more than a dead address.
    pub async fn connect<T, F: Future<Output = io::Result<T>>>(
        &self,
        address: &str,
        lookup_wait: Duration,
        attempt_time: Duration,
        attempt: impl Fn(SocketAddr) -> F,
    ) -> io::Result<T> {
        let mut untried = self.resolve(address, lookup_wait).await?.into_iter();
        let mut running = Vec::new();
        let mut failure = io::Error::from(io::ErrorKind::AddrNotAvailable);
        loop {
            // Each failure or elapsed delay starts one more attempt. The earlier ones keep running.
            if let Some(next) = untried.next() {
                let attempt = timeout(attempt_time, attempt(next));
                running.push(Box::pin(async move { Ok((next, attempt.await??)) }));
            }
            let finished: Option<io::Result<_>> = tokio::select! {
                finished = next_finished(&mut running) => finished,
                () = sleep(ATTEMPT_DELAY), if untried.len() > 0 => continue,
            };
            match finished {
                Some(Ok((worked, connection))) => {
                    self.prefer(address, worked);
                    return Ok(connection);
                }
                Some(Err(error)) if failure.kind() != io::ErrorKind::PermissionDenied => failure = error,
                Some(Err(_)) => {}
                None => return Err(failure),
            }
        }
    }
}

/// Polls all futures until one finishes, removes that one and returns its output. `None`: there are no futures.
///
/// # Cancel safety
/// Dropping the call loses no output: the futures stay in `running`.
pub async fn next_finished<F: Future>(running: &mut Vec<Pin<Box<F>>>) -> Option<F::Output> {
    poll_fn(|context| {
        for index in 0..running.len() {
            if let Poll::Ready(output) = running[index].as_mut().poll(context) {
                running.remove(index);
                return Poll::Ready(Some(output));
            }
        }
        if running.is_empty() { Poll::Ready(None) } else { Poll::Pending }
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::LOOKUP_WAIT_MAX;
    use core::cell::RefCell;
    use core::future::pending;

    /// Connects to a name whose n-th address behaves as the n-th letter says. Returns the result and the addresses tried.
    async fn connect(resolver: &Resolver, kinds: &str, time: Duration) -> (io::Result<u8>, Vec<u8>) {
        let tried = RefCell::new(Vec::new());
        let attempt = |address: SocketAddr| {
            let SocketAddr::V4(address) = address else { panic!("{address}") };
            let number = address.ip().octets()[3];
            tried.borrow_mut().push(number);
            async move {
                match kinds.as_bytes()[usize::from(number)] {
                    b's' => pending().await,
                    b'c' => Err(io::ErrorKind::ConnectionRefused.into()),
                    b'd' => Err(io::ErrorKind::PermissionDenied.into()),
                    _ => Ok(number),
                }
            }
        };
        let result = resolver.connect(&format!("{kinds}:1"), LOOKUP_WAIT_MAX, time, attempt).await;
        (result, tried.into_inner())
    }

    fn one_address_per_letter() -> Resolver {
        Resolver::new(|host| Ok((0..host.len()).map(|n| ([127, 0, 0, n as u8], 0).into()).collect()))
    }

    #[tokio::test]
    async fn silent_and_closed_addresses_are_passed_and_the_working_one_is_remembered() {
        let resolver = one_address_per_letter();
        for expected in [vec![0, 1, 2, 3], vec![3]] {
            let (result, tried) = connect(&resolver, "scd-", Duration::from_secs(3600)).await;
            assert_eq!((result.unwrap(), tried), (3, expected));
        }
    }

    #[tokio::test]
    async fn each_address_has_its_own_time_and_a_refusal_is_the_error() {
        let (resolver, time) = (one_address_per_letter(), Duration::from_millis(1));
        assert_eq!(connect(&resolver, "sss-", time).await.0.unwrap(), 3);
        let (result, tried) = connect(&resolver, "cds", time).await;
        assert_eq!((result.unwrap_err().kind(), tried), (io::ErrorKind::PermissionDenied, vec![0, 1, 2]));
    }
}
