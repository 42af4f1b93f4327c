//! A small blocking RESP client: one connection, one command at a time, and a timeout on every step.

use std::io::{Read as _, Write as _};
use std::net::SocketAddr;
use std::sync::OnceLock;
use std::time::Duration;

use anyhow::Context as _;
use ringfort_loadgen::conn::{PASSWORD, USER, login};
use ringfort_loadgen::terminal::escape;
use ringfort_loadgen::tls::Connector;
use ringfort_resp::internal::{ErrorClass, Rejection};
use ringfort_resp::reply::{FrameScanner, Value, parse};
use ringfort_wire::acl::DEFAULT_USER;

use super::transport::Transport;
use crate::clock::{Clock as _, SystemClock};
use crate::config::reason;

/// Timeout for connecting, for a write, and for receiving a whole reply.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum size of a reply. The map of 256 nodes and 1024 partitions takes about 200 KB.
const REPLY_BYTES_MAX: usize = 16 << 20;

/// The password of `default` for a process whose environment has no login.
static FIRST_PASSWORD: OnceLock<String> = OnceLock::new();

/// Lets `ringfort up` authenticate with the content of `password_file`.
pub(in crate::cli) fn use_first_password(password: String) {
    FIRST_PASSWORD.get_or_init(|| password);
}

/// The server is running but denies access.
#[derive(Debug, Clone, Copy, thiserror::Error)]
pub(in crate::cli) enum AccessDenied {
    #[error("a password is required: set {PASSWORD}")]
    NoPassword,
    #[error("the password in {PASSWORD} is wrong")]
    WrongPassword,
    #[error("the user in {USER} does not exist or is off, or the password in {PASSWORD} is wrong")]
    WrongLogin,
    #[error("the user lacks a right that this command needs, which ACL LOG names: set {USER} to another")]
    NotPermitted,
    #[error(
        "protected mode serves only loopback: run `redis-cli config set requirepass PASSWORD` there, and set {PASSWORD}"
    )]
    Protected,
    #[error("the port speaks TLS: add --tls, or --cacert FILE")]
    NeedsTls,
}

/// A connection to a node or proxy.
pub(in crate::cli) struct Client {
    stream: Transport,
    /// Timeout for receiving a whole reply.
    timeout: Duration,
    /// Received bytes that do not form a whole reply yet.
    input: Vec<u8>,
}

impl Client {
    /// Connects without TLS, and authenticates if the environment has a [`login`].
    ///
    /// # Errors
    /// Nothing listens at `address`, the connection times out, or access is denied.
    pub(in crate::cli) fn connect(address: SocketAddr) -> anyhow::Result<Self> {
        Self::open(&address.to_string(), address, None)?.log_in()
    }

    /// Connects to any server of Redis's protocol, and sends no password. `at` is the `HOST:PORT` that resolved to
    /// `address`.
    ///
    /// # Errors
    /// Nothing listens at `address`, the connection times out, or the TLS handshake fails.
    pub(in crate::cli) fn open(
        at: &str,
        address: SocketAddr,
        tls: Option<&Connector>,
    ) -> anyhow::Result<Self> {
        let stream = Transport::connect(at, address, tls, TIMEOUT).map_err(plain)?;
        Ok(Self { stream, timeout: TIMEOUT, input: Vec::new() })
    }

    /// Authenticates if the environment has a [`login`].
    ///
    /// # Errors
    /// The connection broke, or access is denied.
    pub(in crate::cli) fn log_in(mut self) -> anyhow::Result<Self> {
        let first = || FIRST_PASSWORD.get().map(|password| (DEFAULT_USER.to_owned(), password.clone()));
        if let Some((user, password)) = login().or_else(first) {
            self.call(&ringfort_session::tool_login(&user, &password))?;
        }
        Ok(self)
    }

    /// Sends one command and reads its reply.
    ///
    /// # Errors
    /// The connection broke, or the reply is late, too long, malformed or an error reply.
    pub(in crate::cli) fn call(&mut self, args: &[&str]) -> anyhow::Result<Value> {
        match self.try_call(args)? {
            Value::Error(text) => {
                Err(explain_denial(&text).unwrap_or_else(|| anyhow::anyhow!("it answers: {}", escape(&text))))
            }
            value => Ok(value),
        }
    }

    /// Like [`Client::call`], but returns an error reply as a value.
    ///
    /// # Errors
    /// The connection broke, or the reply is late, too long or malformed.
    pub(in crate::cli) fn try_call(&mut self, args: &[&str]) -> anyhow::Result<Value> {
        self.stream.write_all(&encode(args)).and_then(|()| self.stream.flush()).map_err(plain)?;
        self.read_reply()
    }

    /// Sends `len` encoded commands at once and reads their replies, which may be error replies.
    ///
    /// # Errors
    /// The connection broke, the server neither reads nor answers for `silence`, or a reply is too long or malformed.
    pub(in crate::cli) fn pipeline(
        &mut self,
        commands: &[u8],
        len: usize,
        silence: Duration,
    ) -> anyhow::Result<Vec<Value>> {
        let failed = |error: std::io::Error| match is_timeout(&error) {
            true => anyhow::anyhow!("no reply within {} s", silence.as_secs()),
            false => plain(error),
        };
        self.stream.socket().set_write_timeout(Some(silence))?;
        self.stream.socket().set_read_timeout(Some(silence))?;
        self.stream.write_all(commands).and_then(|()| self.stream.flush()).map_err(failed)?;
        let (mut replies, mut start, mut piece) = (Vec::with_capacity(len), 0, [0; 16 << 10]);
        while replies.len() < len {
            if let Some((reply, bytes)) =
                parse(&self.input[start..]).context("it does not speak Redis's protocol")?
            {
                replies.push(reply);
                start += bytes;
                continue;
            }
            anyhow::ensure!(
                self.input.len() < REPLY_BYTES_MAX,
                "its replies are longer than {REPLY_BYTES_MAX} bytes"
            );
            match self.stream.read(&mut piece) {
                Ok(0) => anyhow::bail!("it closed the connection"),
                Ok(read) => self.input.extend_from_slice(&piece[..read]),
                Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
                Err(error) => return Err(failed(error)),
            }
        }
        self.input.drain(..start);
        Ok(replies)
    }

    /// Closes the connection, and drops the bytes that the server has not received yet.
    pub(in crate::cli) fn reset(self) {
        // This fails only if the connection has ended already.
        let _ = socket2::SockRef::from(self.stream.socket()).set_linger(Some(Duration::ZERO));
    }

    /// Sets the timeout for receiving a whole reply.
    pub(in crate::cli) fn set_timeout(&mut self, timeout: Duration) {
        self.timeout = timeout;
    }

    /// Sends commands with one write, and leaves their replies to [`Client::read_reply`].
    ///
    /// # Errors
    /// The connection broke.
    pub(in crate::cli) fn send_all<'a>(
        &mut self,
        commands: impl Iterator<Item = Vec<&'a str>>,
    ) -> anyhow::Result<()> {
        let bytes: Vec<u8> = commands.flat_map(|args| encode(&args)).collect();
        self.stream.write_all(&bytes).and_then(|()| self.stream.flush()).map_err(plain)
    }

    /// Reads the next reply, which may be an error reply.
    ///
    /// # Errors
    /// The connection broke, or the reply is late, too long or malformed.
    pub(in crate::cli) fn read_reply(&mut self) -> anyhow::Result<Value> {
        let until_us =
            SystemClock.now().boot_us + u64::try_from(self.timeout.as_micros()).unwrap_or(u64::MAX / 2);
        let mut scanner = FrameScanner::default();
        let mut piece = [0; 64 << 10];
        loop {
            if scanner.scan(&self.input).context("it does not speak Redis's protocol")?.is_some() {
                let (value, len) = parse(&self.input)?.context("it does not speak Redis's protocol")?;
                self.input.drain(..len);
                return Ok(value);
            }
            anyhow::ensure!(
                self.input.len() < REPLY_BYTES_MAX,
                "its reply is longer than {REPLY_BYTES_MAX} bytes"
            );
            // The deadline covers the whole reply, so a server that trickles bytes cannot extend it.
            let left_us = until_us.saturating_sub(SystemClock.now().boot_us);
            anyhow::ensure!(0 < left_us, "no reply within {} s", self.timeout.as_secs());
            self.stream.socket().set_read_timeout(Some(Duration::from_micros(left_us)))?;
            let read = match self.stream.read(&mut piece) {
                Ok(0) => anyhow::bail!("it closed the connection"),
                Ok(read) => read,
                Err(error) if is_timeout(&error) => continue,
                Err(error) => return Err(plain(error)),
            };
            self.input.extend_from_slice(&piece[..read]);
        }
    }
}

/// Returns an [`AccessDenied`] if the error `reply` denies access.
fn explain_denial(reply: &str) -> Option<anyhow::Error> {
    Some(match ErrorClass::of_text(reply) {
        ErrorClass::NoAuth => AccessDenied::NoPassword.into(),
        ErrorClass::WrongPass if std::env::var_os(USER).is_some() => AccessDenied::WrongLogin.into(),
        ErrorClass::WrongPass => AccessDenied::WrongPassword.into(),
        ErrorClass::NoPerm => not_permitted(reply),
        ErrorClass::Denied => AccessDenied::Protected.into(),
        ErrorClass::Rejected(Rejection::NeedsTls) => AccessDenied::NeedsTls.into(),
        _ => return None,
    })
}

/// Returns [`AccessDenied::NotPermitted`] with the server's `reply`, which names the right.
pub(in crate::cli) fn not_permitted(reply: &str) -> anyhow::Error {
    anyhow::Error::from(AccessDenied::NotPermitted).context(escape(reply))
}

/// Returns the message of an I/O error, without its number.
fn plain(error: std::io::Error) -> anyhow::Error {
    // A message of TLS may quote the names in the server's certificate.
    anyhow::anyhow!(if error.get_ref().is_some() { escape(&error.to_string()) } else { reason(&error) })
}

fn is_timeout(error: &std::io::Error) -> bool {
    use std::io::ErrorKind::{Interrupted, TimedOut, WouldBlock};
    matches!(error.kind(), Interrupted | TimedOut | WouldBlock)
}

fn encode(args: &[&str]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", args.len()).into_bytes();
    for arg in args {
        bytes.extend_from_slice(format!("${}\r\n{arg}\r\n", arg.len()).as_bytes());
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::access::find::query_json;
    use std::net::TcpListener;

    /// Starts a server that accepts one connection, answers each command with the next of `pieces`, and then closes it.
    fn server(pieces: &'static [&'static [u8]]) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            for piece in pieces {
                let mut command = [0; 64];
                let _ = stream.read(&mut command).unwrap();
                stream.write_all(piece).unwrap();
            }
            // Bytes left unread would turn the close into a reset.
            let _ = stream.read(&mut [0; 64]);
        });
        address
    }

    #[test]
    fn reads_replies_one_by_one() {
        let mut client = Client::connect(server(&[b"+PONG\r\n", b":7\r\n", b"$2\r\nab\r\n"])).unwrap();
        assert_eq!(client.call(&["PING"]).unwrap(), Value::Simple("PONG".to_owned()));
        assert_eq!(client.call(&["DBSIZE"]).unwrap().as_integer(), Some(7));
        assert_eq!(client.call(&["GET", "x"]).unwrap().as_bytes(), Some(&b"ab"[..]));
        assert_eq!(client.call(&["PING"]).unwrap_err().to_string(), "it closed the connection");
    }

    #[test]
    fn errors_describe_the_reply() {
        let call = |pieces| Client::connect(server(pieces)).unwrap().call(&["PING"]).unwrap_err().to_string();
        assert_eq!(call(&[b"-CLUSTERDOWN no leader\r\n"]), "it answers: CLUSTERDOWN no leader");
        assert_eq!(call(&[b"-ERR \x1b[2J\xc2\x9b\r\n"]), r"it answers: ERR \u{1b}[2J\u{9b}");
        assert_eq!(call(&[b"HTTP/1.1 400 Bad Request\r\n"]), "it does not speak Redis's protocol");
        let nobody = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        assert_eq!(Client::connect(nobody).err().unwrap().to_string(), "connection refused");
    }

    #[test]
    fn the_strings_in_json_are_escaped() {
        let address = server(&[b"$31\r\n{\"a\\n\":[\"\\u001b\\u202e\",7,null]}\r\n"]);
        let json: serde_json::Value = query_json(&mut Client::connect(address).unwrap(), "MAP").unwrap();
        assert_eq!(json, serde_json::json!({ r"a\n": [r"\u{1b}\u{202e}", 7, null] }));
    }

    #[test]
    fn commands_are_arrays_of_bulk_strings() {
        assert_eq!(encode(&["GET", "k"]), b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n");
    }
}
