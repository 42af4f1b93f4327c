//! Decides who may see the page, by the rules that admit a client, and what each viewer gets.

mod rights;
mod top;
mod viewer;

pub use viewer::{Refusal, Viewer};

pub(crate) use rights::restrict_largest;
pub(crate) use top::drop_repeated_keys;

/// Returns the part of `report` that `viewer` may see, with its ranked lists as `top`. `now_ms` is the time since 1970.
///
/// # Errors
/// A process has sent something that is not a report.
pub fn page_json(report: String, viewer: Viewer, now_ms: u64) -> serde_json::Result<String> {
    let report = rights::restrict(report, viewer)?;
    Ok(format!(r#"{{"top":{},{}"#, top::rank(&report, now_ms)?, &report[1..]))
}

/// Like [`page_json`], but returns only the ranked lists.
pub(crate) fn top_json(report: &str, viewer: Viewer, now_ms: u64) -> serde_json::Result<String> {
    Ok(top::rank(&rights::restrict(report.to_owned(), viewer)?, now_ms)?.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clients::Clients;

    #[test]
    fn the_lists_of_a_proxy_are_ranked_within_the_rights_of_the_viewer() {
        let row = |key| serde_json::json!({ "key": key, "per_s": 4, "client": { "name": "batch" } });
        let port = serde_json::json!({
            "hot": [row("own"), row("foreign")], "earlier": [row("foreign")],
            "clients": [{ "client": { "name": "batch" } }], "connections": [{ "name": "batch" }],
        });
        let nodes = format!(r#""node_ids":["a"],"nodes":[{{"ports":[{port}],"largest":null}}]"#);
        let report = format!(r#"{{{nodes},"proxies":[{{"name":"p","port":{port}}}]}}"#);
        for (rules, expected) in [
            ("~* +@all", [true, true, true, false]),
            ("~own +hotkeys|get", [true, false, false, true]),
            ("~* +client|list", [false, false, true, false]),
        ] {
            let rights = ringfort_wire::acl::User::from_line(rules).unwrap().restrictions("u");
            let seen = page_json(report.clone(), Viewer::with_rights(rights), 0).unwrap();
            assert_eq!(
                [r#""per_s":8"#, "foreign", "batch", r#""keys":true"#].map(|part| seen.contains(part)),
                expected,
                "{seen}"
            );
        }
    }

    #[test]
    fn another_machine_sees_no_page_of_a_cluster_whose_keys_it_cannot_read() {
        let (clients, map) = (Clients::new(1, Default::default()), crate::testing::map(3, 16));
        let has_password = |credentials, is_loopback| {
            Viewer::admit(&clients, &map, credentials, is_loopback).map(|viewer| viewer.has_password())
        };
        assert_eq!(has_password(None, true), Ok(false));
        assert_eq!(has_password(None, false), Err(Refusal::Protected));
        assert_eq!(has_password(Some((&b"default"[..], &b"any"[..])), false), Err(Refusal::Protected));
    }
}
