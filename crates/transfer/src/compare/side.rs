//! One side of a comparison: sends each read to the server that has its key, and repeats it after a passing failure.
//!
//! A cursor of Ringfort is valid on every node, so its failovers, moves and splits are followed. A cursor of Redis is valid
//! only in the process that made it, so a restart or a moved slot is an error: the scan could miss keys.

use std::time::Duration;

use anyhow::Context as _;
use ringfort_client::routes::{Pool, RouteTable, redirection};
use ringfort_client::terminal::escape;
use ringfort_client::tls;
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_resp::reply::Value;
use ringfort_resp::{ErrorClass, Rejection, write_command};
use ringfort_ring::{ImpliedTags, SLOTS, Slot, unsharded_slot};
use ringfort_store::DATABASES;
use ringfort_toolkit::access::client::{AccessDenied, Client, Limits, error_reply};
use ringfort_toolkit::access::cluster::{Retry, is_retryable};
use ringfort_toolkit::access::find::{self, Target};
use ringfort_wire::ClusterMap;

use crate::import::core::Info;
use crate::import::{Access, Primary, Routing, Unavailable, databases, refusal, text_of, try_info, uptime};
use crate::load::Slots;

/// A node that is silent for this long has lost its partitions to others.
const LIMITS: Limits = Limits::for_data(Duration::from_secs(10));
/// How long a read may keep failing. That outlasts an election, and the restart of a node.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);
/// Bytes of requests that are sent before their replies are read. They fit into a socket's buffers.
const REQUEST_BYTES: usize = 32 << 10;
/// Bytes of replies that a server should have to buffer at once.
const REPLY_BYTES: usize = 4 << 20;
/// Requests that are sent at once while the size of their replies is unknown.
const FIRST_WINDOW: usize = 16;

/// Opens a connection to `HOST:PORT`, and logs in.
pub(crate) type Connect<'a> = Box<dyn Fn(&str) -> anyhow::Result<Client> + Send + 'a>;

/// A server, the primaries of a Redis Cluster or of a pool, or the nodes of a Ringfort.
pub(crate) struct Side<'a> {
    /// How messages name this side.
    pub(crate) name: String,
    /// The uptime after which every read fails.
    pub(crate) deadline: Option<Duration>,
    connect: Connect<'a>,
    /// For each slot, the server to ask.
    routes: RouteTable,
    pool: Pool<Connection>,
    /// Unless these are nodes, each server's `INFO server` at the first connection. It is empty if the user may not read it.
    infos: OrderedMap<usize, Info>,
    /// The map, if the servers are cluster ports of Ringfort.
    map: Option<ClusterMap>,
    /// Whether any server may have any key. The slot of a request is then the index of its server.
    pub(super) is_pool: bool,
    /// For a pool behind twemproxy, the only server on which each key counts.
    pub(super) routing: Option<&'a Routing>,
}

struct Connection {
    client: Client,
    selected: Option<u64>,
}

/// Commands for the server of one slot. Only the reply to the last one counts.
pub(super) struct Request {
    slot: Slot,
    bytes: Vec<u8>,
    commands: usize,
}

/// A failure that no repetition cures.
#[derive(Debug, thiserror::Error)]
enum Refused {
    #[error("it lacks the database")]
    NoDatabase,
    #[error("{0}")]
    Other(String),
}

impl Request {
    pub(super) fn new(slot: Slot, words: &[impl AsRef<[u8]>]) -> Self {
        Self { slot, bytes: Vec::new(), commands: 0 }.then(words)
    }

    fn then(mut self, words: &[impl AsRef<[u8]>]) -> Self {
        write_command(words, &mut self.bytes);
        self.commands += 1;
        self
    }
}

impl<'a> Side<'a> {
    /// The servers at these addresses, each with its slots. A proxy of Ringfort is one server with all slots.
    pub(crate) fn of_servers(name: &str, servers: Vec<(String, Slots)>, connect: Connect<'a>) -> Self {
        let owner = |slot| servers.iter().position(|(_, slots)| slots.contains(slot)).or(Some(0));
        let addresses = servers.iter().map(|(address, _)| address.clone()).collect();
        let routes = RouteTable::new(addresses, (0..SLOTS).map(owner));
        // No connection is closed early, because another one cannot always show that it reaches the same process.
        let pool = Pool::new(usize::MAX);
        Self {
            name: name.to_owned(),
            deadline: None,
            connect,
            routes,
            pool,
            infos: OrderedMap::new(),
            map: None,
            is_pool: false,
            routing: None,
        }
    }

    /// The primaries of a source, each of which `connect` opens with its own access.
    pub(crate) fn of_primaries(
        name: &str,
        primaries: Vec<Primary>,
        routing: Option<&'a Routing>,
        connect: fn(&Access, &str) -> anyhow::Result<Client>,
    ) -> Self {
        let is_pool = primaries.len() > 1 && primaries[0].slots.0.is_none();
        let server = |(index, primary): (u16, &Primary)| {
            let slots = if is_pool { Slots(Some(vec![index..=index])) } else { primary.slots.clone() };
            (primary.address.clone(), slots)
        };
        let servers = (0..).zip(&primaries).map(server).collect();
        let connect = move |address: &str| {
            let primary = primaries.iter().find(|primary| primary.address == address);
            connect(&primary.context("it is no server of the source")?.access, address)
        };
        Self { is_pool, routing, ..Self::of_servers(name, servers, Box::new(connect)) }
    }

    /// The cluster ports of the nodes in `map`.
    ///
    /// # Errors
    /// The map has no nodes.
    pub(crate) fn of_nodes(
        name: &str,
        map: ClusterMap,
        is_tls: bool,
        connect: Connect<'a>,
    ) -> anyhow::Result<Self> {
        anyhow::ensure!(!map.nodes.is_empty(), "the map of {name} has no nodes");
        let nodes = map.nodes.iter().map(|node| (node.address(is_tls).to_owned(), Slots(None))).collect();
        Ok(Self { map: Some(map), ..Self::of_servers(name, nodes, connect) })
    }

    /// The cluster of the command line: the proxy that `--at` names, or else the nodes.
    ///
    /// # Errors
    /// The cluster does not answer, or denies access.
    pub(crate) fn of_cluster(target: &Target) -> anyhow::Result<Self> {
        const NAME: &str = "the cluster";
        let open = |address: &str| Client::open(address, tls::installed(), LIMITS)?.log_in();
        if let Some(at) = target.address()? {
            // HELLO needs no right.
            let hello = open(&at).and_then(|mut client| client.call(&["HELLO", "2"]));
            if hello.is_ok_and(|hello| text_of(&hello, "mode") == Some(b"standalone")) {
                return Ok(Self::of_servers(NAME, vec![(at, Slots(None))], Box::new(open)));
            }
        }
        let connect = move |address: &str| {
            let mut client = open(address)?;
            find::check_map(&client.call(&["RINGFORT", "MAP"])?)?;
            Ok(client)
        };
        let map = target.map()?;
        Self::of_nodes(NAME, map, tls::installed().is_some(), Box::new(connect))
    }

    /// The databases that have keys.
    ///
    /// # Errors
    /// A server fails, or does not tell.
    pub(crate) fn databases(&mut self) -> anyhow::Result<OrderedSet<u64>> {
        let mut all = OrderedSet::new();
        if self.map.is_some() {
            for database in 0..DATABASES.into() {
                all.extend((self.count(database)? != 0).then_some(database));
            }
        } else {
            for address in self.routes.addresses() {
                let mut retry = Retry::new(RETRY_TIMEOUT).start();
                all.extend(loop {
                    match (self.connect)(address).and_then(databases).with_context(|| address.clone()) {
                        Err(error) if error.is::<Unavailable>() => retry.wait_after(error)?,
                        found => break found?,
                    }
                });
            }
        }
        Ok(all)
    }

    /// The number of keys in a database. That includes locks, and keys that are due but not deleted yet.
    ///
    /// # Errors
    /// A server fails, or refuses.
    pub(crate) fn count(&mut self, database: u64) -> anyhow::Result<u64> {
        let partitions = self.map.as_ref().map(|map| map.partitions).filter(|_| is_sharded(database));
        let requests: Vec<_> = match partitions {
            Some(count) => (count.iter())
                .map(|partition| {
                    let select = ["RINGFORT", "SELECT", &database.to_string(), &partition.0.to_string()];
                    Request::new(count.slots(partition).0, &select).then(&["DBSIZE"])
                })
                .collect(),
            None => {
                self.scan_starts(database).into_iter().map(|slot| Request::new(slot, &["DBSIZE"])).collect()
            }
        };
        let mut replies = Vec::new();
        let counted = self.read(database, &requests, &mut |_, reply| replies.push(reply));
        // After a split, the numbers of the partitions name only a part of the slots.
        if let Some(count) = partitions
            && let Some(map) = self.fetch_map()?.filter(|map| map.partitions.get() > count.get())
        {
            self.map = Some(map);
            return self.count(database);
        }
        counted?;
        replies.iter().try_fold(0_u64, |sum, reply| match reply {
            Value::Integer(keys) => Ok(sum.saturating_add(keys.unsigned_abs())),
            _ => Err(self.refusal("count the keys", "+dbsize", reply)),
        })
    }

    /// Asks for the cluster map. `None` if this is no Ringfort.
    pub(super) fn fetch_map(&mut self) -> anyhow::Result<Option<ClusterMap>> {
        let reply = self.call(0, Request::new(Slot(0), &["RINGFORT", "MAP"]))?;
        // Only a server that knows the command denies it.
        if reply.as_error().is_some_and(|error| ErrorClass::of_text(error) == ErrorClass::NoPerm) {
            return Err(self.refusal("notice a recovery that loses keys", "+ringfort|map", &reply));
        }
        Ok(reply.as_bytes().and_then(|json| ClusterMap::from_reply(json).ok()))
    }

    /// The address of the server that gets the requests for a slot.
    pub(super) fn address(&self, slot: Slot) -> &str {
        &self.routes.addresses()[self.routes.server(slot.0.into())]
    }

    /// The slot by which a key is routed, unless this is a pool without twemproxy.
    pub(super) fn slot_of(&self, database: u64, key: &[u8]) -> Slot {
        match (&self.map, self.routing) {
            (Some(map), _) => map.implied_tags().slot_in(u8::try_from(database).unwrap_or(0), key),
            (None, Some(routing)) => Slot(routing.server_of(key) as u16),
            (None, None) => ImpliedTags::NONE.slot_of(key),
        }
    }

    /// One slot of each server that needs a scan of its own. The nodes of Ringfort share one scan.
    pub(super) fn scan_starts(&self, database: u64) -> Vec<Slot> {
        if self.is_nodes() {
            return vec![u8::try_from(database).ok().and_then(unsharded_slot).unwrap_or(Slot(0))];
        }
        let first_slot = |server| self.routes.first_range_of(server);
        (0..self.routes.addresses().len()).filter_map(first_slot).map(|slot| Slot(slot as u16)).collect()
    }

    pub(super) fn is_nodes(&self) -> bool {
        self.map.is_some()
    }

    /// Whether this is known to be a Ringfort. A proxy shows that at its first read.
    pub(super) fn is_ringfort(&self) -> bool {
        self.is_nodes() || self.infos.get(&0).is_some_and(|info| info.get("ringfort_role").is_some())
    }

    /// Whether this may be a proxy of Ringfort. That of a cache answers plain reads with misses while a node is silent.
    pub(super) fn may_be_proxy(&self) -> bool {
        let is_unknown = self.infos.get(&0).is_none_or(|info| info.0.is_empty());
        !self.is_nodes() && (is_unknown || self.is_ringfort())
    }

    /// Whether this is known to be a Ringfort with `sharded = false`.
    pub(super) fn is_unsharded(&self) -> bool {
        match &self.map {
            Some(map) => !map.implied_tags().is_sharded(),
            None => self.infos.get(&0).is_some_and(|info| info.get("ringfort_sharded") == Some("0")),
        }
    }

    /// The error for a `task` that needs `rights`, and has got `reply`.
    pub(super) fn refusal(&self, task: &str, rights: &str, reply: &Value) -> anyhow::Error {
        refusal(task, rights, reply.as_error().unwrap_or("the reply is malformed")).context(self.name.clone())
    }

    /// Sends one request. The reply is null if the side lacks the database.
    pub(super) fn call(&mut self, database: u64, request: Request) -> anyhow::Result<Value> {
        let mut answer = Value::Null;
        self.read(database, &[request], &mut |_, reply| answer = reply)?;
        Ok(answer)
    }

    /// Passes each request's index and reply to `take` as it arrives, so that only one reply is in memory. A server that
    /// lacks the database gives no replies.
    ///
    /// # Errors
    /// A server keeps failing, refuses the login or the database, or the deadline has passed.
    pub(super) fn read(
        &mut self,
        database: u64,
        requests: &[Request],
        take: &mut dyn FnMut(usize, Value),
    ) -> anyhow::Result<()> {
        let mut is_answered = vec![false; requests.len()];
        let mut retry = Retry::new(RETRY_TIMEOUT).first_at_once();
        loop {
            let mut by_server = vec![Vec::new(); self.routes.addresses().len()];
            for (at, request) in requests.iter().enumerate().filter(|(at, _)| !is_answered[*at]) {
                by_server[self.routes.server(request.slot.0.into())].push(at);
            }
            let mut failure = None;
            for (server, indices) in
                by_server.into_iter().enumerate().filter(|(_, indices)| !indices.is_empty())
            {
                let mut retried = Vec::new();
                let sent =
                    self.exchange(server, database, requests, &indices, &mut |at, reply| match reply {
                        Value::Error(text) if is_retryable(&text) => retried.push((requests[at].slot, text)),
                        reply => {
                            is_answered[at] = true;
                            take(at, reply);
                        }
                    });
                let Err(error) = self.reroute(server, sent, &retried) else { continue };
                let error = error.context(self.routes.addresses()[server].clone());
                match error.downcast_ref() {
                    Some(Refused::NoDatabase) => indices.iter().for_each(|at| is_answered[*at] = true),
                    None if !error.is::<AccessDenied>() => failure = Some(error),
                    _ => return Err(error),
                }
            }
            let Some(error) = failure else { return Ok(()) };
            retry.wait_after(error)?;
        }
    }

    /// Chooses the servers for what `server` has not answered, and returns why it has not.
    fn reroute(
        &mut self,
        server: usize,
        sent: anyhow::Result<()>,
        retried: &[(Slot, String)],
    ) -> anyhow::Result<()> {
        if !self.is_nodes() {
            let has_moved = retried.iter().any(|(_, text)| redirection(text).is_some());
            anyhow::ensure!(
                !has_moved,
                Refused::Other("its slots are moving, or it has failed over".to_owned())
            );
        } else {
            if sent.is_err() {
                self.routes.avoid(0..SLOTS.into(), server);
            }
            for (slot, text) in retried {
                let slot = usize::from(slot.0);
                if !redirection(text).is_some_and(|address| self.routes.redirect(slot..slot + 1, &address)) {
                    self.routes.avoid(slot..slot + 1, server);
                }
            }
        }
        retried.first().map_or(sent, |(_, text)| Err(error_reply(text)))
    }

    /// Sends the requests with these indices to one server, once. After an error its connection is closed.
    fn exchange(
        &mut self,
        server: usize,
        database: u64,
        requests: &[Request],
        mut indices: &[usize],
        take: &mut dyn FnMut(usize, Value),
    ) -> anyhow::Result<()> {
        let mut client = self.take_connection(server, database)?;
        let mut window = FIRST_WINDOW;
        while !indices.is_empty() {
            self.time_left()?.into_iter().for_each(|left| client.set_timeout(left));
            let (mut bytes, mut len) = (Vec::new(), 0);
            for request in indices.iter().take(window).map(|at| &requests[*at]) {
                if len > 0 && bytes.len() + request.bytes.len() > REQUEST_BYTES {
                    break;
                }
                bytes.extend_from_slice(&request.bytes);
                len += 1;
            }
            client.send(&bytes)?;
            let mut reply_bytes = 1;
            for &at in &indices[..len] {
                for _ in 1..requests[at].commands {
                    if let Value::Error(text) = client.read_reply()? {
                        return Err(error_reply(&text));
                    }
                }
                let reply = client.read_reply()?;
                reply_bytes += text_bytes(&reply);
                take(at, reply);
            }
            indices = &indices[len..];
            window = (len * REPLY_BYTES / reply_bytes).clamp(1, 8 * len);
        }
        self.pool.put(&self.routes.addresses()[server], Connection { client, selected: Some(database) });
        Ok(())
    }

    /// Takes or opens the connection to a server, and selects the database.
    fn take_connection(&mut self, server: usize, database: u64) -> anyhow::Result<Client> {
        let time_left = self.time_left()?;
        let Connection { mut client, selected } = match self.pool.take(&self.routes.addresses()[server]) {
            Some(connection) => connection,
            // Even in database 0, a node's SCAN skips other nodes' partitions unless RINGFORT SELECT precedes it.
            None => Connection { client: self.open(server)?, selected: (!self.is_nodes()).then_some(0) },
        };
        time_left.into_iter().for_each(|left| client.set_timeout(left));
        if selected == Some(database) {
            return Ok(client);
        }
        let number = database.to_string();
        let select: &[&str] =
            if self.is_nodes() { &["RINGFORT", "SELECT", &number, "0"] } else { &["SELECT", &number] };
        let Value::Error(text) = client.try_call(select)? else { return Ok(client) };
        self.pool.put(&self.routes.addresses()[server], Connection { client, selected });
        let message = format!("cannot select database {database}: {}", escape(&text));
        Err(match ErrorClass::of_text(&text) {
            ErrorClass::Rejected(Rejection::NoDatabase) => Refused::NoDatabase.into(),
            _ if is_retryable(&text) => anyhow::anyhow!(message),
            _ => Refused::Other(message).into(),
        })
    }

    fn open(&mut self, server: usize) -> anyhow::Result<Client> {
        let mut client = (self.connect)(&self.routes.addresses()[server])?;
        self.time_left()?.into_iter().for_each(|left| client.set_timeout(left));
        // Reading every key must not change which ones are evicted. Older servers lack the command.
        drop(client.try_call(&["CLIENT", "NO-TOUCH", "ON"])?);
        if !self.is_nodes() {
            let info = try_info(&mut client, "server")?.unwrap_or_else(|| Info::parse(""));
            if let Some(first) = self.infos.get(&server) {
                anyhow::ensure!(
                    first.get("run_id").is_some() && first.get("run_id") == info.get("run_id"),
                    Refused::Other("the connection broke, and the server may have restarted".to_owned())
                );
            }
            self.infos.insert(server, info);
        }
        if self.may_be_proxy() {
            // Each key is judged by itself, so a proxy need not repeat reads to keep those of different keys in order.
            drop(client.try_call(&["CLIENT", "ORDER", "KEY"])?);
        }
        Ok(client)
    }

    fn time_left(&self) -> Result<Option<Duration>, Refused> {
        let late = || Refused::Other("the comparison has run out of time".to_owned());
        self.deadline.map(|deadline| deadline.checked_sub(uptime()).ok_or_else(late)).transpose()
    }
}

/// Whether Ringfort spreads the keys of this database over its partitions.
pub(super) fn is_sharded(database: u64) -> bool {
    u8::try_from(database).ok().and_then(unsharded_slot).is_none()
}

/// The bytes of all texts in a reply.
pub(super) fn text_bytes(reply: &Value) -> usize {
    match reply.elements() {
        Some(elements) => elements.iter().map(text_bytes).sum(),
        None => reply.as_bytes().map_or(0, <[u8]>::len),
    }
}
