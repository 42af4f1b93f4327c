//! What the feed, the import and the single server of a release have stored still opens. `scripts/tools-fixture` wrote it.

use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use super::data::{copy_stored, stored, unpack};
use crate::support::client::{Client, encode_line};
use crate::support::cluster::{Cluster, Options, START};
use crate::support::feed::Feed;
use crate::support::process::Process;
use crate::support::tool::ringfort;
use crate::support::wait::eventually;

fn start_site(stored: &Path) -> Cluster {
    let mut cluster = Cluster::of_file(&stored.join("cluster.toml"));
    copy_stored(stored, &cluster.folder.0);
    cluster.start_node(0);
    cluster.start_proxy();
    cluster
}

/// Waits until a sharded and an unsharded database both have the list of these `stages`.
#[track_caller]
fn wait_for_stages(cluster: &Cluster, stages: &str, writer: &Process) {
    for database in [0, 17] {
        eventually(stages, START, || {
            let mut client = Client::try_connect(cluster.proxy_address).map_err(|error| error.to_string())?;
            client.call(&format!("SELECT {database}"));
            match client.call("LRANGE stages 0 -1") {
                reply if reply.as_bytes() == encode_line(stages) => Ok(()),
                reply => Err(format!("{reply}\n{}", writer.output())),
            }
        });
    }
}

/// The caller holds the lock on the stored addresses.
pub(super) fn a_second_site_continues_without_a_new_copy() {
    for first in stored("first-site") {
        continue_sites(&unpack(&first), &unpack(&first.replace("first-site", "second-site")));
    }
}

fn continue_sites(stored_first: &Path, stored_second: &Path) {
    let mut first = start_site(stored_first);
    let second = start_site(stored_second);
    first.wait_until_serving();
    wait_for_stages(&second, "copied applied", first.node(0));
    let feed = Feed::start(&first, "--for ringfort");
    let mut command = second.tool(&format!("import redis://{} --state import", feed.address));
    let import = Process::spawn(command.current_dir(&second.folder.0), &second.folder.0.join("import.log"));
    wait_for_stages(&second, "copied applied in-backlog recorded", &import);
    feed.wait_for("sync_full:0\r");
    let done = ringfort(&["promote", "--at", &second.proxy_address.to_string()]);
    assert!(done.status.success(), "{done:?}\n{}", import.output());
    assert_eq!(second.client().call("INCR count"), ":5\r\n");
}

#[test]
fn a_single_server_keeps_its_data() {
    stored("single").iter().for_each(|name| open_single_server(&unpack(name)));
}

fn open_single_server(stored: &Path) {
    let place = Cluster::prepare(Options::default());
    let (folder, address) = (&place.folder.0, place.proxy_address);
    copy_stored(stored, folder);
    let mut command = Command::new(Process::binary());
    command.arg0("redis-server").args(["--appendonly", "yes"]).current_dir(folder);
    command.args(["--bind", &address.ip().to_string(), "--port", &address.port().to_string()]);
    let server = Process::spawn(&mut command, &folder.join("out"));
    server.wait_until_it_says("Ready to accept connections");
    wait_for_stages(&place, "kept", &server);
    assert_eq!(place.client().call("INCR count"), ":2\r\n");
}
