//! Users through real processes: rights on every kind of port and wherever a script runs, their revocation, and the tools.

use crate::support::client::{Client, call_at, encode_line};
use crate::support::cluster::{Cluster, Options, START};
use crate::support::tool::{exits_with, subcommand};
use crate::support::wait::{contains, equals, eventually};
use std::io::Write as _;
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt as _;

const OK: &str = "+OK\r\n";
const NO_KEY: &str = "-NOPERM No permissions to access a key\r\n";
const NO_KEY_IN_SCRIPT: &str = "ERR ACL failure in script: No permissions to access a key";

/// Sends a command that changes users, until the meta group has a leader that confirms it.
fn change(admin: &mut Client, command: &str) {
    eventually(command, START, || match admin.call(command) {
        reply if reply.starts_with('-') => Err(reply),
        _ => Ok(()),
    });
}

/// Connects as a user, once the process knows it.
fn log_in(address: SocketAddr, login: &str) -> Client {
    eventually(login, START, || {
        let mut client = Client::try_connect(address).map_err(|error| error.to_string())?;
        match client.try_call(&format!("AUTH {login}")) {
            Ok(reply) if reply == OK => Ok(client),
            other => Err(format!("{other:?}")),
        }
    })
}

/// Every port, each with a key under `prefix` that it serves.
fn ports(cluster: &Cluster, prefix: &str) -> Vec<(SocketAddr, String)> {
    let keys: Vec<String> = (0..cluster.options.partitions).map(|p| cluster.key_in(p, prefix)).collect();
    let mut ports = vec![(cluster.proxy_address, keys[0].clone())];
    for (n, addresses) in cluster.addresses.iter().enumerate() {
        let key = keys.iter().find(|key| cluster.leader_of(key) == n).expect("each node leads something");
        ports.extend([(addresses.client, key.clone()), (addresses.proxy, keys[0].clone())]);
    }
    ports
}

#[test]
fn rights_hold_on_every_port_and_in_every_script_until_they_are_revoked() {
    let cluster = Cluster::start(Options { workers: 2, ..Options::default() });
    cluster.wait_for_preferred_leaders();
    let mut admin = cluster.client();
    change(&mut admin, "ACL SETUSER app on >pw +@all -@dangerous -incr ~app* ~{app* &news:*");
    let library =
        "#!lua name=l\nredis.register_function('get', function(_, a) return redis.call('get', a[1]) end)";
    admin.send(&crate::support::client::encode(&[b"FUNCTION", b"LOAD", library.as_bytes()])).unwrap();
    assert_eq!(admin.reply(), "$1\r\nl\r\n");
    // The other ports learn of the library a moment after the proxy that has loaded it.
    cluster.wait_until_the_map_has_spread();
    let ports = ports(&cluster, "app");
    for (address, key) in &ports {
        check_commands(&mut log_in(*address, "app pw"), key);
    }
    for address in [cluster.proxy_address, cluster.addresses[1].proxy] {
        check_scripts_over_slots(&mut log_in(address, "app pw"));
    }
    let log = admin.call("ACL LOG 128");
    assert!(log.contains("$3\r\nlua\r\n$6\r\nobject\r\n$8\r\nsecret:b\r\n"), "{log}");
    cluster.wait_until_digests_are_equal();
    check_revocation(&mut admin, &ports);
}

/// `key` is allowed, and served by the client's port.
fn check_commands(client: &mut Client, key: &str) {
    let secret = format!("x{{{key}}}");
    // A pipeline takes the fast path, and on a node's proxy port the local reads.
    let lines = [format!("SET {key} 1"), format!("GET {key}"), format!("GET {secret}"), format!("GET {key}")];
    client.send(&lines.iter().flat_map(|line| encode_line(line)).collect::<Vec<_>>()).expect("sent");
    assert_eq!(lines.map(|_| client.reply()), [OK, "$1\r\n1\r\n", NO_KEY, "$1\r\n1\r\n"]);
    for command in
        [format!("BLPOP {secret} 0"), format!("LOCK.ACQUIRE {secret} me 9"), format!("WATCH {secret}")]
    {
        assert_eq!(client.call(&command), NO_KEY);
    }
    let (read, sha) =
        ("return(redis.call('get',ARGV[1]))", client.value("SCRIPT LOAD return(redis.call('get',ARGV[1]))"));
    let sha = String::from_utf8_lossy(sha.as_bytes().expect("a SHA1")).into_owned();
    for script in
        [format!("EVAL {read}"), format!("EVAL_RO {read}"), format!("EVALSHA {sha}"), "FCALL get".to_owned()]
    {
        for keys in [format!("1 {key}"), "0".to_owned()] {
            assert_eq!(client.call(&format!("{script} {keys} {key}")), "$1\r\n1\r\n", "{script} {keys}");
            let alone = client.call(&format!("{script} {keys} {secret}"));
            let queued = client.exec(&format!("GET {key};{script} {keys} {secret}"));
            assert!(
                alone.contains(NO_KEY_IN_SCRIPT) && queued.contains(NO_KEY_IN_SCRIPT),
                "{script}: {alone}{queued}"
            );
        }
    }
    // The write before a denied command stays.
    let reply = client.call(&format!("EVAL redis.call('set',KEYS[1],2);redis.call('incr',KEYS[1]) 1 {key}"));
    assert!(reply.contains("has no permissions to run the 'incr' command"), "{reply}");
    assert_eq!(client.call(&format!("GET {key}")), "$1\r\n2\r\n");
    let reply =
        client.call(&format!("EVAL redis.call('publish','news:a',1);redis.call('publish','b',1) 1 {key}"));
    assert!(reply.contains("No permissions to access a channel"), "{reply}");
    let check = "return{redis.acl_check_cmd('get',KEYS[1]),redis.acl_check_cmd('config','get','x')}";
    assert_eq!(client.call(&format!("EVAL {check} 1 {key}")), "*2\r\n:1\r\n$-1\r\n");
}

/// The proxy runs a script whose keys are in several slots, and one that leaves its slot.
fn check_scripts_over_slots(client: &mut Client) {
    let script =
        "redis.call('set','app:a',1);redis.call('set','app:b',2);return(redis.pcall('get','secret:b'))";
    for keys in ["2 app:a app:b", "1 app:a", "0"] {
        client.call("DEL app:a app:b");
        let alone = client.call(&format!("EVAL {script} {keys}"));
        assert_eq!(client.call("MGET app:a app:b"), "*2\r\n$1\r\n1\r\n$1\r\n2\r\n");
        assert_eq!(alone, format!("-{NO_KEY_IN_SCRIPT}\r\n"), "{keys}");
    }
    // The first runs in the proxy, the second in the dry run of its partition.
    for script in [
        "return(redis.pcall('get','secret:b')) 2 app:a app:b",
        "return(redis.pcall('get','secret:b')) 1 app:a",
    ] {
        let reply = client.exec(&format!("SET app:b 3;EVAL {script}"));
        assert_eq!(reply, format!("*2\r\n{OK}-{NO_KEY_IN_SCRIPT}\r\n"), "{script}");
    }
}

fn check_revocation(admin: &mut Client, ports: &[(SocketAddr, String)]) {
    let started = |address: SocketAddr, command: &str| {
        let mut client = log_in(address, "app pw");
        client.send(&encode_line(command)).expect("sent");
        client
    };
    let mut clients = Vec::new();
    for (address, key) in ports {
        let mut subscribers =
            ["SUBSCRIBE news:a", "PSUBSCRIBE news:*"].map(|command| started(*address, command));
        subscribers.iter_mut().for_each(|subscriber| assert!(subscriber.reply().contains("subscribe")));
        let waiter = started(*address, &format!("BLPOP {{{key}}}list 0"));
        clients.push((log_in(*address, "app pw"), key, subscribers, waiter));
    }
    eventually("a blocked client", START, || contains(admin.call("INFO clients"), "blocked_clients:1"));
    change(admin, "ACL SETUSER app resetkeys resetchannels &news:a");
    for (client, key, [_, of_pattern], waiter) in &mut clients {
        eventually("the loss of the keys", START, || equals(client.call(&format!("GET {key}")), NO_KEY));
        assert_eq!((waiter.reply().as_str(), of_pattern.rest().as_str()), (NO_KEY, ""));
    }
    admin.call("PUBLISH news:a still");
    clients.iter_mut().for_each(|(_, _, [of_channel, _], _)| assert!(of_channel.reply().contains("still")));

    change(admin, "ACL DELUSER app");
    for ((client, _, [of_channel, _], _), (address, _)) in clients.iter_mut().zip(ports) {
        assert_eq!([client.rest(), of_channel.rest()], ["", ""]);
        assert!(Client::connect(*address).call("AUTH app pw").starts_with("-WRONGPASS"));
    }
}

/// Runs a subcommand against the cluster as a user. Returns whether it succeeded, and its warnings and output.
fn tool(cluster: &Cluster, (user, password): (&str, &str), args: &str) -> (bool, String) {
    let login = [("RINGFORT_USER", user), ("RINGFORT_PASSWORD", password)];
    let output = cluster.tool(args).current_dir(&cluster.folder.0).envs(login).output().expect("it runs");
    (output.status.success(), String::from_utf8([output.stderr, output.stdout].concat()).expect("text"))
}

/// Whether any file below `path` has these bytes.
fn is_stored(path: &std::path::Path, secret: &[u8]) -> bool {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().any(|entry| is_stored(&entry.path(), secret)),
        Err(_) => {
            std::fs::read(path).is_ok_and(|bytes| bytes.windows(secret.len()).any(|part| part == secret))
        }
    }
}

#[test]
fn users_come_from_a_file_or_a_backup_and_no_password_is_stored() {
    let mut cluster = Cluster::prepare(Options::one_node());
    let folder = cluster.config_path().parent().unwrap().to_owned();
    let (root, ops) = (("default", "sesame-1"), ("ops", "sesame-2"));
    let mut secret =
        std::fs::File::options().write(true).create_new(true).mode(0o600).open(folder.join("first")).unwrap();
    secret.write_all(b"sesame-1\n").unwrap();
    let config = cluster.config_text().replace("[proxy]", "password_file = \"first\"\n[proxy]");
    std::fs::write(cluster.config_path(), config).unwrap();
    cluster.start_node(0);
    cluster.start_proxy();
    // No command is served at any moment of the first start.
    for address in [cluster.addresses[0].client, cluster.proxy_address] {
        eventually("a process that asks for the password", START, || {
            let reply = call_at(address, "SET k v")?;
            assert!(reply.starts_with("-NOAUTH") || reply.starts_with("-LOADING"), "{reply}");
            if reply.starts_with("-NOAUTH") { Ok(()) } else { Err(reply) }
        });
    }
    let file = "user ops on >sesame-2 +@all ~* &*\nuser app on >sesame-3 +get ~app:* (+set ~tmp:*)\n";
    std::fs::write(folder.join("users.acl"), file).unwrap();
    let mut admin = log_in(cluster.proxy_address, "default sesame-1");
    log_in(cluster.addresses[0].proxy, "default sesame-1");
    change(&mut admin, "ACL SETUSER vault on");
    let succeeds = |login, args| match tool(&cluster, login, args) {
        (true, output) => output,
        (false, output) => panic!("{args}: {output}"),
    };
    for line in ["users users.acl", "users users.acl --dry-run"] {
        let (is_success, said) = tool(&cluster, root, line);
        assert!(!is_success && said.contains("users.acl lacks 1 user (vault) of the cluster"), "{said}");
    }
    let shown = succeeds(root, "users users.acl --keep --dry-run");
    assert!(shown.contains("+ user ops on sanitize-payload (new password) ~* &* +@all\n"), "{shown}");
    assert!(succeeds(root, "users users.acl --keep").ends_with("users: 2 created, 0 changed, 0 deleted\n"));
    assert!(succeeds(ops, "users users.acl --prune").ends_with("users: 0 created, 0 changed, 1 deleted\n"));
    assert!(succeeds(ops, "users users.acl").ends_with("users: 0 created, 0 changed, 0 deleted\n"));
    assert!(tool(&cluster, ("app", "sesame-3"), "status").1.contains("the user lacks a right"));
    assert!(
        tool(&cluster, ("ops", "wrong"), "status").1.contains("the user in RINGFORT_USER does not exist")
    );

    check_ways_to_log_in(&cluster);

    // Concurrent changes of one user, through different processes, all take effect.
    std::thread::scope(|scope| {
        for (n, address) in [cluster.proxy_address, cluster.addresses[0].client].into_iter().enumerate() {
            scope.spawn(move || {
                let mut client = log_in(address, "ops sesame-2");
                (0..10).for_each(|i| change(&mut client, &format!("ACL SETUSER app &c{n}{i}")));
            });
        }
    });
    // A change, even an empty one, brings this process up to date.
    change(&mut admin, "ACL SETUSER app");
    let before = admin.value("ACL LIST");
    assert_eq!(admin.call("ACL LIST").matches("&c").count(), 20);

    succeeds(ops, "backup all.rdb");
    change(&mut admin, "ACL DELUSER app");
    change(&mut log_in(cluster.addresses[0].client, "ops sesame-2"), "ACL DELUSER app");
    assert!(succeeds(ops, "restore all.rdb").contains("--users takes over from the backup: app"));
    assert!(succeeds(ops, "restore all.rdb --users").contains("users: 1 created, 0 changed, 0 deleted"));

    check_lock_out(&cluster);

    ["users.acl", "first"].iter().for_each(|name| std::fs::remove_file(folder.join(name)).unwrap());
    cluster.kill(0);
    cluster.start_node(0);
    // Unlike its own port, a node's proxy port closes no connection when the start ends.
    let after = log_in(cluster.addresses[0].proxy, "ops sesame-2").value("ACL LIST");
    assert_eq!(after, before);
    assert!(is_stored(&folder, b"+set") && !is_stored(&folder, b"sesame"), "in data, logs or the backup");
}

/// Runs tools without a login in their environment. `default` has the password of `password_file`, and `ops` exists.
fn check_ways_to_log_in(cluster: &Cluster) {
    let says = |line: &str, code, text: &str| {
        let line = line.replace("HOST", &cluster.addresses[0].proxy.to_string());
        let args = line.split(' ').map(|word| word.replace("FILE", &cluster.config_path().to_string_lossy()));
        let said = exits_with(&mut subcommand(args), code, text).expect("the tool ends as expected");
        assert!(!said.contains("sesame"), "{line}: {said}");
    };
    says("status --config FILE", 0, "n1");
    says("check-config --config FILE", 0, "ok");
    says("status --target redis://ops:sesame%2d2@HOST/0", 0, "n1");
    says("plan --config FILE --at redis://:sesame-1@HOST", 0, "");
    for target in ["--config FILE", "--at redis://ops:sesame-2@HOST"] {
        says(&format!("bench {target} --mix get --clients 1 --duration 50ms"), 0, "");
    }
    says("status --at HOST", 1, "RINGFORT_USER");
    says("status --at redis://ops:sesame@HOST", 1, "the user of the URL");
    says("status --at redis://ops:sesame-2@HOST/1", 1, "names a database");
    says("check --at redis:/ops:sesame-2@HOST", 2, "no valid scheme");

    let node = &mut log_in(cluster.addresses[0].client, "ops sesame-2");
    change(node, "ACL SETUSER default off");
    says("plan FILE --at HOST", 1, "password_file is not accepted: set RINGFORT_PASSWORD, and RINGFORT_USER");
    change(node, "ACL SETUSER default on");
}

/// Starts and ends with the users `default` (password `sesame-1`, as in `password_file`), `ops` and `app`.
fn check_lock_out(cluster: &Cluster) {
    let ops = ("ops", "sesame-2");
    let says = |login, args, is_success, text: &str| {
        let outcome = tool(cluster, login, args);
        assert!(outcome.0 == is_success && outcome.1.contains(text), "{args}: {outcome:?}");
    };
    std::fs::write(cluster.config_path().with_file_name("users.acl"), "user default off\n").expect("written");
    says(ops, "users users.acl --prune", false, "no user could log in and run ACL SETUSER");

    // The backup of an open cluster does not open another.
    let node = &mut log_in(cluster.addresses[0].client, "ops sesame-2");
    change(node, "ACL SETUSER default nopass -keys");
    says(ops, "backup open.rdb", true, "");
    change(node, "ACL SETUSER default >sesame-1 +@all");
    says(ops, "restore open.rdb --users", true, "the user default stays as it is");
    assert!(!node.call("ACL GETUSER default").contains("nopass"));

    // The password of another user is not given to `default`.
    for (login, source, password) in
        [(("default", "sesame-4"), "RINGFORT_PASSWORD", "sesame-4"), (ops, "password_file", "sesame-1")]
    {
        change(node, "ACL SETUSER default reset");
        says(login, "users --reset-default", true, source);
        change(&mut log_in(cluster.addresses[0].proxy, &format!("default {password}")), "ACL SETUSER app");
    }
    let config = std::fs::read_to_string(cluster.config_path()).expect("read");
    cluster.write_config(cluster.config_text());
    says(("default", ""), "users --reset-default", false, "default needs a password");
    cluster.write_config(config);
}
