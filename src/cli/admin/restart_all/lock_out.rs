//! Refuses a restart after which protected mode would turn away the clients that a cluster serves now.
//!
//! Before 0.6.0, protected mode was off unless the config file turned it on.

use std::net::SocketAddr;

use ringfort_cluster::config::Config;
use ringfort_toolkit::access::find::Target;
use ringfort_toolkit::access::meta_group::MetaGroup;
use ringfort_toolkit::settings;
use ringfort_toolkit::status::{NodeStatus, Status};
use ringfort_wire::settings::PROTECTED_MODE;

/// The feature level of the first version in which protected mode is on by default.
const PROTECTED_BY_DEFAULT: u16 = 10;

/// Fails if a cluster beyond loopback is open, and neither its file nor a setting says that it should be.
pub(super) fn check(target: &Target, status: &Status) -> anyhow::Result<()> {
    let (address, doubt) = if target.at.is_some() {
        (
            address_of_older_nodes(status),
            "unless the config file has the key protected_mode, which only --config can show",
        )
    } else {
        let (config, _) = target.file()?;
        let is_chosen = config.names_protected_mode();
        let address = config.remote_addresses().into_iter().next().filter(|_| !is_chosen);
        (address.filter(|_| !has_setting(&config)), "because the config file lacks the key protected_mode")
    };
    let Some(address) = address.filter(|_| is_unprotected(status)) else { return Ok(()) };
    anyhow::bail!(
        "the cluster has no password, and after a restart protected mode would refuse the clients of other machines at \
         {address}, {doubt}\n\
         set a password by `ACL SETUSER default '>PASSWORD'`, or to serve anybody, put protected_mode = false into \
         [cluster] on every machine; nothing was changed"
    )
}

/// Returns an address beyond loopback, unless all nodes have the new default already.
fn address_of_older_nodes(status: &Status) -> Option<String> {
    let is_older = |node: &NodeStatus| node.feature_level.is_some_and(|level| level < PROTECTED_BY_DEFAULT);
    let is_remote = |address: &&String| match address.parse::<SocketAddr>() {
        Ok(address) => !address.ip().to_canonical().is_loopback(),
        Err(_) => !address.starts_with("localhost:"),
    };
    // The open addresses lack those that demand a certificate, which protected mode closes too.
    let mut addresses = status.open_addresses.iter().chain(status.nodes.iter().map(|node| &node.client));
    addresses.find(is_remote).filter(|_| status.nodes.iter().any(is_older)).cloned()
}

/// Whether CONFIG SET has decided, which overrides the file. Only the map of the peer ports has the settings.
fn has_setting(config: &Config) -> bool {
    let map = MetaGroup::of(config, "restart-all").and_then(|meta_group| meta_group.map(config));
    map.is_ok_and(|map| map.settings.contains_key(PROTECTED_MODE))
}

/// Whether a node serves anybody: it asks for no password, and is not known to be in protected mode.
fn is_unprotected(status: &Status) -> bool {
    settings::connect_without_password(status).any(|mut client| {
        !settings::read(&mut client)
            .is_ok_and(|values| values.get(PROTECTED_MODE).is_some_and(|is_on| is_on == "yes"))
    })
}
