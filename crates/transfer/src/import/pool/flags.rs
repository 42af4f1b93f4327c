//! The flags by which `import` and `compare` take a pool.

use std::path::PathBuf;

use ringfort_client::Url;
use ringfort_toolkit::terminal::progress::Progress;

use super::{Twemproxy, twemproxy};
use crate::import::Source;
use crate::load::Mapping;

#[derive(Debug, clap::Args)]
#[group(id = "pool_flags")]
pub(crate) struct PoolFlags {
    /// Take the servers from this config file of twemproxy, and of their keys those that twemproxy shows
    #[arg(long, value_name = "FILE", help_heading = "A pool of servers")]
    twemproxy: Option<PathBuf>,
    /// The pool of that file, if it has several
    #[arg(long, value_name = "NAME", help_heading = "A pool of servers")]
    pool: Option<String>,
    /// Without --twemproxy, leave out the keys that are on more than one server, as a cache may
    #[arg(long, help_heading = "A pool of servers")]
    pub(crate) drop_duplicates: bool,
}

/// What `--twemproxy` says about a pool apart from its servers. The default is for a source without that flag.
#[derive(Default)]
pub(crate) struct ConfiguredPool {
    twemproxy: Option<Twemproxy>,
    redis_db: u64,
    /// Whether the user has named the database by `--database`.
    is_database_given: bool,
}

impl PoolFlags {
    /// Returns the servers and settings of `--twemproxy`, or no server without that flag. Each URL names the database to read.
    ///
    /// The clients of twemproxy see any database as number 0. So it goes there, unless `mappings` say otherwise.
    ///
    /// # Errors
    /// The file is refused, or a mapping names a database that the pool cannot use.
    pub(crate) fn read_file(
        &self,
        mappings: &mut Vec<Mapping>,
    ) -> anyhow::Result<(Vec<Url>, ConfiguredPool)> {
        let Some(path) = &self.twemproxy else {
            anyhow::ensure!(self.pool.is_none(), "--pool needs --twemproxy");
            return Ok((Vec::new(), ConfiguredPool::default()));
        };
        let (mut urls, twemproxy) = twemproxy::read(path, self.pool.as_deref())?;
        let redis_db = urls[0].database.unwrap_or(0);
        let is_database_given = !mappings.is_empty();
        let from = mappings.first().map_or(redis_db, |mapping| mapping.from);
        anyhow::ensure!(
            [0, redis_db].contains(&from) && mappings.iter().all(|mapping| mapping.from == from),
            wrong_database(redis_db)
        );
        if !is_database_given && from != 0 {
            mappings.push(Mapping { from, to: 0 });
        }
        for url in &mut urls {
            url.database = Some(from);
        }
        Ok((urls, ConfiguredPool { twemproxy: Some(twemproxy), redis_db, is_database_given }))
    }
}

impl ConfiguredPool {
    /// [Discovers](Source::discover) the source, and makes it show the keys that twemproxy shows.
    ///
    /// # Errors
    /// Also if the running twemproxy contradicts its file, or the pool's database is unclear.
    pub(crate) fn discover(mut self, source: &mut Source, progress: &Progress) -> anyhow::Result<()> {
        let Some(mut twemproxy) = self.twemproxy.take() else { return source.discover(progress) };
        twemproxy.routing.renumber(&remove_aliases(source)?);
        source.discover(progress)?;
        self.check_database(source)?;
        // The primaries of a Redis Cluster are not the servers of the file.
        if !source.is_cluster() {
            twemproxy.routing = twemproxy.confirm(&source.primaries, progress)?;
            source.twemproxy = Some(twemproxy);
        }
        Ok(())
    }

    /// Checks that the database which is read is the one with the pool's keys.
    ///
    /// If a server rejects the SELECT of `redis_db`, twemproxy goes on in database 0.
    ///
    /// # Errors
    /// A server does not answer, or the keys may be in the other of the two databases.
    fn check_database(&self, source: &Source) -> anyhow::Result<()> {
        let redis_db = self.redis_db;
        if redis_db == 0 {
            return Ok(());
        }
        let (read, other) = if source.only_database == Some(0) { (0, redis_db) } else { (redis_db, 0) };
        if !self.may_select_fail(source)? {
            anyhow::ensure!(read == redis_db, wrong_database(redis_db));
            return Ok(());
        }
        let filled = source.all_databases()?;
        let choice = format!("name the pool's by --database 0:0 or --database {redis_db}:0");
        let doubt = match (filled.contains(&read), filled.contains(&other)) {
            (true, false) => return Ok(()),
            (false, true) => format!("database {other}, but not in {read}: use --database {other}:0"),
            _ if self.is_database_given => return Ok(()),
            (true, true) => format!("both databases: {choice}"),
            (false, false) => format!("neither database: {choice}"),
        };
        anyhow::bail!(
            "twemproxy uses database 0 instead of redis_db {redis_db} if its SELECT fails, as it does with redis_auth; \
             the servers have keys in {doubt}"
        )
    }

    fn may_select_fail(&self, source: &Source) -> anyhow::Result<bool> {
        let database = self.redis_db.to_string();
        for primary in &source.primaries {
            // Version 0.5.0 of twemproxy sends SELECT before AUTH. Some builds have a patch for that.
            if primary.access.connect_anonymously(&primary.address)?.call(&["SELECT", &database]).is_err() {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Keeps one address of each server that has several. Returns the new index of each former primary.
fn remove_aliases(source: &mut Source) -> anyhow::Result<Vec<usize>> {
    let (mut ids, mut indices) = (Vec::new(), Vec::new());
    for primary in std::mem::take(&mut source.primaries) {
        let id = primary.run_id()?.unwrap_or_else(|| primary.address.clone());
        indices.push(ids.iter().position(|known| *known == id).unwrap_or_else(|| {
            ids.push(id);
            source.primaries.push(primary);
            ids.len() - 1
        }));
    }
    Ok(indices)
}

fn wrong_database(redis_db: u64) -> String {
    format!("the pool's keys are in database {redis_db} of its servers: use --database {redis_db}:TO")
}
