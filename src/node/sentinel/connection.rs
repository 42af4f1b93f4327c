//! One client of the Sentinel port: its commands, and the events that it has subscribed to. Does no I/O.
//!
//! No command changes or shows anything but names and addresses, so the port asks for no password.

use super::addresses::HostPort;
use super::masters::View;
use bytes::{Buf as _, BytesMut};
use ringfort_resp::{CommandDecoder, Glob, Limits, Protocol, ReplyWriter, Status};
use std::collections::BTreeSet;
use std::rc::Rc;

/// Maximum length of a command. The longest that clients send is HELLO with a password.
const SENTINEL_COMMAND_BYTES_MAX: usize = 4 << 10;
/// Maximum number of channels and patterns of one client.
const SENTINEL_SUBSCRIPTIONS_MAX: usize = 32;
/// Maximum length of a channel or pattern. No event has a longer name.
const CHANNEL_BYTES_MAX: usize = 64;
/// The version of Redis whose Sentinel the replies follow.
const VERSION: &str = "7.4.0";

const NO_MASTER: &str = "ERR No such master with that name";

/// What the shell does after [`Connection::next`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// Call again: there may be another command.
    Answered,
    NeedsInput,
    /// Send the output, then close the connection.
    Close,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Channel,
    Pattern,
}

/// The state of one client.
#[derive(Debug)]
pub(super) struct Connection {
    view: Rc<View>,
    /// Whether the client gets the TLS addresses.
    is_tls: bool,
    protocol: Protocol,
    decoder: CommandDecoder,
    input: BytesMut,
    subscriptions: BTreeSet<(Kind, Vec<u8>)>,
}

impl Connection {
    pub(super) fn new(view: Rc<View>, is_tls: bool) -> Self {
        let decoder = CommandDecoder::new(Limits {
            bulk_bytes_max: SENTINEL_COMMAND_BYTES_MAX,
            args_max: 1 + SENTINEL_SUBSCRIPTIONS_MAX,
            inline_bytes_max: SENTINEL_COMMAND_BYTES_MAX,
            command_bytes_max: SENTINEL_COMMAND_BYTES_MAX,
        });
        Self {
            view,
            is_tls,
            protocol: Protocol::Resp2,
            decoder,
            input: BytesMut::new(),
            subscriptions: BTreeSet::new(),
        }
    }

    pub(super) fn push_input(&mut self, bytes: &[u8]) {
        self.input.extend_from_slice(bytes);
    }

    /// Moves on to a newer view, and writes the events that lead there.
    pub(super) fn follow(&mut self, view: Rc<View>, out: &mut Vec<u8>) {
        let old = std::mem::replace(&mut self.view, view);
        for (name, new) in &self.view.masters {
            let Some(old) = old.masters.get(name) else { continue };
            let (from, to) = (old.addresses.proxy(self.is_tls), new.addresses.proxy(self.is_tls));
            let Some((from, to)) = from.zip(to) else { continue };
            // Even a planned switch is announced as `+sdown` too, since node-redis does not listen to `+switch-master`.
            if !old.is_down && (new.is_down || from != to) {
                self.publish("+sdown", &instance(name, from), out);
            }
            if from != to {
                self.publish(
                    "+switch-master",
                    &format!("{name} {} {} {} {}", from.0, from.1, to.0, to.1),
                    out,
                );
            } else if old.is_down && !new.is_down {
                self.publish("-sdown", &instance(name, to), out);
            }
        }
    }

    /// Answers the next command, if the input holds one.
    pub(super) fn next(&mut self, out: &mut Vec<u8>) -> Step {
        match self.decoder.decode(&self.input) {
            Ok(Status::Incomplete) => Step::NeedsInput,
            Ok(Status::Complete { consumed }) => {
                let args: Vec<Vec<u8>> = (0..self.decoder.args().len())
                    .map(|i| self.decoder.arg(&self.input, i).to_vec())
                    .collect();
                self.input.advance(consumed);
                let Some((name, args)) = args.split_first() else { return Step::Answered };
                self.execute(&name.to_ascii_lowercase(), args, out)
            }
            Err(error) => {
                ReplyWriter::new(out, self.protocol).protocol_error(&error);
                Step::Close
            }
        }
    }

    fn execute(&mut self, name: &[u8], args: &[Vec<u8>], out: &mut Vec<u8>) -> Step {
        let mut reply = ReplyWriter::new(out, self.protocol);
        let is = |arg: &[u8], word: &str| arg.eq_ignore_ascii_case(word.as_bytes());
        match (name, args) {
            (b"sentinel", [what, args @ ..]) => self.sentinel(&what.to_ascii_lowercase(), args, &mut reply),
            (b"subscribe", [_, ..]) => self.subscribe(Kind::Channel, args, out),
            (b"psubscribe", [_, ..]) => self.subscribe(Kind::Pattern, args, out),
            (b"unsubscribe", _) => self.unsubscribe(Kind::Channel, args, &mut reply),
            (b"punsubscribe", _) => self.unsubscribe(Kind::Pattern, args, &mut reply),
            (b"hello", _) => self.hello(args.first().map(Vec::as_slice), out),
            (b"ping", [] | [_]) if self.protocol == Protocol::Resp2 && !self.subscriptions.is_empty() => {
                reply.array(2);
                reply.bulk(b"pong");
                reply.bulk(args.first().map(Vec::as_slice).unwrap_or_default());
            }
            (b"ping", []) => reply.simple("PONG"),
            (b"ping", [message]) => reply.bulk(message),
            // Some clients send the data's password to their Sentinels too.
            (b"auth", [_] | [_, _]) => reply.ok(),
            (b"client", [what, _, ..]) if is(what, "setname") || is(what, "setinfo") => reply.ok(),
            (b"role", []) => {
                reply.array(2);
                reply.bulk(b"sentinel");
                reply.array(self.masters().count());
                self.masters().for_each(|(name, _)| reply.bulk(name.as_bytes()));
            }
            (b"info", _) => reply.verbatim(b"txt", self.info().as_bytes()),
            (b"quit", _) => {
                reply.ok();
                return Step::Close;
            }
            _ => reply.error(
                "ERR unknown command or wrong number of arguments: this is a Sentinel port; \
                 SENTINEL GET-MASTER-ADDR-BY-NAME tells where the keys are served",
            ),
        }
        Step::Answered
    }

    fn sentinel(&self, what: &[u8], args: &[Vec<u8>], reply: &mut ReplyWriter<'_>) {
        let master =
            args.first().and_then(|wanted| self.masters().find(|(name, _)| name.as_bytes() == wanted));
        match (what, args.len(), master) {
            (b"masters", 0, _) => {
                reply.array(self.masters().count());
                self.masters().for_each(|(name, address)| self.describe_master(name, address, reply));
            }
            (b"get-master-addr-by-name", 1, Some((_, (host, port)))) => {
                reply.array(2);
                reply.bulk(host.as_bytes());
                reply.bulk(port.as_bytes());
            }
            (b"get-master-addr-by-name", 1, None) => reply.null_array(),
            (b"master", 1, Some((name, address))) => self.describe_master(name, address, reply),
            (b"sentinels", 1, Some(_)) => {
                reply.array(self.others().count());
                for (id, (ip, port)) in self.others() {
                    describe(
                        &[("name", id), ("ip", ip), ("port", port), ("runid", id), ("flags", "sentinel")],
                        reply,
                    );
                }
            }
            (b"replicas" | b"slaves", 1, Some(_)) => reply.empty_array(),
            // An error, unlike the flag `s_down`, makes every client ask its next Sentinel.
            (b"master" | b"sentinels" | b"replicas" | b"slaves", 1, None) => reply.error(NO_MASTER),
            _ => reply.error(
                "ERR unknown subcommand or wrong number of arguments: Ringfort answers SENTINEL MASTERS, and \
                 GET-MASTER-ADDR-BY-NAME, MASTER, SENTINELS and REPLICAS with a name",
            ),
        }
    }

    /// The names that have a master now, each with its proxy's address.
    fn masters(&self) -> impl Iterator<Item = (&str, HostPort<'_>)> {
        let up = self.view.masters.iter().filter(|(_, master)| !master.is_down);
        up.filter_map(|(name, master)| Some((name.as_str(), master.addresses.proxy(self.is_tls)?)))
    }

    /// The other nodes, each with its Sentinel address.
    fn others(&self) -> impl Iterator<Item = (&str, HostPort<'_>)> {
        self.view.others.iter().filter_map(|(id, node)| Some((id.0.as_str(), node.sentinel(self.is_tls)?)))
    }

    fn describe_master(&self, name: &str, (ip, port): HostPort<'_>, reply: &mut ReplyWriter<'_>) {
        let others = self.others().count().to_string();
        let fields = [
            ("name", name),
            ("ip", ip),
            ("port", port),
            ("runid", ""),
            ("flags", "master"),
            ("role-reported", "master"),
            ("config-epoch", "0"),
            ("num-slaves", "0"),
            ("num-other-sentinels", &others),
            ("quorum", "1"),
        ];
        describe(&fields, reply);
    }

    fn info(&self) -> String {
        let (count, sentinels) = (self.masters().count(), 1 + self.others().count());
        let mut text = format!(
            "# Server\r\nredis_version:{VERSION}\r\nredis_mode:sentinel\r\n\r\n# Sentinel\r\nsentinel_masters:{count}\r\n"
        );
        for (n, (name, (host, port))) in self.masters().enumerate() {
            text += &format!(
                "master{n}:name={name},status=ok,address={host}:{port},slaves=0,sentinels={sentinels}\r\n"
            );
        }
        text
    }

    fn hello(&mut self, version: Option<&[u8]>, out: &mut Vec<u8>) {
        self.protocol = match version {
            None => self.protocol,
            Some(b"2") => Protocol::Resp2,
            Some(b"3") => Protocol::Resp3,
            Some(_) => {
                return ReplyWriter::new(out, self.protocol).error("NOPROTO unsupported protocol version");
            }
        };
        let mut reply = ReplyWriter::new(out, self.protocol);
        reply.map(6);
        for word in ["server", "redis", "version", VERSION, "proto"] {
            reply.bulk(word.as_bytes());
        }
        reply.integer(if self.protocol == Protocol::Resp3 { 3 } else { 2 });
        reply.bulk(b"id");
        reply.integer(1);
        for word in ["mode", "sentinel", "modules"] {
            reply.bulk(word.as_bytes());
        }
        reply.empty_array();
    }

    fn subscribe(&mut self, kind: Kind, names: &[Vec<u8>], out: &mut Vec<u8>) {
        let mut reply = ReplyWriter::new(out, self.protocol);
        let new = names.iter().filter(|name| !self.subscriptions.contains(&(kind, name.to_vec()))).count();
        if self.subscriptions.len() + new > SENTINEL_SUBSCRIPTIONS_MAX
            || names.iter().any(|name| name.len() > CHANNEL_BYTES_MAX)
        {
            return reply.error(&format!(
                "ERR a Sentinel port allows {SENTINEL_SUBSCRIPTIONS_MAX} subscriptions of {CHANNEL_BYTES_MAX} bytes each"
            ));
        }
        for name in names {
            self.subscriptions.insert((kind, name.clone()));
            self.confirm(
                if kind == Kind::Pattern { "psubscribe" } else { "subscribe" },
                Some(name),
                &mut reply,
            );
        }
        for (name, master) in &self.view.masters {
            if let Some(former) = master.former.as_ref().and_then(|former| former.proxy(self.is_tls)) {
                self.publish("+sdown", &instance(name, former), out);
            }
        }
    }

    fn unsubscribe(&mut self, kind: Kind, names: &[Vec<u8>], reply: &mut ReplyWriter<'_>) {
        let word = if kind == Kind::Pattern { "punsubscribe" } else { "unsubscribe" };
        let all = self.subscriptions.iter().filter(|(of, _)| *of == kind).map(|(_, name)| name.clone());
        let names: Vec<Vec<u8>> = if names.is_empty() { all.collect() } else { names.to_vec() };
        if names.is_empty() {
            self.confirm(word, None, reply);
        }
        for name in names {
            self.subscriptions.remove(&(kind, name.clone()));
            self.confirm(word, Some(&name), reply);
        }
    }

    fn confirm(&self, word: &str, name: Option<&[u8]>, reply: &mut ReplyWriter<'_>) {
        reply.push(3);
        reply.bulk(word.as_bytes());
        match name {
            Some(name) => reply.bulk(name),
            None => reply.null(),
        }
        reply.integer(self.subscriptions.len() as i64);
    }

    /// Writes an event once for each subscription that matches its channel.
    fn publish(&self, channel: &str, message: &str, out: &mut Vec<u8>) {
        let (channel, mut reply) = (channel.as_bytes(), ReplyWriter::new(out, self.protocol));
        for (kind, name) in &self.subscriptions {
            let words: &[&[u8]] = match kind {
                Kind::Channel if name == channel => &[b"message", channel, message.as_bytes()],
                Kind::Pattern if Glob::new(name).is_match(channel) => {
                    &[b"pmessage", name, channel, message.as_bytes()]
                }
                _ => continue,
            };
            reply.push(words.len());
            words.iter().for_each(|word| reply.bulk(word));
        }
    }
}

/// Names a master as Sentinel's events do.
fn instance(name: &str, (host, port): HostPort<'_>) -> String {
    format!("master {name} {host} {port}")
}

fn describe(fields: &[(&str, &str)], reply: &mut ReplyWriter<'_>) {
    reply.map(fields.len());
    for (field, value) in fields {
        reply.bulk(field.as_bytes());
        reply.bulk(value.as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::super::addresses::tests::{id, map_with};
    use super::super::masters::Masters;
    use super::*;

    /// Returns n1's views while the given nodes lead everything, one after the other. Node 0 stands for no leader.
    fn views<const N: usize>(leaders: [usize; N]) -> [Rc<View>; N] {
        let (mut masters, mut map, mut now_us) = (Masters::new(id(1)), map_with(2), 0);
        map.name = "mymaster".to_owned();
        leaders.map(|n| {
            let leader = Some(id(n)).filter(|_| n != 0);
            masters.update(&map, |_| leader.as_ref(), now_us);
            now_us += 1_000_000;
            Rc::new(masters.update(&map, |_| leader.as_ref(), now_us).clone())
        })
    }

    /// Returns the lines of the output without the lengths of its strings.
    fn words(out: &[u8]) -> String {
        let lines = std::str::from_utf8(out).unwrap().lines();
        lines.filter(|line| !line.starts_with('$')).collect::<Vec<_>>().join(" ")
    }

    fn call(connection: &mut Connection, line: &str) -> String {
        let mut out = Vec::new();
        connection.push_input(format!("{line}\r\n").as_bytes());
        while connection.next(&mut out) == Step::Answered {}
        words(&out)
    }

    fn follow(connection: &mut Connection, view: Rc<View>) -> String {
        let mut out = Vec::new();
        connection.follow(view, &mut out);
        words(&out)
    }

    #[test]
    fn commands_are_answered_as_by_sentinel() {
        let [view] = views([2]);
        let mut connection = Connection::new(Rc::clone(&view), false);
        for (line, expected) in [
            ("SENTINEL get-master-addr-by-name mymaster", "*2 h2 3"),
            ("SENTINEL get-master-addr-by-name other", "*-1"),
            ("SENTINEL MASTER other", "-ERR No such master"),
            ("SENTINEL MASTER mymaster", "*20 name mymaster ip h2 port 3 runid  flags master"),
            ("SENTINEL SENTINELS mymaster", "*1 *10 name n2 ip h2 port 4"),
            ("SENTINEL REPLICAS mymaster", "*0"),
            ("SENTINEL FAILOVER mymaster", "-ERR unknown subcommand"),
            ("GET key", "-ERR unknown command"),
            ("\r\nROLE", "*2 sentinel *1 mymaster"),
            ("AUTH anything", "+OK"),
            ("HELLO 4", "-NOPROTO"),
            ("HELLO 3 AUTH default anything", "%6 server redis"),
            ("SENTINEL MASTERS", "*1 %10 name mymaster ip h2"),
        ] {
            let reply = call(&mut connection, line);
            assert!(reply.starts_with(expected), "{line}: {reply}");
        }
        assert_eq!(
            call(&mut Connection::new(view, true), "SENTINEL MASTERS"),
            "*0",
            "no plain address for TLS"
        );
    }

    #[test]
    fn subscribers_learn_of_a_switch_even_if_they_come_just_after_it() {
        let [first, switched, down, up] = views([1, 2, 0, 2]);
        let mut connection = Connection::new(first, false);
        assert_eq!(call(&mut connection, "SUBSCRIBE +switch-master"), "*3 subscribe +switch-master :1");
        assert_eq!(call(&mut connection, "PING"), "*2 pong ");
        assert_eq!(follow(&mut connection, switched), "*3 message +switch-master mymaster h1 3 h2 3");
        assert_eq!(
            call(&mut connection, "PSUBSCRIBE ?sdown"),
            "*3 psubscribe ?sdown :2 *4 pmessage ?sdown +sdown master mymaster h1 3"
        );
        assert_eq!(follow(&mut connection, down), "*4 pmessage ?sdown +sdown master mymaster h2 3");
        assert_eq!(call(&mut connection, "UNSUBSCRIBE"), "*3 unsubscribe +switch-master :1");
        assert_eq!(call(&mut connection, "SENTINEL MASTERS"), "*0");
        assert_eq!(follow(&mut connection, up), "*4 pmessage ?sdown -sdown master mymaster h2 3");
    }

    #[test]
    fn input_and_subscriptions_are_bounded() {
        let mut connection = Connection::new(Rc::default(), false);
        let names: Vec<String> = (0..SENTINEL_SUBSCRIPTIONS_MAX).map(|n| n.to_string()).collect();
        assert!(call(&mut connection, &format!("SUBSCRIBE {}", "x".repeat(65))).starts_with("-ERR"));
        assert!(call(&mut connection, &format!("SUBSCRIBE {}", names.join(" "))).ends_with(":32"));
        assert!(call(&mut connection, "PSUBSCRIBE *").starts_with("-ERR"));
        connection.push_input(b"*1\r\n$5000\r\n");
        assert_eq!(connection.next(&mut Vec::new()), Step::Close);
    }
}
