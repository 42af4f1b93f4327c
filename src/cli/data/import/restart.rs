//! What a live import records in its [folder](super::state), and how it continues from there. Without `--state`, nothing is
//! recorded.

use super::feed::{Feed, FullCopy, NeedsCopy, Stream};
use super::live::Live;
use super::state::Saved;
use crate::replication::Checkpoint;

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
        let Some(stream) = saved.stream else { return Ok(false) };
        *self.sources.lock() = saved.sources;
        *self.libraries.lock() = state.libraries()?;
        let feed = &self.feeds[0];
        match state.open_stream(&stream) {
            Ok((kept, replication_id, copy)) => {
                feed.start_stream(stream.checkpoint, Some(kept));
                feed.servers.set_id(replication_id);
                feed.stream().is_loaded.store(stream.is_loaded, std::sync::atomic::Ordering::SeqCst);
                *feed.copy.lock() =
                    copy.map(|file| FullCopy { file, stream: feed.stream(), is_unrelated: false });
            }
            Err(error) => {
                self.progress.warn(&format!("copying the source again: its spool is damaged ({error})"))
            }
        }
        Ok(true)
    }

    /// Records that checked copies are about to replace keys.
    pub(super) fn begin_load(&self, copies: &[(&Feed<'_>, FullCopy)]) -> anyhow::Result<()> {
        for (feed, FullCopy { stream, .. }) in copies {
            *feed.complete_until_ms.lock() = None;
            if let Some((state, kept)) = self.state.zip(stream.kept.as_ref()) {
                self.cluster.update_map()?;
                state.begin_load(kept, stream.start, &self.cluster.map()?)?;
            }
        }
        Ok(())
    }

    pub(super) fn save_checkpoint(&self, stream: &Stream, checkpoint: Checkpoint) -> anyhow::Result<()> {
        self.state.zip(stream.kept.as_ref()).map_or(Ok(()), |(state, kept)| state.advance(kept, checkpoint))
    }

    pub(super) fn save(&self, change: impl FnOnce(&mut Saved)) -> anyhow::Result<()> {
        self.state.map_or(Ok(()), |state| state.update(change))
    }

    /// Checks that no partition was recovered since the load, as after a power loss.
    ///
    /// # Errors
    /// One was ([`NeedsCopy`]), or the proxy does not answer.
    pub(super) fn check_no_recovery(&self) -> anyhow::Result<()> {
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
