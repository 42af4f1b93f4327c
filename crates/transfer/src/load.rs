//! Loads RDB files into a running cluster, for `ringfort restore` and `ringfort import`.
//!
//! A file is read twice, so that nothing changes unless all of it can be loaded:
//!
//! 1. [`Loader::check`] reads it to the end ([`survey`]), and refuses it if it is damaged, has values that Ringfort
//!    cannot hold ([`filter`]) or does not fit into memory ([`size`]), or if the cluster has keys.
//! 2. [`Loader::overwrite`] takes the databases from the clients ([`claim`]), installs the functions, and with `--replace`
//!    deletes the keys.
//! 3. [`Loader::load`] reads it again and writes its keys ([`writer`]) to the partitions' leaders ([`leaders`]).
//!
//! [`load_file`] does all three, and takes over settings and users on request ([`setup`]).
//! Keys that come from no file go through [`Loader::announce`],
//! [`Loader::check_announced`], [`Loader::delete_keys`] and [`Loader::writer`].

mod claim;
mod commands;
mod diagnose;
mod filter;
mod functions;
mod input;
mod key;
mod leaders;
mod missing;
mod overlap;
mod overwrite;
mod records;
mod released;
mod replace;
mod rights;
mod setup;
mod size;
mod survey;
mod writer;

use std::fs::File;
use std::io::Seek as _;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use anyhow::Context as _;
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_ordered::OrderedSet;
use ringfort_resp::Value;
use ringfort_ring::{ImpliedTags, PartitionCount, PartitionId, unsharded_slot};
use ringfort_store::DATABASES;
use ringfort_toolkit::access::find::Target;
use ringfort_toolkit::settings::values_of;
use ringfort_toolkit::status::fetch_status;
use ringfort_toolkit::status::following::{databases_named, set_of};
use ringfort_toolkit::terminal::confirm::Consent;
use ringfort_toolkit::terminal::output::{bytes, counted};
use ringfort_toolkit::terminal::progress::{Progress, Total, duration};
use ringfort_wire::following::FIRST_RESTORE_ID;
use serde_json::json;

use super::incarnations::Incarnations;
use commands::Batch;
pub use filter::Mapping;
pub(crate) use filter::{Expired, Filter, Slots, excess};
pub(crate) use functions::{Codes, codes_in, other_code};
pub(crate) use input::{no_room, spool_file};
pub(crate) use key::{Content, KeyRecord};
use leaders::{Connections, Leaders};
use records::Item;
pub use setup::Setup;
use setup::SetupChanges;
pub(crate) use setup::list_settings;
pub use size::EVICTION_RATIO;
use size::Sizes;
pub(crate) use survey::{Survey, utc};
pub(crate) use writer::Writer;

/// The arguments that say how data is loaded.
#[derive(Debug, Clone, Default, clap::Args)]
#[group(id = "load")]
pub struct Options {
    /// Delete the existing keys first
    #[arg(long, conflicts_with = "merge")]
    pub replace: bool,
    /// Keep the existing keys, except those that are loaded again
    #[arg(long)]
    pub merge: bool,
    /// Replace the cluster's function libraries that have the name of a loaded one, but other code
    #[arg(long)]
    pub replace_functions: bool,
    /// Leave out what Ringfort cannot hold, such as a module's values
    #[arg(long)]
    pub skip_unsupported: bool,
    /// Load database FROM into database TO; may be repeated
    #[arg(long = "database", value_name = "FROM:TO")]
    pub databases: Vec<Mapping>,
    #[expect(missing_docs, reason = "clap takes no comment on flattened flags")]
    #[command(flatten)]
    pub consent: Consent,
    /// Also give the cluster the source's settings; otherwise the differences are only listed
    #[arg(long, conflicts_with = "check")]
    pub settings: bool,
    /// Also give the cluster the source's users, with their passwords; other users stay
    #[arg(long, conflicts_with = "check")]
    pub users: bool,
    /// Whether the load ends before its first change, for `import --check`.
    #[arg(skip)]
    pub is_check: bool,
    /// Whether the keys, function libraries and users that exist stay as they are. It needs `merge`.
    #[arg(skip)]
    pub is_missing_only: bool,
    /// What is taken over from a running server, whose files have neither settings nor users.
    #[arg(skip)]
    pub of_server: Option<Setup>,
    /// The only database of the source that is loaded, if the URL of an import or `--only-database` names one.
    #[arg(skip)]
    pub only: Option<u64>,
    /// Whether the RDB data begins an append-only file, whose commands the caller applies.
    #[arg(skip)]
    pub is_append_only: bool,
    /// Whether no client can connect before the load has ended, as at the start of a single server.
    #[arg(skip)]
    pub has_no_clients: bool,
    /// Whether `only` is that of `--only-database`, which also leaves the function libraries out.
    #[arg(skip)]
    pub is_one_database: bool,
}

/// What the refusal of existing keys and `--replace` apply to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// All databases, and the functions.
    Cluster,
    /// The databases in which the files have keys.
    Written,
}

/// An open RDB file, of which the keys in `slots` are loaded.
pub(crate) struct Input {
    pub(crate) file: File,
    pub(crate) slots: Slots,
    pub(crate) is_left_out: Option<KeyPredicate>,
}

/// Takes a key's database in the cluster, and its name.
type KeyPredicate = Box<dyn Fn(u8, &[u8]) -> bool + Send>;

impl From<File> for Input {
    fn from(file: File) -> Self {
        Self { file, slots: Slots::default(), is_left_out: None }
    }
}

/// A connection to the cluster that is loaded.
pub(crate) struct Loader<'a> {
    options: &'a Options,
    progress: &'a Progress,
    expired: Expired,
    /// Whether the load keeps clients away by a [`claim`], so that a failure leaves its databases loading.
    will_claim: bool,
    target: &'a Target,
    leaders: Arc<Leaders>,
    /// The databases that `--replace` may empty.
    announced: OnceLock<OrderedSet<u8>>,
}

/// The keys that some databases had before the load.
pub(crate) struct Existing {
    /// Each database and partition that has keys, with their number.
    counts: Vec<(u8, PartitionId, u64)>,
    /// The count that those partitions belong to.
    partitions: PartitionCount,
}

impl Existing {
    fn count(
        connections: &mut Connections,
        partitions: PartitionCount,
        databases: &OrderedSet<u8>,
    ) -> anyhow::Result<Self> {
        let mut counts = Vec::new();
        for partition in partitions.iter() {
            let is_here =
                |database: &u8| unsharded_slot(*database).is_none_or(|slot| partitions.of(slot) == partition);
            let (asked, mut batch) = (databases.iter().copied().filter(is_here), Batch::default());
            for database in asked.clone() {
                batch.select(database, partition, partitions);
                batch.push(&[b"DBSIZE"]);
            }
            let replies = connections.run(partition, &batch)?;
            for (database, keys) in asked.zip(replies.iter().skip(1).step_by(2)) {
                let keys = keys.as_integer().context("DBSIZE returned no number")?.unsigned_abs();
                counts.extend((keys != 0).then_some((database, partition, keys)));
            }
        }
        connections.confirm_count(partitions)?;
        Ok(Self { counts, partitions })
    }

    pub(crate) fn keys(&self) -> u64 {
        self.counts.iter().map(|(.., keys)| keys).sum()
    }

    fn databases(&self) -> OrderedSet<u8> {
        self.counts.iter().map(|(database, ..)| *database).collect()
    }
}

/// What [`Loader::check`] has accepted.
pub(crate) struct Plan {
    pub(crate) survey: Survey,
    /// How many keys of the cluster `--merge` overwrites.
    pub(crate) overwritten: u64,
    scope: Scope,
    setup: SetupChanges,
    /// The partitions' incarnations before the load.
    incarnations: Incarnations,
}

impl Plan {
    /// The clause that follows the number of loaded keys. It is empty unless keys are overwritten.
    pub(crate) fn overwritten_clause(&self) -> String {
        match self.overwritten {
            0 => String::new(),
            keys => format!("; overwrote {}", counted(keys, "existing key", "existing keys")),
        }
    }
}

/// Loads the file at `path`, which may be `-` for stdin, and prints the result.
///
/// # Errors
/// The file or the cluster is refused, and nothing has changed; or the cluster fails for long, as the message says.
pub fn load_file(
    path: &Path,
    target: &Target,
    options: &Options,
    scope: Scope,
    progress: &Progress,
) -> anyhow::Result<()> {
    let source = input::open(path)?;
    let loader = Loader::connect(target, options, progress, None)?;
    if scope == Scope::Cluster && source.total() == Total::Unknown {
        // Refuse a cluster with keys before a long pipe is copied.
        loader.check_keys(&(0..DATABASES).collect())?;
    }
    loader.load_all(scope, || Ok(vec![source.into_file(progress)?.into()]))
}

/// Reads the file at `path`, which may be `-` for stdin, and prints what it holds. Needs no cluster.
///
/// # Errors
/// No cluster would accept the file with these options.
pub fn check_file(path: &Path, options: &Options, progress: &Progress) -> anyhow::Result<()> {
    let source = input::open(path)?;
    progress.phase("checking", source.total());
    let survey = survey_files(&[source.file.into()], options, progress)?;
    survey.setup.report(progress);
    progress.finish(&survey.report(), survey.json());
    survey.refuse_unsupported(options)
}

/// Like [`check_file`], for files that hold different keys and can be read again by `check_cluster`.
///
/// # Errors
/// No cluster would accept the files with these options, or `check_cluster` fails.
pub(crate) fn check_files(
    mut files: Vec<Input>,
    options: &Options,
    progress: &Progress,
    check_cluster: impl FnOnce(&mut [Input]) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    progress.phase("checking", Total::Unknown);
    files.iter_mut().try_for_each(|input| input.file.rewind())?;
    let survey = survey_files(&files, options, progress)?;
    let verdict = survey.refuse_unsupported(options).and_then(|()| check_cluster(&mut files));
    progress.finish(&survey.report(), survey.json());
    verdict
}

/// Measures `files` without a cluster, and lists all their unsupported values.
fn survey_files(files: &[Input], options: &Options, progress: &Progress) -> anyhow::Result<Survey> {
    // Only the sum of the sizes is shown, so any number of partitions will do.
    let partitions = PartitionCount::try_from(16)?;
    let mut survey =
        Survey::new(Sizes::exact(partitions, &ImpliedTags::default(), Default::default()), usize::MAX);
    let mut filter = Filter::new(options, Expired::Skip)?;
    files.iter().try_for_each(|file| survey.add(file, &mut filter, progress))?;
    survey.warn_of_mappings(options, progress);
    Ok(survey)
}

impl<'a> Loader<'a> {
    /// Finds the cluster. `import_id` is that of a live import, which claims its databases itself.
    ///
    /// # Errors
    /// The cluster does not answer, its feature level is too low, or the user may not claim databases.
    pub(crate) fn connect(
        target: &'a Target,
        options: &'a Options,
        progress: &'a Progress,
        import_id: Option<u32>,
    ) -> anyhow::Result<Self> {
        let will_claim = import_id.is_none() && !options.is_missing_only && !options.has_no_clients;
        let status = fetch_status(target)?;
        // Until its claim a restore only reads. Any mark lets it count the keys that an interrupted one has left.
        let leaders =
            Arc::new(Leaders::new(&status, if will_claim { Some(FIRST_RESTORE_ID) } else { import_id })?);
        if will_claim {
            claim::check_rights(&leaders).map_err(unchanged)?;
        }
        Ok(Self {
            options,
            progress,
            expired: if import_id.is_some() { Expired::Write } else { Expired::Skip },
            will_claim,
            target,
            leaders,
            announced: OnceLock::new(),
        })
    }

    /// The cluster's rule for the slots of keys.
    pub(crate) fn implied_tags(&self) -> &ImpliedTags {
        &self.leaders.tags
    }

    /// Returns a loader for the same cluster, which has announced nothing.
    pub(crate) fn with_options(&self, options: &'a Options) -> Self {
        Self { options, leaders: self.leaders.clone(), announced: OnceLock::new(), ..*self }
    }

    /// Checks and loads the files that `receive` returns, and prints the result.
    ///
    /// # Errors
    /// See [`load_file`].
    pub(crate) fn load_all(
        &self,
        scope: Scope,
        receive: impl FnOnce() -> anyhow::Result<Vec<Input>>,
    ) -> anyhow::Result<()> {
        let started_us = SystemClock.now().boot_us;
        let (mut files, progress) = (receive()?, self.progress);
        if self.options.is_check {
            return check_files(files, self.options, progress, |files| {
                self.check_overwrite(&self.check(files, scope)?)
            });
        }
        let plan = self.check(&mut files, scope).map_err(unchanged)?;
        if self.options.is_missing_only {
            return self.load_missing(&plan, files, started_us);
        }
        let keys = self.overwrite(&plan, files)?;
        self.record_event("LOADED", keys);
        self.finish_setup(&plan)?;
        let (survey, seconds) = (&plan.survey, (SystemClock.now().boot_us - started_us) as f64 / 1e6);
        let mut text = format!(
            "loaded {} from {} in {}",
            survey.contents(keys),
            bytes(survey.file_bytes),
            duration(seconds)
        );
        text.extend(survey.left_out().map(|left_out| format!("; left out {left_out}")));
        text += &plan.overwritten_clause();
        let mut fields = survey.json();
        fields["overwritten"] = json!(plan.overwritten);
        (fields["keys"], fields["seconds"]) = (json!(keys), json!(seconds));
        progress.finish(&text, fields);
        Ok(())
    }

    /// Fails if loaded keys may be lost.
    fn check_no_loss(&self, plan: &Plan) -> anyhow::Result<()> {
        self.leaders
            .incarnations()
            .and_then(|now| now.check_no_recovery_since(&plan.incarnations, "the load"))
            .map_err(|error| anyhow::anyhow!("{error:#}; keys may be lost"))
    }

    /// Reads `files`, which hold different keys, and decides whether they can be loaded. Changes nothing, and leaves
    /// each file at its start.
    ///
    /// # Errors
    /// A file is damaged or has unsupported values, the cluster has keys, or the keys exceed its memory.
    pub(crate) fn check(&self, files: &mut [Input], scope: Scope) -> anyhow::Result<Plan> {
        // Refuse a cluster with keys before a long file is read.
        let of_cluster =
            (scope == Scope::Cluster).then(|| self.check_keys(&(0..DATABASES).collect())).transpose()?;
        let partitions = of_cluster.as_ref().map_or_else(|| self.leaders.partitions(), |it| it.partitions);
        let mut survey = Survey::new(Sizes::bounded(partitions, self.implied_tags()), survey::LISTED_MAX);
        // `check_files` has printed the warnings already.
        survey.is_silent = self.options.is_check;
        survey = self.survey(files, survey)?;
        survey.warn_of_mappings(self.options, self.progress);
        survey.refuse_unsupported(self.options)?;
        anyhow::ensure!(
            !self.options.is_one_database || survey.keys() != 0,
            "the file has no key to load in that database"
        );
        if self.options.is_missing_only {
            self.check_writable(set_of(&survey.databases()))?;
        }
        let existing = of_cluster.map_or_else(|| self.check_keys(&survey.databases()), Ok)?;
        let deleted = if self.options.replace { &existing.counts[..] } else { &[] };
        // Ask only now, since the cluster may have changed while a long file was read.
        let map = self.target.map()?;
        let status = fetch_status(self.target)?;
        self.leaders.learn(PartitionCount::try_from(status.partitions.len() as u16)?);
        if self.leaders.partitions() != partitions {
            // The sizes are those of partitions that have split.
            return self.check(files, scope);
        }
        let setup = self.check_setup(&survey.setup, &status)?;
        let settings = self.call(&[b"CONFIG", b"GET", b"maxmemory*", b"*-max-*"], None)?;
        let room = size::Room::new(&settings, (&map, &status), deleted, &values_of(&setup.settings))?;
        let exact = || Sizes::exact(partitions, self.implied_tags(), room.thresholds);
        if !room.is_ample(&survey.sizes) && self.options.is_missing_only {
            survey.sizes = self.measure_missing(files, exact())?;
        } else if !room.is_ample(&survey.sizes) && !survey.sizes.is_exact() {
            survey = self.survey(files, Survey::silent(exact()))?;
        }
        room.admit(&survey.sizes, self.progress).map_err(|error| match self.options.settings {
            true => anyhow::anyhow!("{error}, and leave out --settings, which sets the source's limit"),
            false => error,
        })?;
        let will_delete = !deleted.is_empty();
        if will_delete || self.will_claim {
            self.check_rights(&status, &survey.commands, files, will_delete)?;
        }
        let may_overwrite = self.options.merge && !self.options.is_missing_only && existing.keys() != 0;
        let overwritten = match may_overwrite {
            true => self.count_overlap(files, &existing, survey.file_bytes)?,
            false => 0,
        };
        Ok(Plan { survey, overwritten, scope, setup, incarnations: self.leaders.incarnations()? })
    }

    fn survey(&self, files: &mut [Input], mut survey: Survey) -> anyhow::Result<Survey> {
        let lens = files.iter_mut().map(|input| input.file.seek(std::io::SeekFrom::End(0)));
        let total = Total::Bytes(lens.sum::<Result<_, _>>()?);
        self.progress.phase(if survey.is_silent { "measuring" } else { "checking" }, total);
        let mut filter = self.filter()?;
        for input in files {
            input.file.rewind()?;
            survey.add(input, &mut filter, self.progress)?;
            input.file.rewind()?;
        }
        Ok(survey)
    }

    /// Counts the keys in `databases`.
    ///
    /// # Errors
    /// There are some, and neither `--replace` nor `--merge` is given.
    pub(crate) fn check_keys(&self, databases: &OrderedSet<u8>) -> anyhow::Result<Existing> {
        let existing = Connections::new(self.leaders.clone())
            .across_splits(|connections, partitions| Existing::count(connections, partitions, databases))?;
        let keys = existing.keys();
        anyhow::ensure!(
            keys == 0 || self.options.replace || self.options.merge,
            "the cluster has {} in {}: add --replace to delete them, or --merge to keep them",
            counted(keys, "key", "keys"),
            databases_named(set_of(&existing.databases()))
        );
        Ok(existing)
    }

    /// Makes all further requests to the cluster fail, those of other threads too.
    pub(crate) fn abandon(&self) {
        self.leaders.abandon();
    }

    /// Writes the keys of a checked file, and returns their number once all are acknowledged. Keys
    /// and bytes are added to the current phase of the progress as they are acknowledged.
    ///
    /// # Errors
    /// The file is invalid, or the cluster refuses a write or fails for long. Some keys may have been written.
    pub(crate) fn load(&self, input: Input) -> anyhow::Result<u64> {
        self.load_with(input, Writer::start(&self.leaders, None, self.progress.counts())?, || {})
    }

    fn load_with(
        &self,
        input: Input,
        mut writer: Writer,
        mut after_key: impl FnMut(),
    ) -> anyhow::Result<u64> {
        let mut keys = 0;
        records::read(&input, &mut self.filter()?, None, &mut |item| match item {
            Item::Key(database, record) => {
                keys += 1;
                writer.put(database, record).map(|()| after_key())
            }
            Item::Unsupported(what) if !self.options.skip_unsupported => anyhow::bail!("{what}"),
            _ => Ok(()),
        })?;
        writer.finish()?;
        Ok(keys)
    }

    /// Returns the filter that decides where a key goes.
    ///
    /// # Errors
    /// The values of `--database` contradict each other.
    pub(crate) fn filter(&self) -> anyhow::Result<Filter> {
        Filter::new(self.options, self.expired)
    }

    /// Passes each item of `files` to `take`, and counts it in the progress. Leaves each file at its start.
    fn read_all(
        &self,
        files: &mut [Input],
        mut take: impl FnMut(Item<'_>) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        for input in files {
            records::read(input, &mut self.filter()?, Some(self.progress), &mut take)?;
            input.file.rewind()?;
        }
        Ok(())
    }

    /// Sends a command without keys to any node. An error reply with the text `accepted_error` is returned like any other.
    fn call(&self, command: &[&[u8]], accepted_error: Option<&'static str>) -> anyhow::Result<Value> {
        let mut batch = Batch { accepted_error, ..Batch::default() };
        batch.push(command);
        Connections::new(self.leaders.clone())
            .run(PartitionId(0), &batch)?
            .pop()
            .context("a reply is missing")
    }

    /// Starts the threads that write keys, which no progress counts.
    ///
    /// # Errors
    /// The system refuses a thread.
    pub(crate) fn writer(&self) -> anyhow::Result<Writer> {
        Writer::start(&self.leaders, None, Arc::default())
    }
}

fn unchanged(error: anyhow::Error) -> anyhow::Error {
    anyhow::anyhow!("{error:#}; nothing was changed")
}

/// Quotes a key for a message, shortened and with its special characters escaped.
pub(crate) fn quoted(key: &[u8]) -> String {
    const SHOWN_BYTES_MAX: usize = 200;
    let shown = &key[..key.len().min(SHOWN_BYTES_MAX)];
    let text = str::from_utf8(shown)
        .map_or_else(|_| shown.escape_ascii().to_string(), ringfort_client::terminal::escape);
    format!("'{text}{}'", if shown.len() < key.len() { "..." } else { "" })
}
