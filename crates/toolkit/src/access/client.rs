//! The tools' blocking RESP client: one connection, with a timeout on every step.
//!
//! It talks to the cluster, and to the source of an import. Opening a connection sends no password, so that the
//! cluster's login never reaches a source.

use std::io::{Read as _, Write as _};
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Context as _;
use ringfort_client::terminal::escape;
use ringfort_client::tls::Connector;
use ringfort_client::{Login, PASSWORD, Transport, USER};
use ringfort_cluster::config::reason;
use ringfort_net::system;
use ringfort_resolver::resolver;
use ringfort_resp::reply::{FrameScanner, Value, parse};
use ringfort_resp::{ErrorClass, Rejection, write_command};

use super::find::resolve;
use crate::process::pause;

/// How long one change may take. A process gives up on the meta group before that, and says why.
pub const CHANGE_TIMEOUT: Duration = Duration::from_secs(60);
/// Longest wait of one [`Client::read_bytes`], so that its caller can do other things in between.
const POLL_TIMEOUT: Duration = Duration::from_millis(200);
/// Commands of up to this size fit into a socket's buffer, even if the server does not read.
const BUFFERED_BYTES_MAX: usize = 16 << 10;
const OTHER_PROTOCOL: &str = "it does not speak Redis's protocol";

/// The server is running but denies access.
#[derive(Debug, Clone, Copy, thiserror::Error)]
pub enum AccessDenied {
    /// The tool has sent no password.
    #[error("a password is required: {}", Login::advice())]
    NoPassword,
    /// The server refuses the user or the password.
    #[error("{}", Login::explain_refusal())]
    WrongPassword,
    /// The user may not run the command.
    #[error("the user lacks a right that this command needs, which ACL LOG names: set {USER} to another")]
    NotPermitted,
    /// The server is in protected mode.
    #[error(
        "protected mode serves only loopback until there is a password: put one into {PASSWORD} or the password_file, and run \
         `ringfort users --reset-default --config FILE`; for a single server, set requirepass"
    )]
    Protected,
    /// The tool has connected without TLS.
    #[error("the port speaks TLS: add --tls, or --cacert FILE")]
    NeedsTls,
    /// The tool uses TLS, and the node has only a plain port.
    #[error("it has no TLS port: give each node a `tls_client`, or leave out the TLS flags")]
    NoTlsPort,
}

/// The server has ended the connection.
#[derive(Debug, thiserror::Error)]
#[error("it closed the connection")]
pub struct Closed;

/// The server has answered BUSY or LOADING for longer than [`Limits::waiting_while_busy`] allows.
#[derive(Debug, thiserror::Error)]
#[error("it answers: {0}")]
pub struct Busy(String);

impl Busy {
    /// Whether an error reply says that the server executes nothing for now.
    pub fn matches(error: impl AsRef<[u8]>) -> bool {
        matches!(ErrorClass::of_text(error), ErrorClass::Busy | ErrorClass::Loading)
    }
}

/// How long a [`Client`] waits, and how much it accepts.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    connect_timeout: Duration,
    write_timeout: Duration,
    reply_timeout: ReplyTimeout,
    reply_bytes_max: usize,
    /// `None` if BUSY and LOADING are error replies like any other.
    busy_timeout: Option<Duration>,
}

#[derive(Debug, Clone, Copy)]
enum ReplyTimeout {
    /// For the whole reply, so that a server that trickles bytes cannot extend it.
    Total(Duration),
    /// For each piece of the reply, so that a large one may take any time.
    Silence(Duration),
}

impl Limits {
    /// For questions about the cluster. The map of 256 nodes and 1024 partitions takes about 200 KB.
    pub const QUERIES: Self = Self {
        connect_timeout: Duration::from_secs(2),
        write_timeout: Duration::from_secs(2),
        reply_timeout: ReplyTimeout::Total(Duration::from_secs(2)),
        reply_bytes_max: 16 << 20,
        busy_timeout: None,
    };

    /// For copying keys from or to a server that may be silent for `silence`. A payload of DUMP has up to 512 MiB.
    pub const fn for_data(silence: Duration) -> Self {
        Self {
            connect_timeout: Duration::from_secs(5),
            write_timeout: silence,
            reply_timeout: ReplyTimeout::Silence(silence),
            reply_bytes_max: 1 << 30,
            busy_timeout: None,
        }
    }

    /// Makes a call repeat its command after BUSY or LOADING, and fail with [`Busy`] after `timeout`. So its caller never
    /// takes them for a refusal of the command.
    pub const fn waiting_while_busy(self, timeout: Duration) -> Self {
        Self { busy_timeout: Some(timeout), ..self }
    }
}

/// A connection to any server of Redis's protocol.
pub struct Client {
    stream: Transport,
    limits: Limits,
    /// Whether [`Client::log_in`] was called. Only then does the advice of [`AccessDenied`] apply.
    uses_cluster_login: bool,
    input: Vec<u8>,
    /// The bytes at the start of `input` that have been returned.
    taken: usize,
}

impl Client {
    /// Connects without TLS, and authenticates if the process has a [`Login`].
    ///
    /// # Errors
    /// Nothing listens at `address`, the connection times out, or access is denied.
    pub fn connect(address: SocketAddr) -> anyhow::Result<Self> {
        Self::open(&address.to_string(), None, Limits::QUERIES)?.log_in()
    }

    /// Connects to the first address of `HOST:PORT` that answers, and sends no password.
    ///
    /// # Errors
    /// None answers, or the TLS handshake fails.
    pub fn open(at: &str, tls: Option<&Connector>, limits: Limits) -> anyhow::Result<Self> {
        Self::open_each(at, tls, limits, &Ok)
    }

    /// Connects to each address of `HOST:PORT` in turn and calls `query`, until that succeeds or access is denied.
    pub(super) fn open_each<T>(
        at: &str,
        tls: Option<&Connector>,
        limits: Limits,
        query: &dyn Fn(Self) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let mut last = anyhow::anyhow!("the name has no address");
        for address in resolve(at)? {
            let stream = Transport::connect(at, address, tls, limits.connect_timeout);
            match stream.and_then(|stream| Self::over(stream, limits)).map_err(plain).and_then(query) {
                Ok(answer) => {
                    resolver().prefer(at, address);
                    return Ok(answer);
                }
                Err(error) if error.is::<AccessDenied>() => return Err(error),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// Uses an open connection.
    ///
    /// # Errors
    /// The socket refuses the timeout.
    pub fn over(stream: Transport, limits: Limits) -> std::io::Result<Self> {
        stream.socket().set_write_timeout(Some(limits.write_timeout))?;
        Ok(Self { stream, limits, uses_cluster_login: false, input: Vec::new(), taken: 0 })
    }

    /// Authenticates to the cluster, if the process has a [`Login`].
    ///
    /// # Errors
    /// The connection broke, or access is denied.
    pub fn log_in(mut self) -> anyhow::Result<Self> {
        self.uses_cluster_login = true;
        if let Some(Login { user, password, .. }) = Login::current()
            && let Value::Error(mut text) = self.try_call(&ringfort_session::tool_login(&user, &password))?
        {
            // A node without a map can check no password, but tells anybody which nodes it waits for.
            if matches!(ErrorClass::of_text(&text), ErrorClass::Loading)
                && let Value::Error(awaited) = self.try_call(&["RINGFORT", "MAP"])?
                && explain_denial(&awaited).is_none()
            {
                text = awaited;
            }
            return Err(self.explain(&text));
        }
        Ok(self)
    }

    /// Makes the connection fit for a tool's pipelines of writes, and gives them the mark of an import or restore.
    ///
    /// # Errors
    /// The connection broke, or access is denied.
    pub fn prepare_for_writes(&mut self, import_id: Option<u32>) -> anyhow::Result<()> {
        // The setting `pipeline-order` could otherwise make each command wait for the one before.
        self.call(&["CLIENT", "ORDER", "KEY"])?;
        // Under the setting `acknowledge leader`, a failover could lose a write that has been answered.
        self.call(&["CLIENT", "ACKNOWLEDGE", "MAJORITY"])?;
        if let Some(id) = import_id {
            self.call(&["RINGFORT", "IMPORT", "WRITES", &id.to_string()])?;
        }
        Ok(())
    }

    /// Sends one command and reads its reply.
    ///
    /// # Errors
    /// The connection broke, or the reply is late, too long, malformed or an error reply.
    pub fn call(&mut self, args: &[impl AsRef<[u8]>]) -> anyhow::Result<Value> {
        let reply = self.try_call(args)?;
        self.accept(reply)
    }

    /// Like [`Client::call`], for a command that the meta group must commit. An election or a slow disk can make that
    /// take longer than any query.
    ///
    /// # Errors
    /// Fails if the node refuses the command or does not reply. Without a reply, the error says that the outcome is unknown.
    pub fn change(mut self, args: &[&str]) -> anyhow::Result<Value> {
        self.set_timeout(CHANGE_TIMEOUT);
        let reply =
            self.try_call(args).context("the change may or may not have been made; repeat the command")?;
        self.accept(reply)
    }

    fn accept(&self, reply: Value) -> anyhow::Result<Value> {
        match reply {
            Value::Error(text) => Err(self.explain(&text)),
            reply => Ok(reply),
        }
    }

    fn explain(&self, reply: &str) -> anyhow::Error {
        if self.uses_cluster_login { cluster_error_reply(reply) } else { error_reply(reply) }
    }

    /// Like [`Client::call`], but an error reply is returned as [`Value::Error`].
    ///
    /// # Errors
    /// The connection broke, or the reply is late, too long or malformed.
    pub fn try_call(&mut self, args: &[impl AsRef<[u8]>]) -> anyhow::Result<Value> {
        self.try_encoded(&encode(args))
    }

    fn try_encoded(&mut self, command: &[u8]) -> anyhow::Result<Value> {
        let started_us = system::boot_us();
        loop {
            self.send(command)?;
            match (self.read_reply()?, self.limits.busy_timeout) {
                (Value::Error(text), Some(timeout)) if Busy::matches(&text) => {
                    let waited = Duration::from_micros(system::boot_us() - started_us);
                    anyhow::ensure!(waited < timeout, Busy(escape(&text)));
                    pause(POLL_TIMEOUT);
                }
                (reply, _) => return Ok(reply),
            }
        }
    }

    /// Sends `len` encoded commands at once and reads their replies, which may be error replies.
    ///
    /// # Errors
    /// The connection broke, the server neither reads nor answers for `silence`, or a reply is too long or malformed.
    pub fn pipeline(&mut self, commands: &[u8], len: usize, silence: Duration) -> anyhow::Result<Vec<Value>> {
        let failed = |error: std::io::Error| match is_timeout(&error) {
            true => no_reply(silence),
            false => plain(error),
        };
        self.stream.socket().set_write_timeout(Some(silence))?;
        self.write(commands).map_err(failed)?;
        let bytes_max = self.limits.reply_bytes_max;
        let mut replies = Vec::with_capacity(len);
        let mut total_bytes = 0;
        for _ in 0..len {
            anyhow::ensure!(total_bytes < bytes_max, "its replies are longer than {bytes_max} bytes");
            let (reply, bytes) = self.receive(ReplyTimeout::Silence(silence))?;
            replies.push(reply);
            total_bytes += bytes;
        }
        Ok(replies)
    }

    /// Sends `len` encoded commands while it reads their replies, which may be many and large. It needs a connection
    /// without TLS.
    ///
    /// # Errors
    /// The connection broke, or a reply is late, too long or malformed.
    pub fn exchange(&mut self, commands: &[u8], len: usize) -> anyhow::Result<Vec<Value>> {
        assert!(matches!(self.stream, Transport::Plain(_)), "the sending thread would bypass TLS");
        if commands.len() <= BUFFERED_BYTES_MAX {
            self.send(commands)?;
            return (0..len).map(|_| self.read_reply()).collect();
        }
        // A proxy stops reading while its replies are unread, so another thread sends what may not fit into the socket.
        let mut socket = self.stream.socket().try_clone()?;
        std::thread::scope(|scope| {
            // A failed write shows in the missing replies.
            std::thread::Builder::new().spawn_scoped(scope, move || socket.write_all(commands))?;
            (0..len).map(|_| self.read_reply()).collect()
        })
    }

    /// Closes the connection, and drops the bytes that the server has not received yet.
    pub fn reset(self) {
        // This fails only if the connection has ended already.
        let _ = socket2::SockRef::from(self.stream.socket()).set_linger(Some(Duration::ZERO));
    }

    /// Sets the timeout for receiving a whole reply.
    pub fn set_timeout(&mut self, timeout: Duration) {
        self.limits.reply_timeout = ReplyTimeout::Total(timeout);
    }

    /// Sends a command, and does not wait for a reply.
    ///
    /// # Errors
    /// The connection broke.
    pub fn send_command(&mut self, args: &[impl AsRef<[u8]>]) -> anyhow::Result<()> {
        self.send(&encode(args))
    }

    /// Sends encoded commands, and leaves their replies to [`Client::read_reply`].
    ///
    /// # Errors
    /// The connection broke.
    pub fn send(&mut self, commands: &[u8]) -> anyhow::Result<()> {
        self.write(commands).map_err(plain)
    }

    /// Reads the next reply, which may be an error reply.
    ///
    /// # Errors
    /// The connection broke, or the reply is late, too long or malformed.
    pub fn read_reply(&mut self) -> anyhow::Result<Value> {
        self.receive(self.limits.reply_timeout).map(|(reply, _)| reply)
    }

    /// Returns the next bytes without parsing them. They are empty if nothing arrives soon.
    ///
    /// # Errors
    /// The connection broke or ended.
    pub fn read_bytes(&mut self) -> anyhow::Result<&[u8]> {
        self.fill(POLL_TIMEOUT)?;
        self.taken = self.input.len();
        Ok(&self.input)
    }

    fn write(&mut self, bytes: &[u8]) -> std::io::Result<()> {
        self.stream.write_all(bytes)?;
        self.stream.flush()
    }

    /// Reads the next reply, and returns it with its size in bytes.
    fn receive(&mut self, timeout: ReplyTimeout) -> anyhow::Result<(Value, usize)> {
        let (ReplyTimeout::Total(allowed) | ReplyTimeout::Silence(allowed)) = timeout;
        let bytes_max = self.limits.reply_bytes_max;
        let mut scanner = FrameScanner::default();
        let mut since_us = system::boot_us();
        while scanner.scan(&self.input[self.taken..]).context(OTHER_PROTOCOL)?.is_none() {
            anyhow::ensure!(
                self.input.len() - self.taken < bytes_max,
                "its reply is longer than {bytes_max} bytes"
            );
            let left = allowed.saturating_sub(Duration::from_micros(system::boot_us() - since_us));
            if left.is_zero() {
                return Err(no_reply(allowed));
            }
            if self.fill(left)? && matches!(timeout, ReplyTimeout::Silence(_)) {
                since_us = system::boot_us();
            }
        }
        let (reply, bytes) = parse(&self.input[self.taken..])?.context(OTHER_PROTOCOL)?;
        self.taken += bytes;
        Ok((reply, bytes))
    }

    /// Drops the bytes that were returned, and waits up to `timeout` for more. Returns whether any came.
    fn fill(&mut self, timeout: Duration) -> anyhow::Result<bool> {
        self.input.drain(..std::mem::take(&mut self.taken));
        self.stream.socket().set_read_timeout(Some(timeout))?;
        let mut piece = [0; 64 << 10];
        match self.stream.read(&mut piece) {
            Ok(0) => anyhow::bail!(Closed),
            Ok(len) => self.input.extend_from_slice(&piece[..len]),
            Err(error) if is_timeout(&error) => return Ok(false),
            Err(error) => return Err(plain(error)),
        }
        Ok(true)
    }
}

/// Quotes an error reply of any server.
pub fn error_reply(reply: &str) -> anyhow::Error {
    anyhow::anyhow!("it answers: {}", escape(reply))
}

/// Quotes an error reply of the cluster, or returns [`AccessDenied`] with advice on the process's login.
pub fn cluster_error_reply(reply: &str) -> anyhow::Error {
    explain_denial(reply).unwrap_or_else(|| error_reply(reply))
}

/// Returns an [`AccessDenied`] if the error `reply` denies access.
fn explain_denial(reply: &str) -> Option<anyhow::Error> {
    Some(match ErrorClass::of_text(reply) {
        ErrorClass::NoAuth => AccessDenied::NoPassword.into(),
        ErrorClass::WrongPass => AccessDenied::WrongPassword.into(),
        ErrorClass::NoPerm => not_permitted(reply),
        ErrorClass::Denied => AccessDenied::Protected.into(),
        ErrorClass::Rejected(Rejection::NeedsTls) => AccessDenied::NeedsTls.into(),
        _ => return None,
    })
}

/// Returns [`AccessDenied::NotPermitted`] with the server's `reply`, which names the right.
pub fn not_permitted(reply: &str) -> anyhow::Error {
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

fn no_reply(timeout: Duration) -> anyhow::Error {
    std::io::Error::new(std::io::ErrorKind::TimedOut, format!("no reply within {} s", timeout.as_secs()))
        .into()
}

fn encode(args: &[impl AsRef<[u8]>]) -> Vec<u8> {
    let mut bytes = Vec::new();
    write_command(args, &mut bytes);
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::find::query;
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
        // The socket never listens, and keeps other tests from getting its port.
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let error = Client::connect(socket.local_addr().unwrap()).err().unwrap();
        assert_eq!(error.to_string(), "connection refused");
    }

    fn source(pieces: &'static [&'static [u8]]) -> Client {
        let limits = Limits::for_data(ringfort_testing::wait::DEADLINE);
        Client::open(&server(pieces).to_string(), None, limits).unwrap()
    }

    #[test]
    fn only_a_denial_of_the_cluster_gets_advice_on_its_login() {
        const DENIAL: &[&[u8]] = &[b"-NOAUTH log in\r\n"];
        assert!(Client::connect(server(DENIAL)).unwrap().call(&["PING"]).unwrap_err().is::<AccessDenied>());
        assert_eq!(source(DENIAL).call(&["PING"]).unwrap_err().to_string(), "it answers: NOAUTH log in");
    }

    #[test]
    fn a_change_has_its_own_timeout_and_is_unknown_without_a_reply() {
        let change = |pieces: &'static [&'static [u8]]| {
            let mut client = source(pieces);
            client.set_timeout(Duration::ZERO);
            client.change(&["RINGFORT", "UPGRADE", "8"]).map_err(|error| error.to_string())
        };
        assert_eq!(change(&[b":1\r\n"]), Ok(Value::Integer(1)));
        assert_eq!(change(&[b"-ERR no\r\n"]).unwrap_err(), "it answers: ERR no");
        assert!(change(&[]).unwrap_err().contains("may or may not"));
    }

    #[test]
    fn busy_and_loading_are_no_refusals() {
        let call = |timeout| {
            let mut client = source(&[b"-LOADING\r\n", b"-BUSY script\r\n", b":7\r\n"]);
            client.limits = client.limits.waiting_while_busy(timeout);
            client.try_call(&["DBSIZE"])
        };
        assert_eq!(call(ringfort_testing::wait::DEADLINE).unwrap(), Value::Integer(7));
        assert!(call(Duration::ZERO).unwrap_err().is::<Busy>());
    }

    #[test]
    fn an_incomplete_reply_meets_the_limits() {
        let error = |reply_timeout, reply_bytes_max| {
            let mut client = source(&[b"$99\r\nabcdef"]);
            client.limits = Limits { reply_timeout, reply_bytes_max, ..client.limits };
            client.call(&["PING"]).unwrap_err().to_string()
        };
        let (short, long) = (Duration::from_millis(10), ringfort_testing::wait::DEADLINE);
        assert_eq!(error(ReplyTimeout::Total(short), 200), "no reply within 0 s");
        assert_eq!(error(ReplyTimeout::Silence(short), 200), "no reply within 0 s");
        assert_eq!(error(ReplyTimeout::Total(long), 8), "its reply is longer than 8 bytes");
    }

    #[test]
    fn the_strings_in_json_are_escaped() {
        let address = server(&[b"$31\r\n{\"a\\n\":[\"\\u001b\\u202e\",7,null]}\r\n"]);
        let json = query(&mut Client::connect(address).unwrap(), "MAP").unwrap();
        assert_eq!(json, serde_json::json!({ r"a\n": [r"\u{1b}\u{202e}", 7, null] }));
    }

    #[test]
    fn commands_are_arrays_of_bulk_strings() {
        assert_eq!(encode(&["GET", "k"]), b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n");
    }
}
