//! Answers clients while the node is starting. A command with keys is redirected if another node is known to lead its
//! partition. Otherwise it gets LOADING, as from a Redis that is loading its data.

use super::listeners::Listener;
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_engine::worker::shared::{Shared, View};
use ringfort_net::accept::accept;
use ringfort_net::stream::{self, ClientSocket, ClientStream, KEEPALIVE};
use ringfort_net::tls::Tls;
use ringfort_resp::Scope;
use ringfort_session::clients::Address;
use ringfort_session::{ClientCommand, Mode, Session, Slots};
use std::cell::RefCell;
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Poll;
use tokio::task::JoinSet;

/// Maximum number of clients during startup. Further ones get the error and are disconnected.
const WAITING_MAX: usize = 1000;

/// Serves clients for as long as it is polled. Dropping it closes their connections, so that they reconnect to the
/// running node. `loading` is the error for a command that cannot be served or redirected yet.
pub(super) async fn serve(
    listeners: &[Listener],
    tls_listeners: &[Listener],
    tls: Option<&Tls>,
    shared: &Arc<Shared>,
    loading: &'static str,
) -> Infallible {
    let clients = RefCell::new(JoinSet::new());
    let admit = |socket: ClientSocket, address| {
        let mut clients = clients.borrow_mut();
        while clients.try_join_next().is_some() {}
        if clients.len() < WAITING_MAX {
            clients.spawn_local(answer(socket, address, Arc::clone(shared), loading));
        } else {
            socket.turn_away(format!("-{loading}\r\n").as_bytes());
        }
    };
    let plain = listeners.iter().map(|listener| (listener, None));
    let all = plain.chain(tls_listeners.iter().filter(|_| tls.is_some()).map(|listener| (listener, tls)));
    let mut ports: Vec<_> =
        all.map(|(listener, tls)| Box::pin(accept(&listener.socket, tls, &admit))).collect();
    std::future::poll_fn(|context| {
        ports.iter_mut().map(|port| port.as_mut().poll(context)).find(Poll::is_ready).unwrap_or(Poll::Pending)
    })
    .await
}

/// Serves one client until it disconnects or its socket fails.
async fn answer(
    socket: ClientSocket,
    address: SocketAddr,
    shared: Arc<Shared>,
    loading: &str,
) -> io::Result<()> {
    // No limit here: `serve` already enforces `WAITING_MAX`.
    let Some(permit) = shared.clients.accept_socket(&socket, u64::MAX) else { return Ok(()) };
    let (stream, worker) =
        (ClientStream::new(socket, KEEPALIVE)?, shared.clients.worker(usize::from(shared.workers)));
    let address = Address { peer: address.to_string(), ..Address::default() };
    let mut session = Session::new(Mode::Node, permit, &address, worker.clone());
    session.set_executes_nothing();
    if stream.is_tls() {
        session.set_tls();
    }
    let mut view = View::new(Arc::clone(&shared));
    loop {
        view.refresh();
        let now = SystemClock.now();
        worker.set_now(now.boot_us);
        worker.set_wall(now.wall_ms.saturating_mul(1000));
        while let Some(ask) = session.next(&view) {
            let (ticket, moved) = (ask.ticket, moved(&ask, &shared, stream.is_tls()));
            session.answer_error(ticket, moved.as_deref().unwrap_or(loading));
        }
        if let Some((ticket, _)) = session.take_meta_request() {
            session.answer_error(ticket, loading);
        }
        while !session.output().is_empty() {
            stream.ready(false, true).await?;
            let sent = unless_blocked(stream.try_write(session.output()))?;
            session.sent(sent.unwrap_or(0));
        }
        if session.is_over() {
            return Ok(());
        }
        // This thread also runs the node's startup, which a client that never pauses must not block.
        tokio::task::yield_now().await;
        if session.wants_next() {
            continue;
        }
        stream.ready(true, false).await?;
        let mut buffer = vec![0; ClientStream::READ_BYTES_MIN];
        match unless_blocked(stream.try_read(&mut buffer))? {
            Some(0) => return Ok(()),
            Some(n) => session.push_input(&buffer[..n]),
            None => {}
        }
    }
}

/// Returns the MOVED error for a command whose partition is led by another node.
fn moved(ask: &ClientCommand<'_>, shared: &Shared, is_tls: bool) -> Option<String> {
    let (Slots::One(slot), false) = (ask.slots, ask.spec.scope == Scope::Cursor) else { return None };
    let map = shared.map()?;
    let partition = map.partitions.of(slot);
    let address = map.client_address(shared.leaders.elsewhere(partition, &map)?, partition, is_tls)?;
    Some(format!("MOVED {} {address}", slot.0))
}

/// Turns the error of a socket that is merely not ready into `None`.
pub(super) fn unless_blocked(result: io::Result<usize>) -> io::Result<Option<usize>> {
    result.map(Some).or_else(|error| if stream::is_fatal(&error) { Err(error) } else { Ok(None) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringfort_samples::sample_map;
    use ringfort_testing::slot_of;
    use ringfort_wire::leads::{LeaderTerm, Leads};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn a_node_that_reads_its_data_redirects_to_the_leaders_that_it_knows() {
        let (map, slot) = (sample_map(), slot_of(b"a"));
        let shared = Arc::new(Shared::new(map.nodes[0].id.clone(), 1, 1, 1, 7000, 10));
        shared.set_map(&map);
        let leader_terms = vec![(map.partitions.of(slot), LeaderTerm { incarnation: 1, term: 2 })];
        shared
            .leaders
            .receive(&Leads { node: map.nodes[1].id.clone(), worker: 0, workers: 1, leader_terms }, 0);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = tokio::net::TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        client.write_all(b"GET a\r\nGET b\r\nQUIT\r\n").await.unwrap();
        let (stream, address) = listener.accept().await.unwrap();
        answer(ClientSocket::plain(stream.into_std().unwrap()), address, shared, "LOADING").await.unwrap();
        let mut replies = String::new();
        client.read_to_string(&mut replies).await.unwrap();
        assert_eq!(replies, format!("-MOVED {} {}\r\n-LOADING\r\n+OK\r\n", slot.0, map.nodes[1].client));
    }
}
