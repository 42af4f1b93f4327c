//! Encrypts and decrypts the bytes of one connection. The caller provides the socket.

use rustls::{Connection, ServerConfig, ServerConnection};
use std::io::{self, BufRead as _, Read, Write};
use std::sync::Arc;
use tokio::io::ReadBuf;

/// Maximum encrypted bytes waiting for a connection's socket. At the limit, further replies stay in the client's
/// session.
pub(crate) const UNSENT_BYTES_MAX: usize = 256 << 10;

/// Maximum number of consecutive socket reads that yield no plaintext before other connections get their turn.
const READS_MAX: usize = 4;

/// Space left at the front of the read buffer, which is more than one TLS record.
const RECORD_ROOM: usize = 20 << 10;

/// One side of a TLS connection.
#[derive(Debug)]
pub(crate) struct TlsSession {
    connection: Connection,
    /// Whether [`TlsSession::read`] was not called since the handshake or [`TlsSession::receive`], which may have left
    /// plaintext.
    is_fresh: bool,
    /// Whether the client has sent `close_notify`. It may have arrived with the last data, so the socket will not
    /// signal it.
    is_ended: bool,
}

impl TlsSession {
    pub(super) fn new(config: Arc<ServerConfig>) -> io::Result<Self> {
        Ok(Self::of(ServerConnection::new(config).map_err(io::Error::other)?.into()))
    }

    pub(crate) fn of(mut connection: Connection) -> Self {
        connection.set_buffer_limit(Some(UNSENT_BYTES_MAX));
        Self { connection, is_fresh: true, is_ended: false }
    }

    pub(crate) fn is_handshaking(&self) -> bool {
        self.connection.is_handshaking()
    }

    /// Derives a value from the finished handshake, with an empty context (RFC 8446, section 7.5).
    pub(crate) fn export<const BYTES: usize>(&self, label: &[u8]) -> io::Result<[u8; BYTES]> {
        self.connection.export_keying_material([0; BYTES], label, Some(&[])).map_err(io::Error::other)
    }

    /// Reads up to 4 KiB from `socket` and processes the records that are then complete. The end of the stream is an
    /// error.
    pub(crate) fn receive(&mut self, socket: &mut impl Read) -> io::Result<()> {
        if self.connection.read_tls(socket)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let state = self.connection.process_new_packets();
        let state = state.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        self.is_ended |= state.peer_has_closed();
        self.is_fresh = true;
        Ok(())
    }

    /// Moves plaintext that was [received](Self::receive) to `buffer`. Returns `WouldBlock` if there is none, and adds
    /// nothing at the end of the stream.
    pub(crate) fn take_plain(&mut self, buffer: &mut ReadBuf<'_>) -> io::Result<()> {
        let mut reader = self.connection.reader();
        let plain = reader.fill_buf()?;
        let count = plain.len().min(buffer.remaining());
        buffer.put_slice(&plain[..count]);
        reader.consume(count);
        Ok(())
    }

    /// Changes the keys, as rustls does by itself after 2^24 records.
    #[cfg(test)]
    pub(crate) fn update_keys(&mut self) {
        self.connection.refresh_traffic_keys().expect("the handshake is done");
    }

    /// Processes received bytes of the handshake.
    pub(super) fn handshake(&mut self, mut bytes: &[u8]) -> Result<(), rustls::Error> {
        while !bytes.is_empty() {
            match self.connection.read_tls(&mut bytes) {
                Ok(1..) => self.is_ended |= self.connection.process_new_packets()?.peer_has_closed(),
                // rustls accepts nothing after `close_notify`, or beyond its own buffer limit.
                Ok(0) | Err(_) => {
                    return Err(rustls::Error::General(
                        "the TLS record is too large, or the connection is closing".to_owned(),
                    ));
                }
            }
        }
        Ok(())
    }

    /// Reads plaintext into `buffer`, using `read` to read from the socket. Returns 0 at the end of the stream.
    /// `WouldBlock` does not always mean that the socket is empty.
    ///
    /// Decryption is in place: ciphertext is read in after the first [`RECORD_ROOM`] bytes, and plaintext is written
    /// from the front. It cannot overtake the ciphertext, because it is never longer than its records, of which at most
    /// `RECORD_ROOM` bytes arrived in earlier reads.
    pub(crate) fn read(
        &mut self,
        buffer: &mut [u8],
        mut read: impl FnMut(&mut [u8]) -> io::Result<usize>,
    ) -> io::Result<usize> {
        self.is_fresh = false;
        for _ in 0..READS_MAX {
            match self.connection.reader().read(buffer) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                result => return result,
            }
            let count = read(&mut buffer[RECORD_ROOM..])?;
            if count == 0 {
                return Ok(0);
            }
            let plain = self.decrypt(buffer, RECORD_ROOM, RECORD_ROOM + count)?;
            if plain > 0 {
                return Ok(plain);
            }
        }
        Err(io::ErrorKind::WouldBlock.into())
    }

    /// Decrypts `buffer[start..end]` to the front of `buffer`; returns the length.
    fn decrypt(&mut self, buffer: &mut [u8], mut start: usize, end: usize) -> io::Result<usize> {
        let mut plain = 0;
        while start < end {
            let taken = self.connection.read_tls(&mut &buffer[start..end])?;
            if taken == 0 {
                break; // the client has sent `close_notify`
            }
            start += taken;
            let state = self
                .connection
                .process_new_packets()
                .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
            self.is_ended |= state.peer_has_closed();
            if state.plaintext_bytes_to_read() > 0 {
                plain += self.connection.reader().read(&mut buffer[plain..start])?;
            }
        }
        Ok(plain)
    }

    /// Encrypts bytes and sends as much as `socket` accepts. Returns the number of bytes consumed, or `WouldBlock` for
    /// none.
    pub(crate) fn write(&mut self, bytes: &[u8], socket: &mut impl Write) -> io::Result<usize> {
        let mut taken = 0;
        self.flush(socket)?;
        while taken < bytes.len() && !self.wants_write() {
            taken += self.connection.writer().write(&bytes[taken..])?;
            self.flush(socket)?;
        }
        if taken == 0 && (self.wants_write() || !bytes.is_empty()) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        Ok(taken)
    }

    /// Sends as much of the pending ciphertext as the socket accepts.
    pub(crate) fn flush(&mut self, socket: &mut impl Write) -> io::Result<()> {
        while self.wants_write() {
            match self.connection.write_tls(socket) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Sends `close_notify`, if the socket has room.
    pub(crate) fn end(&mut self, socket: &mut impl Write) {
        self.connection.send_close_notify();
        let _ = self.flush(socket);
    }

    /// Whether encrypted bytes wait for the socket.
    pub(crate) fn wants_write(&self) -> bool {
        self.connection.wants_write()
    }

    /// Whether [`TlsSession::read`] may return data or the end of the stream even though the socket is not readable.
    pub(crate) fn has_plain(&self) -> bool {
        self.is_fresh || self.is_ended
    }
}
