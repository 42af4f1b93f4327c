//! Keeps a copy of the journal in the data folder. The whole file is replaced, so it has the journal's bounds.

use ringfort_engine::files::{self, Readers, ReplaceOptions};
use ringfort_engine::folder::layout::EVENTS_FILE;
use ringfort_net::event;
use ringfort_net::system::spawn_thread;
use ringfort_net::{decode_events, encode_events};
use ringfort_session::journal;
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use tokio::time::sleep;

/// Least time between two writes, so that a flood of events does not keep the disk busy.
const WRITE_PAUSE: Duration = Duration::from_secs(1);
/// Most bytes that are read. A full journal has fewer.
const FILE_BYTES_MAX: u64 = 8 << 20;

pub(super) struct EventFile {
    path: PathBuf,
}

impl EventFile {
    /// Puts the stored events into the journal. A missing or damaged file must not keep the node from starting.
    pub(super) fn load(folder: &Path) -> Self {
        let (path, mut bytes) = (folder.join(EVENTS_FILE), Vec::new());
        let _ = File::open(&path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes));
        decode_events(&bytes).for_each(|event| journal().receive(event));
        Self { path }
    }

    /// Stores the journal whenever it has changed, for the last time once `is_finished` is set.
    pub(super) async fn keep(self, mut is_finished: watch::Receiver<bool>, next_look: impl AsyncFn()) {
        let (mut stored_version, mut has_written, mut has_warned) = (0, true, false);
        loop {
            let is_last = tokio::select! {
                _ = is_finished.changed() => true,
                () = sleep(WRITE_PAUSE), if has_written => false,
                () = next_look(), if !has_written => false,
            };
            let version = journal().version();
            has_written = version != stored_version;
            if has_written {
                let outcome = self.store().await;
                match &outcome {
                    Ok(()) => stored_version = version,
                    Err(_) if has_warned => {}
                    Err(error) => {
                        event!(WARN, %error, "the events cannot be stored: a restart would lose the new ones")
                    }
                }
                has_warned = outcome.is_err();
            }
            if is_last {
                return;
            }
        }
    }

    /// Writes on another thread, because the disk may stall.
    async fn store(&self) -> anyhow::Result<()> {
        let (path, events) = (self.path.clone(), journal().newest(usize::MAX));
        let (sender, result) = oneshot::channel();
        spawn_thread("events", move || {
            let options = ReplaceOptions { readers: Readers::Owner, ..ReplaceOptions::default() };
            let temporary = path.with_file_name(format!("{EVENTS_FILE}.tmp"));
            drop(sender.send(files::replace(&path, &temporary, &encode_events(&events), options)));
        })?;
        Ok(result.await??)
    }
}
