//! `restore --missing` adds only the keys that the cluster lacks.
//!
//! Clients go on writing, so the partition decides for each key, in the command that creates it: SET NX, or RESTORE without
//! REPLACE. A large value is built under a temporary name in the same slot, and gets its own by RENAMENX.

use std::sync::Arc;

use anyhow::Context as _;
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_ordered::OrderedMap;
use ringfort_rdb::Value;
use ringfort_resp::Command;
use ringfort_ring::{ImpliedTags, PartitionId};
use ringfort_toolkit::terminal::output::counted;
use ringfort_toolkit::terminal::progress::{Progress, Total, duration};
use serde_json::json;

use super::commands::{self, Batch, Sink};
use super::leaders::Connections;
use super::records::Item;
use super::size::Sizes;
use super::writer::{ATTEMPTS_MAX, Direct, Skipped, SkippedKey, Writer};
use super::{Content, Input, KeyRecord, Loader, Plan, quoted};

/// Part of the errors of RESTORE and FUNCTION RESTORE for a name that is taken.
pub(super) const NAME_TAKEN: &str = " already exists";
/// The error of a RENAMENX that is repeated after a failover.
const NO_SOURCE: &str = "ERR no such key";
/// Time after its last piece at which a temporary key expires, in case the restore has died.
const TEMPORARY_SECONDS: &[u8] = b"3600";
/// Most skipped keys that are named without `--json`.
const LISTED_MAX: u64 = 20;
/// Most keys, and bytes of keys, whose existence is asked at a time.
const ASKED_KEYS: usize = 8192;
const ASKED_BYTES: usize = 4 << 20;

/// Writes the one command that creates a small key. It answers OK only if the key was absent.
pub(super) fn write(record: &KeyRecord, sink: &mut dyn Sink) -> anyhow::Result<()> {
    let (key, expiry) = (&record.key[..], record.expires_ms.map(|at| at.to_string()));
    match (&record.value, expiry.as_deref()) {
        (Content::Plain(Value::String(string)), None) => sink.command(Command::Set, &[key, string, b"NX"]),
        (Content::Plain(Value::String(string)), Some(at)) => {
            sink.command(Command::Set, &[key, string, b"NX", b"PXAT", at.as_bytes()])
        }
        (value, at) => {
            let payload = value.payload();
            sink.command(Command::Restore, &[key, at.unwrap_or("0").as_bytes(), &payload, b"ABSTTL"])
        }
    }
}

/// Creates a large key. Returns `false` if it exists.
pub(super) fn write_large(
    record: &KeyRecord,
    value: &Value,
    tags: &ImpliedTags,
    direct: &mut Direct<'_>,
) -> anyhow::Result<bool> {
    let key = &record.key[..];
    if direct.call(Command::Exists, &[key])? == Some(1) {
        return Ok(false);
    }
    // The name starts like the key, so that the user's key patterns allow it.
    let (start, random) = (&key[..key.len().min(200)], ringfort_net::system::random());
    let name = (0..1 << 20)
        .map(|number| [start, format!("~ringfort-restore-{random:016x}-{number}").as_bytes()].concat())
        .find(|name| tags.slot_in(direct.database, name) == direct.slot)
        .context("no temporary name is in its slot")?;
    let mut temporary = Temporary { direct, name: &name };
    let is_created = temporary.build_and_rename(record, value);
    let removed = temporary.direct.call(Command::Unlink, &[&name]);
    is_created.and_then(|is_created| removed.map(|_| is_created))
}

/// The key in which a large value is built.
struct Temporary<'a, 'b> {
    direct: &'a mut Direct<'b>,
    name: &'a [u8],
}

impl Temporary<'_, '_> {
    fn build_and_rename(&mut self, record: &KeyRecord, value: &Value) -> anyhow::Result<bool> {
        let (name, key) = (self.name, &record.key[..]);
        for _ in 0..ATTEMPTS_MAX {
            commands::write_pieces(name, value, self)?;
            let (count, len_min) = least_length(value);
            if self.direct.call(count, &[name])? < Some(len_min as i64) {
                continue;
            }
            // The expiry is set before the renaming, because afterwards a client may have replaced the key.
            match record.expires_ms {
                Some(at) => self.direct.call(Command::PExpireAt, &[name, at.to_string().as_bytes()])?,
                None => self.direct.call(Command::Persist, &[name])?,
            };
            self.direct.piece.accepted_error = Some(NO_SOURCE);
            if let Some(renamed) = self.direct.call(Command::RenameNx, &[name, key])? {
                return Ok(renamed == 1);
            }
            // The temporary key has been renamed already, has expired, or has been evicted.
            if self.direct.call(Command::Exists, &[key])? == Some(1)
                || len_min == 0
                || may_be_over(record.expires_ms)
            {
                return Ok(true);
            }
        }
        anyhow::bail!("the key was evicted while it was written")
    }
}

impl Sink for Temporary<'_, '_> {
    fn command(&mut self, command: Command, args: &[&[u8]]) -> anyhow::Result<()> {
        self.direct.command(command, args)
    }

    fn end_piece(&mut self) -> anyhow::Result<()> {
        self.direct.call(Command::Expire, &[self.name, TEMPORARY_SECONDS]).map(drop)
    }
}

/// The command that returns a value's length, and the length that it has unless a piece was lost.
fn least_length(value: &Value) -> (Command, usize) {
    match value {
        Value::Hash(hash) => (Command::HLen, hash.iter().filter(|(.., at)| !may_be_over(*at)).count()),
        _ => commands::length(value).unwrap_or((Command::Exists, 1)),
    }
}

/// Whether a time may have passed on the nodes, whose clocks may be some seconds ahead.
fn may_be_over(at_ms: Option<u64>) -> bool {
    at_ms.is_some_and(|at_ms| at_ms < SystemClock.now().wall_ms + 10_000)
}

/// Names keys that were skipped, each with its database, and adds them to `count` or to `resent`.
fn report(skipped: Vec<SkippedKey>, count: &mut u64, resent: &mut u64, progress: &Progress) {
    for SkippedKey { database, key, is_resent } in skipped {
        let fields = || {
            let name =
                std::str::from_utf8(&key).map_or_else(|_| key.escape_ascii().to_string(), str::to_owned);
            json!({ "database": database, "key": name })
        };
        if is_resent {
            *resent += 1;
            if progress.is_json() {
                progress.say("resent", "the key existed when it was sent again", fields());
            }
            continue;
        }
        *count += 1;
        if *count <= LISTED_MAX || progress.is_json() {
            let text = format!("skipped {} in database {database}, which exists", quoted(&key));
            progress.say("skipped", &text, fields());
        } else if *count == LISTED_MAX + 1 {
            progress.say("skipped", "more keys are skipped; --json names them all", json!({}));
        }
    }
}

impl Loader<'_> {
    /// Adds what the cluster lacks of the checked `files`, and prints the result.
    pub(super) fn load_missing(&self, plan: &Plan, files: Vec<Input>, started_us: u64) -> anyhow::Result<()> {
        let (survey, progress) = (&plan.survey, self.progress);
        self.record_event("LOADING", 0);
        let libraries = self.add_missing_functions(plan)?;
        progress.phase("loading", Total::Keys(survey.keys()));
        let (mut keys, mut skipped, mut resent) = (0, 0, 0);
        let names = Arc::new(Skipped::default());
        let mut report_new =
            || report(std::mem::take(&mut names.lock()), &mut skipped, &mut resent, progress);
        for file in files {
            let writer = Writer::start(&self.leaders, Some(names.clone()), progress.counts())?;
            keys += self.load_with(file, writer, &mut report_new).map_err(|error| {
                anyhow::anyhow!(
                    "{error:#}; the cluster may lack a part of the file: mend that cause, and load it again with --missing"
                )
            })?;
        }
        report_new();
        self.check_no_loss(plan)
            .map_err(|error| anyhow::anyhow!("{error:#}, so load them again with --missing"))?;
        keys -= resent;
        self.record_event("LOADED", keys - skipped);
        self.finish_setup(plan)?;
        let seconds = (SystemClock.now().boot_us - started_us) as f64 / 1e6;
        let mut text = format!("loaded {}", counted(keys - skipped, "key", "keys"));
        if libraries != 0 {
            text += &format!(" and {}", counted(libraries, "function library", "function libraries"));
        }
        text += &format!(
            " in {}; skipped {}",
            duration(seconds),
            counted(skipped, "key that exists", "keys that exist")
        );
        if resent != 0 {
            text += &format!(
                "; {} existed when sent again after an interruption, written by this restore or by a client",
                counted(resent, "more key", "more keys")
            );
        }
        text.extend(survey.left_out().map(|left_out| format!("; left out {left_out}")));
        let mut fields = survey.json();
        if resent != 0 {
            fields["resent"] = json!(resent);
        }
        (fields["keys"], fields["skipped"]) = (json!(keys - skipped), json!(skipped));
        (fields["libraries"], fields["seconds"]) = (json!(libraries), json!(seconds));
        progress.finish(&text, fields);
        Ok(())
    }

    /// Adds the keys of `files` that the cluster lacks to `sizes`. Leaves each file at its start.
    pub(super) fn measure_missing(&self, files: &mut [Input], mut sizes: Sizes) -> anyhow::Result<Sizes> {
        self.progress.phase("measuring", Total::Unknown);
        let mut connections = Connections::new(self.leaders.clone());
        let count = sizes.partitions;
        // For each database and partition, an EXISTS for each key, and the bytes of those keys.
        let mut asked: OrderedMap<(u8, PartitionId), (Batch, Vec<u64>)> = OrderedMap::new();
        let mut asked_bytes = 0;
        self.read_all(files, |item| {
            if let Item::Key(database, record) = item {
                let partition = count.of(self.implied_tags().slot_in(database, &record.key));
                let start = || (Batch::of(database, partition, count), Vec::new());
                let (batch, bytes) = asked.entry((database, partition)).or_insert_with(start);
                batch.command(Command::Exists, &[&record.key])?;
                bytes.push(sizes.measure(record)?);
                asked_bytes += record.key.len() + ASKED_BYTES / ASKED_KEYS;
            }
            if asked_bytes >= ASKED_BYTES || matches!(item, Item::End(..)) {
                asked_bytes = 0;
                for ((_, partition), (batch, bytes)) in std::mem::take(&mut asked) {
                    let replies = connections.run(partition, &batch)?;
                    let absent =
                        replies.iter().skip(1).zip(bytes).filter(|(it, _)| it.as_integer() == Some(0));
                    sizes.add_bytes(partition, absent.map(|(_, bytes)| bytes).sum());
                }
            }
            Ok(())
        })?;
        Ok(sizes)
    }
}
