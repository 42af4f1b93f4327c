//! A blocking connection to a server, with or without TLS.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use rustls::{ClientConnection, StreamOwned};

use crate::tls::{Connector, explain};

/// A connection that reads and writes bytes.
pub enum Transport {
    /// Without TLS.
    Plain(TcpStream),
    /// With TLS, after the handshake.
    Tls(Box<StreamOwned<ClientConnection, TcpStream>>),
}

impl Transport {
    /// Connects to `address`, and with `tls` completes the handshake. `at` is the `HOST:PORT` that resolved to `address`,
    /// whose host the server's certificate must name. `timeout` applies to connecting, and to every read and write.
    ///
    /// # Errors
    /// Nothing listens at `address`, the server is too slow, or either side refuses the other's certificate.
    pub fn connect(
        at: &str,
        address: SocketAddr,
        tls: Option<&Connector>,
        timeout: Duration,
    ) -> io::Result<Self> {
        let mut socket = TcpStream::connect_timeout(&address, timeout)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(timeout))?;
        socket.set_write_timeout(Some(timeout))?;
        let Some(tls) = tls else { return Ok(Self::Plain(socket)) };
        let mut session = tls.start(at)?;
        while session.is_handshaking() {
            session.complete_io(&mut socket).map_err(|error| match error.kind() {
                ErrorKind::WouldBlock | ErrorKind::TimedOut => {
                    io::Error::other("it does not answer in time: it is stalled, or its port has no TLS")
                }
                ErrorKind::UnexpectedEof => {
                    io::Error::other("it does not answer the handshake: is this a TLS port?")
                }
                _ => explain(error),
            })?;
        }
        Ok(Self::Tls(Box::new(StreamOwned::new(session, socket))))
    }

    /// Returns the socket, for setting its timeouts.
    pub fn socket(&self) -> &TcpStream {
        match self {
            Self::Plain(socket) => socket,
            Self::Tls(stream) => &stream.sock,
        }
    }
}

impl Read for Transport {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Plain(socket) => socket.read(buf),
            Self::Tls(stream) => match stream.read(buf) {
                // Redis closes without TLS's farewell. RESP has lengths of its own, so a cut reply is still noticed.
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(0),
                outcome => outcome.map_err(explain),
            },
        }
    }
}

/// With TLS, only `flush` guarantees that the bytes have reached the socket.
impl Write for Transport {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Plain(socket) => socket.write(bytes),
            Self::Tls(stream) => stream.write(bytes).map_err(explain),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Self::Plain(socket) => socket.flush(),
            Self::Tls(stream) => stream.flush().map_err(explain),
        }
    }
}
