//! The key `leaders`, which gathers the leaders on one node or in one zone.

use super::Config;

/// The value that names the first node while every node holds every partition, and otherwise spreads the leaders.
pub const LEADERS_AUTO: &str = "auto";

impl Config {
    /// The value with which a cluster forms.
    pub fn first_leaders(&self) -> &str {
        self.cluster.leaders.as_deref().unwrap_or(LEADERS_AUTO)
    }

    pub(super) fn has_node_or_zone(&self, name: &str) -> bool {
        self.nodes.iter().any(|node| node.id.0 == name || node.zone == name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{ConfigError, LOCAL_TOML};

    fn with(name: &str) -> Result<Config, ConfigError> {
        Config::parse(&LOCAL_TOML.replace("leaders = \"auto\"", &format!("leaders = {name:?}")), "x.toml")
    }

    #[test]
    fn the_key_is_written_again_and_all_nodes_must_agree_on_it() {
        for name in ["", "auto", "n2", "c"] {
            let config = with(name).unwrap();
            assert_eq!(config.first_leaders(), name);
            assert_eq!(Config::parse(&config.to_toml(), "written").unwrap(), config);
            assert_ne!(config.hash(), with("n1").unwrap().hash());
        }
    }

    #[test]
    fn an_unknown_name_is_refused_with_its_line() {
        let line = 1 + LOCAL_TOML.lines().position(|line| line.starts_with("leaders")).unwrap();
        let error = with("n4").unwrap_err().to_string();
        assert!(
            error.starts_with(&format!("x.toml:{line}: 'leaders' in [cluster] is 'n4', which is no node")),
            "{error}"
        );
    }
}
