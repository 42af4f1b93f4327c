//! The subcommands of MEMORY that concern no key. They count data in logical bytes, as INFO and `maxmemory` do.

use super::info;
use crate::Host;
use crate::clients::Clients;
use crate::connection::text;
use crate::counters::DataStats;
use ringfort_resp::{CommandSpec, ReplyWriter};
use ringfort_wire::functions::Library;

/// Logical bytes that each key counts beyond its name and value.
const KEY_BYTES: u64 = 32;
/// Logical bytes that an expiry counts.
const EXPIRY_BYTES: u64 = 8;

/// Executes MEMORY STATS, DOCTOR, PURGE or MALLOC-STATS.
pub(crate) fn execute(spec: &CommandSpec, host: &dyn Host, clients: &Clients, out: &mut ReplyWriter<'_>) {
    match spec.short_name() {
        "stats" => {
            MemoryStats::of(host, clients).write(host.key_counts().as_deref(), out);
        }
        "doctor" => text(out, &diagnosis(host)),
        "malloc-stats" => text(out, "Stats not supported for the current allocator"),
        // The allocator returns free pages by itself. Redis does nothing either, unless it is built with jemalloc.
        _ => out.ok(),
    }
}

fn diagnosis(host: &dyn Host) -> String {
    match &info::full_nodes(host)[..] {
        [] => "No node has used up its memory budget. Nothing else is checked; see INFO memory.\n".to_owned(),
        full => format!(
            "These nodes have used up their memory budget: {}. Writes wait for eviction, or fail with OOM. Raise \
             maxmemory, or delete keys.\n",
            full.join(", ")
        ),
    }
}

/// The numbers of MEMORY STATS, except the counts of keys.
#[derive(Debug)]
pub(crate) struct MemoryStats {
    data: DataStats,
    client_bytes: u64,
    script_bytes: u64,
    function_bytes: u64,
}

impl MemoryStats {
    pub(crate) fn of(host: &dyn Host, clients: &Clients) -> Self {
        let libraries = host.map().into_iter().flat_map(|map| &map.functions().libraries);
        Self {
            data: info::data_stats(host),
            client_bytes: clients.held() as u64,
            script_bytes: host.scripts()[1],
            function_bytes: libraries.map(Library::bytes).sum::<usize>() as u64,
        }
    }

    /// Writes the reply, with the fields of Redis that Ringfort can measure. `databases` holds the counts of
    /// [`info::database_counts`]. It is `None` if they are not known.
    pub(crate) fn write(&self, databases: Option<&[(usize, [u64; 3])]>, out: &mut ReplyWriter<'_>) {
        let DataStats { used_bytes, peak_bytes, .. } = self.data;
        let peak_bytes = peak_bytes.max(used_bytes);
        let used: Vec<_> = databases.into_iter().flatten().filter(|(_, [keys, ..])| *keys != 0).collect();
        let before = [
            ("peak.allocated", peak_bytes),
            ("total.allocated", used_bytes),
            ("startup.allocated", 0),
            ("replication.backlog", 0),
            ("clients.slaves", 0),
            ("clients.normal", self.client_bytes),
            ("lua.caches", self.script_bytes),
            ("functions.caches", self.function_bytes),
        ];
        let mut after = vec![("overhead.total", self.client_bytes + self.script_bytes + self.function_bytes)];
        if databases.is_some() {
            let keys: u64 = used.iter().map(|(_, [keys, ..])| keys).sum();
            after.extend([
                ("keys.count", keys),
                ("keys.bytes-per-key", used_bytes.checked_div(keys).unwrap_or(0)),
            ]);
        }
        after.push(("dataset.bytes", used_bytes));
        let (ratio, fragmented_bytes) = info::fragmentation(&self.data);
        let doubles = [
            ("dataset.percentage", 100.0),
            (
                "peak.percentage",
                if peak_bytes == 0 { 100.0 } else { used_bytes as f64 * 100.0 / peak_bytes as f64 },
            ),
            ("fragmentation", ratio),
        ];
        out.map(before.len() + used.len() + after.len() + doubles.len() + 1);
        write_integers(&before, out);
        for (database, [keys, expires, _]) in used {
            out.bulk(format!("db.{database}").as_bytes());
            out.map(2);
            write_integers(
                &[
                    ("overhead.hashtable.main", keys * KEY_BYTES),
                    ("overhead.hashtable.expires", expires * EXPIRY_BYTES),
                ],
                out,
            );
        }
        write_integers(&after, out);
        for (name, number) in doubles {
            out.bulk(name.as_bytes());
            out.double(number);
        }
        write_integers(&[("fragmentation.bytes", fragmented_bytes)], out);
    }
}

fn write_integers(fields: &[(&str, u64)], out: &mut ReplyWriter<'_>) {
    for (name, number) in fields {
        out.bulk(name.as_bytes());
        out.integer(number.cast_signed());
    }
}
