//! The config file and the data folder that are used if the command line names none.

use std::path::{Path, PathBuf};

/// The config file that is used without `--config`.
pub(crate) const DEFAULT_CONFIG: &str = "configs/local.toml";

/// Name of the built-in config in messages.
pub(crate) const BUILT_IN_CONFIG: &str = "the built-in local.toml";

/// Name of the cluster of the built-in config.
pub(crate) const BUILT_IN_CLUSTER: &str = "demo";

/// Chooses the config file: `named`, else [`DEFAULT_CONFIG`], else the copy of the built-in config that `up` wrote.
/// Returns `None` if none is named and neither file exists.
pub fn config_path(named: Option<PathBuf>, data_dir: Option<&Path>) -> Option<PathBuf> {
    named.or_else(|| [DEFAULT_CONFIG.into(), built_in_path(data_dir)].into_iter().find(|path| path.exists()))
}

/// Returns the path where `up` writes the built-in config for the user to edit.
pub fn built_in_path(data_dir: Option<&Path>) -> PathBuf {
    data_dir.map_or_else(|| default_data_dir(BUILT_IN_CLUSTER), Path::to_path_buf).join("local.toml")
}

/// Returns a cluster's default data folder. Each node has a subfolder named after its id.
pub fn default_data_dir(cluster: &str) -> PathBuf {
    Path::new("data").join(cluster)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_named_config_wins_over_the_default() {
        assert_eq!(config_path(Some("x.toml".into()), None), Some(PathBuf::from("x.toml")));
    }
}
