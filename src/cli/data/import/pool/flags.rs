//! The flags by which `import` and `compare` take a pool.

use std::path::PathBuf;

use ringfort_client::Url;

use super::twemproxy;
use crate::cli::data::load::Mapping;

#[derive(Debug, clap::Args)]
#[group(id = "pool_flags")]
pub(in crate::cli) struct PoolFlags {
    /// Take the servers, their password and their database from this config file of twemproxy
    #[arg(long, value_name = "FILE", help_heading = "A pool of servers")]
    twemproxy: Option<PathBuf>,
    /// The pool of that file, if it has several
    #[arg(long, value_name = "NAME", help_heading = "A pool of servers")]
    pool: Option<String>,
    /// Leave out the keys that are on more than one server, as a cache may
    #[arg(long, help_heading = "A pool of servers")]
    pub(in crate::cli) drop_duplicates: bool,
}

impl PoolFlags {
    /// Returns the servers of `--twemproxy`, or none without that flag.
    ///
    /// The clients of twemproxy see any database as number 0. So it goes there, unless `mappings` say otherwise.
    ///
    /// # Errors
    /// The file is refused, or a mapping names a database that the pool does not use.
    pub(in crate::cli) fn read_file(&self, mappings: &mut Vec<Mapping>) -> anyhow::Result<Vec<Url>> {
        let Some(path) = &self.twemproxy else {
            anyhow::ensure!(self.pool.is_none(), "--pool needs --twemproxy");
            return Ok(Vec::new());
        };
        let urls = twemproxy::read(path, self.pool.as_deref())?;
        let from = urls[0].database.unwrap_or(0);
        anyhow::ensure!(
            mappings.iter().all(|mapping| mapping.from == from),
            "the pool's keys are in database {from} of its servers: use --database {from}:TO"
        );
        if mappings.is_empty() && from != 0 {
            mappings.push(Mapping { from, to: 0 });
        }
        Ok(urls)
    }
}
