//! Everything in which one [feature level](crate::level) differs from the one before it, for replicated code.
//!
//! A log may hold entries of every level since the first, and each must give the result that it gave when it was
//! written. That includes refusals, error texts and charges: a script can store a text, a charge decides whether its writes
//! happen, and kept replies enter the digest. So no rule is ever removed.
//!
//! Only the state machines, the store, Lua and the script client ask for a rule. What they do without it stands beside the
//! question if it is short, and otherwise in the `legacy` module of their crate.

use crate::{CommandSpec, level};

/// The rules by which a log entry is executed, and a snapshot is written. Later rules compare greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rules {
    level: u16,
}

impl Rules {
    /// The rules of the first release.
    pub const FIRST: Self = Self::at(level::FIRST);
    /// The newest rules that this version knows.
    pub const NEWEST: Self = Self::at(level::NEWEST);

    /// Returns the rules of a feature level.
    #[inline]
    pub const fn at(level: u16) -> Self {
        Self { level }
    }

    /// Returns the feature level, for storing it.
    #[inline]
    pub const fn level(self) -> u16 {
        self.level
    }

    /// Whether a command exists. Its row in the command table has its level.
    #[inline]
    pub const fn knows(self, command: &CommandSpec) -> bool {
        self.level >= command.feature_level
    }

    /// Returns the number of databases.
    #[inline]
    pub const fn databases(self) -> u8 {
        if self.has_unsharded_databases() { 32 } else { 16 }
    }
}

impl Default for Rules {
    fn default() -> Self {
        Self::NEWEST
    }
}

/// Makes a method of each `level => name`, which is true from that level on.
macro_rules! rules {
    ($($(#[$sentence:meta])+ $level:literal => $name:ident,)+) => {
        impl Rules {
            $(
                $(#[$sentence])+
                #[inline(always)]
                pub const fn $name(self) -> bool {
                    self.level >= $level
                }
            )+
        }
    };
}

rules! {
    /// One entry adds at most a minute to a session's idle time, however far its timestamp jumps ahead.
    2 => ignores_clock_jumps,
    /// Snapshots and the cluster map begin with a mark that version 0.1.0, which checks no level, rejects.
    2 => marks_formats,

    /// Snapshots hold hashes, sets and databases other than 0.
    3 => has_collections,
    /// A command that stores a copy is refused while a partition holds more than twice its quota.
    3 => refuses_copies_when_overfull,

    /// `Track` turns on the versions of watched keys, and snapshots hold them.
    5 => has_watch,
    /// COPY takes a database other than 0.
    5 => copies_between_databases,
    /// Nodes report their addresses and the ports of their workers to the meta group.
    5 => has_address_reports,

    /// Snapshots hold scripts, and the meta group keeps function libraries.
    6 => has_scripts,
    /// RESTORE takes streams, and hashes whose fields expire.
    6 => restores_streams,
    /// HSCAN takes NOVALUES.
    6 => has_novalues,
    /// A command that pads a string is refused while eviction is far behind.
    6 => refuses_padding_when_overdrawn,

    /// The replies that a partition keeps for its sessions are bounded in bytes.
    7 => bounds_kept_replies,
    /// Transactions and scripts may use keys of several slots, and writes wait for their holds.
    7 => has_holds,
    /// Snapshots hold the reserved size, the following databases, the tokens of locks, and undecided transactions.
    7 => stores_coordination,
    /// A slot may have several blocks in a snapshot.
    7 => has_snapshot_ranges,
    /// Databases 16 to 31 exist.
    7 => has_unsharded_databases,
    /// A memory limit comes from the budgets of the nodes: it reserves a size for runs, and can say that there is no room.
    7 => has_budgets,
    /// A script or an EXEC that meets a limit is undone.
    7 => undoes_runs,
    /// Each watched key has a version of its own.
    7 => has_exact_watch,
    /// An EXEC checks that its partition has the functions that it calls.
    7 => checks_functions_in_exec,
    /// The release of a lock that never reached its client can be put back.
    7 => has_locks,
    /// Cursors are short and never negative, and the work of one scan is bounded.
    7 => bounds_scans,
    /// SET takes all its conditions, and several of them.
    7 => has_string_conditions,
    /// RESTORE reads the encodings of all supported servers.
    7 => restores_all_encodings,
    /// Commands on bitmaps and streams, LCS and HSCAN have the limits and replies of Redis 8.
    7 => has_command_corrections,
    /// A script is charged for the work that its commands do, in place of an estimate.
    7 => charges_work,
    /// A partition evicts its least recently used scripts.
    7 => evicts_scripts,
    /// Scripts of one millisecond get distinct answers from TIME.
    7 => has_distinct_script_times,
    /// In a script, WAIT, WAITAOF and the option BLOCK answer at once, in place of an error.
    7 => answers_waits_in_scripts,
    /// Lua collects its garbage.
    7 => collects_garbage,
    /// A string, source, pattern or command that is too long ends its run as a limit of its own.
    7 => ends_runs_at_length_limits,
    /// Lua has the limits of Redis on calls, results, numerals and the flags of `string.format`.
    7 => has_lua_limits_of_redis,
    /// The errors and status replies of scripts are those of Redis 8.
    7 => has_lua_errors_of_redis,
    /// Lua has `os.clock` and `server`, and `cjson` has settings for each instance and marks arrays.
    7 => has_lua_additions,
    /// `table.sort` is the quicksort of Lua, wherever a script could tell.
    7 => has_lua_quicksort,
    /// The meta group keeps users and their rights.
    7 => has_users,
    /// The map records when a password was changed.
    7 => records_access_changes,
    /// The durability of a running cluster can change.
    7 => changes_durability,
    /// Databases can follow an import.
    7 => has_imports,
    /// A group whose members change also restarts if its old voters lack a majority.
    7 => counts_old_voters,
    /// The report that a replica has left overrides a report of its arrival.
    7 => ignores_late_arrivals,

    /// A transaction renews its holds, and a session goes on past its writes that wait for them.
    8 => has_long_holds,
    /// A transaction can hold single keys of a slot.
    8 => holds_keys,
    /// Transactions and scripts may flush and swap databases, and a hold may cover the unsharded ones.
    8 => flushes_in_transactions,
    /// A transaction over several slots judges expiry at the time of its latest grant.
    8 => judges_expiry_at_grant,
    /// A script whose SORT has patterns for other slots runs again in the proxy.
    8 => sorts_across_slots,
    /// A blocking pop reports the expiry of its key, and a put-back restores it.
    8 => puts_back_expiry,
    /// Older commands take the options that Redis 8 has added, and streams keep the order of their deliveries.
    8 => has_redis_8_options,
    /// RESTORE reads both widths of a listpack entry's trailing length.
    8 => restores_short_backlens,
    /// Partitions can split.
    8 => has_splits,
    /// Imports claim their databases, answer probes and record their cut-over.
    8 => has_import_claims,
    /// An import stores its place in the partitions, and can continue after its restart.
    8 => has_import_places,
    /// A feed can fence the cluster's writes for a cut-over.
    8 => has_fences,
    /// A user's rules may name the commands and categories that only newer servers have.
    8 => knows_newer_acl_names,
    /// The map can gather the leaders on a node or in a zone.
    8 => gathers_leaders,
    /// A partition that has lost data restarts and grows without the nodes that are down, which can rejoin later.
    8 => recovers_without_lost_nodes,

    /// A partition keeps its history, by which a feed or an import proves that it has not gone back.
    9 => keeps_history,
    /// A database refuses reads while an import replaces its keys.
    9 => has_loading_databases,
    /// The record of an import's cut-over says what it has not checked.
    9 => records_cut_over_omissions,
    /// The messages of scripts and transactions have sequence numbers, by which they keep the order of the commits.
    9 => orders_messages,
    /// A script reports its flushes in front of its reply.
    9 => reports_flushes,
    /// A script that keeps calling SCAN gets larger batches, and pays for no write behind its cursor.
    9 => batches_script_scans,
    /// An error names an option that only a newer server has.
    9 => names_newer_options,
    /// RESTORE takes JSON documents and Bloom filters.
    9 => restores_json_and_bloom,
    /// RESTORE derives how many entries the groups of a stream from before Redis 7.0 have read.
    9 => derives_stream_lag,
    /// A partition that has lost all its replicas can restart on another node.
    9 => recovers_elsewhere,
    /// Nodes can serve under a lease, so that lost partitions restart by themselves.
    9 => has_node_leases,

    /// A partition's time can return after a wrong clock.
    10 => returns_time,
    /// A partition keeps the runs whose messages are unconfirmed, also those with only SPUBLISH.
    10 => keeps_unconfirmed_runs,
    /// A script cannot use a count of PUBLISH that it does not get.
    10 => checks_publish_counts,
    /// The databases of a restore answer `LOADING` until it has ended.
    10 => has_restore_claims,
    /// A function that writes to its library's variables gets an error.
    10 => freezes_libraries,
    /// Lua's powers and logarithms are rounded as glibc rounds them.
    10 => rounds_like_glibc,
    /// In a script, SORT orders a set even if its pattern sorts by nothing, as in Redis.
    10 => sorts_sets_in_scripts,
    /// JSON's largest integers and powers, and JSON.CLEAR, give the results of Redis.
    10 => has_json_corrections,
    /// JSON paths have `in`, `nin` and `size`.
    10 => has_json_operators,
    /// RESTORE refuses a JSON number that would lose digits.
    10 => refuses_long_json_numbers,
    /// Keys may have 1 MiB, and an error that quotes one is cut short.
    10 => has_long_keys,
    /// A small change of a large JSON document is made in place, and counts less work.
    10 => splices_documents,
    /// The last layer of a Bloom filter gets the capacity that fits.
    10 => fits_bloom_layers,
    /// A key for which clients are blocked is reserved for them once it is filled.
    10 => reserves_keys,
    /// Every blocking pop reports its log index, and its put-back does nothing if the key was deleted since.
    10 => keeps_deleted_keys_deleted,
    /// The map records the memory of the nodes, and `maxmemory` and the partitions can follow them.
    10 => follows_nodes,
    /// A replica that moves is exchanged for one in its own zone first.
    10 => exchanges_within_zones,

    /// A script that cannot cross slots gets an error from KEYS, SCAN and DBSIZE, in place of the keys of its partition.
    11 => refuses_partial_scans,
    /// Replies and scripts are limited by the memory of the smallest node.
    11 => fits_commands_to_memory,
    /// An automatic `maxmemory` leaves no room for the loss of a node, if all nodes divide the memory of one machine.
    11 => keeps_no_spare_on_one_machine,
    /// The powers and logarithms of Lua and JSON are rounded to the nearest double.
    11 => rounds_correctly,
    /// Batches can share their holds, and run in the order of their home's log.
    11 => shares_holds,
    /// A script may use the slots of all its KEYS, and any slot of an only partition.
    11 => spans_slots,
}
