//! `--replace` announces the databases that it will empty, and later empties no others.
//!
//! Minutes may pass in between, in which the source begins to use a further database, or others fill one in the cluster.

use anyhow::Context as _;
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_ordered::OrderedSet;
use ringfort_toolkit::status::fetch_status;
use ringfort_toolkit::status::following::{databases_named, set_of};
use ringfort_toolkit::terminal::output::counted;
use ringfort_toolkit::terminal::progress::Total;

use super::commands::Batch;
use super::leaders::Connections;
use super::{Existing, Loader, Scope};

impl Loader<'_> {
    /// Checks the keys in `databases`, and with `--replace` says which will be deleted and asks on a terminal. Only the first
    /// call counts.
    ///
    /// # Errors
    /// [`Loader::check_keys`] fails, or the answer is not yes.
    pub(crate) fn announce(&self, databases: &OrderedSet<u8>, scope: Scope) -> anyhow::Result<()> {
        if self.announced.get().is_some() {
            return Ok(());
        }
        let existing = self.check_keys(databases)?;
        if !self.options.replace {
            return Ok(());
        }
        let keys = counted(existing.keys(), "key", "keys");
        let (announced, loss) = match scope {
            Scope::Cluster => {
                (databases.clone(), format!("its functions and all databases, which have {keys}"))
            }
            Scope::Written => (
                existing.databases(),
                format!("{keys} in {}", databases_named(set_of(&existing.databases()))),
            ),
        };
        if !announced.is_empty() && self.options.is_check {
            self.progress.warn(&format!("--replace would delete {loss}"));
        } else if !announced.is_empty() {
            self.options.consent.confirm_during(self.progress, &loss)?;
            // The answer counts only for the cluster that was named, and another may have taken its address meanwhile.
            fetch_status(self.target)?;
        }
        self.announced.get_or_init(|| announced);
        Ok(())
    }

    /// Like [`Loader::check_keys`], once the deletion has been [announced](Loader::announce).
    ///
    /// # Errors
    /// Also if `--replace` would empty a database that it has not announced.
    pub(crate) fn check_announced(&self, databases: &OrderedSet<u8>) -> anyhow::Result<Existing> {
        let existing = self.check_keys(databases)?;
        let others = set_of(&existing.databases()) & !self.announced.get().map_or(0, set_of);
        anyhow::ensure!(
            !self.options.replace || others == 0,
            "the cluster has keys in {}, which --replace has not announced at its start: run the command again to delete \
             them, or keep them by --database FROM:TO",
            databases_named(others)
        );
        Ok(existing)
    }

    /// With `--replace`, empties the databases that [`Loader::check_announced`] has found. Otherwise does nothing.
    ///
    /// # Errors
    /// The cluster fails for long.
    pub(crate) fn delete_keys(&self, existing: &Existing) -> anyhow::Result<()> {
        if !self.options.replace {
            return Ok(());
        }
        self.progress.phase("deleting", Total::Keys(existing.keys()));
        // A second site may take a copy during the deletion, and then needs another one after it.
        drop(self.record_deletion(existing));
        let deleted = Connections::new(self.leaders.clone()).across_splits(|connections, count| {
            let recounted = (count != existing.partitions)
                .then(|| Existing::count(connections, count, &existing.databases()))
                .transpose()?;
            for &(database, partition, keys) in &recounted.as_ref().unwrap_or(existing).counts {
                let mut batch = Batch::of(database, partition, count);
                batch.push(&[b"FLUSHDB"]);
                connections.run(partition, &batch)?;
                self.progress.add(keys, 0);
            }
            connections.confirm_count(count)
        });
        deleted.context("cannot delete all existing keys")?;
        if let Err(error) = self.record_deletion(existing) {
            self.progress
                .warn(&format!("if there is a second site, its import may need --accept-loss: {error:#}"));
        }
        Ok(())
    }

    /// Marks the start or the end of the load in `ringfort events`. A missing right must not fail the load.
    pub(super) fn record_event(&self, step: &str, keys: u64) {
        let _ = self.call(&[b"RINGFORT", b"BACKUP", step.as_bytes(), keys.to_string().as_bytes()], None);
    }

    /// Records in the map that keys go on purpose, so that a second site takes the smaller copy.
    fn record_deletion(&self, existing: &Existing) -> anyhow::Result<()> {
        if existing.keys() == 0 {
            return Ok(());
        }
        let now_ms = SystemClock.now().wall_ms.to_string();
        self.call(&[b"RINGFORT", b"BACKUP", b"RESTORED", now_ms.as_bytes()], None).map(drop)
    }
}
