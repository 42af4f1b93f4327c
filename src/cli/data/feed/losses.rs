//! Asks a replica whether it has lost writes.
//!
//! A replica also acknowledges a command that it has refused, as when its memory is full. Only its own counters show that.
//! A reader chooses the port that it announces, so a password goes only to an address that the operator has named.

use std::net::SocketAddr;
use std::os::unix::ffi::OsStringExt as _;
use std::path::PathBuf;

use anyhow::Context as _;
use ringfort_loadgen::internal::Url;
use ringfort_loadgen::tls::{self, Connector};
use ringfort_resp::Value;
use serde::{Deserialize, Serialize};

use super::shared::StreamOffset;
use crate::cli::access::client::{Client, Limits};

/// Environment variable with the replica's password. Unlike a URL, other users of the machine cannot see it.
const PASSWORD: &str = "RINGFORT_REPLICA_PASSWORD";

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
    /// Ask no replica whether it has refused writes, for one that the feed cannot reach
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
                let client = self.log_in(&url).with_context(|| format!("the replica {}", url.address))?;
                vec![Replica { address: url.address, client }]
            }
            None => announced.filter_map(|address| Replica::without_login(*address, at)).collect(),
        };
        anyhow::ensure!(
            !replicas.is_empty(),
            "no replica can be asked whether it has refused writes: name one by --replica URL, with its password in {PASSWORD}"
        );
        replicas.iter_mut().try_for_each(|replica| replica.check(at))?;
        Ok(replicas)
    }

    fn log_in(&self, url: &Url) -> anyhow::Result<Client> {
        let mut options = tls::Options::default();
        (options.ca, options.cert, options.key) =
            (self.replica_cacert.clone(), self.replica_cert.clone(), self.replica_key.clone());
        anyhow::ensure!(
            url.is_tls || options == tls::Options::default(),
            "TLS needs a URL that starts with rediss://"
        );
        let tls = url.is_tls.then(|| Connector::new(&options)).transpose()?;
        let mut client = Client::open_host(&url.address, tls.as_ref(), Limits::QUERIES)?;
        let password = url.password.as_deref().or(self.password.as_deref());
        if url.user.is_some() || password.is_some() {
            let login = [b"AUTH", url.user.as_deref().unwrap_or(b"default"), password.unwrap_or_default()];
            // The error is not shown, because a server may quote the arguments.
            anyhow::ensure!(client.try_call(&login)?.is_ok(), "it refuses the user and password");
        }
        Ok(client)
    }
}

/// A connection to a replica. It is opened before the fence, so that clients do not wait for a handshake.
pub(super) struct Replica {
    pub(super) address: String,
    client: Client,
}

impl Replica {
    fn without_login(address: SocketAddr, at: &StreamOffset) -> Option<Self> {
        let client = Client::open(&address.to_string(), address, None).ok()?;
        let mut replica = Self { address: address.to_string(), client };
        replica.raised_counters(at).is_ok().then_some(replica)
    }

    /// Checks that the replica has every write up to `at`.
    ///
    /// # Errors
    /// It does not answer, is behind, or has refused commands or evicted keys.
    pub(super) fn check(&mut self, at: &StreamOffset) -> anyhow::Result<()> {
        let counters = self.raised_counters(at).with_context(|| format!("the replica {}", self.address))?;
        anyhow::ensure!(
            counters.is_empty(),
            "the replica {} may have lost writes, since its INFO shows {}: see its log and its maxmemory, and then let it \
             copy afresh by CONFIG RESETSTAT, REPLICAOF NO ONE and REPLICAOF",
            self.address,
            counters.join(" and ")
        );
        Ok(())
    }

    fn raised_counters(&mut self, at: &StreamOffset) -> anyhow::Result<Vec<String>> {
        let reply = self.client.call(&["INFO"])?;
        let info = String::from_utf8_lossy(reply.as_bytes().unwrap_or_default());
        let field = |name: &str| info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        let number = |name| {
            field(name)
                .and_then(|text| text.parse::<u64>().ok())
                .with_context(|| format!("its INFO lacks {name}"))
        };
        // Behind NAT, another server may have the address.
        anyhow::ensure!(field("master_replid") == Some(&at.id), "it does not follow this feed");
        // The feed waits only for its readers, and a named replica may have lost its link.
        anyhow::ensure!(number("slave_repl_offset")? >= at.offset, "it has not caught up");
        let raised = |name| number(name).map(|count| (count != 0).then(|| format!("{name}:{count}")));
        let mut counters = Vec::from_iter(raised("unexpected_error_replies")?);
        if let Some(evicted) = raised("evicted_keys")? {
            // By default a replica evicts nothing, and the count is from its time as a primary.
            let setting =
                self.client.try_call(&["CONFIG", "GET", "replica-ignore-maxmemory"])?.unwrap_or(Value::Null);
            if setting.elements().and_then(<[Value]>::last).and_then(Value::as_bytes) != Some(b"yes") {
                counters.push(evicted);
            }
        }
        Ok(counters)
    }
}
