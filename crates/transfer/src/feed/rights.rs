//! Judges a reader by the cluster's users: a node checks its password, and its rules come from ACL LIST.

use anyhow::Context as _;
use ringfort_resp::{ErrorClass, Value, commands};
use ringfort_toolkit::access::client::{AccessDenied, Client};
use ringfort_wire::acl::{DEFAULT_USER, User, may_replicate};
use ringfort_wire::settings::PROTECTED_MODE;

use super::nodes::ask_any;
use super::shared::Shared;

const NO_AUTH: &str = "NOAUTH Authentication required.";
const NO_READER: &str = "NOPERM a reader of the feed needs +psync or +sync, and %R~*";
const PROTECTED: &str =
    "DENIED the cluster is in protected mode, so a reader on another machine needs a user with a password";

/// Who a reader says it is.
#[derive(Clone)]
pub(super) struct Login {
    /// The arguments of AUTH; empty without one.
    pub(super) auth: Vec<Vec<u8>>,
    pub(super) is_loopback: bool,
}

/// What a reader may do. The texts are error replies.
pub(super) enum Verdict {
    Reader {
        may_pause: bool,
    },
    Denied(String),
    /// No node answers.
    Unknown(String),
}

/// Fails if the feed's own user lacks a right that the first KEEP would not show.
pub(super) fn check_own(shared: &Shared) -> anyhow::Result<()> {
    let unpin = ["RINGFORT", "BACKUP", "UNPIN", "0", "0"];
    for command in [&["ACL", "LIST"][..], &["CONFIG", "GET", PROTECTED_MODE], &unpin] {
        match ask_any(shared, |mut client| client.call(command)) {
            Err(error) if error.is::<AccessDenied>() => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

/// Asks a node, which may take seconds.
pub(super) fn judge(shared: &Shared, login: &Login) -> Verdict {
    ask_any(shared, |client| ask(shared, client, login)).unwrap_or_else(|error| {
        tracing::debug!("a reader cannot be judged: {error:#}");
        match error.is::<AccessDenied>() {
            true => Verdict::Denied("LOADING the cluster refuses the feed's own user".to_owned()),
            false => Verdict::Unknown("LOADING the feed reaches no node of its cluster".to_owned()),
        }
    })
}

/// `client` has shown the id of the cluster, so the password goes to no stranger at a node's address.
fn ask(shared: &Shared, mut client: Client, login: &Login) -> anyhow::Result<Verdict> {
    let name = if let [name, _] = &login.auth[..] { name } else { DEFAULT_USER.as_bytes() };
    let user = find_user(&client.call(&["ACL", "LIST"])?, name).unwrap_or_default();
    // The node sees only the feed's address, and so cannot protect itself.
    if user.accepts(None) && !login.is_loopback && !shared.setup.checks_certificates {
        let reply = client.call(&["CONFIG", "GET", PROTECTED_MODE])?;
        if reply.elements().and_then(<[Value]>::last).and_then(Value::as_bytes) != Some(b"no") {
            return Ok(Verdict::Denied(PROTECTED.to_owned()));
        }
    }
    if login.auth.is_empty() {
        if !user.accepts(None) {
            return Ok(Verdict::Denied(NO_AUTH.to_owned()));
        }
    } else if let Value::Error(refusal) = client.try_call(&[&[b"AUTH".to_vec()][..], &login.auth].concat())? {
        anyhow::ensure!(ErrorClass::of_text(&refusal) != ErrorClass::Loading, "it is starting");
        return Ok(Verdict::Denied(refusal));
    }
    if !may_replicate(&user) {
        return Ok(Verdict::Denied(NO_READER.to_owned()));
    }
    let import = commands::find(b"ringfort|import").context("there is no RINGFORT IMPORT")?;
    let words = ["RINGFORT", "IMPORT"].map(str::as_bytes);
    let may_pause =
        user.restrictions("").is_none_or(|rights| rights.judge(import, 2, &|nth| words[nth], &mut 0).is_ok());
    Ok(Verdict::Reader { may_pause })
}

fn find_user(list: &Value, name: &[u8]) -> Option<User> {
    let mut lines = list.elements()?.iter().filter_map(Value::as_bytes);
    let rules = lines.find_map(|line| line.strip_prefix(b"user ")?.strip_prefix(name)?.strip_prefix(b" "))?;
    User::from_line(str::from_utf8(rules).ok()?).ok()
}
