//! Drives the clients of the [workload of pipelines](crate::pipelines), through proxies and cluster ports.

use super::local_clients::LocalClient;
use super::{Event, World};
use crate::options::SECOND;
use crate::pipelines::history::History;
use crate::pipelines::request::{Atomicity, Drawer, Request};
use crate::pipelines::{self, PipelineCounts};
use ringfort_wire::settings::{ATOMIC_MULTIKEY, PIPELINE_ORDER};

const CLIENTS: usize = 5;
/// So many of the clients only read. They wait for no commit, and so look at the others' writes while those are under way.
const READERS: usize = 2;
/// The clients pause after one in so many steps.
const STEPS_PER_PAUSE: u64 = 100;
/// Time after the last fault within which a proxy must have answered every pipeline.
const ANSWERED_US: u64 = 40 * SECOND;

#[derive(Debug, Clone, Copy)]
struct Client {
    local: LocalClient,
    /// The connection's number in the history.
    connection: usize,
    /// Replies to SELECT and CLIENT ORDER that have yet to arrive.
    setup_replies: usize,
}

#[derive(Default)]
pub(super) struct Pipelines {
    clients: [Option<Client>; CLIENTS],
    history: History,
    last_number: u64,
}

impl Pipelines {
    pub(super) fn is_done(&self) -> bool {
        self.clients.iter().all(Option::is_none)
    }
}

impl World {
    /// Lets every client read its replies, and then lets some of them send.
    pub(super) fn use_pipelines(&mut self) -> Result<(), String> {
        for c in 0..CLIENTS {
            if let Some(client) = self.pipelines.clients[c] {
                self.pipelines.clients[c] =
                    self.read_pipeline(client).map_err(|why| format!("pipelines: {why}"))?;
            }
        }
        if self.is_healed && self.pipelines.is_done() {
            return Ok(());
        }
        if self.now > self.options.faults_us + ANSWERED_US {
            return Err(format!(
                "liveness: pipelines wait: {:?}; {}",
                self.pipelines.clients,
                self.leaders()
            ));
        }
        let senders = if self.is_healed { 0 } else { CLIENTS };
        for c in 0..senders {
            match self.pipelines.clients[c] {
                Some(client) => self.send_pipeline(client, c >= READERS),
                None => self.pipelines.clients[c] = self.open_pipeline_client(),
            }
        }
        // Steps are shorter than a round trip, so that a pipeline arrives at any point of another.
        let after = match self.rng.one_in(STEPS_PER_PAUSE) {
            true => self.rng.range(100_000, SECOND),
            false => self.rng.spread(100, self.options.latency_us.1),
        };
        self.after(after, Event::Pipelines);
        Ok(())
    }

    /// Adds the values that each key has had to the trace.
    pub(super) fn trace_pipeline_keys(&mut self) {
        if let Some(observer) = self.invariants.logs.as_ref().and_then(|logs| logs.pipelines.as_ref()) {
            for (key, values) in observer.histories.iter().enumerate() {
                self.trace.line(self.now, || format!("key {key} of the pipelines has had {values:?}"));
            }
        }
    }

    /// Checks the whole run, if it has this workload.
    pub(super) fn check_pipelines(&self) -> Result<PipelineCounts, String> {
        let Some(observer) = self.invariants.logs.as_ref().and_then(|logs| logs.pipelines.as_ref()) else {
            return Ok(PipelineCounts::default());
        };
        let mut counts = self.pipelines.history.check(&observer.histories)?;
        counts.add(&observer.counts);
        Ok(counts)
    }

    fn open_pipeline_client(&mut self) -> Option<Client> {
        let database = pipelines::database(self.options.seed);
        let proxy = self.rng.index(self.proxies.len());
        self.proxies[proxy].core.map()?;
        let local = if database == 0 { self.open_local_client() } else { self.open_proxy_client(proxy) }?;
        let is_ordered = self.proxy_map(local).is_some_and(|map| map.setting(PIPELINE_ORDER) == "connection");
        let mut setup = Vec::new();
        setup.extend((!is_ordered).then(|| "CLIENT ORDER CONNECTION".to_owned()));
        setup.extend((database != 0).then(|| format!("SELECT {database}")));
        setup.iter().for_each(|line| self.send_as(local, line));
        let connection = self.pipelines.history.connect(matches!(local, LocalClient::Proxy { .. }));
        Some(Client { local, connection, setup_replies: setup.len() })
    }

    fn proxy_map(&self, local: LocalClient) -> Option<&ringfort_wire::ClusterMap> {
        let LocalClient::Proxy { proxy, .. } = local else { return None };
        self.proxies[proxy].core.map()
    }

    /// Records a client's replies. Returns the client, unless it is disconnected.
    fn read_pipeline(&mut self, mut client: Client) -> Result<Option<Client>, String> {
        let (local, mut is_refused) = (client.local, false);
        while let Some(reply) = self.local_clients.read(local)? {
            self.line(|| format!("{local:?} <- {reply:?}"));
            if client.setup_replies == 0 {
                self.pipelines.history.receive(client.connection, &reply)?;
            } else {
                client.setup_replies -= 1;
                is_refused |= reply.as_error().is_some();
            }
        }
        let is_idle = self.pipelines.history.unanswered(client.connection) == 0;
        let goes = match local {
            // A node redirects the commands for partitions that it does not lead, and in liveness mode it may stay broken.
            LocalClient::Node { .. } => self.is_healed || self.rng.one_in(if is_idle { 10 } else { 300 }),
            LocalClient::Proxy { .. } if self.is_healed => is_idle,
            LocalClient::Proxy { .. } => self.rng.one_in(300),
        };
        if self.is_local_client_paused(local) {
            return Ok((!is_refused && !self.is_healed).then_some(client));
        }
        if goes || is_refused || self.is_local_client_closed(local) {
            self.close_local_client(local);
            return Ok(None);
        }
        Ok(Some(client))
    }

    fn send_pipeline(&mut self, Client { local, connection, setup_replies }: Client, may_write: bool) {
        let unanswered = self.pipelines.history.unanswered(connection);
        // Now and then a pipeline arrives while the last one is under way.
        let is_due = self.rng.one_in(if unanswered == 0 { 3 } else { 10 * unanswered as u64 });
        if !is_due || setup_replies != 0 || self.is_local_client_paused(local) {
            return;
        }
        let has_own_database = pipelines::database(self.options.seed) != 0;
        let atomicity = match self.proxy_map(local) {
            None => Atomicity::OneKey,
            Some(map) if map.setting(ATOMIC_MULTIKEY) != "yes" => Atomicity::Transactions,
            Some(_) if has_own_database => Atomicity::AllKeys,
            Some(_) => Atomicity::SeveralKeys,
        };
        let drawer = Drawer::new(&mut self.rng, &mut self.pipelines.last_number, atomicity);
        let pipeline = drawer.pipeline(may_write, unanswered == 0);
        self.send_as(local, &pipeline.iter().flat_map(Request::lines).collect::<Vec<_>>().join("\r\n"));
        self.pipelines.history.send(connection, pipeline);
    }
}
