//! A connection to a `redis-server` that the test starts.

use ringfort_resp::reply;
use ringfort_testing::redis::Redis;

pub(crate) struct Client {
    connection: ringfort_testing::client::Client,
    pub(crate) version: String,
    pub(crate) is_valkey: bool,
    _server: Redis,
}

impl Client {
    /// Starts a server and connects to it. Reports a skip and returns `None` if `redis-server` is not installed.
    pub(crate) fn start() -> Option<Self> {
        let server = Redis::start(&["--databases", "16"])?;
        let connection = ringfort_testing::client::Client::connect(server.address);
        let mut client = Self { connection, version: String::new(), is_valkey: false, _server: server };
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
        let reply = self.connection.call_words(words);
        match reply::parse(&reply).expect("a reply").expect("a whole one").0 {
            reply::Value::Error(error) => Err(error),
            value => Ok(value),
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
