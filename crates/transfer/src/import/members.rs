//! The servers of one replica set during the cut-over: checks that none of them can take a write, and pauses them.
//!
//! Pausing the primary is not enough. The pause also holds Sentinel's PUBLISH and the PINGs behind it, so Sentinel takes the
//! primary for dead and promotes a replica. A pause outlasts a change of role, so the replicas are paused too.
//!
//! # Invariants
//! - A server is paused only once it has shown a replication id of the source. Its address alone may lead to a stranger.

use std::time::Duration;

use ringfort_toolkit::access::client::Busy;
use ringfort_toolkit::access::find::in_parallel;
use ringfort_toolkit::process::pause;

use super::access::Access;
use super::feed::Feed;
use super::live::uptime;
use super::server::Server;
use crate::import::core::Info;
use crate::import::core::cut_over::{Refusal, SERVERS_MAX};

/// How long the replicas get to apply the last writes. A paused replica applies none, and may yet be promoted.
const REPLICATION_WAIT: Duration = Duration::from_millis(200);
const REPLICATION_POLL: Duration = Duration::from_millis(2);

/// A server that belongs to the source.
pub(super) struct Member<'a> {
    pub(super) server: Server<'a>,
    /// The server's latest answer to INFO ALL.
    pub(super) info: Info,
}

/// A primary and its replicas.
pub(super) struct Members<'a> {
    pub(super) feed: &'a Feed<'a>,
    pub(super) primary: Member<'a>,
    pub(super) replicas: Vec<Member<'a>>,
    /// The refusal for a replica that cannot be paused; `None` if nothing would promote it.
    pub(super) failover: Option<Refusal>,
    pub(super) has_sentinel: bool,
    /// Why some replicas are not paused.
    pub(super) warnings: Vec<String>,
    /// The replicas that the primary listed when they were looked for.
    listed: Vec<String>,
}

impl<'a> Member<'a> {
    /// # Errors
    /// The server does not answer.
    pub(super) fn connect(access: &'a Access, address: String) -> anyhow::Result<Self> {
        let mut server = Server::new(access, address);
        Ok(Self { info: server.info("all")?, server })
    }

    fn refresh(&mut self) -> anyhow::Result<()> {
        self.info = self.server.info("all").map_err(unavailable)?;
        Ok(())
    }
}

impl<'a> Members<'a> {
    /// Connects to the primary.
    ///
    /// # Errors
    /// A [`Refusal`], as in all methods.
    pub(super) fn connect(feed: &'a Feed<'a>) -> anyhow::Result<Self> {
        let primary = Member::connect(&feed.primary.access, feed.servers.primary()).map_err(unavailable)?;
        Ok(Self {
            feed,
            primary,
            replicas: Vec::new(),
            failover: None,
            has_sentinel: false,
            warnings: Vec::new(),
            listed: Vec::new(),
        })
    }

    /// Asks the primary for the length of its stream.
    pub(super) fn offset(&mut self) -> anyhow::Result<u64> {
        self.primary.refresh()?;
        self.feed.servers.ids().offset_of(&self.primary.server.address, &self.primary.info)
    }

    /// Connects to the replicas. If `will_pause`, checks that each one that could be promoted can be paused.
    pub(super) fn find_replicas(&mut self, will_pause: bool) -> anyhow::Result<()> {
        let (access, servers) = (&*self.feed.primary.access, &self.feed.servers);
        let sentinel = self.primary.server.has_sentinel(&self.primary.info);
        self.has_sentinel = sentinel == Some(true);
        self.failover = match self.feed.primary.slots.0 {
            Some(_) => Some(Refusal::ClusterReplica),
            None => (sentinel != Some(false)).then_some(Refusal::Sentinel),
        };
        servers.update(&self.primary.info);
        self.listed = self.primary.info.replicas();
        self.replicas.clear();
        self.warnings.clear();
        let addresses = servers.others();
        if will_pause && self.listed.iter().any(|listed| !addresses.contains(listed)) {
            self.cannot_pause(&anyhow::anyhow!("the source has more than {SERVERS_MAX} replicas"))?;
        }
        // If the former primary was only out of the import's reach, the clients may never have left it.
        if let Some(address) = servers.former_primary().filter(|former| !addresses.contains(former))
            && let Ok(former) = Member::connect(access, address)
            && servers.ids().is_related(&former.info)
            && !servers.ids().is_followed(&former.info)
        {
            self.check_is_replica(&former)?;
        }
        let answers = in_parallel(&addresses, |address| Member::connect(access, address.clone()));
        for (address, answer) in addresses.iter().zip(answers) {
            let is_listed = self.listed.contains(address);
            let failure = match answer {
                Ok(mut member)
                    if servers.ids().is_related(&member.info) && !servers.ids().is_followed(&member.info) =>
                {
                    self.check_is_replica(&member)?;
                    let failure = will_pause.then(|| member.server.pause(Duration::ZERO).err()).flatten();
                    self.replicas.extend(failure.is_none().then_some(member));
                    failure
                }
                Ok(member)
                    if is_listed
                        && will_pause
                        && self.failover.is_some()
                        && member.info.get("master_link_status") == Some("down") =>
                {
                    return Err(Refusal::Unavailable
                        .because(format!("the replica {address} is still loading its copy")));
                }
                Ok(_) => is_listed
                    .then(|| anyhow::anyhow!("the address {address} of a replica leads to another server")),
                // A replica that has lost its link can still be promoted, unless it is down.
                Err(error) => (is_listed || !Server::new(access, address.clone()).refuses_connections())
                    .then_some(error),
            };
            if let Some(failure) = failure.filter(|_| will_pause) {
                self.cannot_pause(&failure)?;
            }
        }
        Ok(())
    }

    /// Pauses all servers, once the primary is paused already.
    pub(super) fn pause_all(&mut self, length: Duration) -> anyhow::Result<()> {
        let offset = |member: &Member<'_>| member.info.number("master_repl_offset");
        let until = uptime() + REPLICATION_WAIT;
        for replica in &mut self.replicas {
            replica.refresh()?;
            while offset(replica) < offset(&self.primary) && uptime() < until {
                pause(REPLICATION_POLL);
                replica.refresh()?;
            }
        }
        self.all().try_for_each(|member| member.server.pause(length).map_err(unavailable))
    }

    /// Checks that no replica has been promoted or added since they were looked for.
    pub(super) fn check_replicas(&mut self) -> anyhow::Result<()> {
        self.replicas.iter_mut().try_for_each(Member::refresh)?;
        self.replicas.iter().try_for_each(|replica| self.check_is_replica(replica))?;
        match self.primary.info.replicas().iter().find(|replica| !self.listed.contains(replica)) {
            Some(new) => Err(Refusal::FailingOver.because(format!("the replica {new} has just connected"))),
            None => Ok(()),
        }
    }

    /// Lets the servers write again. One that does not get the command does so when its pause ends.
    pub(super) fn unpause(&mut self) {
        self.all().for_each(|member| drop(member.server.call(&["CLIENT", "UNPAUSE"])));
    }

    fn all(&mut self) -> impl Iterator<Item = &mut Member<'a>> {
        std::iter::once(&mut self.primary).chain(&mut self.replicas)
    }

    fn check_is_replica(&self, member: &Member<'_>) -> anyhow::Result<()> {
        if !member.info.is_primary() {
            return Ok(());
        }
        let (one, other) = (&self.primary.server.address, &member.server.address);
        Err(Refusal::FailingOver.because(format!("both {one} and {other} are primaries")))
    }

    fn cannot_pause(&mut self, error: &anyhow::Error) -> anyhow::Result<()> {
        match self.failover {
            Some(_) if error.is::<Busy>() => return Err(Refusal::Unavailable.because(error)),
            Some(refusal) => return Err(refusal.because(error)),
            None => {
                self.warnings.push(format!("a replica cannot be paused, so do not promote it: {error:#}"))
            }
        }
        Ok(())
    }
}

/// The refusal for a server that has failed to answer.
pub(super) fn unavailable(error: anyhow::Error) -> anyhow::Error {
    Refusal::Unavailable.because(error)
}
