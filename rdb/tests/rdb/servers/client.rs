//! A connection to a `redis-server` that the test starts.

use std::{
    io::{Read as _, Write as _},
    net::TcpStream,
    time::Duration,
};

use ringfort_resp::{reply, write_command};
use ringfort_testing::redis::Redis;

pub(crate) struct Client {
    stream: TcpStream,
    pub(crate) version: String,
    pub(crate) is_valkey: bool,
    _server: Redis,
}

impl Client {
    /// Starts a server and connects to it. Reports a skip and returns `None` if `redis-server` is not installed.
    pub(crate) fn start() -> Option<Self> {
        let server = Redis::start(&["--databases", "16"])?;
        let stream = TcpStream::connect(server.address).expect("the server is ready");
        stream.set_read_timeout(Some(Duration::from_secs(30))).expect("a time-out");
        let mut client = Self { stream, version: String::new(), is_valkey: false, _server: server };
        let info = String::from_utf8_lossy(&client.text(&["INFO", "server"])).into_owned();
        let line = |name| info.lines().find_map(|line: &str| line.strip_prefix(name));
        client.is_valkey = line("valkey_version:").is_some();
        client.version =
            line("valkey_version:").or_else(|| line("redis_version:")).expect("it has a version").to_owned();
        Some(client)
    }

    /// Whether the server supports expiring hash fields.
    pub(crate) fn has_field_expiry(&mut self) -> bool {
        self.try_call(&["HPTTL", "k", "FIELDS", "1", "f"]).is_ok()
    }

    /// Whether the server stores the active time of stream consumers, as Redis 7.2 does.
    pub(crate) fn has_active_times(&self) -> bool {
        self.is_valkey || 7.2 <= self.version[..3].parse().expect("versions have dots")
    }

    /// Sends a command, and returns its reply or its error message.
    pub(crate) fn try_call(&mut self, words: &[impl AsRef<[u8]>]) -> Result<reply::Value, String> {
        let mut out = Vec::new();
        write_command(words, &mut out);
        self.stream.write_all(&out).expect("the server reads");
        let (mut buf, mut part) = (Vec::new(), vec![0; 1 << 16]);
        loop {
            if let Some((value, _)) = reply::parse(&buf).expect("a reply") {
                return match value.as_error() {
                    Some(error) => Err(error.to_owned()),
                    None => Ok(value),
                };
            }
            let len = self.stream.read(&mut part).expect("the server answers");
            assert_ne!(len, 0, "the server is there");
            buf.extend_from_slice(&part[..len]);
        }
    }

    pub(crate) fn call(&mut self, words: &[impl AsRef<[u8]>]) -> reply::Value {
        self.try_call(words).unwrap_or_else(|error| {
            let name = words[0].as_ref().escape_ascii();
            panic!("{name} is refused: {error}")
        })
    }

    pub(crate) fn text(&mut self, words: &[impl AsRef<[u8]>]) -> Vec<u8> {
        self.call(words).as_bytes().expect("a text").to_vec()
    }

    pub(crate) fn texts(&mut self, words: &[impl AsRef<[u8]>]) -> Vec<Vec<u8>> {
        let reply = self.call(words);
        let elements = reply.elements().expect("an array").iter();
        elements.map(|element| element.as_bytes().expect("a text").to_vec()).collect()
    }

    /// Returns the expiry of a field of the hash `k`, or `None` if it has none.
    pub(crate) fn field_expiry(&mut self, field: &[u8]) -> Option<u64> {
        let reply = self.call(&[&b"HPEXPIRETIME"[..], b"k", b"FIELDS", b"1", field]);
        reply.elements().and_then(|reply| reply[0].as_integer()).and_then(|at| u64::try_from(at).ok())
    }
}
