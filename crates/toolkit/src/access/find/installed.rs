//! The config file of an installed cluster. A subcommand that changes something never takes it unasked: a command that was
//! meant for the demo must not reach production.

use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

/// The file that the systemd units read.
const PATH: &str = "/etc/ringfort/cluster.toml";

/// Whether this process has looked for its cluster by a default file.
static IS_PASSED_OVER: AtomicBool = AtomicBool::new(false);

/// Returns the file's path, unless it is known to be missing. Tests can give a debug build another path.
pub fn config() -> Option<PathBuf> {
    let of_test = ringfort_net::system::test_variable("INSTALLED_CONFIG");
    Some(of_test.map_or_else(|| PATH.into(), PathBuf::from)).filter(|path| path.try_exists().unwrap_or(true))
}

pub(crate) fn note_passed_over() {
    IS_PASSED_OVER.store(true, Relaxed);
}

/// Names the file, for the error of a subcommand that was given no cluster and has found none.
pub fn hint() -> Option<String> {
    let path = config().filter(|_| IS_PASSED_OVER.load(Relaxed) && !super::identity::is_chosen())?;
    Some(format!("for the cluster that is installed here, add --config {}", path.display()))
}

/// Says what to do if nothing listens at the addresses of the config `file`.
pub(super) fn how_to_start(file: &str) -> &'static str {
    if config().is_some_and(|path| path.as_os_str() == file) {
        "is the cluster running? see `systemctl status 'ringfort-node@*'` on its hosts"
    } else if hint().is_some() {
        "is that the cluster that you mean?"
    } else {
        super::IS_IT_RUNNING
    }
}
