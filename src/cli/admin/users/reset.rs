//! `ringfort users --reset-default` ends a lock-out. The peer secret authorizes it, so it needs no user's password.

use anyhow::Context as _;
use ringfort_client::{PASSWORD, login};
use ringfort_cluster::config::Config;
use ringfort_net::gate;
use ringfort_toolkit::access::find::Target;
use ringfort_toolkit::access::meta_group::MetaGroup;
use ringfort_toolkit::terminal::output::out;
use ringfort_wire::MetaChange;
use ringfort_wire::acl::{DEFAULT_USER, Request};

pub(super) fn run(target: &Target) -> anyhow::Result<()> {
    let (config, _) = target.file()?;
    let (password, source) = new_password(&config)?;
    let meta_group = MetaGroup::of(&config, "users")?;
    let map = meta_group.map(&config)?;
    gate::check_level(map.feature_level)?;
    let password = format!(">{password}");
    let rules = ["reset", "on", password.as_str(), "~*", "&*", "+@all"].map(str::as_bytes);
    let request = Request::set(DEFAULT_USER.as_bytes(), rules.into_iter()).map_err(anyhow::Error::msg)?;
    // The change is a compare-and-set, and the node that has answered may be behind.
    let map = meta_group.current_map(&map)?;
    meta_group.write(&map, &MetaChange::Users(request.to_change(&map).map_err(anyhow::Error::msg)?))?;
    out(&format!("the user default is on and may do everything; its only password is that of {source}"));
    Ok(())
}

/// Returns the password and where it comes from. There must be one, so that a reset never opens a cluster.
fn new_password(config: &Config) -> anyhow::Result<(String, &'static str)> {
    if let Some((_, password)) =
        login().filter(|(user, password)| user == DEFAULT_USER && !password.is_empty())
    {
        return Ok((password, PASSWORD));
    }
    let password = config.load_password()?.with_context(|| {
        format!("default needs a password: set {PASSWORD} without RINGFORT_USER, or password_file in the config file")
    })?;
    Ok((password, "password_file"))
}
