//! Probes a server before a check: whether it requires a password, and which data types and transactions it supports.

use std::io;

use ringfort_client::Login;
use ringfort_resp::reply::Value;
use ringfort_resp::{ErrorClass, write_command};
use tokio::time::{Instant, sleep};

use super::appends::DATABASE_MAX;
use super::bank::Layout;
use super::client::{BACK_OFF, CONNECT_MAX, exchange};
use super::history::Kind;
use super::{CheckError, FIRST_CONNECT_MAX, Options};
use ringfort_load::conn::Conn;

/// The optional kinds of keys. Each has its name in the report, and a probe: a write that changes nothing, given as the
/// command and the arguments after the key.
pub(super) const OPTIONAL_KINDS: [(Kind, &str, &[&str]); 4] = [
    (Kind::Set, "sets", &["SREM", "none"]),
    (Kind::Hash, "hashes", &["HDEL", "none"]),
    (Kind::Queue, "lists", &["LPOP"]),
    (Kind::Leaderboard, "sorted sets", &["ZREM", "none"]),
];

/// Fails if a target requires a password or refuses it. An unreachable target is no error, because the clients fail
/// over.
pub(super) async fn check_auth(targets: &[String]) -> Result<(), CheckError> {
    let deadline = Instant::now() + FIRST_CONNECT_MAX;
    for target in targets {
        let (text, remedy) = match error_reply(target, &["ECHO", "rfcheck"], deadline).await {
            Ok(Some(text)) if ErrorClass::of_text(&text) == ErrorClass::NoAuth => (text, Login::advice()),
            Err(error) if ErrorClass::of(error.to_string().as_bytes()) == Some(ErrorClass::WrongPass) => {
                (error.to_string(), Login::explain_refusal())
            }
            _ => continue,
        };
        let advice = format!("{}: {remedy}", text.trim_matches(['-', '.']));
        let source = io::Error::new(io::ErrorKind::PermissionDenied, advice);
        return Err(CheckError::Connect { target: target.clone(), source });
    }
    Ok(())
}

/// Returns the optional kinds of keys that the server supports. Only a refusal counts against a kind, as in
/// [`widest_layout`].
pub(super) async fn supported_kinds(options: &Options, run: &str) -> Vec<Kind> {
    let deadline = Instant::now() + FIRST_CONNECT_MAX;
    for target in options.targets.iter().cycle() {
        match probe_kinds(target, run, deadline).await {
            Ok(kinds) => return kinds,
            Err(_) if Instant::now() >= deadline => break,
            Err(_) => sleep(BACK_OFF).await,
        }
    }
    OPTIONAL_KINDS.map(|(kind, ..)| kind).into()
}

async fn probe_kinds(target: &str, run: &str, deadline: Instant) -> io::Result<Vec<Kind>> {
    let key = format!("rfcheck:{run}");
    let mut kinds = Vec::new();
    for (kind, _, command) in OPTIONAL_KINDS {
        let command = [&[command[0], key.as_str()], &command[1..]].concat();
        let refused = error_reply(target, &command, deadline).await?;
        // `ERR` means that the command is unknown.
        if !matches!(refused.map(ErrorClass::of_text), Some(ErrorClass::Rejected(_))) {
            kinds.push(kind);
        }
    }
    Ok(kinds)
}

/// Returns whether the server runs transactions over several slots and databases. Only a refusal counts against it: a
/// server that is merely unavailable must not pass with those transactions unchecked.
pub(super) async fn widest_layout(options: &Options, run: &str) -> Layout {
    if options.is_cluster {
        return Layout::OneSlot;
    }
    let deadline = Instant::now() + FIRST_CONNECT_MAX;
    for target in options.targets.iter().cycle().take_while(|_| Instant::now() < deadline) {
        let replies = probe_transaction(target, run, deadline).await.unwrap_or_default();
        let is_refusal = |text: &str| {
            matches!(
                ErrorClass::of_text(text),
                ErrorClass::CrossSlot | ErrorClass::Moved | ErrorClass::Rejected(_)
            )
        };
        let results = replies.last().and_then(Value::elements);
        if replies.iter().chain(results.unwrap_or_default()).filter_map(Value::as_error).any(is_refusal) {
            return Layout::OneSlot;
        }
        if results.is_some() {
            break;
        }
        sleep(BACK_OFF).await;
    }
    Layout::AnySlots
}

/// Sends a transaction that changes nothing, on two slots and databases. Returns all its replies.
async fn probe_transaction(target: &str, run: &str, deadline: Instant) -> io::Result<Vec<Value>> {
    let lines =
        format!("MULTI; LPOP rfcheck:{run}:{{a}}; SELECT {DATABASE_MAX}; LPOP rfcheck:{run}:{{b}}; EXEC");
    let mut out = Vec::new();
    for line in lines.split("; ") {
        write_command(&line.split(' ').collect::<Vec<_>>(), &mut out);
    }
    let mut conn = Conn::connect(target, CONNECT_MAX).await?;
    exchange(&mut conn, &out, lines.split("; ").count(), deadline).await
}

/// Sends one command; returns the text of its reply if that is an error.
async fn error_reply(address: &str, command: &[&str], deadline: Instant) -> io::Result<Option<String>> {
    let reply = Conn::connect(address, CONNECT_MAX).await?.call(command, deadline).await?;
    Ok(reply.as_error().map(str::to_owned))
}
