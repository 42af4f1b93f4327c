//! Reads the replies of `RINGFORT MAP`, `NODE` and the like, which are JSON.
//!
//! A type is always decoded from text, and never from a [`Json`], because serde compiles it once for each kind of input.

use anyhow::Context as _;
use ringfort_client::terminal::escape;
use ringfort_resp::Value;
use ringfort_wire::ClusterMap;
use serde::de::DeserializeOwned;
use serde_json::Value as Json;

use super::identity::{check_map, is_chosen_id};
use crate::access::client::Client;

/// Sends `RINGFORT <what>` and parses the reply. Its strings are [escaped](escape), because the commands print them.
///
/// # Errors
/// There is no reply, or it is no JSON.
pub fn query(client: &mut Client, what: &str) -> anyhow::Result<Json> {
    let reply = client.call(&["RINGFORT", what])?;
    let text = reply.as_bytes().with_context(|| format!("RINGFORT {what} returned no text"))?;
    serde_json::from_slice(text).map(escape_strings).map_err(|error| unexpected(error, what))
}

/// Like [`query`], and decodes the reply.
///
/// # Errors
/// There is no reply, or it is not the expected JSON.
pub fn query_json<T: DeserializeOwned>(client: &mut Client, what: &str) -> anyhow::Result<T> {
    decode(&query(client, what)?, what)
}

/// Asks a process for its map.
///
/// # Errors
/// There is no reply, or it is no map.
pub fn query_map(client: &mut Client) -> anyhow::Result<ClusterMap> {
    decode_map(&query(client, "MAP")?)
}

/// Sends `RINGFORT NODE` to a node of the cluster that was found, or to one that has no map yet, and decodes the reply.
///
/// # Errors
/// The node does not answer, or belongs to another cluster.
pub(crate) fn query_node<T: DeserializeOwned>(client: &mut Client) -> anyhow::Result<T> {
    let node = query(client, "NODE")?;
    // The map costs a node more to send, so it is asked for only to name another cluster.
    if !node["cluster_id"].as_str().is_some_and(is_chosen_id)
        && let map @ Value::Bulk(_) = client.try_call(&["RINGFORT", "MAP"])?
    {
        check_map(&map)?;
    }
    decode(&node, "NODE")
}

/// Decodes the reply to `RINGFORT <what>`.
///
/// # Errors
/// It is not the expected JSON.
pub fn decode<T: DeserializeOwned>(json: &Json, what: &str) -> anyhow::Result<T> {
    serde_json::from_slice(json.to_string().as_bytes()).map_err(|error| unexpected(error, what))
}

/// Decodes the reply to `RINGFORT MAP`.
///
/// # Errors
/// It is no map.
pub fn decode_map(json: &Json) -> anyhow::Result<ClusterMap> {
    ClusterMap::from_reply(json.to_string().as_bytes()).map_err(|error| unexpected(error, "MAP"))
}

fn unexpected(error: serde_json::Error, what: &str) -> anyhow::Error {
    anyhow::Error::from(error).context(format!("RINGFORT {what} returned JSON of another version"))
}

fn escape_strings(json: Json) -> Json {
    match json {
        Json::String(text) => escape(&text).into(),
        Json::Array(items) => items.into_iter().map(escape_strings).collect(),
        Json::Object(fields) => {
            // The code of a function library is never printed, and escapes could take it beyond its limit.
            let field = |(name, value): (String, _)| {
                (escape(&name), if name == "code" { value } else { escape_strings(value) })
            };
            Json::Object(fields.into_iter().map(field).collect())
        }
        other => other,
    }
}
