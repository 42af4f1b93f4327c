//! One client of the Sentinel port: its commands, and the events that it has subscribed to. Does no I/O.
//!
//! No command changes or shows anything but names and addresses, so the port asks for no password.

use super::addresses::HostPort;
use super::masters::View;
use super::replies::{Instance, Replies, VERSION};
use bytes::{Buf as _, BytesMut};
use ringfort_ordered::OrderedSet;
use ringfort_resp::{CommandDecoder, Glob, Limits, Protocol, ReplyWriter, Status};
use std::rc::Rc;

/// Maximum length of a command. The longest that clients send is HELLO with a password.
const SENTINEL_COMMAND_BYTES_MAX: usize = 4 << 10;
/// Maximum number of channels and patterns of one client.
const SENTINEL_SUBSCRIPTIONS_MAX: usize = 32;
/// Maximum length of a channel or pattern. No event has a longer name.
const CHANNEL_BYTES_MAX: usize = 64;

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
    subscriptions: OrderedSet<(Kind, Vec<u8>)>,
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
            subscriptions: OrderedSet::new(),
        }
    }

    pub(super) fn push_input(&mut self, bytes: &[u8]) {
        self.input.extend_from_slice(bytes);
    }

    /// Moves on to a newer view, and writes the events that lead there.
    pub(super) fn follow(&mut self, view: Rc<View>, out: &mut Vec<u8>) {
        let old = std::mem::replace(&mut self.view, view);
        if Rc::ptr_eq(&old, &self.view) || !self.view.has_masters() {
            return;
        }
        for (name, new) in &self.view.masters {
            let Some(old) = old.masters.get(name) else { continue };
            let (from, to) = (old.addresses.proxy(self.is_tls), new.addresses.proxy(self.is_tls));
            let Some((from, to)) = from.zip(to) else { continue };
            if from != to {
                // Even a planned switch is announced as `+sdown` too, since node-redis does not listen to `+switch-master`.
                self.publish("+sdown", &instance(name, from), out);
                self.publish(
                    "+switch-master",
                    &format!("{name} {} {} {} {}", from.0, from.1, to.0, to.1),
                    out,
                );
            }
        }
        let (old, new) = (Replies { view: &old, is_tls: self.is_tls }, self.replies());
        for replica in new.replicas() {
            let (host, port) = replica.address;
            self.publish_change("slave", &format!("{host}:{port}"), &replica, old.replicas(), out);
        }
        // Lettuce waits for these events to subscribe at a Sentinel that was down at its start.
        for other in new.others() {
            self.publish_change("sentinel", other.id, &other, old.others(), out);
        }
    }

    /// Writes an event if a replica or Sentinel is not among the `old` ones, has failed or is back.
    fn publish_change<'a>(
        &self,
        role: &str,
        name: &str,
        new: &Instance<'_>,
        mut old: impl Iterator<Item = Instance<'a>>,
        out: &mut Vec<u8>,
    ) {
        let channel = match (old.find(|it| it.address == new.address).map(|it| it.is_down), new.is_down) {
            (None, false) => &format!("+{role}"),
            (Some(false), true) => "+sdown",
            (Some(true), false) => "-sdown",
            _ => return,
        };
        let (host, port) = new.address;
        for (master, at) in self.replies().masters() {
            self.publish(channel, &format!("{role} {name} {host} {port} @ {master} {} {}", at.0, at.1), out);
        }
    }

    /// Answers the next command, if the input holds one.
    pub(super) fn next(&mut self, out: &mut Vec<u8>) -> Step {
        // The port is about to close, and must not name an outdated master meanwhile.
        if !self.view.has_masters() {
            return Step::Close;
        }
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
            (b"sentinel", [what, args @ ..]) => {
                self.replies().sentinel(&what.to_ascii_lowercase(), args, &mut reply)
            }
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
            (b"role", []) => self.replies().role(&mut reply),
            (b"info", _) => reply.verbatim(b"txt", self.replies().info().as_bytes()),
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

    fn replies(&self) -> Replies<'_> {
        Replies { view: &self.view, is_tls: self.is_tls }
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

#[cfg(test)]
mod tests {
    use super::super::addresses::tests::{id, map_with};
    use super::super::masters::{Masters, Readiness};
    use super::*;

    /// Returns n1's views while the given nodes lead everything, one after the other. Node 0 stands for no leader.
    fn views<const N: usize>(leaders: [usize; N]) -> [Rc<View>; N] {
        let (mut masters, mut map, mut now_us) = (Masters::new(id(1)), map_with(2), 0);
        map.name = "mymaster".to_owned();
        leaders.map(|n| {
            let leader = Some(id(n)).filter(|_| n != 0);
            masters.update(&map, |_| leader.as_ref(), |_| Readiness::Fit, now_us);
            now_us += 1_000_000;
            Rc::new(masters.update(&map, |_| leader.as_ref(), |_| Readiness::Fit, now_us).clone())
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
            ("SENTINEL MASTER mymaster", "*22 name mymaster ip h2 port 3 runid  flags master"),
            ("SENTINEL SENTINELS mymaster", "*1 *10 name n2 ip h2 port 4"),
            ("SENTINEL REPLICAS mymaster", "*1 *24 name h1:3 ip h1 port 3 runid n1 flags slave "),
            ("SENTINEL get-primary-addr-by-name mymaster", "*2 h2 3"),
            ("SENTINEL CKQUORUM mymaster", "+OK 2 usable Sentinels."),
            ("SENTINEL CKQUORUM other", "-ERR No such master"),
            ("SENTINEL MYID", "n1"),
            ("SENTINEL CONFIG GET *", "*0"),
            ("SENTINEL CONFIG SET a b", "-ERR a Sentinel port of Ringfort changes nothing"),
            ("SENTINEL FAILOVER mymaster", "-ERR a Sentinel port of Ringfort changes nothing"),
            ("SENTINEL MASTER", "-ERR unknown subcommand"),
            ("GET key", "-ERR unknown command"),
            ("\r\nROLE", "*2 sentinel *1 mymaster"),
            ("AUTH anything", "+OK"),
            ("HELLO 4", "-NOPROTO"),
            ("HELLO 3 AUTH default anything", "%6 server redis"),
            ("SENTINEL MASTERS", "*1 %11 name mymaster ip h2"),
        ] {
            let reply = call(&mut connection, line);
            assert!(reply.starts_with(expected), "{line}: {reply}");
        }
        let mut encrypted = Connection::new(view, true);
        assert_eq!(call(&mut encrypted, "SENTINEL MASTERS"), "*0", "no plain address for TLS");
        assert!(call(&mut encrypted, "SENTINEL get-master-addr-by-name mymaster").contains("tls_proxy"));
    }

    #[test]
    fn subscribers_learn_of_a_switch_even_if_they_come_just_after_it() {
        let [first, switched] = views([1, 2]);
        let mut connection = Connection::new(first, false);
        assert_eq!(call(&mut connection, "SUBSCRIBE +switch-master"), "*3 subscribe +switch-master :1");
        assert_eq!(call(&mut connection, "PING"), "*2 pong ");
        assert_eq!(follow(&mut connection, switched), "*3 message +switch-master mymaster h1 3 h2 3");
        assert_eq!(
            call(&mut connection, "PSUBSCRIBE ?sdown"),
            "*3 psubscribe ?sdown :2 *4 pmessage ?sdown +sdown master mymaster h1 3"
        );
        assert_eq!(call(&mut connection, "UNSUBSCRIBE"), "*3 unsubscribe +switch-master :1");
    }

    #[test]
    fn a_replica_that_fails_is_flagged_and_announced() {
        let [up] = views([1]);
        let down = Rc::new(View { down: [id(2)].into(), ..View::clone(&up) });
        let mut connection = Connection::new(Rc::clone(&up), false);
        call(&mut connection, "SUBSCRIBE +sdown -sdown");
        assert_eq!(
            follow(&mut connection, down),
            "*3 message +sdown slave h2:3 h2 3 @ mymaster h1 3 *3 message +sdown sentinel n2 h2 4 @ mymaster h1 3"
        );
        assert!(call(&mut connection, "SENTINEL SLAVES mymaster").contains("flags s_down,slave,"));
        assert!(call(&mut connection, "SENTINEL CKQUORUM mymaster").starts_with("+OK 1 usable"));
        assert_eq!(
            follow(&mut connection, up),
            "*3 message -sdown slave h2:3 h2 3 @ mymaster h1 3 *3 message -sdown sentinel n2 h2 4 @ mymaster h1 3"
        );
    }

    #[test]
    fn a_node_without_leaders_closes_instead_of_denying_the_name() {
        let [starting, _, cut_off] = views([0, 1, 0]);
        for view in [starting, cut_off] {
            let mut connection = Connection::new(view, false);
            assert_eq!(call(&mut connection, "SENTINEL get-master-addr-by-name mymaster"), "");
            assert_eq!(connection.next(&mut Vec::new()), Step::Close);
        }
    }

    #[test]
    fn input_and_subscriptions_are_bounded() {
        let [view] = views([1]);
        let mut connection = Connection::new(view, false);
        let names: Vec<String> = (0..SENTINEL_SUBSCRIPTIONS_MAX).map(|n| n.to_string()).collect();
        assert!(call(&mut connection, &format!("SUBSCRIBE {}", "x".repeat(65))).starts_with("-ERR"));
        assert!(call(&mut connection, &format!("SUBSCRIBE {}", names.join(" "))).ends_with(":32"));
        assert!(call(&mut connection, "PSUBSCRIBE *").starts_with("-ERR"));
        connection.push_input(b"*1\r\n$5000\r\n");
        assert_eq!(connection.next(&mut Vec::new()), Step::Close);
    }

    #[test]
    fn a_new_sentinel_is_announced() {
        let [both] = views([1]);
        let mut connection =
            Connection::new(Rc::new(View { others: [].into(), ..View::clone(&both) }), false);
        call(&mut connection, "SUBSCRIBE +sentinel");
        assert_eq!(follow(&mut connection, both), "*3 message +sentinel sentinel n2 h2 4 @ mymaster h1 3");
    }
}
