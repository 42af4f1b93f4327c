//! Asks a replica whether it has lost writes, or would lose them as a primary.
//!
//! A replica also acknowledges a command that it has refused, as when its memory is full. Its counters show that only
//! until it restarts, so its keys are [compared](crate::checks) too.
//! A reader chooses the port that it announces, so a password goes only to an address that the operator has named.

use std::net::SocketAddr;
use std::os::unix::ffi::OsStringExt as _;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use ringfort_client::Url;
use ringfort_client::tls;
use ringfort_resp::Value;
use ringfort_store::DATABASES;
use ringfort_toolkit::access::client::{Client, Limits};
use ringfort_toolkit::terminal::output::bytes;
use serde::{Deserialize, Serialize};

use super::cut_over::Fenced;
use super::shared::{Setup, StreamOffset};
use crate::checks::{KeyCounts, Omission, Omissions, Sample, Tolerance};
use crate::compare::{Databases, Side};
use crate::import::core::Info;
use crate::import::{Access, has_sentinel};
use crate::load::Slots;

/// Environment variable with the replica's password. Unlike a URL, other users of the machine cannot see it.
const PASSWORD: &str = "RINGFORT_REPLICA_PASSWORD";
/// A page of the sample can have large elements.
const SAMPLE_LIMITS: Limits = Limits::for_data(Duration::from_secs(2));
const COPY_AFRESH: &str = "see its log and its maxmemory, and then let it copy afresh by CONFIG RESETSTAT, REPLICAOF NO ONE and REPLICAOF";

/// The flags that say how `--cut-over` asks the replicas.
#[derive(Debug, Clone, clap::Args, Serialize, Deserialize)]
pub(super) struct ReplicaFlags {
    /// The replica to switch to, if it needs a login or TLS, such as rediss://USER@HOST:PORT
    #[arg(long, value_name = "URL", requires = "cut_over", help_heading = "The replica of a cut-over")]
    replica: Option<String>,
    /// PEM file with the authorities to trust, instead of the system's
    #[arg(long, value_name = "FILE", requires = "replica", help_heading = "The replica of a cut-over")]
    replica_cacert: Option<PathBuf>,
    /// PEM file with a client certificate
    #[arg(long, value_name = "FILE", requires = "replica", help_heading = "The replica of a cut-over")]
    replica_cert: Option<PathBuf>,
    /// PEM file with the key of --replica-cert, unless that file has it too
    #[arg(long, value_name = "FILE", requires = "replica_cert", help_heading = "The replica of a cut-over")]
    replica_key: Option<PathBuf>,
    /// Ask and compare no replica: for one that the feed cannot reach, or a copying tool that announces no port
    #[arg(
        long,
        requires = "cut_over",
        conflicts_with = "replica",
        help_heading = "The replica of a cut-over"
    )]
    pub(super) unchecked: bool,
    #[arg(skip)]
    password: Option<Vec<u8>>,
}

impl ReplicaFlags {
    /// Makes the flags usable in the running feed, which has another environment and working folder.
    pub(super) fn resolved(mut self) -> std::io::Result<Self> {
        for path in
            [&mut self.replica_cacert, &mut self.replica_cert, &mut self.replica_key].into_iter().flatten()
        {
            *path = std::path::absolute(&*path)?;
        }
        self.password =
            std::env::var_os(PASSWORD).filter(|text| !text.is_empty()).map(|text| text.into_vec());
        Ok(self)
    }

    /// Connects to the named replica, or else to those of `announced` that answer without a login. Each has all writes up to
    /// `at`.
    ///
    /// # Errors
    /// A replica has lost writes, or none can be asked.
    pub(super) fn connect<'a>(
        &self,
        announced: impl Iterator<Item = &'a SocketAddr>,
        at: &StreamOffset,
    ) -> anyhow::Result<Vec<Replica>> {
        if self.unchecked {
            return Ok(Vec::new());
        }
        let mut replicas = match &self.replica {
            Some(url) => {
                let url = Url::parse(url)?;
                let client = self
                    .log_in(&url, Limits::QUERIES)
                    .with_context(|| format!("the replica {}", url.address))?;
                vec![Replica::new(url.address, client)]
            }
            None => announced.filter_map(|address| Replica::without_login(*address, at)).collect(),
        };
        anyhow::ensure!(
            !replicas.is_empty(),
            "no replica can be asked whether it has refused writes: name one by --replica URL, with its password in {PASSWORD}"
        );
        replicas.iter_mut().try_for_each(|replica| replica.check(at).map(drop))?;
        Ok(replicas)
    }

    fn log_in(&self, url: &Url, limits: Limits) -> anyhow::Result<Client> {
        let options = tls::Options {
            ca: self.replica_cacert.clone(),
            cert: self.replica_cert.clone(),
            key: self.replica_key.clone(),
            ..tls::Options::default()
        };
        let tls = options.connector(url.is_tls)?;
        Access::with_password(url, self.password.clone(), tls.as_ref()).connect_with(&url.address, limits)
    }
}

/// A connection to a replica. It is opened before the fence, so that clients do not wait for a handshake.
pub(super) struct Replica {
    pub(super) address: String,
    client: Client,
    sample: Option<Sample<'static>>,
    pub(super) omissions: Omissions,
}

impl Replica {
    fn new(address: String, client: Client) -> Self {
        Self { address, client, sample: None, omissions: Omissions::default() }
    }

    fn without_login(address: SocketAddr, at: &StreamOffset) -> Option<Self> {
        let client = Client::open(&address.to_string(), None, Limits::QUERIES).ok()?;
        let mut replica = Self::new(address.to_string(), client);
        replica.info(at).is_ok().then_some(replica)
    }

    /// Compares a sample while clients write. `catch_up` waits until the replica has the cluster's present writes.
    ///
    /// # Errors
    /// The replica or the cluster does not answer, or `catch_up` fails.
    pub(super) fn take_sample(
        &mut self,
        setup: &Setup,
        flags: ReplicaFlags,
        at: &StreamOffset,
        catch_up: impl FnMut() -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        // Only the numbers of keys are needed for a database that is empty on the replica.
        let counts = KeyCounts::of_info(&self.info(at)?);
        let pair = |database: u8| {
            Some(Databases { other: setup.dialect.number_of(database)?.into(), cluster: database.into() })
        };
        let has_keys = |pair: &Databases| counts.as_ref().is_none_or(|counts| counts.of(pair.other) != 0);
        let databases: Vec<_> = (0..DATABASES).filter_map(pair).filter(has_keys).collect();
        let connect = move |address: &str| match &flags.replica {
            Some(url) => flags.log_in(&Url::parse(url)?, SAMPLE_LIMITS),
            None => Client::open(address, None, SAMPLE_LIMITS),
        };
        let replica =
            Side::of_servers("the replica", vec![(self.address.clone(), Slots(None))], Box::new(connect));
        let sample = Sample::take(
            [replica, Side::of_cluster(&setup.target)?],
            &databases,
            Tolerance::default(),
            Box::new(|_| false),
            catch_up,
        )?;
        if let Some(failure) = &sample.failure {
            tracing::warn!(replica = self.address, "the sample of keys is incomplete: {failure}");
        }
        self.sample = Some(sample);
        Ok(())
    }

    /// Checks that the replica can take over from a fenced cluster. The sample's last look takes up to `time`.
    ///
    /// # Errors
    /// See [`Replica::check`]. Also if its keys differ.
    pub(super) fn check_behind(&mut self, fenced: &Fenced, time: Duration) -> anyhow::Result<()> {
        let info = self.check(&fenced.at)?;
        let differs = |how: String| {
            anyhow::anyhow!(
                "the replica {} differs from the cluster, since {how}: {COPY_AFRESH}",
                self.address
            )
        };
        match KeyCounts::of_info(&info).zip(fenced.counts.as_ref()) {
            Some((own, counts)) => {
                own.difference([counts; 2], Tolerance::default()).map(differs).map_or(Ok(()), Err)?
            }
            None => self.omissions.add(Omission::Counts),
        }
        if let Some(sample) = &mut self.sample {
            self.omissions.add(sample.confirm(time).map_err(|how| differs(how.to_string()))?);
        }
        Ok(())
    }

    /// Checks that the replica has every write up to `at`, and would keep it as a primary. Returns its INFO.
    ///
    /// # Errors
    /// It does not answer, is behind, has refused commands or evicted keys, is too full, or is under Sentinel.
    fn check(&mut self, at: &StreamOffset) -> anyhow::Result<Info> {
        let name = format!("the replica {}", self.address);
        let info = self.info(at).context(name.clone())?;
        let counters = self.raised_counters(&info).context(name.clone())?;
        anyhow::ensure!(
            counters.is_empty(),
            "{name} may have lost writes, since its INFO shows {}: {COPY_AFRESH}",
            counters.join(" and ")
        );
        // A replica ignores its limit until it is promoted.
        let [used, exempt, limit] = ["used_memory", "mem_not_counted_for_evict", "maxmemory"]
            .map(|field| info.number(field).unwrap_or(0));
        anyhow::ensure!(
            limit == 0 || used.saturating_sub(exempt) <= limit,
            "{name} uses {} and has a maxmemory of {}, so as a primary it would evict keys or refuse writes at once: \
             raise that by CONFIG SET maxmemory",
            bytes(used),
            bytes(limit)
        );
        match has_sentinel(&mut self.client, &info).context(name.clone())? {
            Some(true) => anyhow::bail!(
                "Sentinel watches {name}, and would replace its data by that of another server: run SENTINEL REMOVE on \
                 every Sentinel, and SENTINEL MONITOR after the switch"
            ),
            Some(false) => {}
            None => self.omissions.add(Omission::Sentinel),
        }
        Ok(info)
    }

    /// Returns the INFO of a replica that has the stream up to `at`.
    fn info(&mut self, at: &StreamOffset) -> anyhow::Result<Info> {
        let info = Info::parse(&String::from_utf8_lossy(
            self.client.call(&["INFO"])?.as_bytes().unwrap_or_default(),
        ));
        // Behind NAT, another server may have the address.
        anyhow::ensure!(info.get("master_replid") == Some(&at.id), "it does not follow this feed");
        for name in ["slave_repl_offset", "unexpected_error_replies", "evicted_keys"] {
            info.number(name).with_context(|| format!("its INFO lacks {name}"))?;
        }
        // The feed waits only for its readers, and a named replica may have lost its link.
        anyhow::ensure!(info.number("slave_repl_offset") >= Some(at.offset), "it has not caught up");
        Ok(info)
    }

    fn raised_counters(&mut self, info: &Info) -> anyhow::Result<Vec<String>> {
        let raised =
            |name| info.number(name).filter(|count| *count != 0).map(|count| format!("{name}:{count}"));
        let mut counters = Vec::from_iter(raised("unexpected_error_replies"));
        if let Some(evicted) = raised("evicted_keys") {
            // By default a replica evicts nothing, and the count is from its time as a primary.
            let setting = self.client.try_call(&["CONFIG", "GET", "replica-ignore-maxmemory"])?;
            if setting.elements().and_then(<[Value]>::last).and_then(Value::as_bytes) != Some(b"yes") {
                counters.push(evicted);
            }
        }
        Ok(counters)
    }
}
