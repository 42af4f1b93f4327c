//! A cluster without options lets in neither other machines nor other users of its own.

use crate::support::client::Client;
use crate::support::cluster::{Cluster, Options};
use crate::support::process::Process;
use crate::support::tool::{STATE_HOME, exits_with, state_home, subcommand};
use ringfort_testing::TempFolder;
use socket2::{Domain, Socket, Type};
use std::fs::{self, Permissions};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::Command;

const OK: &str = "+OK\r\n";

/// Starts `ringfort` under a umask that hides nothing.
fn start_without_umask(args: &str, cluster: &Cluster) -> Process {
    let mut command = Command::new("sh");
    command
        .args(["-c", &format!("umask 0 && exec \"$0\" {args} --config cluster.toml")])
        .arg(Process::binary());
    let log = cluster.folder.join("out");
    fs::write(&log, "").expect("the log is emptied");
    Process::spawn(command.current_dir(&cluster.folder.0), &log)
}

/// Lists all that is in `folder` and below.
fn entries(folder: &Path) -> Vec<PathBuf> {
    let own = fs::read_dir(folder).into_iter().flatten().map(|entry| entry.expect("an entry").path());
    own.flat_map(|path| entries(&path).into_iter().chain([path])).collect()
}

fn open_to_others(folder: &Path) -> Vec<PathBuf> {
    let is_open = |path: &PathBuf| path.metadata().is_ok_and(|it| it.permissions().mode() & 0o077 != 0);
    entries(folder).into_iter().filter(is_open).collect()
}

fn open_up(path: &Path) {
    fs::set_permissions(path, Permissions::from_mode(0o777)).expect("the mode is set");
}

#[test]
fn files_are_private_whatever_the_umask_and_their_earlier_modes() {
    let cluster = Cluster::prepare(Options::one_node());
    let data = cluster.folder.join("data");
    fs::create_dir(&data).unwrap();
    open_up(&data);
    let run = || {
        let mut up = start_without_umask("up --log-to files --data-dir data", &cluster);
        up.wait_until_it_says("is ready on");
        assert_eq!(cluster.client().call("SET k v"), OK);
        up.stop();
    };
    run();
    assert_eq!(open_to_others(&data), [] as [PathBuf; 0]);

    let foreign = cluster.folder.write("data/n1/notes", "");
    entries(&data).iter().for_each(|path| open_up(path));
    run();
    assert_eq!(
        open_to_others(&data),
        [foreign, data.join("n1")],
        "only what the node has written is changed"
    );
}

#[test]
fn only_the_user_of_up_has_its_peer_secret() {
    let mut cluster = Cluster::prepare(Options::one_node());
    let mut up = cluster.start_up(&cluster.data);
    up.wait_until_it_says("is ready on");
    assert_eq!(cluster.client().call("SET k v"), OK);
    let elsewhere = TempFolder::new();
    let copy = elsewhere.write("copy.toml", &cluster.config_text());
    let reset = |state: &Path| {
        let mut command = subcommand(["users", "--reset-default", "--config", "copy.toml"]);
        command.current_dir(&elsewhere.0).env("RINGFORT_PASSWORD", "mine").env(STATE_HOME, state);
        command
    };
    exits_with(&mut reset(&elsewhere), 1, "as the user who has started the node").unwrap();
    exits_with(cluster.tool("status").env(STATE_HOME, &elsewhere.0), 0, "").unwrap();
    assert_eq!(cluster.client().call("GET k"), "$1\r\nv\r\n");
    up.stop();

    // Processes that are started by hand find it too.
    cluster.start_node_from(0, &copy);
    cluster.start_all();
    exits_with(&mut reset(&elsewhere), 1, "the node asks for the peer secret").unwrap();
    exits_with(&mut reset(state_home()), 0, "its only password").unwrap();
}

#[test]
fn processes_that_are_started_by_hand_share_a_secret_that_only_their_user_has() {
    // No secret exists yet for this name, so all processes race to make it.
    let cluster = Cluster::start(Options { name: "started-by-hand", ..Options::default() });
    let elsewhere = TempFolder::new();
    let reset = |state: &Path| {
        let mut command = cluster.tool("users --reset-default");
        command.env("RINGFORT_PASSWORD", "mine").env(STATE_HOME, state);
        command
    };
    exits_with(&mut reset(&elsewhere), 1, "the node asks for the peer secret").unwrap();
    assert_eq!(entries(&elsewhere), [] as [PathBuf; 0], "a tool makes no secret");
    assert_eq!(cluster.client().call("SET k v"), OK);
    exits_with(&mut reset(state_home()), 0, "its only password").unwrap();
}

#[test]
fn a_plan_names_the_secret_of_an_earlier_up_that_a_restart_would_take() {
    let cluster = Cluster::one_node();
    let (state, name) = (TempFolder::new(), &cluster.options.name);
    fs::DirBuilder::new().mode(0o700).create(state.join("ringfort")).unwrap();
    state.write(&format!("ringfort/{name}@{}", cluster.addresses[0].peer), "");
    let secret = state.write(&format!("ringfort/{name}.secret"), "0123456789abcdef");
    fs::set_permissions(&secret, Permissions::from_mode(0o600)).unwrap();
    let mut plan = subcommand(["plan", "--json"]);
    let plan = plan.arg(cluster.config_path()).env(STATE_HOME, &state.0).output().unwrap();
    let advice = format!("delete {} first", secret.display());
    assert!(String::from_utf8_lossy(&plan.stdout).contains(&advice), "{plan:?}");
}

#[test]
fn protected_mode_is_on_without_the_key() {
    let cluster = Cluster::one_node();
    for address in [cluster.proxy_address, cluster.addresses[0].proxy, cluster.addresses[0].client] {
        assert!(Client::connect(address).call("CONFIG GET protected-mode").ends_with("\r\nyes\r\n"));
    }
}

#[test]
fn restart_all_refuses_to_lock_clients_out_unannounced() {
    let mut cluster = Cluster::prepare(Options::one_node());
    let secret = cluster.folder.write("secret", "0123456789abcdef");
    fs::set_permissions(secret, Permissions::from_mode(0o600)).unwrap();
    let local = cluster.config_text().replace("[proxy]", "peer_secret_file = 'secret'\nKEY\n[proxy]");
    // The proxy never runs. The tools ask at its port, which this socket keeps from other programs.
    let held = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    held.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, 0)).into()).unwrap();
    let any = format!("0.0.0.0:{}", held.local_addr().unwrap().as_socket().unwrap().port());
    let remote = local.replace(&cluster.proxy_address.to_string(), &any).replace("KEY", "#KEY");
    cluster.write_config(local.replace("KEY", "protected_mode = false"));
    cluster.start_node(0);
    cluster.wait_until_all_serve();
    // An unknown node ends the command right after its first check.
    let restart = |text: &str, said: &str| {
        cluster.write_config(text);
        exits_with(&mut cluster.tool("restart-all --with {id} --from none"), 1, said).unwrap();
    };
    let (refused, passed) = ("clients of other machines at 0.0.0.0:", "'none'");
    restart(&remote, refused);
    let plan = subcommand(["plan"]).arg(cluster.config_path()).arg("--json").output().unwrap();
    assert!(String::from_utf8_lossy(&plan.stdout).contains("protected mode refuses clients"), "{plan:?}");
    restart(&remote.replace("#KEY", "password_file = 'secret'"), refused);
    restart(&remote.replace("#KEY", "protected_mode = false"), passed);
    restart(&remote.replace("#KEY", "protected_mode = true"), passed);
    restart(&local.replace("KEY", ""), passed);
    let mut client = cluster.node_client(0);
    assert_eq!(client.call("CONFIG SET requirepass secret"), OK);
    cluster.write_config(&remote);
    let mut with_password = cluster.tool("restart-all --with {id} --from none");
    exits_with(with_password.env("RINGFORT_PASSWORD", "secret"), 1, passed).unwrap();
    assert_eq!(client.call("ACL SETUSER default nopass"), OK);
    restart(&remote, refused);
    assert_eq!(client.call("CONFIG SET protected-mode no"), OK);
    restart(&remote, passed);
}

#[test]
fn no_shipped_file_serves_other_machines_without_a_password() {
    let top = Path::new(env!("CARGO_MANIFEST_DIR"));
    let files = [entries(&top.join("configs")), entries(&top.join("packaging"))].concat();
    let mut checked = 0;
    for file in files.iter().filter(|file| file.extension().is_some_and(|it| it == "toml")) {
        let config = ringfort_cluster::config::Config::load(file).unwrap();
        let needs_no_password = config.remote_addresses().is_empty();
        assert!(
            config.is_protected() && (needs_no_password || config.cluster.password_file.is_some()),
            "{file:?}"
        );
        checked += 1;
    }
    assert!(checked >= 4);
    let chart = fs::read_to_string(top.join("packaging/helm/ringfort/templates/_helpers.tpl")).unwrap();
    assert!(chart.contains("\npassword_file = \"/") && !chart.contains("protected"));
}
