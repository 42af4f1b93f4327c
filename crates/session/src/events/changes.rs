//! Describes the changes that clients and tools ask of the meta group.

use super::{Event, EventKind, Sender, shortened};
use ringfort_wire::MetaChange;
use ringfort_wire::acl::Request;
use ringfort_wire::backup::{LAST_BACKUP, LAST_RESTORE};
use ringfort_wire::following::{self, FenceStep, databases_in, is_restore};
use ringfort_wire::functions::{self, Action};
use ringfort_wire::map::{DurabilityStep, LeaseStep};
use ringfort_wire::settings::is_secret;

impl Event {
    /// The event for a change; `None` for a step that would tell an operator nothing.
    pub fn of_change(change: &MetaChange, now_ms: u64) -> Option<Self> {
        use EventKind::{Backup, Functions, Import, Leaders, Move, Settings, Users};
        let none = String::new();
        let (kind, text, arguments) = match change {
            MetaChange::Set(pairs) if pairs.contains_key(LAST_BACKUP) => {
                (Backup, "a backup is complete", none)
            }
            MetaChange::Set(pairs) if pairs.contains_key(LAST_RESTORE) || pairs.is_empty() => return None,
            MetaChange::Set(pairs) => {
                let shown = pairs.iter().map(|(name, value)| {
                    format!("{name} {}", if is_secret(name.as_bytes()) { "(redacted)" } else { value })
                });
                (Settings, "CONFIG SET", joined(shown))
            }
            MetaChange::Durability(DurabilityStep::Request { fsync, .. }) => {
                (Settings, "durability is set", if *fsync { "fsync" } else { "buffered" }.to_owned())
            }
            MetaChange::Lease(LeaseStep::Set { .. }) => (Settings, "lost_partitions is changed", none),
            MetaChange::Leaders { name, .. } => (Settings, "leaders is set", name.clone()),
            MetaChange::Level(level) => (Settings, "the feature level is raised", level.to_string()),
            // The rules are left out, because they may have a password's hash.
            MetaChange::UserRequest(Request::Set(name, _)) => (Users, "ACL SETUSER", name.clone()),
            MetaChange::UserRequest(Request::Delete(names)) => (Users, "ACL DELUSER", joined(names)),
            MetaChange::Users(change) if !change.is_empty() => (Users, "a user is reset", none),
            MetaChange::Functions(change) => {
                let (text, names) = describe_functions(change);
                (Functions, text, names)
            }
            MetaChange::Lead(partition, node) => {
                (Leaders, "a preferred leader is set", format!("{node} for partition {partition}"))
            }
            MetaChange::Drain(node, true) => (Leaders, "a node is drained", node.to_string()),
            MetaChange::Drain(node, false) => (Leaders, "a node is undrained", node.to_string()),
            MetaChange::Apply(_) => (Move, "a plan is applied", none),
            MetaChange::Abort => (Move, "the move is aborted", none),
            MetaChange::Recover { .. } | MetaChange::RecoverAmong { .. } => {
                (Move, "a loss of data is accepted", none)
            }
            MetaChange::Import(change) => return Some(Self::new(Import, describe_import(*change)?, now_ms)),
            _ => return None,
        };
        let client = Sender { arguments: shortened(arguments), ..Sender::default() };
        Some(Self { client: Some(client), ..Self::new(kind, text, now_ms) })
    }
}

/// The command, and the names of its libraries.
fn describe_functions(change: &functions::Change) -> (&'static str, String) {
    let names = joined(change.libraries.iter().map(|library| String::from_utf8_lossy(&library.name)));
    match &change.action {
        Action::Delete(name) => ("FUNCTION DELETE", String::from_utf8_lossy(name).into_owned()),
        Action::Flush if names.is_empty() => ("FUNCTION FLUSH", names),
        Action::Flush => ("FUNCTION RESTORE FLUSH", names),
        Action::Append => ("FUNCTION RESTORE", names),
        Action::Load => ("FUNCTION LOAD", names),
        Action::Replace => ("FUNCTION LOAD or RESTORE with REPLACE", names),
    }
}

fn describe_import(change: following::Change) -> Option<String> {
    use following::Change;
    let text = match change {
        Change::Begin(id, databases @ 1..) | Change::Claim { id, databases: databases @ 1.., .. } => {
            let run = if is_restore(id) { "a restore" } else { "an import" };
            return Some(format!("{run} claims database {}", joined(databases_in(databases))));
        }
        Change::Forget(id) if is_restore(id) => "the databases of a restore are released",
        Change::Abandon(id) if is_restore(id) => "a restore has failed, and its databases stay loading",
        Change::Resume { .. } => "an import starts from its folder",
        Change::Request(_) | Change::RequestWithoutSource(_) => "the cut-over of an import is requested",
        Change::Complete(_) => "an import has cut over",
        Change::Forget(_) => "an import has ended",
        Change::Abandon(_) => "an import has failed",
        Change::Fence(_, FenceStep::Begin { .. }) => "a feed's cut-over stops the writes",
        Change::Fence(_, FenceStep::Lift | FenceStep::Remove) => "a feed's cut-over is withdrawn",
        _ => return None,
    };
    Some(text.to_owned())
}

fn joined(items: impl IntoIterator<Item = impl ToString>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}
