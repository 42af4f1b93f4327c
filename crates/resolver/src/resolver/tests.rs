use super::*;
use std::sync::mpsc;

type Reply = mpsc::Sender<io::Result<Vec<SocketAddr>>>;

/// A resolver whose lookups block until the test answers them.
fn manual() -> (Resolver, mpsc::Receiver<Reply>) {
    let (questions, asked) = mpsc::channel();
    let resolver = Resolver::new(move |_| {
        let (reply, answer) = mpsc::channel();
        questions.send(reply).map_err(io::Error::other)?;
        answer.recv().map_err(io::Error::other)?
    });
    (resolver, asked)
}

fn address(text: &str) -> Vec<SocketAddr> {
    vec![text.parse().unwrap()]
}

#[test]
fn ip_addresses_and_malformed_ones_need_no_lookup() {
    let (resolver, _asked) = manual();
    for (text, expected) in [("127.0.0.1:7", "127.0.0.1:7"), ("[::1]:7", "[::1]:7"), ("::1:7", "[::1]:7")] {
        assert_eq!(resolver.resolve_blocking(text, Duration::ZERO).unwrap(), address(expected));
    }
    for text in ["a", "a:", "a:65536"] {
        let error = resolver.resolve_blocking(text, Duration::ZERO).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidInput, "{text}");
    }
    assert!(resolver.0.state.lock().names.is_empty());
}

#[tokio::test]
async fn a_lookup_outlives_its_caller_and_serves_every_port() {
    let (resolver, asked) = manual();
    let error = resolver.resolve("a:1", Duration::from_millis(1)).await.unwrap_err();
    assert_eq!(error.to_string(), "the lookup of a is slow: no name server has answered yet");
    let answer = async { asked.recv().unwrap().send(Ok(address("127.0.0.9:0"))).unwrap() };
    let (found, ()) = tokio::join!(resolver.resolve("a:2", LOOKUP_WAIT_MAX), answer);
    assert_eq!(found.unwrap(), address("127.0.0.9:2"));
}

#[test]
fn a_failure_names_the_host() {
    let resolver = Resolver::new(|_| Err(io::Error::other("Name or service not known")));
    resolver.prefetch("never-needed:1");
    let error = resolver.resolve_blocking("a:1", LOOKUP_WAIT_MAX).unwrap_err().to_string();
    assert_eq!(error, "the lookup of a failed: name or service not known");
    assert_eq!(resolver.problems(), [LookupProblem { host: "a".to_owned(), text: error }]);
}

#[test]
fn lookups_in_flight_and_names_are_bounded() {
    let (resolver, asked) = manual();
    (0..2 * NAMES_MAX).for_each(|n| resolver.prefetch(&format!("n{}:1", n / 2)));
    let running: Vec<Reply> = asked.iter().take(THREADS_MAX).collect();
    {
        let state = resolver.0.state.lock();
        assert_eq!((state.threads, state.queue.len()), (THREADS_MAX, NAMES_MAX - THREADS_MAX));
    }
    let error = resolver.resolve_blocking("one-more:1", LOOKUP_WAIT_MAX).unwrap_err();
    assert!(error.to_string().contains("cannot start"), "{error}");

    // The thread asks again only after it has stored its result, so one name can be evicted then.
    running[0].send(Ok(address("127.0.0.9:0"))).unwrap();
    let _next = asked.recv().unwrap();
    resolver.prefetch("one-more:1");
    let state = resolver.0.state.lock();
    assert!(state.names.len() == NAMES_MAX && state.names.contains_key("one-more"));
}
