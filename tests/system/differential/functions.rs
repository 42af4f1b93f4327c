//! Compares FUNCTION and FCALL through a proxy. Libraries are cluster-wide state, so this test starts its own cluster.

use crate::support::client::{Client, encode};
use crate::support::cluster::Cluster;
use crate::support::redis::Redis;

/// Placeholders for library code. Redis lists libraries and functions in no fixed order, so the test lists only one at
/// a time.
const CODES: &[(&str, &[u8])] = &[
    ("A", b"#!lua name=a\nredis.register_function('incr', function(k, a) return {redis.call('incr', k[1] or a[1]), k, a} end)"),
    ("A2", b"#!lua name=a\nredis.register_function('incr', function() return '\xff\xc3\xa4 aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa' end)"),
    (
        "B",
        b"#!lua name=b\nredis.register_function{function_name = 'Pass', description = 'passes on', \
          flags = {'no-cluster', 'no-writes'}, callback = function(k, a) return redis.call(a[1], k[1]) end}",
    ),
    ("CLASH", b"#!lua name=c\nredis.register_function('INCR', function() end)"),
    ("EMPTY", b"#!lua name=a\nreturn"),
    ("BROKEN", b"#!lua name=c\n(("),
    ("CALLING", b"#!lua name=c\nredis.call('ping')"),
    ("NAMELESS", b"#!lua\n"),
    ("PERL", b"#!perl name=c\n"),
];

/// Each line is a pipeline. `DUMP` as an argument is the other server's last dump.
const LINES: &str = "\
FUNCTION FLUSH; FUNCTION LIST; FUNCTION STATS; FUNCTION KILL; FCALL incr x; FUNCTION DELETE a; FUNCTION NOSUCH
FUNCTION LOAD A; FCALL incr 1 k x y; FCALL INCR 0 j; FUNCTION LOAD A; FUNCTION LIST; FUNCTION LOAD B; FUNCTION STATS
FCALL incr x; FCALL incr -1; FCALL incr 2 k; FCALL_RO incr 1 k; FCALL pass 1 k get; FCALL_RO pass 1 k del; FCALL pass 1 k hlen
FUNCTION LOAD CLASH; FUNCTION LOAD REPLACE CLASH; FUNCTION LOAD REPLACE EMPTY; FUNCTION LOAD BROKEN; FUNCTION LOAD CALLING
FUNCTION LOAD NAMELESS; FUNCTION LOAD PERL; FUNCTION LOAD REPLACE; FUNCTION LOAD x A; FUNCTION FLUSH x; FUNCTION FLUSH SYNC x
FUNCTION LIST LIBRARYNAME B* WITHCODE; FUNCTION LIST LIBRARYNAME; FUNCTION LIST WITHCODE WITHCODE; FUNCTION LIST LIBRARYNAME x
MULTI; FCALL incr 1 m; FCALL nosuch 0; FCALL_RO pass 1 m get; FUNCTION LIST LIBRARYNAME a; EXEC; MULTI; FCALL_RO pass 1 n get; EXEC
FCALL incr 1 p; FCALL incr 1 q; FUNCTION LOAD REPLACE A2; FCALL incr 1 p; FUNCTION DUMP
FUNCTION DELETE a; FCALL incr 1 p; FUNCTION RESTORE DUMP; FUNCTION RESTORE DUMP APPEND; FUNCTION STATS
FUNCTION LOAD CLASH; FUNCTION RESTORE DUMP REPLACE; FUNCTION RESTORE DUMP FLUSH; FCALL incr 1 p; FUNCTION STATS
FUNCTION LOAD REPLACE A; FUNCTION RESTORE DUMP REPLACE; FUNCTION LIST WITHCODE LIBRARYNAME a
FUNCTION FLUSH ASYNC; FUNCTION RESTORE DUMP; FCALL pass 1 k get; FUNCTION FLUSH; FUNCTION DUMP
FUNCTION RESTORE DUMP; FUNCTION RESTORE x; FUNCTION RESTORE DUMP x; FUNCTION RESTORE DUMP FLUSH x; DUMP k
FUNCTION RESTORE DUMP";

fn encoded(command: &str, dump: &[u8]) -> Vec<u8> {
    let words =
        command.split(' ').enumerate().map(|(i, word)| match CODES.iter().find(|(name, _)| *name == word) {
            Some((_, code)) => *code,
            None if (i, word) == (2, "DUMP") => dump,
            None => word.as_bytes(),
        });
    encode(&words.collect::<Vec<_>>())
}

#[test]
fn functions_answer_as_in_redis_and_dumps_move_both_ways() {
    let Some(redis) = Redis::start(&[]) else { return };
    let cluster = Cluster::one_node();
    let (mut clients, mut dumps) =
        ([cluster.client(), Client::connect(redis.address)], [Vec::new(), Vec::new()]);
    let mut differences = String::new();
    for hello in ["HELLO 2", "HELLO 3"] {
        clients.iter_mut().for_each(|client| drop(client.call(hello)));
        for commands in LINES.lines().map(|line| line.split("; ")) {
            for (client, dump) in clients.iter_mut().zip(&dumps) {
                client
                    .send(&commands.clone().flat_map(|command| encoded(command, dump)).collect::<Vec<_>>())
                    .unwrap();
            }
            for command in commands {
                let [ours, theirs] = clients.each_mut().map(|client| client.try_reply().unwrap());
                if matches!(command, "FUNCTION DUMP" | "DUMP k") {
                    dumps = [theirs, ours].map(|reply| {
                        ringfort_resp::reply::parse(&reply).unwrap().unwrap().0.as_bytes().unwrap().to_vec()
                    });
                } else if ours != theirs {
                    differences +=
                        &format!("{command}\n  {}\n  {}\n", ours.escape_ascii(), theirs.escape_ascii());
                }
            }
        }
    }
    assert!(differences.is_empty(), "ours, then Redis's:\n{differences}");
}
