//! TLS ports beside the plain ones: on the standalone proxy, on a node's client port and on its embedded proxy.

use crate::connections::departures::others;
use crate::connections::worker_ports::FIRST_PORT;
use crate::support::client::{Client, encode, encode_line};
use crate::support::cluster::{Cluster, Options, START};
use crate::support::feed::Feed;
use crate::support::process::Process;
use crate::support::tool::{exits_with, outcome, subcommand};
use crate::support::wait::{allowed, contains, equals, eventually};
use ringfort_resp::reply::{Value, frame_len, parse};
use rustix::process::Signal;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use std::fs;
use std::io::{self, Read as _, Write as _};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const MIB: usize = 1 << 20;
/// Timeout for one reply.
const TIMEOUT: Duration = Duration::from_secs(20);

/// A certificate authority.
struct Authority {
    issuer: rcgen::Issuer<'static, rcgen::KeyPair>,
    pem: String,
    der: CertificateDer<'static>,
}

impl Authority {
    fn new() -> Self {
        let mut params = rcgen::CertificateParams::default();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let key = rcgen::KeyPair::generate().expect("a key");
        let cert = params.self_signed(&key).expect("a certificate");
        Self { pem: cert.pem(), der: cert.der().clone(), issuer: rcgen::Issuer::new(params, key) }
    }

    fn sign(&self, names: Vec<String>) -> (rcgen::Certificate, rcgen::KeyPair) {
        let key = rcgen::KeyPair::generate().expect("a key");
        let params = rcgen::CertificateParams::new(names).expect("names");
        (params.signed_by(&key, &self.issuer).expect("a certificate"), key)
    }

    /// Writes `server.crt` and `server.key` for these names.
    fn write_server(&self, folder: &Path, names: Vec<String>) {
        let (cert, key) = self.sign(names);
        fs::write(folder.join("server.crt"), cert.pem()).expect("written");
        fs::write(folder.join("server.key"), key.serialize_pem()).expect("written");
    }

    /// Returns the configuration of a client that trusts this authority, optionally with a client certificate signed by
    /// it.
    fn client(&self, shows_certificate: bool) -> Arc<ClientConfig> {
        let mut roots = RootCertStore::empty();
        roots.add(self.der.clone()).expect("an authority");
        let builder = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()
            .expect("versions")
            .with_root_certificates(roots);
        Arc::new(if shows_certificate {
            let (cert, key) = self.sign(vec!["client".to_owned()]);
            let key = PrivatePkcs8KeyDer::from(key.serialize_der());
            builder.with_client_auth_cert(vec![cert.der().clone()], key.into()).expect("a pair")
        } else {
            builder.with_no_client_auth()
        })
    }
}

/// A cluster that has a TLS port beside each plain client port.
struct TlsCluster {
    cluster: Cluster,
    authority: Authority,
    proxy: SocketAddr,
    /// `tls_client` of each node.
    nodes: Vec<SocketAddr>,
    /// `tls_proxy` of each node.
    node_proxies: Vec<SocketAddr>,
}

impl TlsCluster {
    /// Starts a default cluster, with the lines `more` added to the section `[tls]`.
    fn start(more: &str) -> Self {
        Self::start_with(Options::default(), more)
    }

    fn start_with(options: Options, more: &str) -> Self {
        let nodes = options.nodes;
        let mut cluster = Cluster::prepare(options);
        let authority = Authority::new();
        let host = cluster.proxy_address.ip();
        authority.write_server(&cluster.folder.0, vec![host.to_string()]);
        fs::write(cluster.folder.0.join("ca.crt"), &authority.pem).expect("written");
        let ports = free_ports(host, 1 + 2 * nodes, &cluster.config_text());
        let mut text = cluster.config_text().replace(
            "[proxy]\n",
            &format!(
                "[tls]\ncert_file = \"server.crt\"\nkey_file = \"server.key\"\n{more}\n[proxy]\ntls_listen = \"{}\"\n",
                ports[0]
            ),
        );
        for (n, addresses) in cluster.addresses.iter().enumerate() {
            for (key, address, tls) in
                [("client", addresses.client, ports[1 + n]), ("proxy", addresses.proxy, ports[1 + nodes + n])]
            {
                let line = format!("{key} = \"{address}\"\n");
                text = text.replace(&line, &format!("{line}tls_{key} = \"{tls}\"\n"));
            }
        }
        cluster.write_config(text);
        cluster.start_all();
        Self {
            cluster,
            authority,
            proxy: ports[0],
            nodes: ports[1..=nodes].to_vec(),
            node_proxies: ports[1 + nodes..].to_vec(),
        }
    }

    fn connect(&self, address: SocketAddr) -> TlsClient {
        TlsClient::connect(address, &self.authority.client(false))
    }
}

fn free_ports(host: IpAddr, count: usize, text: &str) -> Vec<SocketAddr> {
    // The ports in the config file also look free, because nothing listens on them yet. Skip them.
    let bind = || TcpListener::bind((host, 0)).expect("a free port");
    let (mut listeners, mut free) = (Vec::new(), Vec::new());
    while free.len() < count {
        let listener = bind();
        let address = listener.local_addr().expect("its address");
        if !text.contains(&format!("\"{address}\"")) {
            free.push(address);
        }
        listeners.push(listener);
    }
    free
}

/// One TLS connection.
struct TlsClient {
    stream: StreamOwned<ClientConnection, TcpStream>,
    input: Vec<u8>,
}

impl TlsClient {
    fn connect(address: SocketAddr, config: &Arc<ClientConfig>) -> Self {
        let name = ServerName::IpAddress(address.ip().into());
        Self::connect_as(address, config, name)
    }

    fn connect_as(address: SocketAddr, config: &Arc<ClientConfig>, name: ServerName<'static>) -> Self {
        let tcp = TcpStream::connect_timeout(&address, allowed(TIMEOUT)).expect("a connection");
        tcp.set_read_timeout(Some(allowed(TIMEOUT))).expect("set");
        tcp.set_write_timeout(Some(allowed(TIMEOUT))).expect("set");
        tcp.set_nodelay(true).expect("set");
        let connection = ClientConnection::new(Arc::clone(config), name).expect("a client");
        Self { stream: StreamOwned::new(connection, tcp), input: Vec::new() }
    }

    fn try_reply(&mut self) -> io::Result<Vec<u8>> {
        let mut piece = vec![0; 64 << 10];
        loop {
            if let Some(len) = frame_len(&self.input).map_err(io::Error::other)? {
                return Ok(self.input.drain(..len).collect());
            }
            match self.stream.read(&mut piece)? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                n => self.input.extend_from_slice(&piece[..n]),
            }
        }
    }

    fn try_call(&mut self, line: &str) -> io::Result<String> {
        self.stream.write_all(&encode_line(line))?;
        self.try_reply().map(|reply| String::from_utf8_lossy(&reply).into_owned())
    }

    #[track_caller]
    fn call(&mut self, line: &str) -> String {
        self.try_call(line).unwrap_or_else(|error| panic!("{line}: {error}"))
    }
}

#[test]
fn plain_and_tls_clients_share_the_data() {
    let tls = TlsCluster::start("");
    let mut plain = tls.cluster.client();
    assert_eq!(plain.call("SET {t}k plain"), "+OK\r\n");
    let leader = tls.cluster.leader_of("{t}k");
    for address in [tls.proxy, tls.node_proxies[0], tls.nodes[leader]] {
        let mut client = tls.connect(address);
        assert_eq!(client.call("GET {t}k"), "$5\r\nplain\r\n");
        assert_eq!(client.call("SET {t}k plain"), "+OK\r\n");
        // Send many commands at once, in TLS records that end in the middle of commands.
        let commands: Vec<u8> = (0..5000).flat_map(|_| encode_line("INCR {t}n")).collect();
        for piece in commands.chunks(7001) {
            client.stream.write_all(piece).expect("sent");
        }
        let first = client.try_reply().expect("a reply");
        let first: u32 = String::from_utf8_lossy(&first[1..]).trim().parse().expect("a number");
        for i in 1..5000 {
            assert_eq!(client.try_reply().expect("a reply"), format!(":{}\r\n", first + i).into_bytes());
        }
        assert_eq!(client.call("QUIT"), "+OK\r\n");
        assert_eq!(client.stream.read(&mut [0]).expect("a farewell"), 0);
    }
    assert_eq!(plain.call("GET {t}n"), "$5\r\n15000\r\n");
}

#[test]
fn tls_clients_are_sent_to_the_tls_ports_of_workers() {
    let mut tls = TlsCluster::start_with(Options { workers: 2, ..Options::one_node() }, "");
    let text = fs::read_to_string(tls.cluster.config_path()).unwrap();
    let text = format!("{text}worker_port = {FIRST_PORT}\ntls_worker_port = {}\n", FIRST_PORT + 2);
    fs::write(tls.cluster.config_path(), text).unwrap();
    tls.cluster.stop_node(0);
    tls.cluster.start_all();
    let [first, second] = [2, 3].map(|n| SocketAddr::new(tls.proxy.ip(), FIRST_PORT + n));
    let mut client = tls.connect(first);
    eventually("announced ports", TIMEOUT, || {
        equals(client.call("GET a"), format!("-MOVED 15495 {second}\r\n"))
    });
    assert_eq!(tls.connect(second).call("SET a v"), "+OK\r\n");
    let nodes = client.call("CLUSTER NODES");
    assert!(
        nodes.lines().any(|line| line.contains(&format!(" {first}@")) && line.contains("myself,master")),
        "{nodes}"
    );
}

pub(crate) fn large_values_pass_by_tls() {
    let tls = TlsCluster::start("");
    let value: Vec<u8> = (0..20 * MIB).map(|i| (i % 251) as u8).collect();
    for is_by_proxy in [true, false] {
        // On a busy machine, a command of 20 MiB can cause an election.
        eventually("a large value", Duration::from_secs(60), || {
            let node = tls.nodes[tls.cluster.leader_of("{t}")];
            let mut client = tls.connect(if is_by_proxy { tls.proxy } else { node });
            client.stream.write_all(&encode(&[b"SET", b"{t}v", &value])).map_err(|e| e.to_string())?;
            let reply = client.try_reply().map_err(|e| e.to_string())?;
            if reply != b"+OK\r\n" {
                return Err(String::from_utf8_lossy(&reply).into_owned());
            }
            client.stream.write_all(&encode_line("GET {t}v")).map_err(|e| e.to_string())?;
            let reply = client.try_reply().map_err(|e| e.to_string())?;
            match parse(&reply) {
                Ok(Some((Value::Bulk(bytes), _))) if bytes == value => Ok(()),
                _ => Err(format!("{} bytes", reply.len())),
            }
        });
    }
    let too_large = encode(&[b"SET", b"{t}v", &vec![0; 49 * MIB]]);
    for address in [tls.proxy, tls.nodes[0]] {
        let mut client = tls.connect(address);
        client.stream.write_all(&too_large).expect("the command is taken to its end");
        let error = b"-ERR Protocol error: invalid bulk length: an argument has at most 32 MiB, and a command 512 MiB\r\n";
        assert_eq!(client.try_reply().expect("an error"), error);
    }
}

#[test]
fn a_stopped_proxy_answers_what_it_read_by_tls() {
    let mut tls = TlsCluster::start("");
    let mut client = tls.connect(tls.proxy);
    client.stream.write_all(&encode_line("INCR n").repeat(5000)).expect("sent");
    let mut told = 0;
    while let Ok(reply) = client.try_reply() {
        told += 1;
        assert_eq!(reply, format!(":{told}\r\n").into_bytes());
        if told == 1 {
            tls.cluster.proxy().signal(Signal::TERM);
        }
    }
    assert_eq!(client.stream.read(&mut [0]).expect("a farewell"), 0);
    let done = tls.connect(tls.node_proxies[0]).call("GET n");
    assert_eq!(done, format!("${}\r\n{told}\r\n", told.to_string().len()));
}

#[test]
fn a_tls_client_may_end_its_side_or_die() {
    let options = Options { has_slow_requests: true, ..Options::one_node() };
    let tls = TlsCluster::start_with(options, "");
    let value = vec![b'v'; 16 * MIB];
    let mut plain = tls.cluster.client();
    plain.send(&encode(&[b"SET", b"{t}v", &value])).expect("sent");
    assert_eq!(plain.reply(), "+OK\r\n");
    let node = tls.cluster.addresses[0].client;
    for (by_tls, by_plain) in [(tls.proxy, tls.cluster.proxy_address), (tls.nodes[0], node)] {
        let mut client = tls.connect(by_tls);
        client.stream.write_all(&encode_line("GET {t}v").repeat(3)).expect("sent");
        client.stream.conn.send_close_notify();
        client.stream.flush().expect("sent");
        for _ in 0..3 {
            assert!(client.try_reply().expect("a reply").len() > value.len());
        }
        assert_eq!(client.stream.read(&mut [0]).expect("a farewell"), 0);

        let mut admin = Client::connect(by_plain);
        let mut dead = tls.connect(by_tls);
        assert_eq!(dead.call("CLIENT SETNAME dead"), "+OK\r\n");
        dead.stream.write_all(&encode_line("GET {t}v").repeat(8)).expect("sent");
        eventually("unsent replies", TIMEOUT, || {
            let others = others(&mut admin);
            let is_full = others.iter().any(|(name, held)| name == "dead" && *held > 2 * MIB);
            if is_full { Ok(()) } else { Err(format!("{others:?}")) }
        });
        drop(dead);
        eventually("the client is forgotten", TIMEOUT, || {
            let others = others(&mut admin);
            if others.iter().any(|(name, _)| name == "dead") { Err(format!("{others:?}")) } else { Ok(()) }
        });
    }
}

#[test]
fn cluster_aware_clients_are_sent_to_ports_of_their_kind() {
    let tls = TlsCluster::start("");
    let plain: Vec<SocketAddr> = tls.cluster.addresses.iter().map(|a| a.client).collect();
    let mut by_tls = tls.connect(tls.nodes[0]);
    let mut by_plain = tls.cluster.node_client(0);
    let moved = |reply: &str| reply.split_whitespace().nth(2).map(str::to_owned);
    let (mut led, mut not_led) = (0, 0);
    for i in 0..50 {
        let line = format!("GET key{i}");
        match (moved(&by_tls.call(&line)), moved(&by_plain.call(&line))) {
            (None, None) => led += 1,
            (Some(to_tls), Some(to_plain)) => {
                not_led += 1;
                let at = |all: &[SocketAddr], to: &str| all.iter().position(|a| a.to_string() == to);
                let node = at(&tls.nodes, &to_tls).unwrap_or_else(|| panic!("{to_tls} is no TLS port"));
                assert_eq!(at(&plain, &to_plain), Some(node));
                let reply = tls.connect(tls.nodes[node]).call(&line);
                assert_eq!(reply, "$-1\r\n", "the one it was sent to");
            }
            (by_tls, by_plain) => panic!("{by_tls:?}, {by_plain:?}"),
        }
    }
    assert!(led > 0 && not_led > 0, "{led} {not_led}");
    // A proxy advertises its own TLS port.
    assert!(tls.connect(tls.proxy).call("CLUSTER NODES").contains(&format!(" {}@", tls.proxy)));
    for (tls_address, plain_address) in tls.nodes.iter().zip(&plain) {
        let (tls_port, plain_port) = (tls_address.port(), plain_address.port());
        let reply = by_tls.call("CLUSTER SLOTS");
        assert!(reply.contains(&format!(":{tls_port}\r\n")), "{reply}");
        assert!(!reply.contains(&format!(":{plain_port}\r\n")), "{reply}");
        let reply = by_plain.call("CLUSTER SLOTS");
        assert!(!reply.contains(&format!(":{tls_port}\r\n")), "{reply}");
        assert!(reply.contains(&format!(":{plain_port}\r\n")), "{reply}");
        assert!(by_tls.call("CLUSTER NODES").contains(&format!(" {tls_address}@")));
        assert!(by_plain.call("CLUSTER NODES").contains(&format!(" {plain_address}@")));
        for reply in [by_tls.call("CLUSTER SHARDS"), by_plain.call("CLUSTER SHARDS")] {
            let both = format!("$4\r\nport\r\n:{plain_port}\r\n$8\r\ntls-port\r\n:{tls_port}\r\n");
            assert!(reply.contains(&both), "{reply}");
        }
    }
}

#[test]
fn tls_may_come_to_a_cluster_that_is_there() {
    let mut tls = TlsCluster::start("");
    let with_tls = fs::read_to_string(tls.cluster.config_path()).expect("the file");
    let map = |tls: &TlsCluster| tls.cluster.node_client(0).call("RINGFORT MAP");
    // Restart the nodes one by one without their TLS ports, and then again with them.
    let without: String = with_tls
        .lines()
        .filter(|line| !line.starts_with("tls_client"))
        .flat_map(|line| [line, "\n"])
        .collect();
    let nodes = tls.nodes.clone();
    for (text, is_told) in [(without, false), (with_tls, true)] {
        tls.cluster.write_config(text);
        for n in 0..3 {
            tls.cluster.node(n).stop();
            tls.cluster.start_node(n);
            tls.cluster.wait_until_joined(n);
        }
        eventually("a map that follows", START, || {
            let reply = map(&tls);
            let told = nodes.iter().filter(|node| reply.contains(&format!("\"{node}\""))).count();
            if told == if is_told { 3 } else { 0 } { Ok(()) } else { Err(reply) }
        });
    }
}

#[test]
fn clients_without_a_certificate_are_refused_where_one_is_asked_for() {
    let tls = TlsCluster::start("ca_file = \"ca.crt\"");
    let stranger = Authority::new();
    for address in [tls.proxy, tls.nodes[0], tls.node_proxies[0]] {
        let ping = |config: Arc<ClientConfig>| TlsClient::connect(address, &config).try_call("PING").ok();
        assert_eq!(ping(tls.authority.client(true)).as_deref(), Some("+PONG\r\n"));
        assert_eq!(ping(tls.authority.client(false)), None);
        assert_eq!(ping(stranger.client(true)), None, "a client that does not trust the server");
    }
    // The plain ports require no certificate.
    assert_eq!(tls.cluster.client().call("PING"), "+PONG\r\n");
}

#[test]
fn a_renewed_certificate_serves_without_a_restart() {
    let mut tls = TlsCluster::start("");
    let folder = tls.cluster.folder.0.clone();
    let addresses = [tls.proxy, tls.nodes[0], tls.node_proxies[0]];
    let host = tls.proxy.ip().to_string();
    let mut old: Vec<TlsClient> = addresses.iter().map(|address| tls.connect(*address)).collect();
    old.iter_mut().for_each(|client| assert_eq!(client.call("PING"), "+PONG\r\n"));
    let serves = |address: SocketAddr, name: &'static str| {
        let name = ServerName::try_from(name).expect("a name");
        let config = tls.authority.client(false);
        match TlsClient::connect_as(address, &config, name).try_call("PING") {
            Ok(_) => Ok(()),
            Err(error) => Err(error.to_string()),
        }
    };
    // The processes notice changed files by themselves.
    tls.authority.write_server(&folder, vec![host.clone(), "renewed".to_owned()]);
    for address in addresses {
        eventually("the renewed certificate", START, || serves(address, "renewed"));
    }
    // A broken certificate is logged, and the old one stays in use.
    fs::write(folder.join("server.crt"), "broken").expect("written");
    let told = "cannot use the new TLS certificate";
    tls.cluster.proxy().wait_until_it_says(told);
    tls.cluster.node(0).wait_until_it_says(told);
    for address in addresses {
        assert_eq!(serves(address, "renewed"), Ok(()));
    }
    // A new certificate is also loaded after SIGHUP.
    tls.authority.write_server(&folder, vec![host, "again".to_owned()]);
    tls.cluster.proxy().signal(Signal::HUP);
    tls.cluster.node(0).signal(Signal::HUP);
    for address in addresses {
        eventually("the certificate after SIGHUP", START, || serves(address, "again"));
    }
    old.iter_mut().for_each(|client| assert_eq!(client.call("PING"), "+PONG\r\n", "it went on"));
}

#[test]
fn clients_that_do_not_speak_tls_hold_nobody_up() {
    let mut tls = TlsCluster::start("");
    for address in [tls.proxy, tls.nodes[0], tls.node_proxies[0]] {
        let mut silent: Vec<TcpStream> =
            (0..200).map(|_| TcpStream::connect(address).expect("a connection")).collect();
        for (i, client) in silent.iter_mut().enumerate() {
            // Send the start of a TLS record, or nothing.
            client.write_all(if i % 2 == 0 { &[0x16, 3, 1] } else { &[] }).expect("sent");
        }
        assert_eq!(tls.connect(address).call("PING"), "+PONG\r\n");
        let mut plain = Client::connect(address);
        let refusal = "-ERR this port speaks TLS: connect with TLS, or use the plain port\r\n";
        assert_eq!(plain.call("PING"), refusal);
        assert_eq!(plain.rest(), "");
        assert_eq!(tls.connect(address).call("PING"), "+PONG\r\n");
    }
    let log = tls.cluster.proxy().output();
    assert!(log.contains("it does not speak TLS, which this port is for"), "{log}");
}

#[test]
fn the_tools_connect_by_tls() {
    let tls = TlsCluster::start("ca_file = \"ca.crt\"\nauth_clients = \"yes\"\n");
    let folder = &tls.cluster.folder.0;
    let (cert, key) = tls.authority.sign(vec!["client".to_owned()]);
    fs::write(folder.join("client.pem"), cert.pem() + &key.serialize_pem()).expect("written");
    fs::write(folder.join("other.crt"), Authority::new().pem).expect("written");
    let run = |line: String| {
        let (code, said) = outcome(subcommand(line.split(' ')).current_dir(folder));
        (code == Some(0), said)
    };
    let (proxy, node, config) = (tls.proxy, tls.nodes[0], tls.cluster.config_path());
    let config = config.display();
    for (line, expected) in [
        (format!("status --config {config}"), node.to_string()),
        (format!("status --at {proxy}"), tls.nodes[2].to_string()),
        (format!("plan {config}"), "nothing".to_owned()),
        (format!("log-level --at {node}"), "info".to_owned()),
        (
            format!("bench fill --target {node} --cluster --keys 8 --clients 1 --value-bytes 300000"),
            "fill".to_owned(),
        ),
        (
            format!("bench --target {proxy} --keys 8 --clients 2 --pipeline 1 --duration 200ms"),
            "p99".to_owned(),
        ),
        (format!("check --target {proxy} --clients 2 --duration 200ms"), "lost 0".to_owned()),
    ] {
        let (is_ok, text) = run(format!("{line} --cacert ca.crt --cert client.pem"));
        assert!(is_ok && text.contains(&expected), "{line}: {text}");
    }
    for (flags, expected) in [
        ("", "the port speaks TLS: add --tls"),
        (" --cacert other.crt", "no trusted authority has signed its certificate"),
        (" --cacert ca.crt --cert client.pem --sni other.example", "not valid for name"),
        (" --cacert missing.crt", "missing.crt: cannot be read"),
    ] {
        let (is_ok, text) = run(format!("status --at {proxy}{flags}"));
        assert!(!is_ok && text.contains(expected), "{flags}: {text}");
    }
}

#[test]
fn a_cluster_needs_no_plain_port() {
    let mut cluster = Cluster::prepare(Options::default());
    let authority = Authority::new();
    let (folder, host) = (cluster.folder.0.clone(), cluster.proxy_address.ip());
    let (cert, key) = authority.sign(vec![host.to_string()]);
    fs::write(folder.join("server.crt"), cert.pem() + &authority.pem).expect("written");
    fs::write(folder.join("server.key"), key.serialize_pem()).expect("written");
    let sentinels = crate::support::cluster::free_ports(3);
    let mut text =
        cluster.config_text() + "[tls]\ncert_file = 'server.crt'\nkey_file = 'server.key'\nonly = true\n";
    for (addresses, sentinel) in cluster.addresses.iter().zip(&sentinels) {
        let short = format!("host = '{host}'\nclient = {}\nsentinel = '{sentinel}'", addresses.client.port());
        text = text.replace(&format!("client = \"{}\"", addresses.client), &short);
    }
    cluster.write_config(text);
    (0..3).for_each(|n| cluster.start_node(n));
    cluster.start_proxy();
    let first = cluster.addresses[0];
    for (line, part) in [
        ("check-config", &*format!("node n1 at {host}: tls_client {}, peer", first.client.port())),
        ("status", "all 16 partitions have a leader and 3 of 3 replicas"),
        ("plan", "nothing to do"),
        ("events", "n1"),
        ("top --once", ""),
        ("backup all.rdb", "wrote 0 keys"),
    ] {
        eventually(line, START, || exits_with(cluster.tool(line).current_dir(&folder), 0, part));
    }
    // A Sentinel port closes during an election, so even the connection may fail.
    let call = |address: SocketAddr, line: &str| {
        let tcp = TcpStream::connect(address).map_err(|error| error.to_string())?;
        tcp.set_read_timeout(Some(allowed(TIMEOUT))).expect("set");
        let session = ClientConnection::new(authority.client(false), ServerName::IpAddress(host.into()))
            .expect("a client");
        TlsClient { stream: StreamOwned::new(session, tcp), input: Vec::new() }
            .try_call(line)
            .map_err(|error| error.to_string())
    };
    for proxy in [cluster.proxy_address, first.proxy] {
        eventually("a write", START, || equals(call(proxy, "SET key 1")?, "+OK\r\n"));
    }
    eventually("a redirection and Sentinel's answer", START, || {
        let replies = cluster
            .addresses
            .iter()
            .map(|at| call(at.client, "GET mymaster"))
            .collect::<Result<Vec<_>, _>>()?;
        let leader = replies.iter().position(|reply| reply == "$-1\r\n").ok_or("no leader")?;
        let (at, other) = (cluster.addresses[leader], (leader + 1) % 3);
        contains(replies[other].clone(), &format!(" {}\r\n", at.client))?;
        contains(
            call(sentinels[other], "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster")?,
            &at.proxy.port().to_string(),
        )?;
        contains(call(cluster.addresses[other].proxy, "ROLE")?, "slave")
    });
    let mut feed = Feed::start(&cluster, "--for ringfort");
    eventually("the feed's answer", START, || equals(call(feed.address, "PING")?, "+PONG\r\n"));
    assert!(Client::connect(feed.address).call("PING").contains("this port speaks TLS"));
    feed.restart(&cluster, "--for ringfort --listen-plain");
    assert_eq!(Client::connect(feed.address).call("PING"), "+PONG\r\n");
    let at = format!("--at rediss://{} --cacert server.crt --listen 127.0.0.1:0", first.client);
    for flags in [&at, "--config cluster.toml --listen 0.0.0.0:0 --listen-plain"] {
        let mut feed = subcommand(format!("feed --dir refused --for ringfort {flags}").split(' '));
        Process::spawn(feed.current_dir(&folder), &folder.join("refused.log"))
            .fails_with("needs a certificate");
        fs::remove_file(folder.join("refused.log")).expect("removed");
    }
    let shards = call(first.client, "CLUSTER SHARDS").unwrap();
    assert!(shards.contains("tls-port") && !shards.contains("\nport"), "{shards}");
    let mut import = cluster.tool(&format!(
        "import rediss://{} --check --source-cacert server.crt --source-sni {host}",
        sentinels[0]
    ));
    eventually("the import's refusal", START, || {
        exits_with(import.current_dir(&folder), 1, "it is a Sentinel")
    });
}
