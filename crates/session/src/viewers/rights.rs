//! Removes from a report what a viewer has no right to.
//!
//! | part | needs |
//! | --- | --- |
//! | `slow` | RINGFORT SLOWLOG or SLOWLOG GET |
//! | `hot`, `earlier`, `partitions` | HOTKEYS GET |
//! | `clients`, `connections`, and the client of a hot key | CLIENT LIST |
//! | `largest` | RINGFORT BIGKEYS |
//! | `errors`, `databases` | INFO |
//! | `events` | RINGFORT EVENTS, and ACL LOG for their clients |
//! | the name of a key in any of them | the right to read that key |
//!
//! The process that answers the viewer does this, so that viewers can share a report, and the nodes need not know the viewer.

use super::Viewer;
use ringfort_resp::{Command, commands};
use serde::Serialize;
use serde_json::Value;

/// The parts whose commands the viewer may not run. They are empty, and the page says why.
#[derive(Serialize)]
struct Denied {
    slow: bool,
    hot: bool,
    clients: bool,
    largest: bool,
    errors: bool,
    events: bool,
    /// Whether the viewer may not read every key, so that the lists may lack some.
    keys: bool,
}

/// Returns the part of `report` that `viewer` may see.
///
/// # Errors
/// A node has sent something that is not JSON.
pub(super) fn restrict(report: String, mut viewer: Viewer) -> serde_json::Result<String> {
    if !viewer.is_restricted() {
        return Ok(report);
    }
    let denied = Denied {
        slow: !viewer.may_run(Command::Ringfort, "slowlog") && !viewer.may_run(Command::SlowLog, "get"),
        hot: !viewer.may_run(Command::HotKeys, "get"),
        clients: !viewer.may_run(Command::Client, "list"),
        largest: !viewer.may_run(Command::Ringfort, "bigkeys"),
        errors: !viewer.may_run(Command::Info, "errorstats"),
        events: !viewer.may_run(Command::Ringfort, "events"),
        keys: !viewer.may_read_all(),
    };
    let mut report: Value = serde_json::from_str(&report)?;
    for node in array(&mut report, "/nodes").into_iter().flatten() {
        for port in array(node, "/ports").into_iter().flatten() {
            restrict_port(port, &denied, &mut viewer);
        }
        for list in ["/largest/keys", "/largest/slots"] {
            let Some(rows) = array(node, list) else { continue };
            rows.retain(|entry| !denied.largest && may_read(&mut viewer, &entry["key"]));
        }
        array(node, "/databases").filter(|_| denied.errors).into_iter().for_each(Vec::clear);
    }
    for port in array(&mut report, "/proxies").into_iter().flatten().filter_map(|proxy| proxy.get_mut("port"))
    {
        restrict_port(port, &denied, &mut viewer);
    }
    restrict_port(&mut report["proxy"], &denied, &mut viewer);
    array(&mut report, "/cluster/cut_event_kinds").filter(|_| denied.events).into_iter().for_each(Vec::clear);
    match array(&mut report, "/cluster/events") {
        Some(events) if denied.events => events.clear(),
        Some(events) if !viewer.may_run(Command::Acl, "log") => {
            events.iter_mut().for_each(|event| event["client"] = Value::Null)
        }
        _ => {}
    }
    report["denied"] = serde_json::to_value(denied)?;
    Ok(report.to_string())
}

fn restrict_port(port: &mut Value, denied: &Denied, viewer: &mut Viewer) {
    // A script chooses the first word of its errors, so that may be data.
    if let Some(errors) = array(port, "/errors").filter(|_| denied.errors) {
        errors.clear();
    }
    for (list, is_denied) in
        [("/partitions", denied.hot), ("/clients", denied.clients), ("/connections", denied.clients)]
    {
        if let Some(rows) = array(port, list).filter(|_| is_denied) {
            rows.clear();
        }
    }
    for list in ["/hot", "/earlier"] {
        let Some(keys) = array(port, list) else { continue };
        keys.retain(|entry| !denied.hot && may_read(viewer, &entry["key"]));
        for entry in keys.iter_mut().filter_map(Value::as_object_mut).filter(|_| denied.clients) {
            entry.retain(|field, _| field != "client" && field != "connections");
        }
    }
    let Some(entries) = array(port, "/slow") else { return };
    if denied.slow {
        entries.clear();
    }
    for words in entries.iter_mut().filter_map(|entry| array(entry, "/command")) {
        // Every argument is judged as a key, because a script or the pattern of KEYS may name one too.
        let name_len = if has_subcommand(words) { 2 } else { 1 };
        if !words.iter().skip(name_len).all(|word| may_read(viewer, word)) {
            words.truncate(name_len);
        }
    }
}

/// Returns a reply to RINGFORT BIGKEYS with only the keys that `viewer` may read.
pub(crate) fn restrict_largest(reply: &str, mut viewer: Viewer) -> serde_json::Result<String> {
    let mut reply: Value = serde_json::from_str(reply)?;
    for list in ["/keys", "/slots"] {
        let Some(rows) = array(&mut reply, list) else { continue };
        rows.retain(|entry| may_read(&mut viewer, &entry["key"]));
    }
    Ok(reply.to_string())
}

fn has_subcommand(words: &[Value]) -> bool {
    let [Value::String(name), Value::String(second), ..] = words else { return false };
    commands::lookup(name.as_bytes()).is_some_and(|spec| spec.subcommand(second.as_bytes()).is_some())
}

fn may_read(viewer: &mut Viewer, key: &Value) -> bool {
    key.as_str().is_some_and(|key| viewer.may_read(key))
}

fn array<'a>(value: &'a mut Value, pointer: &str) -> Option<&'a mut Vec<Value>> {
    value.pointer_mut(pointer)?.as_array_mut()
}
