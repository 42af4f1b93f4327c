//! A blocking connection for binary commands and large replies, to the source or to the import's own proxy.

use std::io::{ErrorKind, Read as _, Write as _};
use std::time::Duration;

use anyhow::Context as _;
use ringfort_loadgen::terminal::escape;
use ringfort_loadgen::tls::Connector;
use ringfort_resp::reply::{FrameScanner, Value, parse};
use ringfort_resp::write_command;

use crate::cli::access::find::resolve;
use crate::cli::access::transport::Transport;
use crate::clock::{Clock as _, SystemClock};
use crate::config::reason;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Longest wait of one [`Connection::read`], so that its caller can do other things in between.
const READ_TIMEOUT: Duration = Duration::from_millis(200);
/// Most bytes of one reply. The parser takes up to 512 MiB in one string, such as a payload of DUMP.
const REPLY_BYTES_MAX: usize = 1 << 30;
const READ_BYTES: usize = 64 << 10;

pub(super) struct Connection {
    stream: Transport,
    /// How long the server may be silent while a reply is due.
    patience: Duration,
    input: Vec<u8>,
    /// The bytes of `input` that have been returned.
    taken: usize,
}

impl Connection {
    /// Connects to the first address of `HOST:PORT` that answers.
    ///
    /// # Errors
    /// None answers, or the TLS handshake fails.
    pub(super) fn open(at: &str, tls: Option<&Connector>, patience: Duration) -> anyhow::Result<Self> {
        let mut last = anyhow::anyhow!("the name has no address");
        for address in resolve(at)? {
            match Transport::connect(at, address, tls, CONNECT_TIMEOUT) {
                Ok(stream) => {
                    stream.socket().set_read_timeout(Some(READ_TIMEOUT))?;
                    stream.socket().set_write_timeout(Some(patience))?;
                    return Ok(Self { stream, patience, input: Vec::new(), taken: 0 });
                }
                Err(error) => last = plain(&error),
            }
        }
        Err(last)
    }

    /// Sends a command, and returns its reply.
    ///
    /// # Errors
    /// The connection fails, or the reply is an error.
    pub(super) fn call(&mut self, args: &[impl AsRef<[u8]>]) -> anyhow::Result<Value> {
        self.try_call(args)?.map_err(|error| anyhow::anyhow!("it answers: {}", escape(&error)))
    }

    /// Like [`Connection::call`], but returns the text of an error reply as it is.
    ///
    /// # Errors
    /// The connection fails.
    pub(super) fn try_call(&mut self, args: &[impl AsRef<[u8]>]) -> anyhow::Result<Result<Value, String>> {
        self.send_command(args)?;
        Ok(match self.receive()? {
            Value::Error(error) => Err(error),
            value => Ok(value),
        })
    }

    /// Sends a command, and does not wait for a reply.
    ///
    /// # Errors
    /// The connection fails.
    pub(super) fn send_command(&mut self, args: &[impl AsRef<[u8]>]) -> anyhow::Result<()> {
        let mut bytes = Vec::new();
        write_command(args, &mut bytes);
        self.send(&bytes)
    }

    /// Sends encoded commands.
    ///
    /// # Errors
    /// The connection fails.
    pub(super) fn send(&mut self, commands: &[u8]) -> anyhow::Result<()> {
        self.stream.write_all(commands).and_then(|()| self.stream.flush()).map_err(|error| plain(&error))
    }

    /// Sends encoded commands on a connection without TLS, and returns their `len` replies.
    ///
    /// # Errors
    /// The connection fails.
    pub(super) fn exchange(&mut self, commands: &[u8], len: usize) -> anyhow::Result<Vec<Value>> {
        // A proxy stops reading while its replies are unread, so another thread sends what may not fit into the socket.
        if commands.len() <= 16 << 10 {
            self.send(commands)?;
            return (0..len).map(|_| self.receive()).collect();
        }
        let mut socket = self.stream.socket().try_clone()?;
        std::thread::scope(|scope| {
            // A failed write shows in the missing replies.
            std::thread::Builder::new().spawn_scoped(scope, move || socket.write_all(commands))?;
            (0..len).map(|_| self.receive()).collect()
        })
    }

    /// Reads the next reply.
    ///
    /// # Errors
    /// The connection fails, or the reply is late, too long or malformed.
    pub(super) fn receive(&mut self) -> anyhow::Result<Value> {
        const OTHER_PROTOCOL: &str = "it does not speak Redis's protocol";
        let (mut scanner, mut heard_us) = (FrameScanner::default(), SystemClock.now().boot_us);
        while scanner.scan(&self.input[self.taken..]).context(OTHER_PROTOCOL)?.is_none() {
            anyhow::ensure!(
                self.input.len() - self.taken < REPLY_BYTES_MAX,
                "its reply is longer than 1 GiB"
            );
            if self.fill()? {
                heard_us = SystemClock.now().boot_us;
            }
            let silence = Duration::from_micros(SystemClock.now().boot_us - heard_us);
            anyhow::ensure!(silence < self.patience, "no reply within {} s", self.patience.as_secs());
        }
        let (value, len) = parse(&self.input[self.taken..])?.context(OTHER_PROTOCOL)?;
        self.taken += len;
        Ok(value)
    }

    /// Returns the next bytes, which are none if nothing arrives soon.
    ///
    /// # Errors
    /// The connection fails or ends.
    pub(super) fn read(&mut self) -> anyhow::Result<&[u8]> {
        self.fill()?;
        self.taken = self.input.len();
        Ok(&self.input)
    }

    /// Drops the bytes that were returned, and appends received ones. Returns whether any came.
    fn fill(&mut self) -> anyhow::Result<bool> {
        self.input.drain(..std::mem::take(&mut self.taken));
        let mut piece = [0; READ_BYTES];
        match self.stream.read(&mut piece) {
            Ok(0) => anyhow::bail!("it closed the connection"),
            Ok(len) => self.input.extend_from_slice(&piece[..len]),
            Err(error)
                if matches!(
                    error.kind(),
                    ErrorKind::Interrupted | ErrorKind::TimedOut | ErrorKind::WouldBlock
                ) =>
            {
                return Ok(false);
            }
            Err(error) => return Err(plain(&error)),
        }
        Ok(true)
    }
}

fn plain(error: &std::io::Error) -> anyhow::Error {
    // A message of TLS may quote the names in the server's certificate.
    anyhow::anyhow!(if error.get_ref().is_some() { escape(&error.to_string()) } else { reason(error) })
}
