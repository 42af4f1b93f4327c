//! Refuses a restart after which protected mode would turn away the clients that a cluster serves now.

use ringfort_cluster::config::Config;
use ringfort_toolkit::access::find::Target;
use ringfort_toolkit::access::meta_group::MetaGroup;
use ringfort_toolkit::settings;
use ringfort_toolkit::status::Status;
use ringfort_wire::settings::PROTECTED_MODE;

/// Fails if a cluster beyond loopback is open, and neither its file nor a setting says that it should be.
/// Without a config file there is nothing to compare.
pub(super) fn check(target: &Target, status: &Status) -> anyhow::Result<()> {
    if target.at.is_some() {
        return Ok(());
    }
    let (config, _) = target.file()?;
    let Some(address) = config.remote_addresses().into_iter().next() else { return Ok(()) };
    if config.names_protected_mode() || has_setting(&config) || !is_unprotected(status) {
        return Ok(());
    }
    anyhow::bail!(
        "the cluster has no password, and after a restart protected mode would refuse the clients of other machines at \
         {address}, because the config file lacks the key protected_mode\n\
         set a password by `ACL SETUSER default '>PASSWORD'`, or to serve anybody, put protected_mode = false into \
         [cluster] on every machine; nothing was changed"
    )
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
