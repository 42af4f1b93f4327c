//! Asks a server about itself, outside the measurement.

use std::time::Duration;

use ringfort_client::Endpoint;
use ringfort_resp::ErrorClass;
use ringfort_resp::reply::Value;
use tokio::time::Instant;

use crate::conn::{self, Conn};

/// Lets the commands of a pipeline on different keys overtake each other, which is cheaper for a proxy of Ringfort.
pub(crate) const ORDER_BY_KEY: [&str; 3] = ["CLIENT", "ORDER", "KEY"];
/// Timeout for connecting, and again for the reply.
const WAIT_MAX: Duration = Duration::from_secs(2);
/// The fields of INFO that hold a version. Redis comes last, because the others state a version of Redis too.
const VERSIONS: [(&str, &str); 4] = [
    ("ringfort_version:", "Ringfort"),
    ("valkey_version:", "Valkey"),
    ("dragonfly_version:", "Dragonfly"),
    ("redis_version:", "Redis"),
];

/// Returns the server's name and version, such as `Redis 7.0.15`; `None` if INFO does not say.
pub fn version(endpoint: &Endpoint) -> Option<String> {
    version_in(&String::from_utf8_lossy(call(endpoint, &["INFO", "server"])?.as_bytes()?))
}

/// Whether the server refuses commands for lack of a password.
pub fn needs_password(endpoint: &Endpoint) -> bool {
    matches!(call(endpoint, &["ECHO", "ringfort"]), Some(Value::Error(text)) if ErrorClass::of_text(&text) == ErrorClass::NoAuth)
}

/// Whether the server says that it has keys.
pub fn has_keys(endpoint: &Endpoint) -> bool {
    matches!(call(endpoint, &["DBSIZE"]), Some(Value::Integer(1..)))
}

/// Whether the server lets a connection choose to have its commands in order only for each key, as Ringfort does.
pub(crate) fn has_key_order(endpoint: &Endpoint) -> bool {
    matches!(call(endpoint, &ORDER_BY_KEY), Some(Value::Simple(_)))
}

fn version_in(info: &str) -> Option<String> {
    VERSIONS.iter().find_map(|(field, name)| {
        info.lines().find_map(|line| line.strip_prefix(field)).map(|version| format!("{name} {version}"))
    })
}

/// Sends one command on a new connection, and blocks until its reply arrives.
fn call(endpoint: &Endpoint, command: &[&str]) -> Option<Value> {
    let reply = conn::block_on(async {
        Conn::connect(endpoint.clone(), WAIT_MAX).await?.call(command, Instant::now() + WAIT_MAX).await
    });
    reply.ok()
}

#[cfg(test)]
mod tests {
    use super::version_in;

    #[test]
    fn a_server_is_named_by_its_own_version() {
        let redis = "# Server\r\nredis_version:7.2.4\r\n";
        assert_eq!(version_in(redis).as_deref(), Some("Redis 7.2.4"));
        assert_eq!(version_in(&format!("{redis}valkey_version:9.1.0\r\n")).as_deref(), Some("Valkey 9.1.0"));
        assert_eq!(version_in("# Server\r\n"), None);
    }
}
