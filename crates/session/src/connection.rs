//! A connection's settings, and the commands that it answers without a partition.

pub(crate) mod cache;
pub(crate) mod order;
mod redirection;
pub(crate) mod rights;
pub(crate) mod unauthenticated;

use crate::acknowledge::Acknowledgement;
use crate::clients::{Address, ConnectionPermit, Held, Record, SlowEntry, WorkerClients};
use crate::commands::{
    acl, auth, cluster, command, config, events, hot_keys, info, latency, memory, modules, monitor,
    partition, server, slow_log,
};
use crate::events::{Episode, journal};
use crate::replies::CommandInfo;
use crate::replies::recent_args::{self, RecentArgs};
use crate::stats::Times;
use crate::{Args, Host, Mode, RingfortQuery};
use core::sync::atomic::Ordering::Relaxed;
use order::Order;
use ringfort_resp::commands::{self, write_help, wrong_arity_error};
use ringfort_resp::{Command, CommandSpec, ErrorClass, Protocol, ReplyWriter, Scope};
use ringfort_ring::{ImpliedTags, UNSHARDED_DATABASES};
use ringfort_wire::acl::Rights;
use ringfort_wire::request::DATABASES;
use std::sync::Arc;

const HELLO_BEFORE_AUTH: &str = "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO \
                                 <proto> AUTH <user> <pass> option can be used to authenticate the client and select \
                                 the RESP protocol version at the same time";

pub(crate) const SYNTAX: &str = "ERR syntax error";
pub(crate) const NOT_INTEGER: &str = "ERR value is not an integer or out of range";

/// Which replies CLIENT REPLY drops.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Silence {
    No,
    /// Only the next command's reply (SKIP).
    Next,
    All,
}

/// The state that connection commands change.
#[derive(Debug)]
pub(crate) struct Connection {
    /// State shared with the other connections of the process.
    pub(crate) clients: WorkerClients,
    permit: ConnectionPermit,
    /// The part of the state that other connections can see, as in CLIENT LIST.
    pub(crate) record: Arc<Record>,
    protocol: Protocol,
    pub(crate) database: u8,
    /// Whether `database` was selected before the connection had a user, and no user's rights have allowed it yet.
    /// That keeps the connection off the fast path.
    pub(crate) is_database_unjudged: bool,
    /// The partition that [RINGFORT SELECT](partition) has chosen.
    pub(crate) partition: Option<partition::Selection>,
    pub(crate) order: Order,
    pub(crate) acknowledgement: Acknowledgement,
    /// The mark of the import that the client has named in [RINGFORT IMPORT WRITES](crate::commands::import); 0 if none.
    pub(crate) import_mark: u8,
    is_readonly: bool,
    /// Whether the client has asked for the slots, and the host has yet to take note.
    pub(crate) has_shown_slots: bool,
    /// Whether the client connected over TLS, so that it is redirected to TLS addresses.
    pub(crate) is_tls: bool,
    /// Whether the client has sent MONITOR.
    pub(crate) is_monitor: bool,
    /// Whether it has any subscription.
    pub(crate) is_subscriber: bool,
    pub(crate) cache: cache::Cache,
    /// The command that was looked up last: most are followed by another of the same name.
    last_command: Option<&'static CommandSpec>,
    /// Whether the connection has checked if a password is required. That is unknown until the first cluster map.
    pub(crate) knows_password: bool,
    /// The cluster's rule for the slots of keys, from the first command that finds a map. The fast path sees no map.
    pub(crate) tags: ImpliedTags,
    /// The [rights](crate::connection::rights) by which the last command was judged; `None` if its user may do everything.
    pub(crate) rights: Option<Arc<Rights>>,
    /// The comparisons that judging has taken since the session last yielded.
    pub(crate) judging_work: usize,
    pub(crate) silence: Silence,
    /// Whether the last command was CLIENT REPLY ON.
    pub(crate) is_reply_on: bool,
}

/// `Ok` if the reply has been written; otherwise the text of the error reply.
pub(crate) type Outcome = Result<(), String>;

impl Connection {
    pub(crate) fn new(
        mode: Mode,
        permit: ConnectionPermit,
        address: &Address,
        clients: WorkerClients,
    ) -> Self {
        Self {
            record: clients.register(&permit, address),
            clients,
            permit,
            protocol: Protocol::Resp2,
            database: 0,
            is_database_unjudged: false,
            partition: None,
            order: Order::new(mode),
            acknowledgement: Acknowledgement::default(),
            import_mark: 0,
            is_readonly: false,
            has_shown_slots: false,
            is_tls: false,
            is_monitor: false,
            is_subscriber: false,
            cache: Default::default(),
            last_command: None,
            knows_password: false,
            tags: ImpliedTags::default(),
            rights: None,
            judging_work: 0,
            silence: Silence::No,
            is_reply_on: false,
        }
    }

    /// Finds a command by its name.
    pub(crate) fn look_up(&mut self, name: &[u8]) -> Option<&'static CommandSpec> {
        let last = self.last_command.filter(|last| last.name.as_bytes().eq_ignore_ascii_case(name));
        let spec = last.or_else(|| commands::lookup(name));
        self.last_command = spec;
        spec
    }

    /// Logs a rate-limited warning that a client was disconnected for sending HTTP.
    pub(crate) fn warn_of_http(&self) {
        if self.clients.takes_http_warning() {
            tracing::warn!(
                client = %self.record.address.peer,
                "disconnected a client that sent an HTTP request to a Redis port: a web page may be trying to send \
                 commands through a browser"
            );
        }
    }

    pub(crate) fn id(&self) -> u64 {
        self.permit.id()
    }

    pub(crate) fn name(&self) -> String {
        self.record.names.lock().name.clone()
    }

    pub(crate) fn set_name(&self, name: String) {
        self.record.names.lock().name = name;
    }

    pub(crate) fn set_key(&self, key: u64) {
        self.record.set_key(key);
    }

    pub(crate) fn is_killed(&self) -> bool {
        self.record.is_killed.load(Relaxed)
    }

    pub(crate) fn take_lines(&self) -> Vec<u8> {
        if self.is_monitor { self.record.take_lines() } else { Vec::new() }
    }

    pub(crate) fn hold(&self, held: Held) {
        self.record.hold(held, self.clients.now_us());
    }

    /// Whether the client has been idle for longer than the `timeout` setting. Monitors and subscribers are exempt.
    pub(crate) fn is_idle(&self) -> bool {
        let idle_s = self.record.idle_s(self.clients.now_us());
        !self.is_monitor
            && !self.is_subscriber
            && self.clients.idle_max_s().is_some_and(|max_s| idle_s > max_s)
    }

    pub(crate) fn set_paused(&self, is_paused: bool) {
        self.record.is_paused.store(is_paused, Relaxed);
    }

    /// Records the client's latest command and its time, for CLIENT LIST and the idle timeout.
    #[inline]
    pub(crate) fn asked(&self, spec: &CommandSpec) {
        self.record.asked(spec, self.clients.now_us());
    }

    /// Builds the record that is kept until a command is answered. Its arguments go into `kept` for the slow log;
    /// `whole` is the command as received.
    #[inline]
    pub(crate) fn record_command(
        &self,
        spec: &'static CommandSpec,
        whole: &[u8],
        args: Args<'_>,
        kept: &mut RecentArgs,
    ) -> CommandInfo {
        let args = match spec.scope {
            _ if !self.clients.keeps_args() => recent_args::ArgsRange::default(),
            // Connection commands may hold passwords, which must not reach the slow log.
            Scope::Connection => kept.push(monitor::redacted(spec, args).into_iter()),
            _ if whole.len() <= recent_args::WHOLE_BYTES_MAX => kept.push_whole(whole),
            _ => kept.push(args.iter()),
        };
        CommandInfo {
            spec,
            at_us: self.clients.now_us(),
            args,
            is_silent: false,
            is_counted: false,
            ask_slot: None,
        }
    }

    /// Counts a command that was answered, perhaps with the text of an error.
    #[inline(always)]
    pub(crate) fn count(&self, spec: &CommandSpec, times: Times, error: Option<&[u8]>) {
        self.clients.stats().answered(spec, times, error.is_some());
        if let Some(error) = error {
            self.count_error(Some(spec), error);
        }
    }

    /// Counts an error reply by its kind. `spec` is `None` for an unknown command.
    #[cold]
    pub(crate) fn count_error(&self, spec: Option<&CommandSpec>, error: &[u8]) {
        // To a tool that polls, a refusal is an answer: the process is starting, is a proxy, or has a password.
        if spec.is_some_and(auth::is_tool_poll) {
            return;
        }
        self.clients.stats().failed_with(error);
        if error.starts_with(b"OOM ") {
            journal().continue_episode(Episode::OutOfMemory, self.clients.wall_us() / 1000);
        }
    }

    /// Returns whether the current command's reply is dropped, and uses up a CLIENT REPLY SKIP.
    pub(crate) fn take_silence(&mut self) -> bool {
        let silence = self.silence;
        if silence == Silence::Next {
            self.silence = Silence::No;
        }
        silence != Silence::No
    }

    /// Whether the last command was CLIENT REPLY ON, whose own reply is always seen.
    pub(crate) fn take_reply_on(&mut self) -> bool {
        core::mem::take(&mut self.is_reply_on)
    }

    pub(crate) fn log_slow(&self, us: u64, args: impl FnOnce() -> Vec<Vec<u8>>) {
        self.clients.log_slow(|| SlowEntry {
            id: 0,
            unix_s: self.clients.wall_us() / 1_000_000,
            us,
            args: args(),
            addr: self.record.address.peer.clone(),
            name: self.name(),
            worker: self.clients.number(),
            answered_us: self.clients.now_us(),
            trace: None,
        });
    }

    pub(crate) fn protocol(&self) -> Protocol {
        self.protocol
    }

    pub(crate) fn is_readonly(&self) -> bool {
        self.is_readonly
    }

    /// Executes a command of [`ringfort_resp::Scope::Connection`] whose arity is right, counts it and appends its reply.
    pub(crate) fn execute(
        &mut self,
        spec: &'static CommandSpec,
        args: Args<'_>,
        host: &dyn Host,
        out: &mut Vec<u8>,
    ) {
        let error = self.try_execute(spec, args, host, out).err();
        if let Some(error) = &error {
            ReplyWriter::new(out, self.protocol).error(error);
        }
        let is_early_poll = |error: &String| {
            auth::has_form_of_tool_login(args) && ErrorClass::of_text(error) == ErrorClass::Loading
        };
        self.count(
            spec,
            Times::NONE,
            error.as_ref().filter(|error| !is_early_poll(error)).map(String::as_bytes),
        );
    }

    /// Appends the reply, or appends nothing and returns the text of the error reply.
    fn try_execute(
        &mut self,
        spec: &'static CommandSpec,
        args: Args<'_>,
        host: &dyn Host,
        out: &mut Vec<u8>,
    ) -> Outcome {
        // HELLO and RESET change the protocol, and their own replies are in the new one.
        match spec.command {
            Command::Hello => return self.hello(args, host, out),
            Command::Reset => {
                self.reset();
                ReplyWriter::new(out, self.protocol).simple("RESET");
                return Ok(());
            }
            _ => {}
        }
        let out = &mut ReplyWriter::new(out, self.protocol);
        match spec.command {
            Command::Ping => match args.len() {
                1 | 2 if self.is_in_subscriber_mode() => {
                    out.array(2);
                    out.bulk(b"pong");
                    out.bulk(args.rest().next().unwrap_or_default());
                }
                1 => out.simple("PONG"),
                2 => out.bulk(args.get(1)),
                _ => return Err(wrong_arity_error(spec.name)),
            },
            Command::Echo => out.bulk(args.get(1)),
            // ASKING does nothing: slots do not migrate one by one, so no client gets an ASK redirection.
            Command::Quit | Command::Asking => out.ok(),
            Command::ReadOnly | Command::ReadWrite => {
                self.set_readonly(spec.command == Command::ReadOnly);
                out.ok();
            }
            Command::Auth => {
                self.auth(args, host)?;
                out.ok();
            }
            Command::Monitor => {
                self.is_monitor = true;
                self.clients.all().add_monitor(&self.record);
                out.ok();
            }
            Command::SlowLog => return slow_log::execute(spec, args, self.clients.all(), out),
            Command::Latency => return latency::execute(spec, args, self.clients.all(), out),
            Command::Acl => return acl::execute(spec, args, host, self, out),
            Command::Select => {
                self.select(database_of(args.get(1), host)?);
                self.is_database_unjudged =
                    self.database != 0 && (host.map().is_none() || !self.is_authenticated());
                out.ok();
            }
            // Reached only inside a transaction, whose EXEC has already cleared the watched keys.
            Command::Unwatch => out.ok(),
            Command::Info => {
                let info = info::PendingInfo::new(args.rest(), out.protocol(), host, &self.clients);
                out.raw(&info.complete_from_last_counts());
            }
            container if spec.name.ends_with("|help") => write_help(container.spec(), out),
            _ if spec.name == "module|list" => modules::write_list(out),
            Command::HotKeys => return hot_keys::execute(spec, args, host, &self.clients, out),
            Command::Memory => memory::execute(spec, host, self.clients.all(), out),
            Command::Time
            | Command::LastSave
            | Command::Lolwut
            | Command::Role
            | Command::Wait
            | Command::WaitAof => {
                return server::execute(spec, args, host, self, out);
            }
            Command::Client => return self.client(spec, args, host, out),
            Command::Command => return command::execute(spec, args, out),
            Command::Function => return crate::commands::function::execute(spec, args, host, out),
            Command::Config => return config::execute(spec, args, host, self.clients.all(), out),
            Command::Cluster => {
                self.has_shown_slots |= matches!(spec.short_name(), "slots" | "shards" | "nodes");
                let proxy = self.clients.all().advertised().address(&self.record.address.local, self.is_tls);
                return cluster::execute(spec, args, host, proxy, self.is_tls, self.is_readonly, out);
            }
            Command::Ringfort if spec.name == "ringfort|select" => {
                let (database, partition) = partition::parse(args, host)?;
                self.select(database);
                self.partition = Some(partition);
                out.ok();
            }
            Command::Ringfort if spec.name == "ringfort|events" => return events::list(args, self, out),
            Command::Ringfort if spec.name == "ringfort|backup" => {
                return events::record_report(args, self, out);
            }
            // Only the action WRITES is a command of the connection.
            Command::Ringfort if spec.name == "ringfort|import" => {
                let id = integer(args.get(3)).and_then(|id| u32::try_from(id).ok());
                self.import_mark = id.map_or(0, ringfort_wire::following::mark_of);
                out.ok();
            }
            Command::Ringfort if spec.name == "ringfort|slowlog" => {
                return slow_log::execute_with_waits(spec, args, self.clients.all(), out);
            }
            Command::Ringfort => return ringfort(spec, args, host, out),
            _ => return Err(format!("ERR '{}' is not a command of a connection", spec.name)),
        }
        Ok(())
    }

    /// Executes RESET: restores the state of a new connection, but keeps the id.
    fn reset(&mut self) {
        self.set_protocol(Protocol::Resp2);
        self.set_name(String::new());
        self.select(0);
        self.order.reset();
        self.import_mark = 0;
        self.acknowledgement.reset();
        self.set_readonly(false);
        self.stop_tracking();
        self.record.admission.clear();
        (self.knows_password, self.rights) = (false, None);
        self.is_reply_on = self.silence == Silence::All;
        self.silence = Silence::No;
        if core::mem::take(&mut self.is_monitor) {
            self.clients.all().remove_monitor(self.id());
            self.record.take_lines();
        }
        self.record.is_no_evict.store(false, Relaxed);
        self.record.is_no_touch.store(false, Relaxed);
    }

    fn select(&mut self, database: u8) {
        (self.database, self.partition) = (database, None);
        self.is_database_unjudged = false;
        self.record.database.store(database, Relaxed);
    }

    fn set_protocol(&mut self, protocol: Protocol) {
        self.protocol = protocol;
        self.record.is_resp3.store(protocol == Protocol::Resp3, Relaxed);
    }

    #[inline]
    pub(crate) fn is_no_touch(&self) -> bool {
        self.record.is_no_touch.load(Relaxed)
    }

    fn set_readonly(&mut self, is_readonly: bool) {
        self.is_readonly = is_readonly;
        self.record.is_readonly.store(is_readonly, Relaxed);
    }

    fn hello(&mut self, args: Args<'_>, host: &dyn Host, out: &mut Vec<u8>) -> Outcome {
        let mut protocol = self.protocol;
        let (mut user, mut name) = (None, None);
        if args.len() > 1 {
            protocol = match integer(args.get(1)) {
                None => return Err("ERR Protocol version is not an integer or out of range".to_owned()),
                Some(2) => Protocol::Resp2,
                Some(3) => Protocol::Resp3,
                Some(_) => return Err("NOPROTO unsupported protocol version".to_owned()),
            };
        }
        let mut i = 2;
        while i < args.len() {
            let (option, left) = (args.get(i), args.len() - i - 1);
            if option.eq_ignore_ascii_case(b"auth") && left >= 2 {
                user = Some((args.get(i + 1), args.get(i + 2)));
                i += 3;
            } else if option.eq_ignore_ascii_case(b"setname") && left >= 1 {
                name = Some(plain_text(args.get(i + 1), "Client names")?);
                i += 2;
            } else {
                return Err(format!(
                    "ERR Syntax error in HELLO option '{}'",
                    String::from_utf8_lossy(option)
                ));
            }
        }
        // Change the protocol and name only after authentication, so that a failed HELLO leaves them alone.
        match user {
            Some((user, password)) => self.authenticate(Command::Hello, user, password, host)?,
            None if self.needs_password(host) => return Err(HELLO_BEFORE_AUTH.to_owned()),
            None => {}
        }
        self.set_protocol(protocol);
        if let Some(name) = name {
            self.set_name(name);
        }
        let out = &mut ReplyWriter::new(out, protocol);
        let mode: &[u8] = if host.my_node().is_some() { b"cluster" } else { b"standalone" };
        out.map(7);
        out.bulk(b"server");
        out.bulk(b"redis");
        out.bulk(b"version");
        out.bulk(info::REDIS_VERSION.as_bytes());
        out.bulk(b"proto");
        out.integer(if protocol == Protocol::Resp3 { 3 } else { 2 });
        out.bulk(b"id");
        out.integer(self.id().cast_signed());
        out.bulk(b"mode");
        out.bulk(mode);
        out.bulk(b"role");
        out.bulk(b"master");
        out.bulk(b"modules");
        modules::write_list(out);
        Ok(())
    }
}

/// Parses and checks the argument of SELECT.
pub(crate) fn database_of(arg: &[u8], host: &dyn Host) -> Result<u8, &'static str> {
    let number = integer(arg).ok_or(NOT_INTEGER)?;
    i32::try_from(number)
        .map_err(|_| "ERR value is out of range, value must between -2147483648 and 2147483647")?;
    let is_node = host.my_node().is_some();
    match u8::try_from(number) {
        Ok(0) => Ok(0),
        Ok(database) if is_node && UNSHARDED_DATABASES.contains(&database) => Err(
            "ERR SELECT is not allowed in cluster mode: databases 16 to 31 ignore the slots of their keys, so only a \
             proxy has them",
        ),
        _ if is_node => Err("ERR SELECT is not allowed in cluster mode"),
        Ok(DATABASES..) | Err(_) => Err("ERR DB index is out of range"),
        // Accept even while there is no map: after a refusal, ioredis would continue in database 0.
        Ok(database) => Ok(database),
    }
}

/// The error for a subcommand of `container` that has too many arguments, though its arity allows any number.
pub(crate) fn subcommand_error(container: &str, subcommand: &[u8]) -> String {
    let subcommand = String::from_utf8_lossy(subcommand);
    format!("ERR unknown subcommand or wrong number of arguments for '{subcommand}'. Try {container} HELP.")
}

/// Writes human-readable text, as a verbatim string in RESP3.
pub(crate) fn text(out: &mut ReplyWriter<'_>, text: &str) {
    out.verbatim(b"txt", text.as_bytes());
}

/// Checks a name as Redis does: only printable ASCII without spaces, so that it fits a line of CLIENT LIST.
pub(crate) fn plain_text(bytes: &[u8], what: &str) -> Result<String, String> {
    match core::str::from_utf8(bytes) {
        Ok(text) if bytes.iter().all(|b| (b'!'..=b'~').contains(b)) => Ok(text.to_owned()),
        _ => Err(format!("ERR {what} cannot contain spaces, newlines or special characters.")),
    }
}

/// A decimal integer as Redis reads it: no plus sign, no blanks.
pub(crate) fn integer(bytes: &[u8]) -> Option<i64> {
    if bytes.starts_with(b"+") {
        return None;
    }
    core::str::from_utf8(bytes).ok()?.parse().ok()
}

fn ringfort(spec: &CommandSpec, args: Args<'_>, host: &dyn Host, out: &mut ReplyWriter<'_>) -> Outcome {
    let query = match spec.short_name() {
        "log" => return log(spec, args, host, out),
        "fault" => {
            let args: Vec<&[u8]> = (2..args.len()).map(|n| args.get(n)).collect();
            out.bulk(host.fault(&args)?.as_bytes());
            return Ok(());
        }
        "bigkeys" => {
            out.bulk(host.largest_keys().ok_or("ERR this is a proxy; ask a node")?.as_bytes());
            return Ok(());
        }
        "top" | "disconnect" => return Err(crate::commands::cluster_wide::refusal(args, host)),
        "map" => RingfortQuery::Map,
        "digest" => RingfortQuery::Digest,
        _ => RingfortQuery::Node,
    };
    let json = host.ringfort(query).map_err(|error| format!("ERR {error}"))?;
    out.bulk(json.as_bytes());
    Ok(())
}

/// Executes `RINGFORT LOG [levels]`, which returns or sets the log levels of this process.
fn log(spec: &CommandSpec, args: Args<'_>, host: &dyn Host, out: &mut ReplyWriter<'_>) -> Outcome {
    match args.len() {
        2 => out.bulk(host.log_levels().unwrap_or_default().as_bytes()),
        3 => {
            host.set_log_levels(&String::from_utf8_lossy(args.get(2)))
                .map_err(|error| format!("ERR {error}"))?;
            out.ok();
        }
        _ => return Err(wrong_arity_error(spec.name)),
    }
    Ok(())
}
