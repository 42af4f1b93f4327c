//! Feature levels, as processes and operators see them.

use super::gate::old_cluster;
use crate::support::client::{open_link, proxy_hello};
use crate::support::cluster::{Cluster, START};
use crate::support::process::Process;
use crate::support::tool::{STATE_HOME, exits_with, ringfort, write_user_secret};
use crate::support::wait::{contains, eventually};
use ringfort_net::link::connect_within;
use ringfort_net::peer;
use ringfort_resp::level::{self, NEWEST};
use ringfort_wire::hello::{Channel, Hello};
use std::fs;

#[test]
fn who_does_not_know_the_level_of_the_cluster_is_told_what_to_install() {
    let cluster = Cluster::one_node();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let address = cluster.addresses[0].peer.to_string();
    for channel in [Channel::Raft, Channel::Requests, Channel::Snapshot, Channel::Control] {
        let hello = Hello { feature_level: NEWEST - 1, ..proxy_hello(channel) };
        let refused = runtime.block_on(open_link(&address, hello)).expect_err("it is too old");
        let said = refused.to_string();
        assert!(peer::is_refusal(&refused) && said.contains("install the version of Ringfort"), "{said}");
    }
    let at = cluster.addresses[0].client.to_string();
    for (args, expected) in [
        (&["upgrade", "--at", &at][..], "nothing to finish"),
        (&["upgrade", "--finish", "--at", &at], "nothing to finish"),
        (&["status", "--at", &at], concat!("version ", env!("CARGO_PKG_VERSION"), ", level ")),
    ] {
        let out = ringfort(args);
        assert!(String::from_utf8_lossy(&out.stdout).contains(expected), "{args:?}: {out:?}");
    }
    let mut client = cluster.node_client(0);
    assert_eq!(client.call(&format!("RINGFORT UPGRADE {NEWEST}")), "+OK\r\n", "it is there");
    let refused = client.call("RINGFORT UPGRADE 99");
    assert!(refused.starts_with("-ERR this node knows feature levels up to"), "{refused}");
    assert!(client.call("RINGFORT UPGRADE 0").ends_with("there is no way back\r\n"));
    assert!(client.call("RINGFORT UPGRADE x").starts_with("-ERR value is not an integer"));
}

#[test]
fn a_peer_and_a_folder_of_another_draft_are_refused_by_name() {
    let mut cluster = Cluster::one_node();
    assert_eq!(cluster.map_json()["feature_level"], NEWEST, "a new cluster starts at the newest level");
    let own = if level::DRAFT == 0 { "the final form".to_owned() } else { format!("draft {}", level::DRAFT) };
    let other = level::DRAFT | 0x80;
    let assert_names_both = |said: &str| {
        let theirs = format!("draft {other} of feature level {NEWEST}");
        assert!(said.contains(&theirs) && said.contains(&format!("has {own}:")), "{said}");
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let hello = Hello { feature_level: u16::from(other) << 8 | NEWEST, ..proxy_hello(Channel::Control) };
    let connected = runtime.block_on(open_link(&cluster.addresses[0].peer.to_string(), hello));
    assert_names_both(&connected.expect_err("it is of another draft").to_string());

    cluster.stop_all();
    let file = cluster.node_folder(0).join("cluster.json");
    let map = fs::read_to_string(&file).expect("the map");
    let draft = |number| format!(r#""feature_level_draft":{number},"#);
    let map =
        map.replace(&draft(level::DRAFT), "").replace(r#""cluster_id""#, &(draft(other) + r#""cluster_id""#));
    fs::write(&file, map.trim_end()).expect("the map is written");
    assert_names_both(&cluster.node_with(0, &cluster.config_path(), &cluster.node_folder(0)).refusal()[0]);
    assert_names_both(&cluster.start_up(&cluster.data).refusal()[0]);
}

#[test]
fn an_old_cluster_does_without_the_secret_until_all_share_it_and_the_level_is_raised() {
    let mut cluster = old_cluster(level::PEER_SECRETS - 1);
    cluster.use_real_timers();
    let other_user = cluster.folder.join("other-user");
    write_user_secret(&other_user, "the secret of another user");
    let mut third = cluster.tool("node --parent-pipe --workers 1 --id n3");
    third.arg("--data-dir").arg(cluster.node_folder(2)).env(STATE_HOME, &other_user);
    let mut third = Process::spawn(&mut third, &cluster.folder.join("third.log"));
    (0..2).for_each(|n| cluster.start_node(n));
    cluster.restart_proxy();
    cluster.wait_until_all_serve();
    assert_eq!(cluster.client().call("SET k v"), "+OK\r\n");
    cluster.wait_until_equal();
    eventually("a refusal of the raise", START, || {
        exits_with(&mut cluster.tool("upgrade --finish"), 1, "has another peer secret")
    });
    eventually("the meta group's refusal", START, || {
        let raise = format!("RINGFORT UPGRADE {}", level::PEER_SECRETS);
        let reply = cluster.node_client(0).call(&raise);
        assert!(reply.starts_with('-'), "{reply}");
        contains(reply, "with their peer secret")
    });

    third.stop();
    cluster.start_node(2);
    let runtime = ringfort_net::system::runtime().expect("a runtime");
    let (address, hello) = (cluster.addresses[0].peer.to_string(), proxy_hello(Channel::Control));
    let without_secret = || runtime.block_on(connect_within(START, &address, &hello, None, |_| Ok(())));
    let (mut link, _) = without_secret().expect("older versions have no secret");
    eventually("the raise", START, || exits_with(&mut cluster.tool("upgrade --finish"), 0, "feature level"));
    let end = runtime.block_on(async { tokio::time::timeout(START, link.read_frame(&mut Vec::new())).await });
    assert!(matches!(end, Ok(Err(_))), "a link without the secret has outlasted the raise");
    eventually("a refusal of the link", START, || {
        contains(without_secret().expect_err("it has no secret").to_string(), "asks for the peer secret")
    });
    assert_eq!(cluster.client().call("GET k"), "$1\r\nv\r\n");
}
