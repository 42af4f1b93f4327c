use super::*;
use crate::link::{LinkHandler, OutgoingLink};
use ringfort_wire::hello::Channel;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

/// Far more than the sockets and TLS hold.
const LARGE_BYTES: usize = 3 << 20;

#[derive(Debug, PartialEq)]
enum Event {
    Up,
    Frame(Vec<u8>),
    Down,
}

struct Recorder {
    address: SocketAddr,
    events: UnboundedSender<Event>,
}

impl LinkHandler for Recorder {
    type Id = ();
    const LARGE_READ_BYTES: usize = 1 << 10;

    async fn connect(&mut self) -> io::Result<(Link, HelloAck)> {
        let stream = call(self.address).await?;
        socket2::SockRef::from(stream.tcp()).set_send_buffer_size(128 << 10)?;
        Ok((stream, ack(level::NEWEST)))
    }

    fn up(&self, _: &HelloAck) -> Option<()> {
        self.events.send(Event::Up).ok()
    }

    fn receive(&self, (): (), bytes: &[u8]) -> io::Result<usize> {
        let mut consumed = 0;
        while let Some(frame) = frame::next(&bytes[consumed..], Channel::Requests).map_err(peer::invalid)? {
            self.events.send(Event::Frame(frame.body.to_vec())).unwrap();
            consumed += frame.consumed;
        }
        Ok(consumed)
    }

    async fn outgrown(&self, _: &HelloAck) {
        core::future::pending().await
    }

    fn down(&self, (): (), _: &io::Error) {
        self.events.send(Event::Down).unwrap();
    }
}

/// The node's port, and what the link has reported.
struct Bench {
    listener: TcpListener,
    events: UnboundedReceiver<Event>,
}

impl Bench {
    /// Runs `test` beside the link's task, and then ends the link.
    fn run(test: impl AsyncFnOnce(&OutgoingLink, &mut Self)) {
        run(async {
            let (listener, address) = listen().await;
            let (sender, events) = unbounded_channel();
            let mut bench = Self { listener, events };
            let link = OutgoingLink::new(0);
            let buffer = RefCell::new(vec![0; ClientStream::READ_BYTES_MIN].into());
            let test = async {
                test(&link, &mut bench).await;
                link.end();
            };
            tokio::join!(link.run(Recorder { address, events: sender }, &buffer), test);
        });
    }

    async fn accept(&mut self) -> Link {
        let node = answer(&self.listener).await.unwrap();
        self.expect(Event::Up).await;
        node
    }

    async fn expect(&mut self, event: Event) {
        assert!(self.events.recv().await == Some(event));
    }
}

async fn read_body(node: &mut Link) -> Vec<u8> {
    let mut body = Vec::new();
    node.read_frame(&mut body).await.unwrap();
    body
}

#[test]
fn frames_that_do_not_fit_the_socket_arrive_in_order() {
    Bench::run(async |link, bench| {
        let mut node = bench.accept().await;
        let body = |n| vec![n; LARGE_BYTES];
        link.send(|out| out.extend(chunk(&body(0))));
        for n in 0..3 {
            link.send(|out| out.extend(chunk(&body(n + 1))));
            assert!(read_body(&mut node).await == body(n));
        }
        node.write_all(&chunk(&body(9))).await.unwrap();
        bench.expect(Event::Frame(body(9))).await;
    });
}

#[test]
fn no_byte_passes_to_the_next_connection() {
    Bench::run(async |link, bench| {
        let mut node = bench.accept().await;
        link.send(|out| out.extend(chunk(&vec![0; LARGE_BYTES])));
        node.write_all(&[&chunk(b"last"), &chunk(b"half")[..7]].concat()).await.unwrap();
        drop(node);
        bench.expect(Event::Frame(b"last".to_vec())).await;
        bench.expect(Event::Down).await;
        link.send(|out| out.extend(chunk(b"without a connection")));

        let mut node = bench.accept().await;
        link.send(|out| out.extend(chunk(b"request")));
        assert_eq!(read_body(&mut node).await, b"request");
        node.write_all(&chunk(b"reply")).await.unwrap();
        bench.expect(Event::Frame(b"reply".to_vec())).await;
    });
}

#[test]
fn only_whole_frames_are_dropped_at_the_limit() {
    Bench::run(async |link, bench| {
        let mut node = bench.accept().await;
        for (body, unsent_max) in [("begun", 0), ("dropped", 12), ("queued", 100)] {
            let frame = chunk(body.as_bytes());
            link.send_or_drop(&frame, unsent_max, |stream| stream.try_write(&frame[..1]));
        }
        assert_eq!(read_body(&mut node).await, b"begun");
        assert_eq!(read_body(&mut node).await, b"queued");
    });
}
