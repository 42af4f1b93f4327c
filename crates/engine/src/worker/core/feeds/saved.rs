//! Carries a worker's recordings over a planned stop. The replay of the logs records only what follows the snapshots, and
//! nothing of a split's parents, so a feed that is behind would lose its units in a rolling restart.
//!
//! The file is a row of records, each with its length (4) and its CRC-32C (4). A recording is one record for its head, and
//! one for each chunk of entries:
//!
//! | size | field of a head, little-endian |
//! | --- | --- |
//! | 15, 8 | the position of the recording's end; its start |
//! | 8, 4 | the number of its seal, or 0; the number of its chunks |
//! | over 15, or 0 | its history, unless that is empty |
//! | 15 or 0 | the position of its first child |
//!
//! A failure costs at most a gap, and never stops a node.

use super::Feeds;
use super::recordings::Ended;
use crate::log::names::{is_recordings, recordings_name};
use crate::shard::recording::{Recording, RecordingAccount};
use crate::worker::core::Context;
use crate::worker::worker_of;
use anyhow::Context as _;
use ringfort_disk::{Disk, DiskFile};
use ringfort_wire::feed::{History, Position, RecordedEntry};
use ringfort_wire::frame::Reader;
use ringfort_wire::{ClusterMap, GroupId};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

const HEADER_BYTES: u64 = 8;
/// The longest head without a history.
const SHORT_HEAD_BYTES: usize = 50;

/// A file that is written or read from its start.
struct RecordFile {
    file: Arc<dyn DiskFile>,
    offset: u64,
}

impl Feeds {
    /// Ends all recordings, and writes them for the next process. No turn may follow.
    pub(crate) fn save_recordings(&mut self, cx: &mut Context, disk: &dyn Disk) {
        self.end_recordings(cx);
        let (recordings, name) = (&self.recordings, recordings_name(cx.options.worker));
        if recordings.ended.is_empty() {
            return;
        }
        let write = || {
            // The other workers may still need room for the end of their logs.
            if disk.free_bytes()? / 2 < cx.shared.feeds.bytes() {
                return Err(io::ErrorKind::StorageFull.into());
            }
            let mut out = RecordFile { file: disk.create(&name)?, offset: 0 };
            recordings.ended.iter().try_for_each(|ended| out.write_recording(ended))?;
            out.file.sync()?;
            disk.sync_folder()
        };
        if let Err(error) = write() {
            let bytes = recordings.account.bytes.load(Relaxed);
            ringfort_net::event!(WARN, %error, bytes, "the changes that a feed has not read are not saved");
            drop(disk.remove(&name));
        }
    }

    /// Takes over what the last process has saved, and removes its files.
    pub(crate) fn load_recordings(&mut self, cx: &mut Context, disk: &dyn Disk, map: &ClusterMap) {
        for name in disk.list().unwrap_or_default().iter().filter(|name| is_recordings(name)) {
            let loaded = self.load_recordings_from(cx, disk, name);
            let removed = disk.remove(name).map_err(anyhow::Error::from);
            if let Err(error) = loaded.and(removed) {
                ringfort_net::event!(WARN, file = %name, %error, "some changes that were saved for a feed may be missing");
            }
        }
        self.recordings.follow_split(map);
        cx.groups.iter_mut().for_each(|group| self.recordings.skip_recorded(group));
    }

    fn load_recordings_from(&mut self, cx: &Context, disk: &dyn Disk, name: &str) -> anyhow::Result<()> {
        let mut input = RecordFile { file: disk.open(name)?, offset: 0 };
        let recordings = &mut self.recordings;
        while recordings.is_on && input.offset < input.file.bytes()? {
            let ended = input.read_recording(&recordings.account)?;
            // If the log has lost its end, other entries will get the indexes of these.
            let is_beyond_log = cx.groups.get(GroupId::of(ended.end.partition).0).is_some_and(|group| {
                group.incarnation() == ended.end.incarnation
                    && (1..ended.end.index).contains(&group.raft().last_index())
            });
            // After a change of their number, each worker has the files of all earlier ones.
            if worker_of(GroupId::of(ended.end.partition), cx.shared.workers) == cx.options.worker
                && !is_beyond_log
            {
                recordings.keep(ended);
            }
        }
        Ok(())
    }
}

impl RecordFile {
    fn write_recording(
        &mut self,
        Ended { recording, end, history, seal, first_child }: &Ended,
    ) -> io::Result<()> {
        let mut head = Vec::new();
        end.encode(&mut head);
        head.extend_from_slice(&recording.start().to_le_bytes());
        head.extend_from_slice(&seal.unwrap_or(0).to_le_bytes());
        head.extend_from_slice(&(recording.chunks().len() as u32).to_le_bytes());
        if !history.is_empty() {
            history.encode(&mut head);
        }
        first_child.iter().for_each(|position| position.encode(&mut head));
        self.write(&head)?;
        recording.chunks().try_for_each(|chunk| self.write(chunk))
    }

    /// Returns a recording only if it is whole, because a feed would skip the entries that it lacks.
    fn read_recording(&mut self, account: &Arc<RecordingAccount>) -> anyhow::Result<Ended> {
        let head = self.read()?;
        let has_history = head.len() > SHORT_HEAD_BYTES;
        let head = &mut Reader::new(&head, "saved recording");
        let end = Position::decode(head)?;
        let mut recording = Recording::new(head.u64()?, Arc::clone(account));
        let seal = Some(head.u64()?).filter(|number| *number != 0);
        for _ in 0..head.u32()? {
            let mut chunk = self.read()?;
            let last = RecordedEntry::decode_all(&chunk).try_fold(None, |_, entry| entry.map(Some))?;
            let RecordedEntry { index, time_ms, .. } = last.context("a chunk is empty")?;
            recording.push(index, time_ms, &mut chunk);
        }
        let history = if has_history { History::decode(head)? } else { History::unknown(end.index) };
        Ok(Ended { recording, end, history, seal, first_child: Position::decode(head).ok() })
    }

    fn write(&mut self, body: &[u8]) -> io::Result<()> {
        let header = [body.len() as u32, crc32c::crc32c(body)].map(u32::to_le_bytes);
        self.file.write_at(self.offset, header.as_flattened())?;
        self.file.write_at(self.offset + HEADER_BYTES, body)?;
        self.offset += HEADER_BYTES + body.len() as u64;
        Ok(())
    }

    fn read(&mut self) -> anyhow::Result<Vec<u8>> {
        let mut header = [[0; 4]; 2];
        self.file.read_at(self.offset, header.as_flattened_mut())?;
        let [len, sum] = header.map(u32::from_le_bytes);
        anyhow::ensure!(u64::from(len) < self.file.bytes()?, "the file is cut short");
        let mut body = vec![0; len as usize];
        self.file.read_at(self.offset + HEADER_BYTES, &mut body)?;
        anyhow::ensure!(crc32c::crc32c(&body) == sum, "the file is damaged");
        self.offset += HEADER_BYTES + u64::from(len);
        Ok(body)
    }
}
