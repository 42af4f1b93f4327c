//! A blocking RESP client that returns replies as raw bytes, so that tests can compare them exactly.

use crate::wait::allowed;
use ringfort_resp::reply::{Value, frame_len, parse};
use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// Timeout for connecting, reading and writing. It is longer than the proxy's own request deadline of 5 s.
const TIMEOUT: Duration = Duration::from_secs(15);

/// A connection to a node, a proxy or a `redis-server`.
pub struct Client {
    stream: TcpStream,
    input: Vec<u8>,
    /// Number of bytes at the start of `input` that were already returned as replies.
    taken: usize,
}

impl Client {
    /// Connects to `address`, and panics if that fails.
    #[track_caller]
    pub fn connect(address: SocketAddr) -> Self {
        Self::try_connect(address).unwrap_or_else(|error| panic!("{address}: {error}"))
    }

    /// Connects to `address`.
    pub fn try_connect(address: SocketAddr) -> io::Result<Self> {
        let stream = TcpStream::connect_timeout(&address, allowed(TIMEOUT))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(allowed(TIMEOUT)))?;
        stream.set_write_timeout(Some(allowed(TIMEOUT)))?;
        Ok(Self { stream, input: Vec::new(), taken: 0 })
    }

    /// Sends raw bytes, without encoding them.
    pub fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.write_all(bytes)
    }

    /// Returns a second handle of the socket, so that another thread can send while this one reads replies.
    pub fn sender(&self) -> TcpStream {
        self.stream.try_clone().expect("a handle")
    }

    /// Waits for unread bytes in the socket. Returns `false` after a timeout or if the connection is closed.
    pub fn has_input(&self) -> bool {
        self.stream.peek(&mut [0]).is_ok_and(|count| 0 < count)
    }

    /// Reads the next reply and returns its raw bytes.
    pub fn try_reply(&mut self) -> io::Result<Vec<u8>> {
        loop {
            let rest = &self.input[self.taken..];
            if let Some(len) = frame_len(rest).map_err(io::Error::other)? {
                let reply = rest[..len].to_vec();
                self.taken += len;
                return Ok(reply);
            }
            self.input.drain(..self.taken);
            self.taken = 0;
            let mut piece = [0; 64 << 10];
            match self.stream.read(&mut piece)? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                n => self.input.extend_from_slice(&piece[..n]),
            }
        }
    }

    /// Reads the next reply as text, and panics if there is none.
    #[track_caller]
    pub fn reply(&mut self) -> String {
        let reply = self.try_reply().unwrap_or_else(|error| panic!("no reply: {error}"));
        String::from_utf8(reply).expect("replies of these tests are text")
    }

    /// Sends a command, given as words separated by spaces, and returns its raw reply as text.
    #[track_caller]
    pub fn call(&mut self, line: &str) -> String {
        self.send(&encode_line(line)).unwrap_or_else(|error| panic!("{line}: cannot be sent: {error}"));
        let reply = self.try_reply().unwrap_or_else(|error| panic!("{line}: no reply: {error}"));
        String::from_utf8(reply).expect("replies of these tests are text")
    }

    /// Like [`Self::call`], but returns an I/O error instead of panicking.
    pub fn try_call(&mut self, line: &str) -> io::Result<String> {
        self.send(&encode_line(line))?;
        self.try_reply().map(|reply| String::from_utf8_lossy(&reply).into_owned())
    }

    /// Sends a command whose words may contain any bytes, and returns its raw reply.
    #[track_caller]
    pub fn call_words(&mut self, words: &[impl AsRef<[u8]>]) -> Vec<u8> {
        let words: Vec<&[u8]> = words.iter().map(AsRef::as_ref).collect();
        self.send(&encode(&words)).and_then(|()| self.try_reply()).expect("the server answers")
    }

    /// Sends text without encoding it, such as an inline command, and returns the next reply.
    #[track_caller]
    pub fn call_raw(&mut self, text: &str) -> String {
        self.send(text.as_bytes()).expect("the server reads");
        self.reply()
    }

    /// Sends MULTI, the commands, which are separated by `;`, and EXEC. Reads all replies but that to EXEC.
    #[track_caller]
    pub fn begin_exec(&mut self, lines: &str) {
        let commands: Vec<_> = lines.split(';').flat_map(encode_line).collect();
        self.send(&[encode_line("MULTI"), commands].concat()).expect("the commands are sent");
        assert_eq!(self.reply(), "+OK\r\n");
        lines.split(';').for_each(|line| assert_eq!(self.reply(), "+QUEUED\r\n", "{line:.100}"));
        self.send(&encode_line("EXEC")).expect("EXEC is sent");
    }

    /// Runs commands, separated by `;`, in a transaction and returns the reply to EXEC.
    #[track_caller]
    pub fn exec(&mut self, lines: &str) -> String {
        self.begin_exec(lines);
        self.reply()
    }

    /// Like [`Self::call`], but parses the reply.
    #[track_caller]
    pub fn value(&mut self, line: &str) -> Value {
        let reply = self.call(line);
        parse(reply.as_bytes()).expect("a reply").expect("a whole one").0
    }

    /// Reads until the server closes the connection, and returns everything that was still unread, as text.
    #[track_caller]
    pub fn rest(&mut self) -> String {
        let mut rest = self.input.split_off(self.taken);
        if let Err(error) = self.stream.read_to_end(&mut rest) {
            // If the server closes with unread input, the client sees a reset instead of EOF.
            assert_eq!(error.kind(), io::ErrorKind::ConnectionReset, "the connection stays open: {error}");
        }
        String::from_utf8_lossy(&rest).into_owned()
    }

    /// Like [`Self::rest`], but panics if the server resets the connection.
    #[track_caller]
    pub fn rest_until_eof(&mut self) -> String {
        let mut rest = self.input.split_off(self.taken);
        self.stream.read_to_end(&mut rest).expect("the server closes the connection in order");
        String::from_utf8(rest).expect("replies of these tests are text")
    }
}

/// Encodes a command, given as words separated by spaces, as a RESP array of bulk strings.
pub fn encode_line(line: &str) -> Vec<u8> {
    encode(&line.split_whitespace().map(str::as_bytes).collect::<Vec<_>>())
}

/// Encodes a command as a RESP array of bulk strings.
pub fn encode(args: &[&[u8]]) -> Vec<u8> {
    let mut bytes = Vec::new();
    ringfort_resp::write_command(args, &mut bytes);
    bytes
}

/// Returns the address in a MOVED reply, or `None` for any other reply.
pub fn moved_to(reply: &str) -> Option<SocketAddr> {
    reply.strip_prefix("-MOVED ")?.split_whitespace().nth(1)?.parse().ok()
}
