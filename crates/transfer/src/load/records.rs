//! One pass over an RDB file, which sorts its records into what is loaded and what is left out.

use std::io::{ErrorKind, Read as _, Seek as _};

use ringfort_cluster::config::reason;
use ringfort_rdb::{FileError, FileLimits, FileReader, ModuleKey, ReadError, Record};
use ringfort_ring::slot_of;
use ringfort_session::functions::named;
use ringfort_toolkit::terminal::progress::Progress;

use super::filter::{Destination, Expired, Filter, describe};
use super::{Codes, Content, Input, KeyRecord, Options, diagnose, released};

/// Maximum size of one value, both in the file and unpacked. A value is held in memory whole.
pub(super) const VALUE_BYTES_MAX: usize = 8 << 30;

/// Bytes that are read at once.
const READ_BYTES: usize = 256 << 10;

/// What a file holds.
pub(super) enum Item<'a> {
    /// A key, with its database in the cluster.
    Key(u8, &'a KeyRecord),
    /// The code of a function library.
    Library(&'a [u8]),
    /// An auxiliary field and its value.
    Aux(&'a [u8], &'a [u8]),
    Expired,
    /// A key outside the slots of the file's server.
    Misplaced,
    /// A key that Ringfort cannot hold, as a sentence.
    Unsupported(String),
    /// The end of the file, with the reader's findings and whether more bytes follow.
    End(&'a FileReader, bool),
}

impl Input {
    /// Passes each key to `take`, with its database in the cluster, and returns the function libraries. Leaves the file at
    /// its start.
    ///
    /// # Errors
    /// See [`read`].
    pub(crate) fn list(
        &mut self,
        options: &Options,
        expired: Expired,
        progress: &Progress,
        mut take: impl FnMut(u8, &[u8]) -> anyhow::Result<()>,
    ) -> anyhow::Result<Codes> {
        let mut codes = Codes::new();
        self.file.rewind()?;
        read(self, &mut Filter::new(options, expired)?, Some(progress), &mut |item| {
            match item {
                Item::Key(database, record) => take(database, &record.key)?,
                Item::Library(code) => codes.extend(named(code).map(|library| (library.name, library.code))),
                _ => {}
            }
            Ok(())
        })?;
        self.file.rewind()?;
        Ok(codes)
    }
}

/// Passes each item of a file to `take`, and counts keys and bytes in `progress`, if there is one.
///
/// # Errors
/// The file is unreadable, invalid or incomplete, or `take` fails.
pub(super) fn read(
    input: &Input,
    filter: &mut Filter,
    progress: Option<&Progress>,
    take: &mut dyn FnMut(Item<'_>) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let mut file = &input.file;
    let unread = |error: std::io::Error| anyhow::anyhow!("cannot read the file: {}", reason(&error));
    let limits = FileLimits { record_bytes_max: VALUE_BYTES_MAX, expanded_bytes_max: VALUE_BYTES_MAX };
    let (mut reader, mut buffer) =
        (FileReader::extended(limits), diagnose::read_head(&mut file).map_err(unread)?);
    diagnose::check_head(&buffer)?;
    let (mut len, mut pushed) = (buffer.len(), 0);
    buffer.resize(READ_BYTES, 0);
    while len != 0 {
        reader.push(&buffer[..len]);
        pushed += len as u64;
        let mut keys = 0;
        let has_ended = take_records(&mut reader, input, filter, &mut |item| {
            keys += u64::from(matches!(item, Item::Key(..)));
            take(item)
        })?;
        if let Some(progress) = progress {
            progress.add(keys, len as u64);
        }
        if has_ended && filter.is_append_only {
            return take(Item::End(&reader, false));
        }
        if has_ended {
            let after = len - (pushed - reader.position()) as usize;
            let tail = diagnose::read_head(&mut (&buffer[after..len]).chain(file)).map_err(unread)?;
            diagnose::check_tail(&tail)?;
            return take(Item::End(&reader, !tail.is_empty()));
        }
        len = loop {
            match file.read(&mut buffer) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                read => break read.map_err(unread)?,
            }
        };
    }
    Err(diagnose::cut_off(pushed))
}

/// Passes on the records that are complete. Returns whether the file has ended.
fn take_records(
    reader: &mut FileReader,
    input: &Input,
    filter: &mut Filter,
    take: &mut dyn FnMut(Item<'_>) -> anyhow::Result<()>,
) -> anyhow::Result<bool> {
    loop {
        match reader.next_record() {
            Ok(None) => return Ok(false),
            Ok(Some(Record::End)) => return Ok(true),
            Ok(Some(Record::Aux(name, _))) if filter.is_append_only && name == b"aof-base" => {}
            Ok(Some(Record::Aux(name, value))) => take(Item::Aux(&name, &value))?,
            Ok(Some(Record::Function(_))) if filter.skips_functions => {}
            Ok(Some(Record::Function(code))) => take(Item::Library(&code))?,
            Ok(Some(Record::Key(record))) => take_key((*record).into(), reader, input, filter, take)?,
            // Old servers could save a collection without elements, which means that the key does not exist.
            Err(FileError::Key { error: ReadError::Empty, .. }) => {}
            Err(error) => {
                if let FileError::Key { key, .. } = &error
                    && let Some(ModuleKey { payload, expires_ms }) = reader.take_module_key()
                {
                    let value = Content::decode(&payload)?;
                    let record =
                        KeyRecord { database: reader.database(), key: key.clone(), value, expires_ms };
                    take_key(record, reader, input, filter, take)?;
                    continue;
                }
                let why = match (&error, reader.foreign()) {
                    (FileError::Key { key, .. }, Some(foreign)) => (key, format!("holds {foreign}")),
                    (FileError::Key { key, error: ReadError::TooLarge }, None) => {
                        (key, format!("unpacks to over {} GiB", VALUE_BYTES_MAX >> 30))
                    }
                    _ => return Err(diagnose::of_error(&error, reader.version())),
                };
                if filter.includes(reader.database()) {
                    take(Item::Unsupported(describe(reader.database(), why.0, &why.1)))?;
                }
            }
        }
    }
}

fn take_key(
    mut record: KeyRecord,
    reader: &FileReader,
    input: &Input,
    filter: &mut Filter,
    take: &mut dyn FnMut(Item<'_>) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    if !filter.includes(record.database) || is_partial_copy(reader, &record.key) {
        return Ok(());
    }
    if !input.slots.serves(&record.key) {
        return take(Item::Misplaced);
    }
    take(match filter.route(&record)? {
        Destination::Database(database)
            if input.is_left_out.as_ref().is_some_and(|is_left_out| is_left_out(database, &record.key)) =>
        {
            return Ok(());
        }
        Destination::Database(database) => {
            released::restore(&mut record.value);
            Item::Key(database, &record)
        }
        Destination::Expired => Item::Expired,
        Destination::Unsupported(what) => Item::Unsupported(what),
    })
}

/// Whether a key belongs to another server, from which the file's server was only receiving it.
#[expect(clippy::disallowed_methods, reason = "the source follows the rule of Redis")]
fn is_partial_copy(reader: &FileReader, key: &[u8]) -> bool {
    reader.imported_slots().iter().any(|slots| slots.contains(&slot_of(key).0.into()))
}
