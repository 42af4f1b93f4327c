//! Tests the sockets with random clients of an echo core. No timer requests turns, so a lost wakeup makes the test time
//! out.

use super::*;
use crate::stream::{ClientSocket, KEEPALIVE};
use core::task::Poll;
use core::time::Duration;
use ringfort_session::random::Random;
use ringfort_session::slab::Slab;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinSet, LocalSet, yield_now};

/// The size of pending output at which a client is no longer read.
const PAUSE_BYTES: usize = 20_000;

#[derive(Default)]
struct Echo {
    /// Each client's output, and whether its input has ended.
    clients: Slab<(Vec<u8>, bool)>,
    touched: Vec<u64>,
}

impl Echo {
    fn of(&mut self, client: u64) -> &mut (Vec<u8>, bool) {
        self.clients.get_mut(client).expect("a closed client is not asked for")
    }
}

impl Sessions for Echo {
    type Now = ();
    const WRITE_BYTES: usize = 30_000;

    fn now() {}

    fn session(&mut self, _: u64) -> Option<&mut Session> {
        None
    }

    fn wants_input(&mut self, client: u64) -> bool {
        matches!(self.of(client), (output, false) if output.len() < PAUSE_BYTES)
    }

    fn data(&mut self, client: u64, bytes: &[u8], (): ()) {
        assert!(self.wants_input(client), "a client that should wait was read");
        self.of(client).0.extend_from_slice(bytes);
        self.touched.extend([client, client]);
    }

    fn end_input(&mut self, client: u64) {
        self.of(client).1 = true;
    }

    fn output(&mut self, client: u64) -> &[u8] {
        &self.of(client).0
    }

    fn is_bulk(&mut self, client: u64) -> bool {
        READ_BYTES <= self.of(client).0.len()
    }

    fn sent(&mut self, client: u64, count: usize, (): ()) {
        self.of(client).0.drain(..count);
    }

    fn is_over(&mut self, client: u64) -> bool {
        matches!(self.of(client), (output, true) if output.is_empty())
    }

    fn close(&mut self, client: u64) {
        self.clients.remove(client).expect("a client is closed once");
    }

    fn has_work(&self) -> bool {
        false
    }
}

/// A client that writes in random pieces and shuts down its side. It starts reading late, and one in four disconnects
/// instead.
async fn talk(mut stream: TcpStream, mut random: Random) {
    let mut below = |end: u64| (random.next() % end) as usize;
    let (piece, pieces) = [(50, 60), (15_000, 40), (200_000, 3)][below(3)];
    let (piece, pieces, delay, leaves) = (1 + below(piece), below(pieces), below(100), below(4) == 0);
    let text = (0..251).map(|_| below(256) as u8).collect::<Vec<_>>().repeat(piece * pieces / 251);
    let (mut reader, mut writer) = stream.split();
    let write = async {
        for piece in text.chunks(piece) {
            writer.write_all(piece).await.unwrap();
            yield_now().await;
        }
        writer.shutdown().await.unwrap();
        core::future::pending().await
    };
    let read = async {
        for _ in 0..delay {
            yield_now().await;
        }
        if !leaves {
            let mut echo = Vec::new();
            reader.read_to_end(&mut echo).await.unwrap();
            assert!(echo == text, "{} bytes for {}", echo.len(), text.len());
        }
    };
    tokio::select! {
        () = write => {}
        () = read => {}
    }
}

/// Runs two waves of clients, so that slab indices are reused.
async fn crowd(sockets: Rc<Sockets<Echo>>, mut random: Random) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    for count in [150, 20] {
        let mut streams = Vec::new();
        for _ in 0..count {
            streams.push(TcpStream::connect(listener.local_addr().unwrap()).await.unwrap());
            let socket = listener.accept().await.unwrap().0.into_std().unwrap();
            socket2::SockRef::from(&socket).set_send_buffer_size(32 << 10).unwrap();
            let id = sockets.core.borrow_mut().clients.insert(Default::default());
            sockets.open(id, ClientStream::new(ClientSocket::plain(socket), KEEPALIVE).unwrap());
        }
        let talks = streams.into_iter().map(|stream| talk(stream, Random::new(random.next())));
        talks.collect::<JoinSet<()>>().join_all().await;
    }
    while sockets.count() > 0 {
        yield_now().await;
    }
}

fn every_client_gets_its_bytes_and_is_closed(io: Io) {
    let seed = std::env::var("SEED").map_or(1, |seed| seed.parse().unwrap());
    println!("SEED={seed}");
    let turns = Arc::new(Turns::default());
    let sockets = Sockets::<Echo>::new(Rc::default(), Arc::clone(&turns), Rc::default());
    sockets.scratch.borrow_mut().uring.take_if(|_| io == Io::Epoll);
    let (tasks, crowd) = (LocalSet::new(), crowd(Rc::clone(&sockets), Random::new(seed)));
    let mut crowd = tasks.spawn_local(async { tokio::time::timeout(Duration::from_secs(60), crowd).await });
    turns.run(&crate::system::runtime().unwrap(), tasks, |cx| {
        sockets.receive();
        let touched = core::mem::take(&mut sockets.core.borrow_mut().touched);
        sockets.send(touched.into_iter(), ());
        core::task::ready!(core::pin::Pin::new(&mut crowd).poll(cx)).unwrap().expect("nobody is forgotten");
        Poll::Ready(())
    });
    assert_eq!(sockets.core.borrow().clients.len(), 0);
}

#[test]
fn with_io_uring_every_client_gets_its_bytes_and_is_closed() {
    every_client_gets_its_bytes_and_is_closed(Io::Uring);
}

#[test]
fn with_epoll_every_client_gets_its_bytes_and_is_closed() {
    every_client_gets_its_bytes_and_is_closed(Io::Epoll);
}
