//! The part of a plan that concerns `password_file`, which closes a cluster that has no password and replaces none.

use ringfort_client::Login;
use ringfort_cluster::config::Config;
use ringfort_toolkit::settings::connect_without_password;
use ringfort_toolkit::status::Status;
use ringfort_wire::ClusterMap;
use ringfort_wire::acl::{DEFAULT_USER, PasswordHash};

use super::whole_map;

/// Returns the password that the cluster must get, if there is one.
///
/// # Errors
/// The key is not in force, and cannot be put in force.
pub(super) fn plan(config: &Config, map: &ClusterMap, status: &Status) -> anyhow::Result<Option<String>> {
    let Some(path) = config.cluster.password_file.as_deref() else { return Ok(None) };
    if connect_without_password(status).next().is_some() {
        let password =
            config.load_password().map_err(|error| error.context("the cluster has no password"))?;
        // This process must log in once the password is set.
        password.iter().cloned().for_each(Login::use_password_file);
        return Ok(password);
    }
    // Often only the nodes can read the file, and opening a pipe would wait for a writer.
    let Some(Ok(Some(password))) = path.is_file().then(|| config.load_password()) else { return Ok(None) };
    if Login::current().is_some_and(|login| login.is_default_user() && login.password == password) {
        return Ok(None);
    }
    let map = whole_map(config, map).map_err(|error| error.context("password_file cannot be compared"))?;
    let default = map.user(DEFAULT_USER).unwrap_or_default();
    anyhow::ensure!(
        default.accepts(Some(&PasswordHash::of(password.as_bytes()))) || default.flags().contains(&"off"),
        "the user default has another password than password_file, which never replaces one: change it by ACL SETUSER, \
         or put the present one into {}",
        path.display()
    );
    Ok(None)
}
