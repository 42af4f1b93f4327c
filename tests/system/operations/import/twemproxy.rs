//! A pool behind a real twemproxy as the source. Without `nutcracker`, the tests are skipped.

use std::net::{SocketAddr, TcpListener};
use std::process::Command;

use super::several::follow;
use super::{PASSWORD, Pair, ends, wait_for};
use crate::support::client::{Client, encode_line, wait_for_part};
use crate::support::cluster::START;
use crate::support::process::Process;
use crate::support::redis::Redis;
use crate::support::wait::{equals, eventually};

const HASHES: &str =
    "one_at_a_time md5 crc16 crc32 crc32a fnv1_64 fnv1a_64 fnv1_32 fnv1a_32 hsieh murmur jenkins";

/// Three servers, of which only the one of the pair needs the password.
struct Pool {
    pair: Pair,
    others: [Redis; 2],
    /// A connection to each server.
    servers: [Client; 3],
    /// The process, and where it listens.
    twemproxy: Option<(Process, SocketAddr)>,
    /// The flag that names twemproxy's file.
    flag: String,
}

impl Pool {
    fn start() -> Option<Self> {
        if !ringfort_testing::require_program("nutcracker") {
            return None;
        }
        let pair = Pair::start()?;
        let socket = pair.cluster.folder.0.join("redis.sock").display().to_string();
        let others = [
            Redis::start(&["--repl-diskless-sync-delay", "0"])?,
            Redis::start(&["--repl-diskless-sync-delay", "0", "--unixsocket", &socket])?,
        ];
        let servers = [&pair.redis, &others[0], &others[1]].map(|server| log_in(server.address));
        let flag = format!("--twemproxy {}/nutcracker.yml", pair.cluster.folder.0.display());
        Some(Self { pair, others, servers, twemproxy: None, flag })
    }

    /// Starts twemproxy, or restarts it on its port, and connects to it. In `settings`, a semicolon begins a line, `A`, `B`
    /// and `C` before a colon are the servers, and `SOCKET` is a second address of `C`.
    fn serve(&mut self, settings: &str) -> Client {
        let address = self.twemproxy.take().map(|(_, address)| address);
        let folder = &self.pair.cluster.folder.0;
        let mut settings = settings.replace("SOCKET", &folder.join("redis.sock").display().to_string());
        for (name, server) in
            ["A:", "B:", "C:"].into_iter().zip([&self.pair.redis, &self.others[0], &self.others[1]])
        {
            settings = settings.replace(name, &format!("{}:", server.address));
        }
        let (file, log) = (folder.join("nutcracker.yml"), folder.join("nutcracker.log"));
        // Another process may take a free port before twemproxy binds it.
        let (process, address) = eventually("twemproxy's start", START, || {
            let ports = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").expect("a port"));
            let [free, stats] = ports.map(|port| port.local_addr().expect("its address"));
            let address = address.unwrap_or(free);
            let config = format!("web:;listen: {address};redis: true;redis_auth: {PASSWORD};{settings}");
            std::fs::write(&file, config.replace(';', "\n  ")).expect("the file is written");
            let mut command = Command::new("nutcracker");
            command.arg("-c").arg(&file).args(["-a", "127.0.0.1", "-s", &stats.port().to_string()]);
            let mut process = Process::spawn(&mut command, &log);
            eventually("twemproxy's port", START, || {
                equals(!process.is_running() || Client::try_connect(address).is_ok(), true)
            });
            if process.is_running() { Ok((process, address)) } else { Err(process.output()) }
        });
        self.twemproxy = Some((process, address));
        log_in(address)
    }

    /// Runs a subcommand on the pool, and checks its success and a part of its output.
    #[track_caller]
    fn expect(&mut self, words: &str, is_success: bool, text: &str) {
        self.pair.expect(&format!("{words} {}", self.flag), is_success, text);
    }

    /// Returns a key that twemproxy sends to each server.
    fn key_of_each(&mut self, proxy: &mut Client, prefix: &str) -> [String; 3] {
        self.servers.each_mut().map(|server| {
            let is_here = |key: &String| {
                proxy.call(&format!("SET {key} 1"));
                let is_here = server.call(&format!("EXISTS {key}")) == ":1\r\n";
                proxy.call(&format!("DEL {key}"));
                is_here
            };
            (0..1000).map(|n| format!("{n}:{prefix}")).find(is_here).expect("the server gets keys")
        })
    }
}

fn log_in(address: SocketAddr) -> Client {
    let mut client = Client::connect(address);
    client.call(&format!("AUTH {PASSWORD}"));
    client
}

fn set_all(client: &mut Client, keys: &[String], value: &str) {
    let pairs = keys.iter().flat_map(|key| [key.as_str(), value]);
    assert_eq!(client.call_words(&["MSET"].into_iter().chain(pairs).collect::<Vec<_>>()), b"+OK\r\n");
}

fn get_all(client: &mut Client, keys: &[String]) -> String {
    let words: Vec<&str> = ["MGET"].into_iter().chain(keys.iter().map(String::as_str)).collect();
    String::from_utf8(client.call_words(&words)).expect("the values are text")
}

#[test]
fn each_key_comes_from_the_server_that_twemproxy_asks() {
    let Some(mut pool) = Pool::start() else { return };
    let forms = |n: usize| {
        let padding = "x".repeat(n % 27);
        [
            format!("{n}"),
            format!("{n}{padding}é"),
            format!("é{n}{padding}z"),
            format!("a{{{n}}}$b{n}$}}"),
            format!("}}{{}}$${{{n}}}"),
        ]
    };
    let keys: Vec<String> = (0..100).flat_map(forms).chain([String::new()]).collect();
    for (server, name) in pool.servers.iter_mut().zip(["a", "b", "c"]) {
        set_all(server, &keys, name);
    }
    let shards = [
        "servers:;- C:3;- A:1;- B:2;- SOCKET:1",
        "hash_tag: '{}';servers:;- A:1 s10;- B:7 s9;- C:2 s1;- A:5 r",
        "hash_tag: $$;servers:;- B:1 a;- A:1 b;- C:1 c;- SOCKET:1 d;- B:1 e;- A:1 f;- C:1 g",
    ];
    let mut shards = shards.iter().cycle();
    let named = HASHES.split(' ').flat_map(|hash| {
        ["ketama", "modula"].map(|distribution| format!("hash: {hash};distribution: {distribution};"))
    });
    for routing in named.chain([String::new()]) {
        let settings = format!("{routing}{}", shards.next().unwrap());
        let shown = get_all(&mut pool.serve(&settings), &keys);
        let mut import = pool.pair.spawn(&format!("import --scan --replace {}", pool.flag));
        let (status, output) = (import.exit_status(START), import.output());
        assert!(status.success() && !output.contains("assuming"), "{settings}: {output}");
        let mut client = pool.pair.cluster.client();
        eventually(&settings, START, || equals(get_all(&mut client, &keys), shown.as_str()));
    }
}

#[test]
fn the_copies_that_a_growth_has_stranded_stay_behind() {
    let Some(mut pool) = Pool::start() else { return };
    let keys: Vec<String> = (0..300).map(|n| format!("{n}:session")).collect();
    set_all(&mut pool.serve("servers:;- A:1 a;- B:1 b"), &keys, "old");
    let mut proxy = pool.serve("servers:;- A:1 a;- B:1 b;- C:1 c");
    proxy.call(&format!("DEL {}", keys[..200].join(" ")));
    set_all(&mut proxy, &keys[100..200], "new");
    let [on_a, _, on_c] = pool.key_of_each(&mut proxy, "later");
    let [list_on_a, _, list_on_c] = pool.key_of_each(&mut proxy, "list");
    pool.expect("import --check", true, "that twemproxy does not show");
    let import = follow(&mut pool.pair, &format!("{} --hold 0s", pool.flag));
    let mut client = pool.pair.cluster.client();
    pool.expect("compare", true, "equal");

    // The stranded copies expire, and somebody writes past twemproxy.
    for key in &keys[100..200] {
        if pool.servers[2].call(&format!("EXISTS {key}")) == ":1\r\n" {
            pool.servers[0].call(&format!("PEXPIRE {key} 1"));
        }
    }
    pool.servers[0].call(&format!("MSET {on_a} shown {on_c} hidden"));
    import.wait_until_it_says("such writes are left out");
    assert!(!import.output().contains("copying the source"), "{}", import.output());
    proxy.call(&format!("RPUSH {list_on_a} 1 2"));
    proxy.call(&format!("RPOPLPUSH {list_on_a} {list_on_c}"));
    import.wait_until_it_says("has also used a key that twemproxy does not show");
    proxy.call(&format!("APPEND {on_a} !"));
    wait_for(&mut client, &format!("GET {on_a}"), "$6\r\nshown!\r\n");
    pool.expect("compare --wait 1m", true, "equal");

    let keys = [keys, vec![on_a, on_c.clone()]].concat();
    let shown = get_all(&mut proxy, &keys);
    pool.pair.expect("promote", true, "switch now");
    assert!(!import.output().contains("not checked"), "{}", import.output());
    assert_eq!(get_all(&mut client, &keys), shown);
    assert_eq!(
        client.call(&format!("LLEN {list_on_a}")) + &client.call(&format!("LLEN {list_on_c}")),
        ":1\r\n:0\r\n"
    );
    client.call(&format!("SET {on_c} hidden"));
    pool.expect("compare --wait 0", false, "1 differed");

    pool.twemproxy = None;
    pool.expect("compare --wait 0", false, "assuming that twemproxy routes keys as its file says");
}

#[test]
fn no_cut_over_happens_while_twemproxy_routes_otherwise() {
    let Some(mut pool) = Pool::start() else { return };
    let settings = "auto_eject_hosts: true;server_failure_limit: 1;server_retry_timeout: 600000;\
                    servers:;- A:1 a;- B:1 b;- C:1 c";
    let mut proxy = pool.serve(settings);
    let [_, key, _] = pool.key_of_each(&mut proxy, "key");
    proxy.call(&format!("SET {key} before"));
    let import = follow(&mut pool.pair, &format!("{} --hold 0", pool.flag));

    // twemproxy ejects a server that closes its connection during a request.
    pool.servers[1].call("CLIENT PAUSE 600000 WRITE");
    proxy.send(&encode_line(&format!("SET {key} lost"))).unwrap();
    wait_for_part(&mut pool.servers[1], "INFO clients", "blocked_clients:1");
    let clients = pool.servers[1].call("CLIENT LIST");
    let blocked = clients.lines().find(|line| line.contains("cmd=set")).unwrap();
    pool.servers[1].call(&format!("CLIENT KILL ID {}", &blocked.split(' ').next().unwrap()[3..]));
    pool.servers[1].call("CLIENT UNPAUSE");
    assert!(proxy.reply().starts_with('-'));
    assert_eq!(proxy.call(&format!("SET {key} meanwhile")), "+OK\r\n");
    import.wait_until_it_says("such writes are left out");
    pool.pair.expect("promote", false, "twemproxy no longer routes keys as the import does");
    for words in ["compare", "import --scan --database 0:1"] {
        pool.expect(words, false, "sends keys to other servers than its file says");
    }

    let shown = pool.serve(settings).call(&format!("GET {key}"));
    pool.pair.expect("promote", true, "switch now");
    ends(import, true, "followed");
    assert_eq!([shown, pool.pair.cluster.client().call(&format!("GET {key}"))], ["$6\r\nbefore\r\n"; 2]);
}
