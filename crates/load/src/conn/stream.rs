//! A socket with or without TLS. All methods take `&self`, because a load writes from one task and reads in another.

use std::io::{self, BufRead as _, ErrorKind, Read, Write};
use std::sync::{Mutex, MutexGuard, PoisonError};

use rustls::ClientConnection;
use tokio::io::{AsyncWriteExt as _, Interest};
use tokio::net::TcpStream;

use ringfort_client::tls::explain;

#[derive(Debug)]
pub(crate) struct Stream {
    socket: TcpStream,
    tls: Option<Box<Mutex<ClientConnection>>>,
}

impl Stream {
    pub(super) fn plain(socket: TcpStream) -> Self {
        Self { socket, tls: None }
    }

    /// Completes the handshake of `session`.
    pub(super) async fn encrypted(socket: TcpStream, mut session: ClientConnection) -> io::Result<Self> {
        while session.is_handshaking() {
            match session.complete_io(&mut NonBlocking(&socket)) {
                Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(explain(error)),
                _ if session.wants_write() => socket.writable().await?,
                _ if session.is_handshaking() => socket.readable().await?,
                _ => {}
            }
        }
        Ok(Self { socket, tls: Some(Box::new(Mutex::new(session))) })
    }

    /// Waits until a read may succeed. Only one task may wait.
    pub(crate) async fn readable(&self) -> io::Result<()> {
        // Unlike `TcpStream::readable`, this lets other tasks run even if the socket is always ready.
        std::future::poll_fn(|context| self.socket.poll_read_ready(context)).await
    }

    pub(crate) async fn writable(&self) -> io::Result<()> {
        self.socket.writable().await
    }

    /// Appends received bytes to `buf` without waiting. Returns their number, which is 0 at the end of the stream.
    pub(crate) fn try_read_buf(&self, buf: &mut Vec<u8>) -> io::Result<usize> {
        let Some(mut session) = self.session() else {
            let room = buf.capacity() - buf.len();
            return self.socket.try_read_buf(buf).inspect(|&read| note_read(&self.socket, read, room));
        };
        // Send what a full socket refused earlier. A lasting error shows in the read.
        let _ = self.try_flush(&mut session);
        let before = buf.len();
        loop {
            // Take all decrypted bytes, because the socket does not become readable for those that stay.
            let mut reader = session.reader();
            while let Ok(bytes @ [_, ..]) = reader.fill_buf() {
                buf.extend_from_slice(bytes);
                let len = bytes.len();
                reader.consume(len);
            }
            if buf.len() > before || session.read_tls(&mut NonBlocking(&self.socket))? == 0 {
                return Ok(buf.len() - before);
            }
            session.process_new_packets().map_err(|error| explain(io::Error::other(error)))?;
        }
    }

    /// Writes some of `bytes` without waiting, and returns their number. A write of no bytes only flushes.
    pub(crate) fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        let Some(mut session) = self.session() else {
            return if bytes.is_empty() { Ok(0) } else { self.socket.try_write(bytes) };
        };
        self.try_flush(&mut session)?;
        let taken = session.writer().write(bytes)?;
        // The session keeps what the socket refuses, and the next call reports a lasting error.
        let _ = self.try_flush(&mut session);
        Ok(taken)
    }

    /// Waits for bytes and appends them to `buf`. Dropping the call loses none.
    pub(crate) async fn read_buf(&self, buf: &mut Vec<u8>) -> io::Result<usize> {
        loop {
            match self.try_read_buf(buf) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.readable().await?,
                outcome => return outcome,
            }
        }
    }

    pub(crate) async fn write_all(&self, mut bytes: &[u8]) -> io::Result<()> {
        loop {
            match self.try_write(bytes) {
                Ok(_) if bytes.is_empty() => return Ok(()),
                Ok(taken) => bytes = &bytes[taken..],
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.socket.writable().await?,
                Err(error) => return Err(error),
            }
        }
    }

    /// Shuts down the write half.
    pub(super) async fn shutdown(&mut self) -> io::Result<()> {
        if let Some(mut session) = self.session() {
            session.send_close_notify();
        }
        self.write_all(&[]).await?;
        self.socket.shutdown().await
    }

    fn session(&self) -> Option<MutexGuard<'_, ClientConnection>> {
        Some(self.tls.as_ref()?.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn try_flush(&self, session: &mut ClientConnection) -> io::Result<()> {
        while session.wants_write() {
            session.write_tls(&mut NonBlocking(&self.socket))?;
        }
        Ok(())
    }
}

/// Tells the runtime that a read which left room in its buffer has emptied the socket. That saves the system call
/// which would only return `WouldBlock`.
fn note_read(socket: &TcpStream, read: usize, room: usize) {
    if (1..room).contains(&read) {
        let _ = socket.try_io(Interest::READABLE, || Err::<(), _>(ErrorKind::WouldBlock.into()));
    }
}

/// A socket whose reads and writes fail with `WouldBlock` instead of waiting.
struct NonBlocking<'a>(&'a TcpStream);

impl Read for NonBlocking<'_> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        self.0.try_read(buf).inspect(|&read| note_read(self.0, read, buf.len()))
    }
}

impl Write for NonBlocking<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
