//! The deterministic simulator: whole clusters on one thread, under a virtual clock and a seeded scheduler.
//!
//! Workers, shard groups, logs and proxies are the production code. The network, disks, clocks and clients are
//! simulated, and the seed decides how they fail. Run it with
//!
//! ```text
//! cargo test -p ringfort-sim                                       SEEDS=n sets how many seeds, FIRST=n the first
//! SEED=n cargo test -p ringfort-sim -- --nocapture --exact seeds   one seed with its trace (LINES=n: the last n)
//! ```
//!
//! Each seed determines the cluster, clients, faults and limits ([`options`]). In *safety mode*, all faults are healed
//! at the end. In *liveness mode* (the test `liveness`), only a majority is healed, and every client must still be
//! served. The network misbehaves only in ways that TCP allows ([`net`]).
//!
//! A run checks Raft's safety properties ([`laws`]), that the clients' histories are linearizable ([`check`]),
//! that replicas are equal, and that the cluster serves again soon after the last fault.
#![expect(clippy::unwrap_used, clippy::print_stdout, clippy::print_stderr, reason = "a test")]

mod access_leases;
mod check;
mod client;
mod cut_over;
mod damage;
mod distributed;
mod history;
mod invariants;
mod laws;
mod net;
mod node;
mod options;
mod order;
mod pipelines;
mod pulses;
mod recorded;
mod settings;
mod trace;
mod transaction;
mod unsharded;
mod world;

use options::Options;
use ringfort_engine::shard::limits::Limits;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use world::{Report, World};

/// The allocator of the product. The C library's takes nearly a tenth of a run's time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Default number of seeds for the test `seeds`. The variable SEEDS overrides this and the other counts.
const SEEDS: u64 = 40;
/// Default number of extra seeds with lost data folders, beyond those among [`SEEDS`].
const LOST_FOLDERS_SEEDS: u64 = 4;
const LOST_FOLDERS_FIRST: u64 = SEEDS.div_ceil(4);
/// Default number of seeds with a memory limit.
const MEMORY_SEEDS_LEN: u64 = 6;
/// Default number of seeds with machine crashes in `buffered` mode.
const CRASH_SEEDS_LEN: u64 = 6;
/// Default number of seeds in liveness mode.
const LIVENESS_SEEDS_LEN: u64 = 6;
/// Default number of seeds with membership changes.
const MOVING_SEEDS_LEN: u64 = 10;
/// The first default seed with membership changes. It is chosen so that a node is soon silent for 10 s and is declared
/// down.
const MOVING_FIRST: u64 = 30;
/// Default number of seeds that mix two versions.
const UPGRADE_SEEDS_LEN: u64 = 6;
/// The first default seed that mixes two versions.
const UPGRADE_FIRST: u64 = 18;
/// Default number of seeds with every queue at capacity 1.
const CAPACITY_SEEDS_LEN: u64 = 3;
/// Default number of seeds with membership changes in liveness mode.
const MOVING_LIVENESS_SEEDS_LEN: u64 = 4;
/// The seed of the test `growth` among those with splits. It has only the main workload.
const GROWTH_SEED: u64 = 5;
/// The seed from whose options the test `contention` starts.
const CONTENTION_SEED: u64 = 5;
/// The most seeds that a test adds to its default number while it waits for a rare event.
const EXTRA_SEEDS_MAX: u64 = 60;
/// Virtual seconds with faults in a short run.
const SHORT_FAULT_SECONDS: u64 = 12;
/// Default number of trace lines to print for a failure. The variable LINES overrides it.
const LINES: u64 = 200;

fn variable(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap_or_else(|_| panic!("{name} is no number")))
}

/// The limit on the virtual time with faults. Without the variable FAULT_SECONDS, only a short run of the default seeds has one.
fn fault_seconds() -> Option<u64> {
    let is_full =
        ringfort_testing::is_long_run() || ["SEED", "SEEDS"].into_iter().any(|name| variable(name).is_some());
    variable("FAULT_SECONDS").or_else(|| (!is_full).then_some(SHORT_FAULT_SECONDS))
}

fn options_of(seed: u64) -> Options {
    let mut options = Options::of(seed);
    // These changes take many steps, each of which waits for a healthy moment.
    let needs_time = options.is_upgrading
        || options.changes_durability()
        || options.changes_members()
        || options.is_cache()
        || world::slow_nodes::has_scenario(seed);
    if let Some(seconds) = fault_seconds().filter(|_| !needs_time) {
        options.faults_us = options.faults_us.min(seconds * options::SECOND);
    }
    options
}

/// Runs one seed, and returns its result and its trace. The trace is empty unless `is_traced`.
fn run(seed: u64, is_traced: bool) -> (Result<Report, String>, Vec<String>) {
    let mut world = World::new(options_of(seed), is_traced);
    let result = catch_unwind(AssertUnwindSafe(|| world.run())).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("?");
        Err(format!("panic: {text}"))
    });
    (result, world.trace.lines.take().unwrap_or_default())
}

/// Prints why a seed failed and how to replay it.
fn explain(seed: u64, why: &str) {
    eprintln!("\nSEED={seed} failed: {why}\n{}", options_of(seed));
    let (_, lines) = run(seed, true);
    let last = variable("LINES").unwrap_or(LINES) as usize;
    for line in &lines[lines.len().saturating_sub(last)..] {
        eprintln!("{line}");
    }
    eprintln!("\n{}\n", replay_command(seed));
}

fn replay_command(seed: u64) -> String {
    let limit = fault_seconds().map_or_else(String::new, |seconds| format!("FAULT_SECONDS={seconds} "));
    format!("replay: {limit}SEED={seed} cargo test -p ringfort-sim -- --nocapture --exact seeds")
}

fn run_all(seeds: &[u64]) -> Report {
    let next = AtomicU64::new(0);
    let total = Mutex::new((Report::default(), Vec::new()));
    let threads = std::thread::available_parallelism().map_or(1, |n| n.get());
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                while let Some(&seed) = seeds.get(next.fetch_add(1, Ordering::Relaxed) as usize) {
                    let (result, _) = run(seed, false);
                    let (sum, failed) = &mut *total.lock().unwrap();
                    if variable("VERBOSE").is_some() {
                        eprintln!("SEED={seed}: {result:?}");
                    }
                    match result {
                        Ok(report) => sum.add(&report),
                        Err(why) => failed.push((seed, why)),
                    }
                }
            });
        }
    });
    let (sum, mut failed) = total.into_inner().unwrap();
    failed.sort();
    println!("{} seeds, {sum}", seeds.len());
    if variable("SUMS").is_some() {
        let pairs = sum.sums().into_iter().map(|(name, count)| format!(" {name}={count}"));
        println!("sums: seeds={}{}", seeds.len(), pairs.collect::<String>());
    }
    for (seed, why) in failed.iter().skip(1) {
        eprintln!("SEED={seed} failed: {why}\n{}", replay_command(*seed));
    }
    if let Some((seed, why)) = failed.first() {
        explain(*seed, why);
        panic!("{} of {} seeds failed, the first is SEED={seed}: {why}", failed.len(), seeds.len());
    }
    sum
}

/// An event that some run of a test must have had: its name, and its count in a report.
type Event = (&'static str, fn(&Report) -> u64);

/// Runs the first `len` of `seeds`, and then further ones until each of `events` has happened. A change of the simulator
/// makes every seed draw other events, so no fixed range would keep the rare ones.
/// A short run starts with a sixth of `len`, and waits only for the first event.
///
/// If the variable SEEDS is set, exactly that many seeds run, and nothing is demanded of them.
fn run_until_seen(mut seeds: impl Iterator<Item = u64>, len: u64, events: &[Event]) {
    let mut run_next = |len: u64| run_all(&seeds.by_ref().take(len as usize).collect::<Vec<_>>());
    if let Some(len) = variable("SEEDS") {
        run_next(len);
        return;
    }
    let (mut done, events) = match ringfort_testing::is_long_run() {
        true => (len, events),
        false => (len.div_ceil(6), events.get(..1).unwrap_or_default()),
    };
    let mut report = run_next(done);
    while let Some((name, _)) = events.iter().find(|(_, count)| count(&report) == 0) {
        assert!(done < len + EXTRA_SEEDS_MAX, "no run had {name}");
        println!("no run has had {name} yet");
        let more = ringfort_testing::short_or_long(1, 2);
        report.add(&run_next(more));
        done += more;
    }
}

/// With the variable SEED, only that seed runs, and is traced or [recorded](recorded::record).
#[test]
fn seeds() {
    if let Some(seed) = variable("SEED") {
        return match std::env::var_os("RECORD") {
            Some(file) => recorded::record(seed, file.as_ref()),
            None => replay(seed),
        };
    }
    let events: [Event; 19] = [
        ("a read that a follower answered", |report| report.follower_reads),
        ("a leader that rested", |report| report.resting_leaders),
        ("a follower's read for its node's proxy", |report| report.local_follower_reads),
        ("a read that a proxy's node declined", |report| report.local_reads_declined),
        ("both outcomes of a local MGET", |report| report.local_mgets.min(report.local_mgets_declined)),
        ("a worker that came to rest", |report| report.rests),
        ("a late append", |report| report.late_appends),
        ("an answered part of a bundle", |report| report.parts_answered),
        ("a declined part of a bundle", |report| report.parts_declined),
        ("a change of leader in the middle of a long command", |report| report.busy_changes),
        ("a replica that appended entries during its replay", |report| report.replay_appends),
        ("both outcomes of WATCH", |report| report.watched_commits.min(report.conflicts)),
        ("an EXEC that watched keys which nobody writes", |report| report.unwritten_commits),
        ("a write to an unsharded database", |report| report.unsharded_writes),
        ("a pipeline that kept its order", |report| report.pipelines.answered),
        ("a script or transaction that a limit ended", |report| report.undone_runs),
        ("a snapshot with holds that was sent", |report| report.distributed.snapshots),
        ("an overlay that was lost", |report| report.distributed.lost_overlays),
        ("a key that KEYS found within a transaction", |report| report.distributed.searches),
    ];
    run_until_seen(variable("FIRST").unwrap_or(0).., SEEDS, &events);
}

/// Runs only seeds that lose data folders; see [`Options::of`].
#[test]
fn lost_folders() {
    let seeds = (variable("FIRST").unwrap_or(LOST_FOLDERS_FIRST)..).map(|n| 4 * n + 2);
    run_until_seen(seeds, LOST_FOLDERS_SEEDS, &[("a lost data folder", |report| report.wipes)]);
}

/// Data folders are put back or foreign; see `world/reverted_folder.rs`.
#[test]
fn mistaken_folders() {
    let seeds = seeds_of_mode(options::FOLDERS_BIT, 0).filter(|seed| world::lost::has_own_workload(*seed));
    let events: [Event; 2] = [
        ("a majority of folders that were put back", |report| report.bare_majorities),
        ("a foreign folder", |report| report.foreign_folders),
    ];
    run_until_seen(seeds, 12, &events);
}

/// The seeds that leave the remainder `which` when divided by `every`, beyond those of the test `seeds`.
fn seeds_with((which, every): (u64, u64)) -> impl Iterator<Item = u64> {
    (variable("FIRST").unwrap_or_else(|| SEEDS.div_ceil(every))..).map(move |n| every * n + which)
}

/// The seeds of a mode that begins at `base`, from its seed `first` on unless the variable FIRST names another.
fn seeds_of_mode(base: u64, first: u64) -> impl Iterator<Item = u64> {
    base + variable("FIRST").unwrap_or(first)..
}

/// Runs only seeds with blocking commands; see `world/queues.rs` and `world/signals.rs`.
#[test]
fn queues() {
    let events: [Event; 2] = [
        ("a waiter that got a job", |report| report.jobs),
        ("a waiter that was served before a later command", |report| report.signals),
    ];
    run_until_seen(seeds_with(world::QUEUE_SEEDS), 2, &events);
}

/// Runs only seeds with contenders for a lock; see `world/locks.rs`.
#[test]
fn locks() {
    let events: [Event; 2] = [
        ("a write that passed its fence", |report| report.fenced_writes),
        ("a write with an old token", |report| report.old_tokens),
    ];
    let (first, every) = world::LOCK_SEEDS;
    run_until_seen((variable("FIRST").unwrap_or(0)..).map(|n| first + every * n), 2, &events);
}

/// Runs only seeds with clients under `acknowledge leader`; see `world/accepted.rs`.
#[test]
fn accepted_writes() {
    let events: [Event; 3] = [
        ("a read of a write that was not known to be committed", |report| report.accepted_reads),
        ("such a read after an election", |report| report.accepted_failovers),
        ("a WAIT that confirmed a write", |report| report.accepted_waits),
    ];
    let (first, every) = world::ACCEPTED_SEEDS;
    run_until_seen((variable("FIRST").unwrap_or(0)..).map(|n| first + every * n), 2, &events);
}

/// Runs only seeds with a database that follows an import; see `world/imports.rs` and `world/restores.rs`.
#[test]
fn imports() {
    let events: [Event; 4] = [
        ("a read that got LOADING from a restore", |report| report.loading_reads),
        ("a read of a finished restore", |report| report.restored_reads),
        ("a write of an import", |report| report.imported_writes),
        ("a client's write that got READONLY", |report| report.read_only_writes),
    ];
    let (first, every) = world::IMPORT_SEEDS;
    run_until_seen((variable("FIRST").unwrap_or(0)..).map(|n| first + every * n), 2, &events);
}

/// Runs only seeds with client-side caches and keyspace events; see `world/caches.rs`.
#[test]
fn caches() {
    let events: [Event; 2] = [
        ("a hit in a client's cache", |report| report.cache_hits),
        ("a keyspace event", |report| report.key_events),
    ];
    run_until_seen(seeds_with(world::CACHE_SEEDS), 2, &events);
    // A fault may delay an event for longer than the later ones of its pipeline wait.
    let calm = seeds_with(world::CACHE_SEEDS)
        .map(|seed| Options { faults_us: 3 * options::SECOND, ..Options::of(seed).without_faults() });
    for options in calm.filter(|options| options.order_settings().is_empty()).take(2) {
        assert_ne!(World::new(options, false).run().unwrap().key_events, 0);
    }
}

/// Runs only seeds with publishers and subscribers; see `world/channels.rs` and `world/numbered.rs`.
#[test]
fn channels() {
    let event: Event =
        ("messages of clients and of commits", |report| report.messages.min(report.numbered_messages));
    run_until_seen(seeds_with(world::CHANNEL_SEEDS), 2, &[event]);
}

/// Runs only seeds with distributed transactions; see [`distributed`]. FIRST may name a seed of any mode.
#[test]
fn distributed_transactions() {
    let events: [Event; 11] = [
        ("a script that held its slots for long", |report| report.distributed.announcements),
        ("a committed distributed transaction", |report| report.distributed.commits),
        ("a transaction that started again", |report| report.distributed.restarts),
        ("a write that waited for a slot", |report| report.distributed.waiting_writes),
        ("a key that two batches shared", |report| report.distributed.shared_keys),
        ("a slot whose keys had two holds", |report| report.distributed.shared_slots),
        ("an attempt that a finisher aborted", |report| report.distributed.finisher_aborts),
        ("writes that a finisher delivered", |report| report.distributed.deliveries),
        ("a script that crossed slots", |report| report.distributed.crosses_slots),
        ("a further hold that was busy", |report| report.distributed.busy_holds),
        ("an element that moved between slots", |report| report.distributed.moves),
    ];
    let seeds = (variable("FIRST").unwrap_or(SEEDS)..).filter(|seed| distributed::is_in(*seed));
    run_until_seen(seeds, 2, &events);
}

/// Runs only seeds with [`pipelines`], in each mode in turn.
#[test]
fn pipelines() {
    use options::{CRASH_SEEDS, LEADERS_BIT, LIVENESS_SEEDS, MOVING_SEEDS, SPLIT_BIT, UPGRADE_SEEDS};
    let modes = [
        0,
        SPLIT_BIT,
        0,
        MOVING_SEEDS,
        LEADERS_BIT,
        0,
        UPGRADE_SEEDS,
        SPLIT_BIT,
        CRASH_SEEDS,
        0,
        LIVENESS_SEEDS,
    ];
    let seeds = seeds_of_mode(0, 0)
        .filter_map(|n| (modes[n as usize % modes.len()] + 13 * n..).find(|seed| pipelines::is_in(*seed)));
    let events: [Event; 6] = [
        ("a batch over several slots, and a cut run of reads", |report| {
            report.pipelines.spread_batches.min(report.pipelines.cut_reads)
        }),
        ("a batch in one slot", |report| report.pipelines.slot_batches),
        ("a quiet read", |report| report.pipelines.quiet_reads),
        ("a torn MGET", |report| report.pipelines.torn_reads),
        ("a write that was refused behind a gap", |report| report.pipelines.gaps),
        ("a write that took effect unknown to its client", |report| report.pipelines.unknown_writes),
    ];
    run_until_seen(seeds, 11, &events);
}

/// Runs only seeds with backups; see `world/backups.rs`. FIRST may name a seed of any mode.
#[test]
fn backups() {
    let events: [Event; 4] = [
        ("a transaction that the backup of a folder completed", |report| report.completed_offline),
        ("a cut that paused commits", |report| report.paused_cuts),
        ("a pinned snapshot", |report| report.pinned_snapshots),
        ("a partition that a backup rebuilt", |report| report.rebuilt),
    ];
    let seeds = (variable("FIRST").unwrap_or(world::BACKUP_SEEDS)..).filter(|seed| world::has_backups(*seed));
    run_until_seen(seeds, 2, &events);
}

/// A feed follows the cluster among the faults, in each mode in turn, and ends with a cut-over; see `world/feed.rs`.
#[test]
fn feeds() {
    use options::{CRASH_SEEDS, MEMORY_SEEDS, MOVING_SEEDS, SPLIT_BIT};
    let modes = [0, SPLIT_BIT, MOVING_SEEDS, 0, CRASH_SEEDS, SPLIT_BIT, MEMORY_SEEDS];
    // The remainders by smaller numbers select the workloads.
    let seeds = seeds_of_mode(options::FEED_BIT, 0).map(|seed| seed + modes[seed as usize % 29 % 7]);
    let events: [Event; 6] = [
        ("a feed that was put back behind its reader", |report| report.reverted_feeds),
        ("a reader that was compared with the cluster", |report| report.feed_cuts),
        ("a feed that continued after its restart", |report| report.feed_restarts),
        ("a split under a feed", |report| report.feed_splits),
        ("a gap", |report| report.feed_gaps),
        ("a cut-over", |report| report.feed_cut_overs),
    ];
    run_until_seen(seeds, 6, &events);
}

/// Under a memory limit, replicas stay equal whatever is evicted, and nodes stay near their budgets; see
/// `world/memory.rs`. Under `noeviction`, nothing is lost.
#[test]
fn memory_limits() {
    let events: [Event; 2] = [
        ("a check of a full node", |report| report.budget_checks),
        ("a partition that needed more than its equal share", |report| report.shares_exceeded),
    ];
    run_until_seen(seeds_of_mode(options::MEMORY_SEEDS, 0), MEMORY_SEEDS_LEN, &events);
}

/// In `buffered` mode, a crashed machine loses what it had not synced. Its replicas are suspect and are replaced, and
/// no acknowledged write is lost.
#[test]
fn machine_crashes() {
    let seeds = seeds_of_mode(options::CRASH_SEEDS, 0);
    run_until_seen(seeds, CRASH_SEEDS_LEN, &[("a crashed machine", |report| report.suspects)]);
}

/// Liveness mode: a majority is healed and the rest stays broken; see `world/liveness.rs`.
#[test]
fn liveness() {
    run_until_seen(seeds_of_mode(options::LIVENESS_SEEDS, 0), LIVENESS_SEEDS_LEN, &[]);
}

/// Nodes join and leave without clients noticing.
#[test]
fn moving() {
    let events: [Event; 5] = [
        ("a change of the members", |report| report.changes),
        ("a node that left", |report| report.left),
        ("a move that was turned back", |report| report.turned),
        ("a node that was declared down", |report| report.downs),
        ("a node that vanished", |report| report.vanished),
    ];
    run_until_seen(seeds_of_mode(options::MOVING_SEEDS, MOVING_FIRST), MOVING_SEEDS_LEN, &events);
}

/// Nodes join and leave, and in the middle of that only a majority is healed.
#[test]
fn moving_liveness() {
    let seeds = seeds_of_mode(options::MOVING_LIVENESS_SEEDS, 0);
    run_until_seen(seeds, MOVING_LIVENESS_SEEDS_LEN, &[("a change of the members", |report| report.changes)]);
}

/// Five replicas lose two machines at once in `buffered` mode, and no acknowledged write.
#[test]
fn five_replicas() {
    let seeds = seeds_of_mode(options::CRASH_SEEDS + options::FIVE_BIT, 0);
    run_until_seen(seeds, 1, &[("two machines that crashed at once", |report| report.double_losses)]);
}

/// `replicas` changes between 3 and 5, while faults hit two nodes at once.
#[test]
fn changing_replicas() {
    let events: [Event; 2] = [
        ("a partition that grew to five", |report| report.resizes.get(&(3, 5)).copied().unwrap_or(0)),
        ("a partition that shrank to three", |report| report.resizes.get(&(5, 3)).copied().unwrap_or(0)),
    ];
    run_until_seen(seeds_of_mode(options::MOVING_SEEDS + options::FIVE_BIT, 2), 1, &events);
}

/// The durability changes both ways, and the power fails between every two steps; see `world/durability.rs`.
#[test]
fn changing_durability() {
    let events: [Event; 2] = [
        ("a power loss at every step", |report| u64::from(report.power_losses.len() == world::STEPS.len())),
        ("a power loss at all nodes", |report| report.blackouts),
    ];
    run_until_seen(seeds_of_mode(options::DURABILITY_BIT, 0), 1, &events);
}

/// The leaders are gathered and moved among the faults, in each mode in turn; see `world/leaders.rs`.
#[test]
fn changing_leaders() {
    use options::{CRASH_SEEDS, FIVE_BIT, LIVENESS_SEEDS, MEMORY_SEEDS, MOVING_SEEDS, UPGRADE_SEEDS};
    let modes = [0, MOVING_SEEDS, MEMORY_SEEDS, LIVENESS_SEEDS, CRASH_SEEDS, UPGRADE_SEEDS, FIVE_BIT];
    let seeds =
        seeds_of_mode(options::LEADERS_BIT, 0).zip(modes.into_iter().cycle()).map(|(seed, mode)| seed + mode);
    run_until_seen(
        seeds,
        7,
        &[("the loss of a node that led every group", |report| report.sole_leaders_lost)],
    );
}

/// Wall clocks are wrong, in each scenario of `world/clocks.rs` in turn.
#[test]
fn wrong_clocks() {
    let events: [Event; 2] = [
        ("a time that returned", |report| report.time_returns),
        ("a wrong clock", |report| report.wrong_clocks),
    ];
    run_until_seen(seeds_of_mode(options::WRONG_CLOCKS_BIT, 0), 18, &events);
}

/// Nodes are slow, in each scenario of `world/slow_nodes.rs` in turn.
#[test]
fn slow_nodes() {
    let five = |seed: u64| if seed % 7 == 3 { options::FIVE_BIT } else { 0 };
    run_until_seen(seeds_of_mode(options::SLOW_NODES_BIT, 0).map(|seed| seed + five(seed)), 18, &[]);
}

/// A cache with one copy loses nodes; see `world/lost.rs`.
#[test]
fn lost_partitions() {
    let seeds = seeds_of_mode(options::LOST_BIT, 0).filter(|seed| world::lost::has_own_workload(*seed));
    run_until_seen(
        seeds,
        36,
        &[("a replica that ran beside its replacement", |report| report.outlived_replicas)],
    );
}

/// The partitions split among the faults, in each mode in turn; see `world/splits.rs`.
#[test]
fn splits() {
    use options::{
        CRASH_SEEDS, FIVE_BIT, LEADERS_BIT, LIVENESS_SEEDS, MEMORY_SEEDS, MOVING_SEEDS, UPGRADE_SEEDS,
    };
    let modes = [0, MOVING_SEEDS, 0, CRASH_SEEDS, 0];
    let rare_modes = [MEMORY_SEEDS, LIVENESS_SEEDS, LEADERS_BIT, FIVE_BIT, MEMORY_SEEDS, UPGRADE_SEEDS];
    // The remainders by smaller numbers select the workloads.
    let mode = |n: usize| *rare_modes.get(n % 31).unwrap_or(&modes[n % 5]);
    let seeds = seeds_of_mode(options::SPLIT_BIT, 0).map(|seed| seed + mode(seed as usize));
    let events: [Event; 4] = [
        ("a split", |report| report.splits.decided),
        ("a cancelled split", |report| report.splits.cancelled),
        ("a late proxy with an unanswered write", |report| report.splits.late_writes),
        ("a node that died during a split", |report| report.splits.deaths.len() as u64),
    ];
    run_until_seen(seeds, 24, &events);
}

/// Runs only seeds that form with one partition. Half of them split it.
#[test]
fn one_partition() {
    use options::{CRASH_SEEDS, FEED_BIT, LIVENESS_SEEDS, MEMORY_SEEDS, MOVING_SEEDS, ONE_BIT, SPLIT_BIT};
    let modes = [0, 0, FEED_BIT, CRASH_SEEDS, 0, MEMORY_SEEDS, MOVING_SEEDS, 0, LIVENESS_SEEDS];
    let seeds = (variable("FIRST").unwrap_or(0)..).filter_map(|n| {
        let first = ONE_BIT + (n + 1) % 2 * SPLIT_BIT + modes[n as usize % modes.len()] + 19 * n;
        // The workloads with several slots come first, and most often.
        let is_in = [distributed::is_in, pipelines::is_in, |_| true][n as usize % 5 % 3];
        (first..).find(|seed| is_in(*seed))
    });
    let events: [Event; 3] = [
        ("a split", |report| report.splits.decided),
        ("a late proxy with an unanswered write", |report| report.splits.late_writes),
        ("a write that waited for a slot", |report| report.distributed.waiting_writes),
    ];
    run_until_seen(seeds, 12, &events);
}

/// A cluster grows under load, in a long run to 100 nodes and 1,024 partitions; see `world/growth.rs`.
#[test]
fn growth() {
    let growth: &[_] =
        if ringfort_testing::is_long_run() { &[(64, 12), (256, 40), (1024, 100)] } else { &[(32, 5)] };
    let options = Options {
        growth,
        nodes: growth[growth.len() - 1].1,
        members: 3,
        replicas: 3,
        workers: 1,
        is_hot: false,
        direct_clients: 3,
        faults_us: u64::MAX / 4,
        reconnect_us: 300_000,
        ..Options::of(options::SPLIT_BIT + GROWTH_SEED).without_faults()
    };
    let report = World::new(options, false).run().unwrap();
    assert_eq!(report.splits.decided, growth.len() as u64);
}

/// Many clients contend for one key on slow disks, and the nodes pause; see `world/contention.rs`.
#[test]
fn contention() {
    use world::contention::{Crowd, Load};
    let cases = [(Load::Pipelines, 90, 20_000), (Load::Scripts, 90, 20_000), (Load::Pipelines, 12, 400_000)];
    // In seed 14, the pause makes steps start just after a sync, so that they take two.
    let first = variable("FIRST").unwrap_or(12);
    for seed in first..first + variable("SEEDS").unwrap_or(cases.len() as u64) {
        let (load, clients, sync_us) = cases[seed as usize % cases.len()];
        let options = Options {
            crowd: Some(Crowd { load, clients }),
            sync_us,
            is_faultless: false,
            fsync: true,
            replicas: 3,
            proxies: 3,
            think_us: options::SECOND,
            faults_us: u64::MAX / 4,
            compact_bytes: 64 << 20,
            // This seed has no further workload, and the newest level.
            ..Options::of(CONTENTION_SEED).without_faults()
        };
        let mut world = World::new(options, variable("SEEDS") == Some(1));
        world.reseed(seed);
        if let Err(why) = world.run() {
            let trace = world.trace.lines.take().unwrap_or_default().join("\n");
            panic!("{trace}\nFIRST={seed} SEEDS=1 failed: {why}");
        }
    }
}

/// Large values cross slow links, and bulk is lost. No term changes, no client gets an error, and every follower catches up.
#[test]
fn large_values() {
    let first = variable("FIRST").unwrap_or(0);
    for seed in first..first + variable("SEEDS").unwrap_or(3) {
        let calm = Options::of(seed).without_faults();
        let options = Options {
            has_large_values: true,
            link_bytes_per_ms: 600 + seed % 8 * 100,
            latency_us: [(100, 1_000), (15_000, 20_000)][seed as usize % 2],
            limits: Limits { message_bytes: 512, cache_bytes: 8 << 10, ..calm.limits },
            compact_bytes: 64 << 20,
            replicas: 3,
            workers: 1,
            faults_us: 13 * options::SECOND,
            ..calm
        };
        World::new(options, false).run().unwrap_or_else(|why| panic!("FIRST={seed} SEEDS=1 failed: {why}"));
    }
}

/// With every queue at capacity 1, the cluster still makes progress: no two links deadlock.
#[test]
fn every_queue_at_capacity_one() {
    run_until_seen(seeds_of_mode(options::CAPACITY_SEEDS, 0), CAPACITY_SEEDS_LEN, &[]);
}

/// Processes of two versions are mixed, and the feature level rises during the run.
#[test]
fn upgrades() {
    let events: [Event; 4] = [
        ("a distributed transaction", |report| report.distributed.commits),
        ("a version that took the place of another", |report| report.installs),
        ("a rise of the level", |report| report.raises),
        ("a write to an unsharded database", |report| report.unsharded_writes),
    ];
    run_until_seen(seeds_of_mode(options::UPGRADE_SEEDS, UPGRADE_FIRST), UPGRADE_SEEDS_LEN, &events);
}

/// The newest version opens the folders of a level that is no longer served; see `world/raise.rs`.
#[test]
fn old_folders() {
    let events: [Event; 2] = [
        ("a raise with a dead member, and a death in a raise", |report| {
            report.absences_in_raise.min(report.deaths_in_raise)
        }),
        ("a rise to the newest level afterwards", |report| report.raises),
    ];
    run_until_seen(seeds_of_mode(options::UPGRADE_SEEDS + options::RAISE_BIT, 0), UPGRADE_SEEDS_LEN, &events);
}

/// Without any faults, a script runs until its budget is used up, which takes longer than any election timeout.
#[test]
fn an_endless_script_causes_no_election() {
    use options::SECOND;
    let options = Options {
        replicas: 3,
        fault_every_us: 100_000 * SECOND,
        faults_us: 3 * SECOND,
        think_us: 200_000,
        deadline_us: 20 * SECOND,
        stall_one_in: 0,
        lulls_us: None,
        limits: Limits { turn_steps: 1, ..Default::default() },
        ..Options::of(9)
    };
    let mut world = World::new(options, false);
    world.scripts.endless_at = Some(2 * SECOND);
    world.run().unwrap();
    assert!(
        matches!(world.scripts.endless, Some((SECOND.., 0))),
        "µs and elections: {:?}",
        world.scripts.endless
    );
    assert!(world.scripts.named_runs > 0, "no EVALSHA succeeded");
}

#[test]
fn functions_are_replaced_under_faults() {
    let brief = |seed| Options { faults_us: 10 * options::SECOND, ..Options::of(seed) };
    let mut worlds = (7..).step_by(13).map(|seed| World::new(brief(seed), false));
    let mut world = worlds.find(World::has_functions).unwrap();
    world.run().unwrap();
    assert!(world.functions.changes > 3 && world.functions.calls > 0, "{:?}", world.functions);
}

/// Runs one seed, and prints its trace.
fn replay(seed: u64) {
    let (result, lines) = run(seed, true);
    let last = variable("LINES").map_or(lines.len(), |n| n as usize);
    println!("{}", options_of(seed));
    for line in &lines[lines.len().saturating_sub(last)..] {
        println!("{line}");
    }
    match result {
        Ok(report) => println!("SEED={seed} passes: {report}"),
        Err(why) => panic!("SEED={seed}: {why}"),
    }
}

/// Returns the full text of a run: its options, every event, and the result.
fn text(seed: u64) -> String {
    let (result, lines) = run(seed, true);
    format!("{}\n{}\n{result:?}\n", options_of(seed), lines.join("\n"))
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    // The next test has a seed with distributed transactions, also in a short run.
    let seeds: &[u64] = if ringfort_testing::is_long_run() { &[2, options::MEMORY_SEEDS] } else { &[3] };
    for &seed in seeds {
        let (first, second) = (text(seed), text(seed));
        assert!(first.lines().count() > 10_000, "SEED={seed}: this is no trace");
        assert_same(seed, &first, &second);
        // Tracing must not change the run.
        let untraced = format!("{:?}", run(seed, false).0);
        assert_eq!(first.lines().last(), Some(&*untraced), "SEED={seed}");
    }
}

/// Memory addresses, hash seeds and threads differ between processes, and must not influence a run.
#[test]
fn another_process_gives_the_same_trace() {
    // The other process runs this test too.
    if let Some(seed) = variable("TRACE") {
        return print!("{}", text(seed));
    }
    for seed in [3, 6] {
        let out = std::process::Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "--nocapture", "another_process_gives_the_same_trace"])
            .env("TRACE", seed.to_string())
            .output()
            .unwrap();
        let theirs = String::from_utf8(out.stdout).unwrap();
        let begin = theirs.find("options of SEED=").expect("the other process prints a trace");
        let mine = text(seed);
        let theirs = theirs.get(begin..begin + mine.len()).unwrap_or_default();
        assert_same(seed, &mine, theirs);
    }
}

fn assert_same(seed: u64, first: &str, second: &str) {
    let differs = first.lines().zip(second.lines()).position(|(a, b)| a != b);
    if let Some(line) = differs {
        let [a, b] = [first, second].map(|text| text.lines().nth(line).unwrap_or_default());
        panic!("SEED={seed}: line {line} differs:\n{a}\n{b}");
    }
    assert!(first == second, "SEED={seed}: one trace is longer");
}
