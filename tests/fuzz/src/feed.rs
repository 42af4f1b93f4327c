//! Fuzzes what a feed parses: the requests of readers, the replies of nodes, and its checkpoint.
//!
//! - The requests and the error do not depend on how the input is split.
//! - A batch has only whole commands, whatever the nodes have sent.
//! - Each checkpoint survives its encoding, and a feed can continue from it.

use ringfort_cluster::config::{Config, LOCAL_TOML};
use ringfort_cluster::meta::form::first_map;
use ringfort_engine::clock::Now;
use ringfort_resp::ProtocolError;
use ringfort_resp::reply::frame_len;
use ringfort_transfer::feed::core::{
    Batch, Checkpoint, Dialect, Feed, ReaderRequest, Recovered, RequestDecoder, Server,
};
use ringfort_wire::ClusterMap;
use ringfort_wire::feed::Position;
use std::sync::{Arc, LazyLock};

use super::input::{Input, pieces};

/// Small, so that short inputs reach it.
const QUEUED_BYTES_MAX: usize = 4000;

static MAP: LazyLock<Arc<ClusterMap>> = LazyLock::new(|| {
    let config = Config::parse(LOCAL_TOML, "the built-in config").expect("it is valid");
    let stores: Vec<_> = config.nodes.iter().map(|node| node.id.clone()).zip(1..).collect();
    Arc::new(first_map(&config, 1, &stores).expect("it allows a placement"))
});

/// Runs the target. Layout: an even number (1), split seed (1) and the bytes of a reader; or an odd number (1) and then
/// repeatedly a partition (1), whose top bit restarts the feed, and a reply to its read (2 + n).
pub fn run(data: &[u8]) {
    let mut input = Input(data);
    if input.u8() % 2 == 1 {
        return merge(input);
    }
    let (seed, bytes) = (input.u8(), input.rest());
    assert_eq!(decode(pieces(bytes, seed)), decode([bytes]), "cut into pieces");
    drop(Checkpoint::decode(bytes));
}

fn decode<'a>(pieces: impl IntoIterator<Item = &'a [u8]>) -> Result<Vec<ReaderRequest>, ProtocolError> {
    let (mut decoder, mut requests) = (RequestDecoder::default(), Vec::new());
    for piece in pieces {
        decoder.push(piece);
        while let Some(request) = decoder.next_request()? {
            requests.push(request);
        }
    }
    Ok(requests)
}

fn merge(mut input: Input<'_>) {
    let dialect = Dialect::new(Server::Valkey9, None, &[(16, 0)]).expect("the databases exist");
    let open = |recovered| Feed::new(Arc::clone(&MAP), dialect, recovered, QUEUED_BYTES_MAX);
    let (mut feed, mut now) = (open(Recovered::default()), Now::default());
    let cut =
        MAP.partitions.iter().map(|partition| Position { splits: 0, partition, incarnation: 1, index: 0 });
    feed.start("id".to_owned(), &cut.collect::<Vec<_>>(), &[], 1);
    while !input.is_empty() {
        let (partition, reply) = (input.u8(), input.bytes());
        now.boot_us += 400_000;
        let reads =
            MAP.nodes.iter().map(|it| (&it.id, feed.cursors(&it.id, (partition % 4).into(), 1024, now)));
        for (node, cursors) in reads.collect::<Vec<_>>() {
            feed.handle_reply(node, &cursors, Some(reply), now);
        }
        let Some(Batch { bytes, checkpoint }) = feed.take_batch(now) else { continue };
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            rest = &rest[frame_len(rest).expect("RESP").expect("a whole command")..];
        }
        let mut encoded = Vec::new();
        checkpoint.encode(&mut encoded);
        assert_eq!(Checkpoint::decode(&encoded).as_ref(), Ok(&checkpoint));
        if partition >= 0x80 {
            feed = open(Recovered { checkpoint, offset: feed.offset(), is_damaged: false });
        }
    }
}
