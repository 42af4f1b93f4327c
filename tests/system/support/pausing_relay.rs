//! Stops a tool at one of its requests, so that a test can cause a fault exactly there.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;

use super::cluster::HAND_OVER;
use super::wait::allowed;

/// Forwards connections to a server.
pub(crate) struct PausingRelay {
    pub(crate) address: SocketAddr,
    /// A paused request goes on when its sender is dropped.
    paused: Receiver<Sender<()>>,
}

impl PausingRelay {
    /// Starts a relay that pauses before the first request with `word`.
    pub(crate) fn start(server: SocketAddr, word: &'static str) -> Self {
        let listener = TcpListener::bind((server.ip(), 0)).expect("a free port");
        let address = listener.local_addr().expect("its address");
        let (pause, paused) = mpsc::channel();
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let pause = pause.clone();
                thread::spawn(move || forward(client, server, word, &pause));
            }
        });
        Self { address, paused }
    }

    /// Waits for the request, runs `fault`, and then lets all requests pass.
    pub(crate) fn while_paused(self, fault: impl FnOnce()) {
        let _resume = self.paused.recv_timeout(allowed(HAND_OVER)).expect("the request arrives");
        fault();
    }
}

fn forward(
    mut client: TcpStream,
    server: SocketAddr,
    word: &str,
    pause: &Sender<Sender<()>>,
) -> io::Result<()> {
    let mut server = TcpStream::connect(server)?;
    let (mut from, mut to) = (server.try_clone()?, client.try_clone()?);
    thread::spawn(move || {
        drop(io::copy(&mut from, &mut to));
        to.shutdown(Shutdown::Both)
    });
    let mut buffer = [0; 4096];
    while let Ok(len @ 1..) = client.read(&mut buffer) {
        let (resume, resumed) = mpsc::channel();
        if String::from_utf8_lossy(&buffer[..len]).contains(word) && pause.send(resume).is_ok() {
            let _ = resumed.recv();
        }
        server.write_all(&buffer[..len])?;
    }
    server.shutdown(Shutdown::Both)
}
