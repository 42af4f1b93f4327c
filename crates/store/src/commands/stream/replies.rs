//! Writes stream IDs and entries in replies.

use ringfort_resp::ReplyWriter;

use crate::{
    REPLY_BYTES_MAX,
    commands::{Done, collection::write_element},
    error::CommandError,
    task::{BYTES_PER_STEP, Call, Pause},
    types::stream::{ENTRY_BYTES_MAX, Entry, Stream, StreamId},
};

/// Maximum length of an ID as text: two 20-digit numbers and a dash.
const ID_BYTES_MAX: usize = 41;
/// Maximum size of an ID in a reply, with its framing.
pub(super) const REPLY_ID_BYTES_MAX: usize = ID_BYTES_MAX + 7;
/// Size at which a reply that can be shortened stops taking entries. It admits the largest entry, and leaves room below
/// the reply limit for the headers still to be written.
pub(super) const FILLED_BYTES_MAX: usize = ENTRY_BYTES_MAX.midpoint(REPLY_BYTES_MAX);
/// Steps to write an entry with a few short fields.
const ENTRY_STEPS: usize = 3;

pub(super) fn write_id(id: StreamId, reply: &mut ReplyWriter<'_>) {
    let mut text = [b'-'; ID_BYTES_MAX];
    let mut put_before = |mut at: usize, mut number: u64| loop {
        at -= 1;
        text[at] = b'0' + (number % 10) as u8;
        number /= 10;
        if number == 0 {
            return at;
        }
    };
    let dash = put_before(ID_BYTES_MAX, id.seq) - 1;
    let start = put_before(dash, id.ms);
    reply.bulk(&text[start..]);
}

/// Estimates the steps to write an average entry of this stream.
pub(super) fn entry_steps(stream: &Stream) -> usize {
    ENTRY_STEPS + (stream.entries.sum().bytes / stream.len().max(1)) as usize / BYTES_PER_STEP
}

impl Call<'_> {
    /// Whether `bytes` more fit in a reply that is shortened, rather than rejected, when it is full.
    pub(super) fn has_room_for(&self, bytes: usize) -> bool {
        self.reply.len() - self.start + bytes <= FILLED_BYTES_MAX
    }

    /// Writes an entry and counts the work. The caller awaits the returned pause.
    #[inline]
    pub(super) fn write_entry(&mut self, entry: &Entry<'_>) -> Pause {
        self.reply.array(2);
        self.write_id_and_fields(entry)
    }

    /// Writes an entry as XREADGROUP CLAIM does: with its idle time, and the number of its earlier deliveries.
    pub(super) fn write_entry_with_history(
        &mut self,
        entry: &Entry<'_>,
        idle_ms: u64,
        deliveries: u64,
    ) -> Pause {
        self.reply.array(4);
        let pause = self.write_id_and_fields(entry);
        self.reply.integer(idle_ms as i64);
        self.reply.integer(deliveries as i64);
        pause
    }

    #[inline]
    fn write_id_and_fields(&mut self, entry: &Entry<'_>) -> Pause {
        let (len, fields) = entry.fields();
        write_id(entry.id, &mut self.reply);
        self.reply.array(2 * len);
        for (name, value) in fields {
            write_element(name, &mut self.reply);
            write_element(value, &mut self.reply);
        }
        self.pace.spend(1 + len + entry.sum().bytes as usize / BYTES_PER_STEP)
    }

    /// Writes entries as an array.
    ///
    /// # Errors
    /// The entries do not fit in a reply.
    pub(super) async fn write_entries<'e>(&mut self, entries: impl Iterator<Item = Entry<'e>>) -> Done {
        let (start, mut len) = (self.reply.len(), 0);
        for entry in entries {
            self.write_entry(&entry).await;
            self.check_reply_len().map_err(|_| CommandError::ItemsTooLong)?;
            len += 1;
        }
        self.write_at(start, |reply| reply.array(len));
        Ok(())
    }

    /// Like [`Call::write`], but its error does not suggest a cursor command, since streams have none.
    pub(super) fn write_part(
        &mut self,
        write: impl FnOnce(&mut ReplyWriter<'_>),
    ) -> Result<Pause, CommandError> {
        self.write(write).map_err(|_| CommandError::ItemsTooLong)
    }

    /// Inserts what `head` writes at offset `start` of the buffer, before the parts written since then.
    pub(super) fn write_at(&mut self, start: usize, head: impl FnOnce(&mut ReplyWriter<'_>)) {
        let tail = self.reply.len();
        head(&mut self.reply);
        self.reply.put_before(start, tail);
    }
}
