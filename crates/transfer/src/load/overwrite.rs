//! Changes the cluster's keys to those of checked files, while a [claim](super::claim) keeps the clients away.

use ringfort_ordered::OrderedSet;
use ringfort_store::DATABASES;
use ringfort_toolkit::status::following::{databases_named, set_of};
use ringfort_toolkit::terminal::progress::Total;
use ringfort_wire::following::databases_in;

use super::{Input, Loader, Plan, Scope, unchanged};

impl Loader<'_> {
    /// Loads the checked files while clients get LOADING in the databases that change. Returns the number of keys.
    ///
    /// # Errors
    /// Another tool has a database, clients have added keys, or the functions conflict with those of the cluster, and
    /// nothing has changed; or the cluster fails for long, and the databases stay loading.
    pub(super) fn overwrite(&self, plan: &Plan, files: Vec<Input>) -> anyhow::Result<u64> {
        let databases = self.databases_to_change(plan)?;
        let is_claimed = !self.options.has_no_clients && !databases.is_empty();
        let claim = is_claimed.then(|| self.claim(set_of(&databases)));
        let claim = claim.transpose().map_err(unchanged)?;
        // Count again, since clients could write until now.
        let existing = self.check_announced(&databases).map_err(unchanged)?;
        // The functions go first, because the cluster may still refuse them.
        self.install_functions(plan, &databases, plan.scope)?;
        let write = || {
            self.record_event("LOADING", 0);
            self.delete_keys(&existing)?;
            self.set_up_memory(plan)?;
            self.progress.phase("loading", Total::Keys(plan.survey.keys()));
            let loaded = files.into_iter().map(|file| self.load(file)).sum::<anyhow::Result<u64>>();
            // A partition that has restarted empty refuses the writes until it has logged the claim again.
            match (loaded, self.check_no_loss(plan)) {
                (Err(error), Err(loss)) => Err(anyhow::anyhow!("{error:#}; {loss:#}")),
                (loaded, checked) => checked.and(loaded),
            }
        };
        let Some(claim) = claim else { return write() };
        let advice = self.advice_after_failure(set_of(&databases));
        let with_advice = |error: anyhow::Error| match claim.is_taken() {
            true => anyhow::anyhow!(
                "another tool or `ringfort promote --force` has taken the databases of this restore"
            ),
            false => anyhow::anyhow!("{error:#}; {advice}"),
        };
        claim.begin_changes(set_of(&databases), &advice).map_err(with_advice)?;
        let keys = write().map_err(with_advice)?;
        self.release(&claim).map_err(with_advice)?;
        Ok(keys)
    }

    /// Meets the refusals of [`Loader::overwrite`], and changes nothing.
    ///
    /// # Errors
    /// Another tool has a database, or the functions conflict with those of the cluster.
    pub(super) fn check_overwrite(&self, plan: &Plan) -> anyhow::Result<()> {
        let databases = self.databases_to_change(plan)?;
        self.dead_restores(set_of(&databases))?;
        self.install_functions(plan, &databases, plan.scope).map(drop)
    }

    /// Returns the databases that get keys, and those that `--replace` must empty, which it announces.
    fn databases_to_change(&self, plan: &Plan) -> anyhow::Result<OrderedSet<u8>> {
        let mut changed = plan.survey.databases();
        let mut in_scope =
            if plan.scope == Scope::Cluster { (0..DATABASES).collect() } else { changed.clone() };
        in_scope.extend(self.announced.get().into_iter().flatten());
        let concerned = set_of(if self.options.replace { &in_scope } else { &changed });
        let restores = self.other_restores(concerned).map_err(unchanged)?;
        self.announce(&in_scope, plan.scope)?;
        if self.options.replace {
            changed.extend(self.check_announced(&in_scope).map_err(unchanged)?.databases());
            // An interrupted restore may have emptied a database in which this file has no key.
            changed.extend(restores.iter().flat_map(|restore| databases_in(restore.databases & concerned)));
        }
        Ok(changed)
    }

    /// Says how to go on after a failure that has left a set of databases incomplete.
    fn advice_after_failure(&self, databases: u32) -> String {
        let flags =
            if self.options.replace || self.options.merge { "" } else { " with --replace or --merge" };
        format!(
            "the cluster has only a part of the data, so clients of {} get LOADING: run this command again{flags}, or keep \
             that part by `ringfort promote --force --database {}`",
            databases_named(databases),
            databases.trailing_zeros()
        )
    }
}
