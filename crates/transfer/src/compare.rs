//! `ringfort compare` checks that the cluster has the same keys as another server or cluster. The cut-overs use its parts.
//!
//! [`comparison`] lists the keys of each [`side`] by a [`scan`], and reads each [`value`] into a [`digest`] on both. A key
//! whose digests differ is read again until [`recheck`] has a verdict, which [`report`] prints.

mod comparison;
mod digest;
mod document;
mod finding;
mod location;
mod recheck;
mod report;
mod scan;
mod side;
mod value;

use std::num::{NonZeroU32, NonZeroU64};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use ringfort_client::{Url, duration};
use ringfort_ordered::OrderedSet;
use ringfort_toolkit::access::find::{self, Target};
use ringfort_toolkit::terminal::progress::{self, Progress, Stdout};
use ringfort_wire::ClusterMap;

use super::import::{Access, PoolFlags, Source, TlsFlags, is_ringfort};
use super::incarnations::Incarnations;
use super::load::Mapping;
pub(crate) use comparison::{Comparison, Databases, Key, Options};
pub(crate) use finding::Finding;
pub(crate) use recheck::{Difference, Verdict};
use report::Report;
pub(crate) use side::Side;
pub(crate) use value::Detail;

/// Compare the cluster's keys with those of a Redis, a Valkey or another Ringfort.
///
/// It finds keys that either side lacks, and keys whose types, values or expiries differ. It only reads, and clients may go
/// on writing: a key that differs is looked at again before it is reported. Of a cluster, name any node. Of a pool of
/// independent servers, name all, or the config file of its twemproxy.
///
/// The exit code is 0 if all is equal, 3 if a key differs, and 1 if something could not be checked.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ringfort compare redis://old-cache:6379
  ringfort compare redis://old-cache:6379 --sample 10000
  ringfort compare redis://old-cache:6379/0 --database 0:16 --rate 5000
  ringfort compare --twemproxy nutcracker.yml --pool sessions

Environment:
  RINGFORT_SOURCE_PASSWORD  the other side's password, unless the URL has one")]
pub struct Args {
    /// The other side: redis://[USER[:PASSWORD]@]HOST[:PORT][/DATABASE]; rediss:// uses TLS
    #[arg(value_name = "URL", required = true, conflicts_with = "twemproxy")]
    urls: Vec<String>,
    /// Look at only about N keys of each side
    #[arg(long, value_name = "N")]
    sample: Option<NonZeroU64>,
    /// Read at most N keys per second
    #[arg(long, value_name = "N")]
    rate: Option<NonZeroU32>,
    /// How long a difference must last; raise it if one side lags further behind
    #[arg(long, value_name = "TIME", default_value = "3s", value_parser = duration::seconds::<u16>)]
    wait: u16,
    /// Compare the other side's database FROM with the cluster's database TO; may be repeated
    #[arg(long = "database", value_name = "FROM:TO")]
    databases: Vec<Mapping>,
    /// Allow keys that only the cluster has, as after `import --merge`
    #[arg(long)]
    merge: bool,
    /// Leave out what Ringfort cannot hold, such as a module's values
    #[arg(long)]
    skip_unsupported: bool,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    progress: progress::Options,
    #[command(flatten)]
    pool: PoolFlags,
    #[command(flatten)]
    source_tls: TlsFlags,
}

/// Runs `ringfort compare`.
pub fn run(mut args: Args) -> anyhow::Result<ExitCode> {
    compare(&mut args).context("not checked")
}

fn compare(args: &mut Args) -> anyhow::Result<ExitCode> {
    let (mut urls, configured) = args.pool.read_file(&mut args.databases)?;
    for url in &args.urls {
        urls.push(Url::parse(url)?);
    }
    let mut source = Source::new(&urls, &args.source_tls)?;
    let progress = Progress::new(args.progress, Stdout::Text);
    let mut cluster = Side::of_cluster(&args.target)?;
    configured.discover(&mut source, &progress)?;
    let name = if source.is_pool() { "the pool".to_owned() } else { source.first.address.clone() };
    let mut other = side_of(&source, &name)?;
    let first_maps = [other.fetch_map()?, cluster.fetch_map()?];
    if let [Some(theirs), Some(ours)] = &first_maps
        && ours.cluster_id == theirs.cluster_id
    {
        progress.warn(&format!("{name} belongs to this very cluster"));
    }
    let databases = match source.only_database {
        Some(only) => pairs([only].into(), &OrderedSet::new(), &args.databases),
        None => {
            let (mut theirs, ours) = (other.databases()?, cluster.databases()?);
            theirs.extend(args.databases.iter().map(|mapping| mapping.from));
            let pairs = pairs(theirs, &ours, &args.databases);
            for left_out in ours.iter().filter(|database| pairs.iter().all(|pair| pair.cluster != **database))
            {
                progress.warn(&format!("--database leaves out database {left_out} of the cluster"));
            }
            pairs
        }
    };
    let options = Options {
        sample: args.sample.map(NonZeroU64::get),
        rate: args.rate,
        wait: Duration::from_secs(args.wait.into()),
        allows_extra: args.merge,
        skips_unsupported: args.skip_unsupported,
        drops_duplicates: args.pool.drop_duplicates,
        ..Options::default()
    };
    // A key of a Redis Cluster that moves to a primary whose scan has ended would be missed.
    let has_fixed_slots = !other.is_nodes();
    let check_slots = || if has_fixed_slots { source.check_unchanged() } else { Ok(()) };
    check_slots()?;
    let mut comparison = Comparison::new(other, cluster, options);
    let mut report = Report::new(&progress, name);
    let outcome = comparison.run(&databases, Some(&progress), &mut |key, verdict| report.add(&key, &verdict));
    let outcome = outcome
        .and_then(|()| check_slots())
        .and_then(|()| check_no_recovery(&mut comparison.sides, &first_maps));
    report.finish(&comparison, outcome)
}

/// Fails if a Ringfort may have lost keys after they were compared.
fn check_no_recovery(sides: &mut [Side<'_>], first_maps: &[Option<ClusterMap>]) -> anyhow::Result<()> {
    for (side, first) in sides.iter_mut().zip(first_maps) {
        let Some(first) = first else { continue };
        let last = side.fetch_map()?.with_context(|| format!("{} no longer shows its map", side.name))?;
        Incarnations::of(&last)
            .check_no_recovery_since(&Incarnations::of(first), "the comparison")
            .with_context(|| side.name.clone())?;
    }
    Ok(())
}

/// The side of a source that has been discovered.
pub(crate) fn side_of<'a>(source: &'a Source, name: &str) -> anyhow::Result<Side<'a>> {
    anyhow::ensure!(
        !source.is_feed(),
        "{name} is a feed, which answers no reads: name a proxy or a node of its cluster"
    );
    let map = source.first.ask(|mut client| {
        (source.is_cluster() && is_ringfort(&mut client)?).then(|| find::query_map(&mut client)).transpose()
    })?;
    let access = &source.first.access;
    match map {
        Some(map) => Side::of_nodes(name, map, access.is_tls(), Box::new(|address| access.connect(address))),
        None => Ok(Side::of_primaries(name, source.primaries.clone(), source.routing(), Access::connect)),
    }
}

/// Pairs each of `theirs` with the cluster's databases for it, and adds those of `ours` that no mapping concerns.
fn pairs(mut theirs: OrderedSet<u64>, ours: &OrderedSet<u64>, mappings: &[Mapping]) -> Vec<Databases> {
    theirs.extend(ours.iter().filter(|database| mappings.iter().all(|it| u64::from(it.to) != **database)));
    let pairs_of = |other: u64| {
        let mut targets: OrderedSet<u64> =
            mappings.iter().filter(|it| it.from == other).map(|it| it.to.into()).collect();
        targets.extend(targets.is_empty().then_some(other));
        targets.into_iter().map(move |cluster| Databases { other, cluster })
    };
    theirs.into_iter().flat_map(pairs_of).collect()
}
