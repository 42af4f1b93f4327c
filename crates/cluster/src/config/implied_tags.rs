//! The keys `sharded` and `implied_tags`, which a cluster takes from its file only when it forms.

use super::Config;
use ringfort_ring::ImpliedTags;
use ringfort_wire::ClusterMap;

/// The prefixes of a new cluster whose file lacks the key: the default names of BullMQ, bee-queue, rq, arq, dramatiq and celery.
const DEFAULT_PREFIXES: [&str; 6] = ["bull:", "bq:", "rq:", "arq:", "dramatiq", "unacked"];

impl Config {
    /// The rule for the slots of keys with which a new cluster forms.
    pub(crate) fn implied_tags(&self) -> ImpliedTags {
        match self.cluster.is_sharded {
            Some(false) => ImpliedTags::unsharded(),
            _ => (self.cluster.implied_tags.clone())
                .unwrap_or_else(|| ImpliedTags::new(DEFAULT_PREFIXES).expect("the default list is valid")),
        }
    }

    /// The problem of a file whose `sharded` differs from its cluster. A file without the key accepts either.
    pub fn sharded_note(&self, map: &ClusterMap) -> Option<String> {
        let wanted = self.cluster.is_sharded.filter(|wanted| *wanted != map.implied_tags().is_sharded())?;
        let kept = if wanted { "unsharded" } else { "sharded" };
        Some(format!(
            "sharded is {wanted}, which only a new cluster gets: this one stays {kept}. Remove the key, or restore a \
             backup into a new cluster"
        ))
    }

    /// The problem of a file that lists other prefixes than its cluster has. A file without the key accepts any list.
    pub fn implied_tags_note(&self, map: &ClusterMap) -> Option<String> {
        let (listed, kept) = (self.cluster.implied_tags.as_ref()?, map.implied_tags());
        (listed != kept && kept.is_sharded()).then(|| {
            format!(
                "implied_tags is {listed:?}, which only a new cluster gets: this one keeps {kept:?}. Remove the key, or \
                 restore a backup into a new cluster"
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{ConfigError, LOCAL_TOML};
    use crate::meta::form::first_map;

    fn shipped_line() -> &'static str {
        LOCAL_TOML.lines().find(|line| line.starts_with("implied_tags")).unwrap()
    }

    fn with(line: &str) -> Result<Config, ConfigError> {
        Config::parse(&LOCAL_TOML.replace(shipped_line(), line), "x.toml")
    }

    #[test]
    fn the_key_is_written_again_and_all_nodes_must_agree_on_it() {
        let lines = ["", "implied_tags = []", r#"implied_tags = ['a"\', 'ü']"#, shipped_line()];
        let [absent, empty, odd, shipped] = lines.map(|line| with(line).unwrap());
        for config in [&absent, &empty, &odd, &shipped] {
            assert_eq!(&Config::parse(&config.to_toml(), "written").unwrap(), config);
        }
        assert!(
            absent.hash() == shipped.hash() && empty.hash() != odd.hash() && odd.hash() != shipped.hash()
        );
        let map = first_map(&shipped, 1, &[]).unwrap();
        let has_note = [absent, empty, odd, shipped].map(|config| config.implied_tags_note(&map).is_some());
        assert_eq!(has_note, [false, true, true, false]);
    }

    #[test]
    fn sharded_overrides_the_list_and_gives_each_node_all_memory() {
        let [absent, sharded, unsharded] = ["", "sharded = true", "sharded = false"]
            .map(|line| with(&format!("{line}\n{}", shipped_line())).unwrap());
        assert_eq!(Config::parse(&unsharded.to_toml(), "written").unwrap(), unsharded);
        assert!(absent.hash() == sharded.hash() && absent.hash() != unsharded.hash());
        let map = ClusterMap::from_json(&first_map(&unsharded, 1, &[]).unwrap().to_json()).unwrap();
        assert_eq!(ringfort_wire::budget::of_node(&map, &map.nodes[0].id, &[]), 1 << 30);
        assert_eq!(absent.implied_tags_note(&map), None);
        assert_eq!(
            [absent, sharded, unsharded].map(|it| it.sharded_note(&map).is_some()),
            [false, true, false]
        );
    }

    #[test]
    fn a_wrong_list_is_refused() {
        for (list, why) in
            [("'a'", "must be a list"), ("[1]", "must be a list"), ("['a', 'ab']", "begins with")]
        {
            let error = with(&format!("implied_tags = {list}")).unwrap_err().to_string();
            assert!(error.contains("'implied_tags' in [cluster]") && error.contains(why), "{error}");
        }
    }
}
