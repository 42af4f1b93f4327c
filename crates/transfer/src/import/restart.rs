//! What a live import records in its [folder](super::state), and how it continues from there. Without `--state`, nothing is
//! recorded.

use std::sync::atomic::Ordering::SeqCst;

use ringfort_ordered::OrderedMap;

use super::apply::{Transactions, read_places};
use super::cluster_history::LOST_WRITES;
use super::feed::{Feed, FullCopy, NeedsCopy, Stream};
use super::live::Live;
use super::source_history::Relation;
use super::state::{Saved, SavedStream, State};
use crate::import::core::{Checkpoint, Place, Step};
use crate::load::Plan;

impl Live<'_> {
    /// Takes over the databases and the stream of the previous process. Returns whether that had begun to load a copy.
    ///
    /// # Errors
    /// The folder cannot be read, or the cluster fails for long.
    pub(super) fn take_over(&self) -> anyhow::Result<bool> {
        let Some(state) = self.state else { return Ok(false) };
        let saved = state.saved();
        self.cluster.update_map()?;
        let own = self.cluster.map()?.following().import_with_state(saved.number);
        // From here on the previous process changes nothing, even if it was only stalled.
        self.cluster.follow(own.map_or(0, |own| own.databases))?;
        // What the previous process has left half done stays hidden until this one has completed it.
        self.cluster
            .set_loading([0], self.cluster.map()?.following().loading() & self.cluster.databases())?;
        *self.libraries.lock() = state.libraries()?;
        let Some(stream) = saved.stream else { return Ok(false) };
        *self.sources.lock() = saved.sources;
        let feed = &self.feeds[0];
        *feed.history.lock() = stream.source.clone();
        feed.has_lost_writes.store(stream.has_lost_writes, SeqCst);
        self.cluster_history.lock().state_ids = saved.state_ids;
        self.check_cluster()?;
        let mut places = read_places(self)?;
        // Other databases may still have the places of earlier imports.
        places.retain(|database, place| place.stream == stream.id || stream.places.contains_key(database));
        let last = places.values().copied().max_by_key(|place| place.step);
        match self.open_stream(state, &stream, &places) {
            Err(error) if error.is::<NeedsCopy>() => {
                self.progress.warn(&format!("copying the source again: {error}"));
                feed.has_lost_writes.store(true, SeqCst);
                // The copy must include what the cluster has, of which the folder may know nothing.
                last.and_then(Place::source_id).into_iter().for_each(|id| feed.servers.set_id(id));
                feed.history.lock().covered.take_if(|_| last.is_some_and(|last| last.stream != stream.id));
            }
            outcome => outcome?,
        }
        feed.stream().written.store(last.map_or(stream.checkpoint.offset, |last| last.step.offset), SeqCst);
        Ok(true)
    }

    /// Continues a saved stream, or fails with [`NeedsCopy`] if the folder does not fit the cluster's `places`.
    fn open_stream(
        &self,
        state: &State,
        saved: &SavedStream,
        places: &OrderedMap<u64, Place>,
    ) -> anyhow::Result<()> {
        let feed = &self.feeds[0];
        let (kept, replication_id, copy) =
            state.open_stream(saved).map_err(|error| NeedsCopy(format!("its spool is damaged ({error})")))?;
        feed.servers.set_id(replication_id);
        let needs_copy = |why: &str| NeedsCopy(why.to_owned());
        // The spool is synced before it is applied, so no crash leaves a place beyond its end.
        anyhow::ensure!(
            places.values().all(|place| place.stream == saved.id && place.step.offset <= kept.spool.end()),
            needs_copy("the cluster has writes that the folder lacks, so one of the two has gone back")
        );
        if saved.is_loaded {
            let is_kept = |(database, step): (&u64, &Step)| {
                places.get(database).is_some_and(|place| place.step >= *step)
            };

            anyhow::ensure!(saved.places.iter().all(is_kept), needs_copy(LOST_WRITES));
            anyhow::ensure!(
                places.values().all(|place| place.is_done),
                needs_copy("the cluster has only a part of a command or of a copy")
            );
            self.check_no_known_loss(feed)?;
            *kept.places.lock() = places.iter().map(|(database, place)| (*database, place.step)).collect();
        }
        feed.start_stream(saved.checkpoint, Some(kept));
        feed.stream().is_loaded.store(saved.is_loaded, SeqCst);
        *feed.copy.lock() =
            copy.map(|file| FullCopy { file, stream: feed.stream(), relation: Relation::Accepted });
        Ok(())
    }

    /// Records that the copies of a `plan` are about to replace keys.
    pub(super) fn begin_load(&self, copies: &[(&Feed<'_>, FullCopy)], plan: &Plan) -> anyhow::Result<()> {
        for (feed, FullCopy { stream, relation, .. }) in copies {
            self.accepts_loss.fetch_and(*relation == Relation::Accepted, SeqCst);
            *feed.complete_until_ms.lock() = None;
            feed.has_lost_writes.store(false, SeqCst);
            feed.history.lock().last_restore = plan.survey.last_restore;
            if let Some((state, kept)) = self.state.zip(stream.kept.as_ref()) {
                self.cluster.update_map()?;
                // Without these places, a folder that is put back could load this copy over a later one.
                Transactions::new(self, Some(kept)).store_copy(stream.start.offset, false)?;
                let history = feed.history.lock().clone();
                state.begin_load(kept, stream.start, &self.cluster.map()?, history)?;
            }
        }
        Ok(())
    }

    /// Records that the cluster has the copy of a stream.
    pub(super) fn end_load(&self, feed: &Feed<'_>, stream: &Stream) -> anyhow::Result<()> {
        stream
            .kept
            .iter()
            .try_for_each(|kept| Transactions::new(self, Some(kept)).store_copy(stream.start.offset, true))?;
        self.save_source_history(feed)?;
        self.save_checkpoint(stream, stream.start)
    }

    /// Saves what is known of the source, unless that belongs to a copy which may still be refused.
    pub(super) fn save_source_history(&self, feed: &Feed<'_>) -> anyhow::Result<()> {
        let history = feed.history.lock().clone();
        let id = feed.stream().kept.as_ref().map(|kept| kept.id);
        let is_outdated = |stream: &SavedStream| Some(stream.id) == id && stream.source != history;
        if !self.state.and_then(|state| state.saved().stream).as_ref().is_some_and(is_outdated) {
            return Ok(());
        }
        self.save(|saved| {
            saved.stream.iter_mut().filter(|it| is_outdated(it)).for_each(|it| it.source = history.clone())
        })
    }

    pub(super) fn save_checkpoint(&self, stream: &Stream, checkpoint: Checkpoint) -> anyhow::Result<()> {
        self.state.zip(stream.kept.as_ref()).map_or(Ok(()), |(state, kept)| state.advance(kept, checkpoint))
    }

    pub(super) fn save(&self, change: impl FnOnce(&mut Saved)) -> anyhow::Result<()> {
        self.state.map_or(Ok(()), |state| state.update(change))
    }

    /// Checks that no partition has gone back or was recovered since the load, as after a power loss.
    ///
    /// # Errors
    /// One has ([`NeedsCopy`]), or the cluster does not answer.
    pub(super) fn check_no_recovery(&self) -> anyhow::Result<()> {
        self.check_cluster()?;
        self.feeds.iter().try_for_each(|feed| self.check_no_known_loss(feed))
    }

    /// Like [`Live::check_no_recovery`], for the keys of one primary and without asking the partitions.
    pub(super) fn check_no_known_loss(&self, feed: &Feed<'_>) -> anyhow::Result<()> {
        anyhow::ensure!(!feed.has_lost_writes.load(SeqCst), NeedsCopy(LOST_WRITES.to_owned()));
        let Some(state) = self.state else { return Ok(()) };
        anyhow::ensure!(
            !state.is_outdated(&self.cluster.map()?),
            NeedsCopy("a partition of this cluster was recovered, and may have lost writes".to_owned())
        );
        Ok(())
    }

    /// Lets clients write, and records that the import is over.
    ///
    /// # Errors
    /// The import has lost a database or writes, or the cluster fails for long.
    pub(super) fn promote(&self) -> anyhow::Result<()> {
        self.check_no_recovery()?;
        self.cluster.promote()?;
        // A restart changes nothing even without this record, because the map no longer gives it the databases.
        if let Err(error) = self.save(|saved| saved.is_promoted = true) {
            self.progress.warn(&format!("{error:#}"));
        }
        Ok(())
    }
}
