//! TIME, LASTSAVE, LOLWUT, ROLE, WAIT and WAITAOF: commands about the server as a whole.

use crate::clients::Clients;
use crate::clients::role::SentinelRole;
use crate::connection::{Connection, NOT_INTEGER, Outcome, integer, text};
use crate::{Args, Host};
use ringfort_resp::{Command, CommandSpec, ReplyWriter};

const NO_SYNC_REPORTS: &str =
    "ERR WAITAOF cannot be used when numlocal is set, except on a proxy or under durability = \"fsync\"";

/// Executes one of this module's commands.
pub(crate) fn execute(
    spec: &'static CommandSpec,
    args: Args<'_>,
    host: &dyn Host,
    connection: &Connection,
    out: &mut ReplyWriter<'_>,
) -> Outcome {
    let wall_us = connection.clients.wall_us();
    // Inside MULTI, WAIT and WAITAOF cannot block for the writes that only a leader has acknowledged.
    let is_committed = !connection.acknowledgement.has_marked();
    match spec.command {
        Command::Time => {
            out.array(2);
            out.bulk((wall_us / 1_000_000).to_string().as_bytes());
            out.bulk((wall_us % 1_000_000).to_string().as_bytes());
        }
        // Scripts wait for this to change after BGSAVE, so only a backup may change it.
        Command::LastSave => out.integer(last_save_s(host, connection.clients.all()).cast_signed()),
        Command::Role => SentinelRole::of(connection.clients.all()).write(out),
        Command::Wait => {
            integer(args.get(1)).ok_or(NOT_INTEGER)?;
            timeout(args.get(2))?;
            out.integer(if is_committed { followers(host) } else { 0 });
        }
        Command::WaitAof => {
            let disks = wait_aof(args, host, connection.clients.all())?;
            write_disks(if is_committed { disks } else { [0; 2] }, out);
        }
        _ => text(out, &lolwut(args)),
    }
    Ok(())
}

/// The time of a single server's last save, or of a cluster's last backup, in seconds since 1970; 0 if there has been none.
pub(crate) fn last_save_s(host: &dyn Host, clients: &Clients) -> u64 {
    match clients.saves() {
        // Jobs copy the RDB file once this time changes, and the map gets its own before the file has its name.
        Some(saves) => saves.state().saved_s,
        None => host.map().map_or(0, |map| map.last_backup_s()),
    }
}

/// Returns how many followers are sure to hold each committed write: a majority of the replicas, less the leader.
fn followers(host: &dyn Host) -> i64 {
    host.map().map_or(0, |map| i64::from(map.sure_followers()))
}

/// Validates the timeout argument of WAIT or WAITAOF.
fn timeout(arg: &[u8]) -> Outcome {
    match integer(arg) {
        None => Err("ERR timeout is not an integer or out of range".to_owned()),
        Some(..0) => Err("ERR timeout is negative".to_owned()),
        Some(0..) => Ok(()),
    }
}

/// Checks `WAITAOF numlocal numreplicas timeout`, and returns how many local and other disks are sure to hold each
/// committed write. In `buffered` mode that is none.
pub(crate) fn wait_aof(args: Args<'_>, host: &dyn Host, clients: &Clients) -> Result<[i64; 2], String> {
    let local = integer(args.get(1)).filter(|n| (0..=1).contains(n));
    let local = local.ok_or("ERR value is out of range, must be between 0 and 1")?;
    integer(args.get(2)).filter(|n| *n >= 0).ok_or("ERR value is out of range, must be positive")?;
    timeout(args.get(3))?;
    if local > 0 && !clients.keeps_data() {
        return Err("ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled.".to_owned());
    }
    let is_on_disk = clients.keeps_data() && host.map().is_some_and(|map| map.fsync);
    if local > 0 && !is_on_disk && !can_wait_for_sync(host, clients) {
        return Err(NO_SYNC_REPORTS.to_owned());
    }
    Ok(if is_on_disk { [1, followers(host)] } else { [0; 2] })
}

/// Whether this port can have the leaders of all partitions report a sync.
pub(crate) fn can_wait_for_sync(host: &dyn Host, clients: &Clients) -> bool {
    // A cluster port could not ask the new leader of a partition that its client has written to.
    clients.keeps_data() && host.map().is_some() && host.my_node().is_none()
}

/// Writes the reply of WAITAOF.
pub(crate) fn write_disks(disks: [i64; 2], out: &mut ReplyWriter<'_>) {
    out.array(disks.len());
    disks.into_iter().for_each(|count| out.integer(count));
}

/// A wall with battlements, as wide as `VERSION n` says.
fn lolwut(args: Args<'_>) -> String {
    let is_version = args.len() > 2 && args.get(1).eq_ignore_ascii_case(b"version");
    let asked = if is_version { integer(args.get(2)) } else { None };
    let towers = asked.unwrap_or(5).clamp(1, 16) as usize;
    let row = |piece: &str| format!("{}\n", piece.repeat(towers));
    let wall: String = ["|^|_|^|  ", "|     |__", "|  n  |  ", "|_____|__"].into_iter().map(row).collect();
    format!("{wall}\nRingfort ver. {}\n", env!("CARGO_PKG_VERSION"))
}
