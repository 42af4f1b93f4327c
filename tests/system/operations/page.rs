//! The page on the metrics port, and the commands that say why a cluster is slow. `scripts/checks/page` has the browser.

use crate::support::client::{Client, encode};
use crate::support::cluster::{Cluster, Options, START};
use crate::support::wait::eventually;
use serde_json::{Value, json};
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};

/// The header of the user `default` with the password `secret`.
const LOGIN: &str = "Authorization: Basic ZGVmYXVsdDpzZWNyZXQ=";
/// The headers of the user `viewer` with the passwords `secret` and `wrong`.
const VIEWER: &str = "Authorization: Basic dmlld2VyOnNlY3JldA==";
const WRONG_VIEWER: &str = "Authorization: Basic dmlld2VyOndyb25n";

/// Sends a GET with these headers, and returns the whole response.
fn get(address: SocketAddr, path: &str, headers: &str) -> String {
    let mut stream = TcpStream::connect(address).expect("the port is open");
    stream.write_all(format!("GET {path} HTTP/1.1\r\n{headers}\r\n\r\n").as_bytes()).expect("it reads");
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("it answers");
    response
}

/// Waits for a report of which `is_wanted` holds.
pub(super) fn report(address: SocketAddr, what: &str, is_wanted: impl Fn(&Value) -> bool) -> Value {
    eventually(what, START, || {
        let response = get(address, "/page.json", "Host: localhost");
        let json = response.split_once("\r\n\r\n").and_then(|(_, body)| serde_json::from_str(body).ok());
        json.filter(&is_wanted).ok_or(response)
    })
}

fn json_of(client: &mut Client, command: &str) -> Value {
    let reply = client.value(command);
    serde_json::from_slice(reply.as_bytes().unwrap_or_else(|| panic!("{reply:?}"))).expect("it is JSON")
}

#[test]
fn every_process_shows_the_cluster_to_those_who_may_see_it() {
    let mut cluster = Cluster::start(Options::default());
    let (of_proxy, of_node) = (cluster.proxy_metrics, cluster.addresses[0].metrics);
    let mut client = cluster.client();
    client.call(&format!("SET <b>large {}", "v".repeat(5000)));
    let page = get(of_proxy, "/", "Host: 127.0.0.1:80");
    assert!(
        page.contains("Content-Security-Policy: default-src 'none';") && page.contains("<title>"),
        "{page}"
    );
    assert!(get(of_proxy, "/page.json", "Host: other.example").starts_with("HTTP/1.1 403 "));
    let first =
        report(of_proxy, "the largest key", |report| report["nodes"].to_string().contains("<b>large"));
    assert_eq!(first["cluster"]["tokens"].as_array().map(Vec::len), Some(3 * 64));

    client.call("LLEN <b>large");
    client.send("GET hot\r\n".repeat(2000).as_bytes()).unwrap();
    (0..2000).for_each(|_| drop(client.reply()));
    report(of_proxy, "the hot key and the history", |report| {
        let sum = |history: &Value, column: usize| -> u64 {
            history.as_array().into_iter().flatten().filter_map(|interval| interval[column].as_u64()).sum()
        };
        let proxy = &report["proxy"];
        let (commands, connections) = (sum(&proxy["history"], 1), sum(&proxy["history"], 6));
        let misses: u64 = (0..3_usize).map(|node| sum(&report["nodes"][node]["key_history"], 2)).sum();
        proxy["hot"][0]["key"] == "hot"
            && proxy["errors"].to_string().contains("WRONGTYPE")
            && commands > 0
            && connections > 0
            && misses > 0
    });

    cluster.kill(1);
    let degraded =
        report(of_node, "new leaders", |report| report["cluster"]["status"]["health"] == "degraded");
    assert_eq!(degraded["cluster"]["status"]["nodes"][1]["state"], "down");
    assert_eq!((&degraded["nodes"][1], &degraded["proxy"]), (&Value::Null, &Value::Null));

    eventually("a password", START, || {
        Some(client.call("CONFIG SET requirepass secret"))
            .filter(|reply| reply.starts_with('+'))
            .ok_or_else(String::new)
    });
    for user in ["viewer on >secret +ringfort|node", "app on >secret ~* +@read"] {
        assert_eq!(client.call(&format!("ACL SETUSER {user}")), "+OK\r\n");
    }
    for (path, headers, status) in [
        // The users `viewer` and `app`.
        ("/page.json", "Authorization: Basic dmlld2VyOnNlY3JldA==", 200),
        ("/page.json", "Authorization: Basic YXBwOnNlY3JldA==", 403),
        ("/", "Host: localhost", 401),
        ("/page.json", "Host: localhost", 401),
        ("/page.json", "Authorization: Basic ZGVmYXVsdDp3cm9uZw==", 401),
        ("/page.json", LOGIN, 200),
        ("/metrics", "Host: other.example", 200),
    ] {
        let response = get(of_proxy, path, headers);
        assert!(response.starts_with(&format!("HTTP/1.1 {status} ")), "{path} {headers}: {response}");
        assert_eq!(response.contains("WWW-Authenticate: Basic"), status == 401);
    }
    let shows_errors = [LOGIN, VIEWER].map(|user| get(of_proxy, "/page.json", user).contains("WRONGTYPE"));
    assert_eq!(shows_errors, [true, false]);
}

/// Changes a user, and waits until every port has the change.
fn set_user(cluster: &Cluster, admin: &mut Client, rules: &str) {
    assert_eq!(admin.call(&format!("ACL SETUSER {rules}")), "+OK\r\n");
    let users = admin.call("ACL LIST");
    for port in [cluster.proxy_address, cluster.addresses[0].client, cluster.addresses[0].proxy] {
        eventually("the changed user", START, || {
            let mut client = Client::connect(port);
            client.call("AUTH admin secret");
            let known = client.call("ACL LIST");
            if known == users { Ok(()) } else { Err(known) }
        });
    }
}

fn admin_at(port: SocketAddr) -> Client {
    let mut client = Client::connect(port);
    assert_eq!(client.call("AUTH admin secret"), "+OK\r\n");
    client
}

#[test]
fn a_viewer_without_a_login_is_default_and_failed_logins_are_logged() {
    let cluster = Cluster::one_node();
    let node = &cluster.addresses[0];
    let status = |page, path: &str, headers: &str| get(page, path, headers)[9..12].to_owned();
    set_user(&cluster, &mut cluster.client(), "admin on >secret ~* &* +@all");
    let mut admin = admin_at(cluster.proxy_address);
    set_user(&cluster, &mut admin, "viewer on >secret +ringfort|node");
    // `default` accepts any password, so a web site could send one too.
    assert_eq!(status(node.metrics, "/page.json", &format!("Host: other.example\r\n{LOGIN}")), "403");
    assert_eq!(status(node.metrics, "/page.json", WRONG_VIEWER), "401");
    assert_eq!(status(node.metrics, "/login", "Host: localhost"), "401");

    set_user(&cluster, &mut admin, "default resetkeys -@all +ping");
    for (page, port) in [
        (cluster.proxy_metrics, cluster.proxy_address),
        (node.metrics, node.client),
        (node.metrics, node.proxy),
    ] {
        let mut admin = admin_at(port);
        admin.call("ACL LOG RESET");
        admin.call("CONFIG RESETSTAT");
        for path in ["/", "/login", "/page.json"] {
            let statuses = ["Host: localhost", LOGIN, WRONG_VIEWER, VIEWER].map(|it| status(page, path, it));
            assert_eq!(statuses, ["401", "403", "401", "200"], "{path}");
        }
        let log = admin.call("ACL LOG");
        for part in ["*2\r\n", "\nauth\r", "\nviewer\r", "\nringfort|node\r", &format!(" laddr={page} ")] {
            assert!(log.contains(part), "{part}: {log}");
        }
        assert!(admin.call("AUTH viewer wrong").starts_with("-WRONGPASS"));
        let info = admin.call("INFO stats");
        assert!(info.contains("acl_access_denied_auth:4\r\nacl_access_denied_cmd:3\r\n"), "{info}");
    }
}

#[test]
fn a_viewer_sees_only_what_its_commands_and_key_patterns_allow() {
    let cluster = Cluster::one_node();
    let mut admin = cluster.client();
    set_user(&cluster, &mut admin, "admin on >secret ~* &* +@all");
    assert_eq!(admin.call("MSET own:key 1 foreign:key 2"), "+OK\r\n");
    assert_eq!(admin.call("CONFIG SET slowlog-log-slower-than 0"), "+OK\r\n");
    let parts_with = |report: &Value, key: &str| {
        ["/proxy/slow", "/nodes/0/ports/0/slow", "/proxy/hot", "/nodes/0/ports/0/hot", "/nodes/0/largest"]
            .map(|part| report.pointer(part).is_some_and(|part| part.to_string().contains(key)))
    };
    let fetch = |headers| {
        let response = get(cluster.proxy_metrics, "/page.json", headers);
        let json =
            response.split_once("\r\n\r\n").and_then(|(_, body)| serde_json::from_str::<Value>(body).ok());
        json.ok_or(response)
    };
    for (rules, expected) in [
        ("~own:* +@all", [true; 5]),
        ("~*", [false; 5]),
        ("+ringfort|events", [false; 5]),
        ("%W~* +@all", [false; 5]),
        ("%R~own:* +slowlog|get", [true, true, false, false, false]),
        ("~own:* +hotkeys|get", [false, false, true, true, false]),
        ("~own:* +ringfort|bigkeys", [false, false, false, false, true]),
    ] {
        set_user(&cluster, &mut admin, &format!("viewer reset on >secret +ringfort|node {rules}"));
        let seen = eventually("a report with both keys in every part", START, || {
            for mut client in [cluster.client(), cluster.node_client(0)] {
                // Without a pipeline, the two keys alternate in the slow log.
                ["GET own:key", "GET foreign:key"].repeat(50).iter().for_each(|line| drop(client.call(line)));
            }
            let (whole, seen) = (fetch("Host: localhost")?, fetch(VIEWER)?);
            let is_same_report = whole["cluster"]["status"]["at_ms"] == seen["cluster"]["status"]["at_ms"];
            let has_both = ["own:key", "foreign:key"].iter().all(|key| parts_with(&whole, key) == [true; 5]);
            let has_event = whole["cluster"]["events"].to_string().contains("ACL SETUSER");
            if is_same_report && has_both && has_event { Ok(seen) } else { Err(whole.to_string()) }
        });
        assert_eq!(seen["denied"]["errors"], !rules.contains("+@all"), "{rules}");
        let events = seen["cluster"]["events"].to_string();
        assert_eq!(
            events.contains("ACL SETUSER"),
            rules.contains("+@all") || rules.contains("events"),
            "{events}"
        );
        assert_eq!(events.contains("address"), rules.contains("+@all"), "{events}");
        assert!(!seen.to_string().contains("foreign"), "{rules}: {seen}");
        assert_eq!(parts_with(&seen, "own:key"), expected, "{rules}: {seen}");
    }
}

#[test]
fn up_goes_on_without_a_page_whose_port_is_taken() {
    let cluster = Cluster::prepare(Options::one_node());
    let (address, data) = (cluster.proxy_metrics, cluster.data.join("up"));
    let other = TcpListener::bind(address).unwrap();
    let mut up = cluster.start_up(&data);
    up.wait_until_it_says("node pids");
    assert!(
        up.output().contains("warning: there is no page") && !up.output().contains("http://"),
        "{}",
        up.output()
    );
    up.stop();
    drop(other);
    let mut up = cluster.start_up(&data);
    up.wait_until_it_says(&format!("http://{address}/"));
    let server = report(address, "a report", |_| true)["cluster"]["server"].take();
    assert_eq!(server["launcher"], "up");
    assert_eq!(server.get("log_dir"), Some(&Value::Null), "without a terminal, there are no log files");
    up.stop();
}

#[test]
fn hot_keys_large_keys_and_waits_are_found_on_both_kinds_of_port() {
    let cluster = Cluster::start(Options { workers: 2, ..Options::one_node() });
    for mut client in [cluster.client(), cluster.node_client(0)] {
        assert_eq!(client.call("HOTKEYS GET"), "$-1\r\n");
        assert_eq!(
            client.call("HOTKEYS START METRICS 1 NET COUNT 65"),
            "-ERR COUNT must be between 1 and 64\r\n"
        );
        assert_eq!(client.call("HOTKEYS START METRICS 1 NET COUNT 2"), "+OK\r\n");
        assert!(client.call("HOTKEYS RESET").starts_with("-ERR hotkey tracking session in progress"));
        for command in ["SET {k}a value", "GET {k}a", "MGET {k}a {k}b", "GET c"] {
            client.call(command);
        }
        assert_eq!(client.call("HOTKEYS STOP"), "+OK\r\n");
        client.call("GET {k}b");
        // Redis 8.8 gives the same sums.
        let tracked = client.call("HOTKEYS GET");
        assert!(
            tracked.ends_with("by-net-bytes\r\n*4\r\n$4\r\n{k}a\r\n:100\r\n$4\r\n{k}b\r\n:27\r\n"),
            "{tracked}"
        );

        // The script takes far longer than the slow log's limit of 10 ms, in slices of several turns.
        client.send(&encode(&[b"EVAL", b"for i = 1, 5e6 do end", b"1", b"k"])).unwrap();
        assert_eq!(client.reply(), "$-1\r\n");
        let entry = eventually("the timing of the script", START, || {
            let log = json_of(&mut client, "RINGFORT SLOWLOG -1");
            let is_script = |entry: &&Value| {
                entry["command"][0] == "EVAL" && entry["waits"]["execution_us"].as_u64() > Some(0)
            };
            log.as_array().and_then(|all| all.iter().find(is_script)).cloned().ok_or_else(|| log.to_string())
        });
        let parts = entry["waits"].as_object().unwrap().values().filter_map(Value::as_u64);
        assert_eq!(Some(parts.sum()), entry["us"].as_u64(), "{entry}");
    }
    let mut client = cluster.node_client(0);
    let keys = eventually("a search", START, || {
        let found = json_of(&mut client, "RINGFORT BIGKEYS");
        (found["is_searching"] == false).then(|| found["keys"].clone()).ok_or_else(|| found.to_string())
    });
    let bytes = client.value("MEMORY USAGE {k}a").as_integer();
    assert_eq!(keys, json!([{ "key": "{k}a", "database": 0, "type": "string", "bytes": bytes }]));
}
