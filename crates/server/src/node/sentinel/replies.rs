//! The replies to SENTINEL, ROLE and INFO on a Sentinel port. Does no I/O.

use super::addresses::{Addresses, HostPort, Table};
use super::masters::View;
use super::peers::DOWN_AFTER;
use ringfort_resp::ReplyWriter;

/// The version of Redis whose Sentinel the replies follow.
pub(super) const VERSION: &str = "7.4.0";

const HELP: &[&str] = &[
    "SENTINEL <subcommand> [<arg> ...]. Subcommands are:",
    "GET-MASTER-ADDR-BY-NAME <name>",
    "MASTER <name>",
    "MASTERS",
    "REPLICAS <name>",
    "SENTINELS <name>",
    "CKQUORUM <name>",
    "CONFIG GET <pattern>",
    "MYID",
    "PENDING-SCRIPTS",
];

/// A view, with either its plain or its TLS addresses.
#[derive(Clone, Copy)]
pub(super) struct Replies<'a> {
    pub(super) view: &'a View,
    pub(super) is_tls: bool,
}

/// A replica, or another Sentinel.
pub(super) struct Instance<'a> {
    pub(super) id: &'a str,
    pub(super) address: HostPort<'a>,
    pub(super) is_down: bool,
}

impl Instance<'_> {
    fn flags(&self, role: &str) -> String {
        if self.is_down { format!("s_down,{role},disconnected") } else { role.to_owned() }
    }
}

impl<'a> Replies<'a> {
    /// Answers a subcommand of SENTINEL, given in lower case. Valkey's names for them work too.
    pub(super) fn sentinel(self, what: &[u8], args: &[Vec<u8>], reply: &mut ReplyWriter<'_>) {
        let is_named = |name: &str| args.first().is_some_and(|wanted| wanted == name.as_bytes());
        let master = self.masters().find(|(name, _)| is_named(name));
        match (what, args.len(), master) {
            (b"masters" | b"primaries", 0, _) => {
                reply.array(self.masters().count());
                self.masters().for_each(|(name, address)| self.describe_master(name, address, reply));
            }
            (b"get-master-addr-by-name" | b"get-primary-addr-by-name", 1, Some((_, (host, port)))) => {
                reply.array(2);
                reply.bulk(host.as_bytes());
                reply.bulk(port.as_bytes());
            }
            (b"master" | b"primary", 1, Some((name, address))) => self.describe_master(name, address, reply),
            (b"sentinels", 1, Some(_)) => {
                reply.array(self.others().count());
                self.others().for_each(|other| describe(other.id, &other, "sentinel", &[], reply));
            }
            (b"replicas" | b"slaves", 1, Some((_, master))) => {
                reply.array(self.replicas().count());
                self.replicas().for_each(|replica| describe_replica(&replica, master, reply));
            }
            // The port is open only while there is a leader, which a majority has elected.
            (b"ckquorum", 1, Some(_)) => {
                let usable = 1 + self.others().filter(|other| !other.is_down).count();
                reply.simple(&format!("OK {usable} usable Sentinels. Quorum and failover authorization can be reached"));
            }
            (b"myid", 0, _) => reply.bulk(self.view.own_id.as_bytes()),
            (b"config", 2.., _) if args[0].eq_ignore_ascii_case(b"get") => reply.map(0),
            (b"pending-scripts", 0, _) => reply.empty_array(),
            (b"help", 0, _) => {
                reply.array(HELP.len());
                HELP.iter().for_each(|line| reply.simple(line));
            }
            (b"failover" | b"monitor" | b"remove" | b"reset" | b"set" | b"config" | b"flushconfig", ..) => reply.error(
                "ERR a Sentinel port of Ringfort changes nothing: `ringfort drain` moves a master, and the setting \
                 sentinel-names has the names",
            ),
            (_, 1, None) if self.view.masters.keys().any(|name| is_named(name)) => {
                reply.error(match self.is_tls {
                    true => "ERR the master has no TLS address: give every node a tls_proxy",
                    false => "ERR the master has only a TLS address: connect by TLS",
                });
            }
            (b"get-master-addr-by-name" | b"get-primary-addr-by-name", 1, None) => reply.null_array(),
            (b"master" | b"primary" | b"sentinels" | b"replicas" | b"slaves" | b"ckquorum", 1, None) => {
                reply.error("ERR No such master with that name");
            }
            _ => reply.error("ERR unknown subcommand or wrong number of arguments. Try SENTINEL HELP."),
        }
    }

    pub(super) fn role(self, reply: &mut ReplyWriter<'_>) {
        reply.array(2);
        reply.bulk(b"sentinel");
        reply.array(self.masters().count());
        self.masters().for_each(|(name, _)| reply.bulk(name.as_bytes()));
    }

    pub(super) fn info(self) -> String {
        let mut text = format!(
            "# Server\r\nredis_version:{VERSION}\r\nredis_mode:sentinel\r\nrun_id:{}\r\n\r\n\
             # Sentinel\r\nsentinel_masters:{}\r\nsentinel_tilt:0\r\nsentinel_running_scripts:0\r\n\
             sentinel_scripts_queue_length:0\r\nsentinel_simulate_failure_flags:0\r\n",
            self.view.own_id,
            self.masters().count()
        );
        let (replicas, sentinels) = (self.replicas().count(), 1 + self.others().count());
        for (n, (name, (host, port))) in self.masters().enumerate() {
            text += &format!(
                "master{n}:name={name},status=ok,address={host}:{port},slaves={replicas},sentinels={sentinels}\r\n"
            );
        }
        text
    }

    /// The names, each with the address of its master.
    pub(super) fn masters(self) -> impl Iterator<Item = (&'a str, HostPort<'a>)> {
        self.view
            .masters
            .iter()
            .filter_map(move |(name, master)| Some((name.as_str(), master.addresses.proxy(self.is_tls)?)))
    }

    pub(super) fn replicas(self) -> impl Iterator<Item = Instance<'a>> {
        self.instances(&self.view.replicas, Addresses::proxy)
    }

    pub(super) fn others(self) -> impl Iterator<Item = Instance<'a>> {
        self.instances(&self.view.others, Addresses::sentinel)
    }

    fn instances(
        self,
        table: &'a Table,
        port: fn(&Addresses, bool) -> Option<HostPort<'_>>,
    ) -> impl Iterator<Item = Instance<'a>> {
        table.iter().filter_map(move |(id, addresses)| {
            Some(Instance {
                id: &id.0,
                address: port(addresses, self.is_tls)?,
                is_down: self.view.down.contains(id),
            })
        })
    }

    fn describe_master(self, name: &str, address: HostPort<'_>, reply: &mut ReplyWriter<'_>) {
        let replicas = self.replicas().count().to_string();
        let others = self.others().count().to_string();
        let down_after_ms = DOWN_AFTER.as_millis().to_string();
        let fields = [
            ("role-reported", "master"),
            ("config-epoch", "0"),
            ("num-slaves", &replicas),
            ("num-other-sentinels", &others),
            ("quorum", "1"),
            ("down-after-milliseconds", &down_after_ms),
        ];
        describe(name, &Instance { id: "", address, is_down: false }, "master", &fields, reply);
    }
}

fn describe_replica(replica: &Instance<'_>, master: HostPort<'_>, reply: &mut ReplyWriter<'_>) {
    let fields = [
        ("role-reported", "slave"),
        ("master-link-down-time", "0"),
        ("master-link-status", if replica.is_down { "err" } else { "ok" }),
        ("master-host", master.0),
        ("master-port", master.1),
        ("slave-priority", "100"),
        ("slave-repl-offset", "0"),
    ];
    let (host, port) = replica.address;
    describe(&format!("{host}:{port}"), replica, "slave", &fields, reply);
}

fn describe(
    name: &str,
    instance: &Instance<'_>,
    role: &str,
    more: &[(&str, &str)],
    reply: &mut ReplyWriter<'_>,
) {
    let (ip, port) = instance.address;
    let flags = instance.flags(role);
    // Predis reads these five by their position.
    let first = [("name", name), ("ip", ip), ("port", port), ("runid", instance.id), ("flags", &flags)];
    reply.map(first.len() + more.len());
    for (field, value) in first.iter().chain(more) {
        reply.bulk(field.as_bytes());
        reply.bulk(value.as_bytes());
    }
}
