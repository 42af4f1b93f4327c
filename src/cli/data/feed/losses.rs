//! Asks a replica whether it has lost writes.
//!
//! A replica also acknowledges a command that it has refused, as when its memory is full. Only its own counters show that.
//! The feed has no login there, so it leaves a replica with a password or TLS to the operator.

use std::net::SocketAddr;

use ringfort_resp::Value;

use crate::cli::access::client::Client;

/// Returns whether the replica at `address`, which follows the stream `id`, could be asked.
///
/// # Errors
/// It has refused commands or evicted keys.
pub(super) fn check(address: SocketAddr, id: &str) -> anyhow::Result<bool> {
    let Some(counters) = raised_counters(address, id) else { return Ok(false) };
    anyhow::ensure!(
        counters.is_empty(),
        "the replica {address} may have lost writes, since its INFO shows {}: see its log and its maxmemory, and then let it \
         copy afresh by CONFIG RESETSTAT, REPLICAOF NO ONE and REPLICAOF",
        counters.join(" and ")
    );
    Ok(true)
}

fn raised_counters(address: SocketAddr, id: &str) -> Option<Vec<String>> {
    let mut client = Client::open(&address.to_string(), address, None).ok()?;
    let reply = client.call(&["INFO"]).ok()?;
    let info = String::from_utf8_lossy(reply.as_bytes()?);
    let field = |name: &str| info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    // Behind NAT, another server may have the address.
    field("master_replid").filter(|theirs| *theirs == id)?;
    let raised = |name| {
        field(name)?.parse().ok().filter(|count: &u64| *count != 0).map(|count| format!("{name}:{count}"))
    };
    let mut counters = Vec::from_iter(raised("unexpected_error_replies"));
    if let Some(evicted) = raised("evicted_keys") {
        // By default a replica evicts nothing, and the count is from its time as a primary.
        let setting = client.call(&["CONFIG", "GET", "replica-ignore-maxmemory"]).unwrap_or(Value::Null);
        if setting.elements().and_then(<[Value]>::last).and_then(Value::as_bytes) != Some(b"yes") {
            counters.push(evicted);
        }
    }
    Some(counters)
}
