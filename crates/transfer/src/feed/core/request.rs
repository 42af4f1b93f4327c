//! Decodes what a reader sends to a feed's port.

use ringfort_resp::{CommandDecoder, Limits, ProtocolError, Status};
use ringfort_wire::feed::StateId;

/// A reader sends only short commands. The longest has the state ids of 1024 partitions.
const LIMITS: Limits = Limits {
    bulk_bytes_max: 16 << 10,
    args_max: 32,
    inline_bytes_max: 16 << 10,
    command_bytes_max: 32 << 10,
};

const UNKNOWN: &str =
    "ERR unknown command, or wrong arguments: this is `ringfort feed`, which serves only replicas";

/// A command of a reader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReaderRequest {
    /// AUTH, with its one or two arguments.
    Auth(Vec<Vec<u8>>),
    /// PING.
    Ping,
    /// INFO, of any sections.
    Info,
    /// ROLE.
    Role,
    /// QUIT.
    Quit,
    /// REPLCONF with options, or another command that only describes the connection.
    Configure {
        /// The port on which a replica serves its clients.
        listening_port: Option<u16>,
        /// Whether the reader wants no stream after its copy.
        is_copy_only: bool,
    },
    /// `REPLCONF RDB-FILTER-ONLY functions`, by which `redis-cli --functions-rdb` asks for a copy without keys.
    OnlyFunctions,
    /// REPLCONF ACK, with the offset that the replica has applied. It gets no reply.
    Ack(u64),
    /// `REPLCONF SITE number`, by which a second site names itself before it pauses the cluster.
    Site(u16),
    /// `REPLCONF STATEIDS`, which asks for the id, an offset, and state ids that cover the stream up to there.
    StateIds,
    /// `REPLCONF HOLDS state ids [id offset]`, by which an import says what a copy must include. It names its place in the stream
    /// if the state ids do not cover that.
    Holds(Vec<StateId>, Option<(Vec<u8>, u64)>),
    /// SYNC.
    Sync,
    /// PSYNC, with the replication id and the offset up to which the reader has the stream, if it has any.
    PSync(Option<(Vec<u8>, u64)>),
    /// `CLIENT PAUSE ms WRITE`.
    Pause(u64),
    /// `CLIENT PAUSE FINAL`.
    PauseFinal,
    /// `CLIENT UNPAUSE`.
    Unpause,
    /// Anything else, with the error to answer.
    Refused(&'static str),
}

/// The incremental decoder of one connection.
#[derive(Debug)]
pub struct RequestDecoder {
    decoder: CommandDecoder,
    input: Vec<u8>,
    /// The bytes at the start of `input` that are decoded.
    taken: usize,
}

impl Default for RequestDecoder {
    fn default() -> Self {
        Self { decoder: CommandDecoder::new(LIMITS), input: Vec::new(), taken: 0 }
    }
}

impl RequestDecoder {
    /// Takes the next bytes. The memory is bounded if all requests were taken before.
    pub fn push(&mut self, bytes: &[u8]) {
        self.input.drain(..std::mem::take(&mut self.taken));
        self.input.extend_from_slice(bytes);
    }

    /// Returns the next complete request.
    ///
    /// # Errors
    /// The bytes are no command, or one that is too long. The connection must be closed.
    pub fn next_request(&mut self) -> Result<Option<ReaderRequest>, ProtocolError> {
        loop {
            let input = &self.input[self.taken..];
            let Status::Complete { consumed } = self.decoder.decode(input)? else { return Ok(None) };
            self.taken += consumed;
            // A replica sends empty lines while it loads its copy.
            if let Some((name, args)) = self.decoder.iter(input).collect::<Vec<_>>().split_first() {
                return Ok(Some(ReaderRequest::parse(name, args).unwrap_or(ReaderRequest::Refused(UNKNOWN))));
            }
        }
    }
}

impl ReaderRequest {
    fn parse(name: &[u8], args: &[&[u8]]) -> Option<Self> {
        Some(match (&name.to_ascii_lowercase()[..], args) {
            (b"auth", [_] | [_, _]) => Self::Auth(args.iter().map(|arg| arg.to_vec()).collect()),
            (b"ping", []) => Self::Ping,
            (b"info", _) => Self::Info,
            (b"role", []) => Self::Role,
            // As in Redis, a request that a web page has made a browser send ends the connection.
            (b"quit" | b"post" | b"host:", _) => Self::Quit,
            (b"sync", []) => Self::Sync,
            (b"psync", [id, next]) => {
                let offset = u64::try_from(number::<i64>(next)?.saturating_sub(1)).ok();
                Self::PSync(offset.map(|offset| (id.to_vec(), offset)))
            }
            (b"replconf", [verb, offset, ..]) if is(verb, "ack") => Self::Ack(number(offset)?),
            (b"replconf", [verb, site]) if is(verb, "site") => Self::Site(number(site)?),
            (b"replconf", [verb]) if is(verb, "stateids") => Self::StateIds,
            (b"replconf", [verb, state_ids]) if is(verb, "holds") => {
                Self::Holds(StateId::decode_all(state_ids).ok()?, None)
            }
            (b"replconf", [verb, state_ids, id, offset]) if is(verb, "holds") => {
                Self::Holds(StateId::decode_all(state_ids).ok()?, Some((id.to_vec(), number(offset)?)))
            }
            (b"replconf", [verb, filter]) if is(verb, "rdb-filter-only") && is(filter, "functions") => {
                Self::OnlyFunctions
            }
            (b"replconf", _) => Self::options(args)?,
            (b"client", [verb, ms, mode]) if is(verb, "pause") && is(mode, "write") => {
                Self::Pause(number(ms)?)
            }
            (b"client", [verb, word]) if is(verb, "pause") && is(word, "final") => Self::PauseFinal,
            (b"client", [verb, ..]) if is(verb, "pause") => {
                Self::Refused("ERR a feed can pause only writes: send CLIENT PAUSE milliseconds WRITE")
            }
            (b"client", [verb]) if is(verb, "unpause") => Self::Unpause,
            (b"client", [verb, ..]) if is(verb, "setname") || is(verb, "setinfo") => Self::options(&[])?,
            (b"select", [_]) => Self::options(&[])?,
            _ => return None,
        })
    }

    fn options(args: &[&[u8]]) -> Option<Self> {
        let (pairs, []) = args.as_chunks::<2>() else { return None };
        let (mut listening_port, mut is_copy_only) = (None, false);
        for [name, value] in pairs {
            match &name.to_ascii_lowercase()[..] {
                b"listening-port" => listening_port = Some(number(value)?),
                b"rdb-only" => is_copy_only = number::<u8>(value)? != 0,
                b"capa" | b"version" | b"ip-address" | b"rdb-no-compress" | b"rdb-no-checksum" => {}
                _ => return Some(Self::Refused("ERR Unrecognized REPLCONF option")),
            }
        }
        Some(Self::Configure { listening_port, is_copy_only })
    }
}

fn is(word: &[u8], name: &str) -> bool {
    word.eq_ignore_ascii_case(name.as_bytes())
}

fn number<T: std::str::FromStr>(digits: &[u8]) -> Option<T> {
    str::from_utf8(digits).ok()?.parse().ok()
}
