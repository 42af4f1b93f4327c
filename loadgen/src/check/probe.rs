//! What a server is asked before a check: whether it lets the clients in, and which types it knows.

use std::io;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::client::BACK_OFF;
use super::history::Kind;
use super::{CheckError, FIRST_CONNECT_MAX, Options};
use crate::conn::{Conn, PASSWORD};
use crate::reply::Reply;

/// Longest that one connection attempt may take.
const CONNECT_MAX: Duration = Duration::from_secs(1);
/// What a server is asked for first, by a write that changes nothing: its name, and what follows the key.
pub(super) const NEWER_KINDS: [(Kind, &str, &[&[u8]]); 4] = [
    (Kind::Set, "sets", &[b"SREM", b"none"]),
    (Kind::Hash, "hashes", &[b"HDEL", b"none"]),
    (Kind::Queue, "lists", &[b"LPOP"]),
    (Kind::Leaderboard, "sorted sets", &[b"ZREM", b"none"]),
];

/// Fails if a target wants a password. One that does not answer is left to the clients, which go on to the next.
pub(super) async fn admission(targets: &[String]) -> Result<(), CheckError> {
    let deadline = Instant::now() + FIRST_CONNECT_MAX;
    for target in targets {
        if let Ok(Some(text)) = refusal(target, &[b"ECHO", b"rfcheck"], deadline).await
            && text.starts_with("NOAUTH")
        {
            let advice = format!("{}: set {PASSWORD}", text.trim_end_matches('.'));
            let source = io::Error::new(io::ErrorKind::PermissionDenied, advice);
            return Err(CheckError::Connect { target: target.clone(), source });
        }
    }
    Ok(())
}

/// The newer kinds of keys whose commands the server knows; none if it does not answer in time.
pub(super) async fn known_kinds(options: &Options, run: &str) -> Vec<Kind> {
    let deadline = Instant::now() + FIRST_CONNECT_MAX;
    for target in options.targets.iter().cycle() {
        match ask_for_kinds(options, target, run, deadline).await {
            Ok(kinds) => return kinds,
            Err(_) if Instant::now() >= deadline => break,
            Err(_) => sleep(BACK_OFF).await,
        }
    }
    Vec::new()
}

async fn ask_for_kinds(
    options: &Options,
    target: &str,
    run: &str,
    deadline: Instant,
) -> io::Result<Vec<Kind>> {
    let key = format!("rfcheck:{run}");
    let mut kinds = Vec::new();
    for (kind, _, command) in NEWER_KINDS {
        let command = [&[command[0], key.as_bytes()], &command[1..]].concat();
        let mut refused = refusal(target, &command, deadline).await?;
        // Only a key's leader holds a write against the feature level.
        let moved = refused.as_deref().and_then(|text| text.strip_prefix("MOVED ")?.split_once(' '));
        if let Some((_, leader)) = moved.filter(|_| options.is_cluster) {
            refused = refusal(leader, &command, deadline).await?;
        }
        // Unknown, or not yet to be used while a cluster is upgraded.
        if !refused.is_some_and(|text| text.starts_with("ERR ")) {
            kinds.push(kind);
        }
    }
    Ok(kinds)
}

/// Sends one command; returns the text of its reply if that is an error.
async fn refusal(address: &str, command: &[&[u8]], deadline: Instant) -> io::Result<Option<String>> {
    let mut conn = Conn::connect(address, CONNECT_MAX).await?;
    let mut out = Vec::new();
    crate::encode::command(&mut out, command);
    conn.send(&out, deadline).await?;
    let Reply::Error(text) = conn.reply(deadline).await? else { return Ok(None) };
    Ok(Some(String::from_utf8_lossy(text).into_owned()))
}
