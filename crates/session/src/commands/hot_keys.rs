//! HOTKEYS, with the options, replies and errors of Redis 8.8. The sampling is in `clients/hot_keys.rs`.

use crate::clients::WorkerClients;
use crate::clients::hot_keys::{Moment, Options, Sampled, Tracking};
use crate::connection::{Outcome, SYNTAX, integer};
use crate::{Args, Host};
use ringfort_ordered::OrderedSet;
use ringfort_resp::{CommandSpec, ReplyWriter};
use ringfort_ring::{SLOTS, Slot};

const RUNNING: &str = "ERR hotkey tracking session already in progress";
const STOP_FIRST: &str = "ERR hotkey tracking session in progress, stop tracking first";

pub(crate) fn execute(
    spec: &CommandSpec,
    args: Args<'_>,
    host: &dyn Host,
    clients: &WorkerClients,
    out: &mut ReplyWriter<'_>,
) -> Outcome {
    match spec.short_name() {
        "start" if clients.start_tracking(options(args, host, clients.now_us())?) => out.ok(),
        "start" => return Err(RUNNING.to_owned()),
        "stop" if clients.stop_tracking() => out.ok(),
        "stop" => out.null(),
        "reset" if clients.reset_tracking() => out.ok(),
        "reset" => return Err(STOP_FIRST.to_owned()),
        _ => match clients.tracked() {
            Some((tracking, end, sampled)) => write(&tracking, &end, &sampled, out),
            None => out.null(),
        },
    }
    Ok(())
}

/// Parses `HOTKEYS START METRICS count [CPU] [NET] [COUNT k] [DURATION seconds] [SAMPLE ratio] [SLOTS count slot ...]`.
fn options(args: Args<'_>, host: &dyn Host, now_us: u64) -> Result<Options, String> {
    let args: Vec<&[u8]> = args.rest().skip(1).collect();
    let (count, rest) = match &args[..] {
        [word, count, rest @ ..] if word.eq_ignore_ascii_case(b"metrics") => (count, rest),
        _ => return Err("ERR METRICS parameter is required".to_owned()),
    };
    let count = up_to(2, count, "ERR METRICS count must be > 0 and <= 2")?;
    let (metrics, mut rest) = rest
        .split_at_checked(count as usize)
        .ok_or("ERR METRICS count does not match number of metric types provided")?;
    let has = |name: &str| match metrics
        .iter()
        .filter(|metric| metric.eq_ignore_ascii_case(name.as_bytes()))
        .count()
    {
        2.. => Err(format!("ERR METRICS {name} defined more than once!")),
        times => Ok(times == 1),
    };
    let (has_cpu, has_net) = (has("CPU")?, has("NET")?);
    if !has_cpu && !has_net {
        return Err("ERR METRICS no valid metrics passed. Supported: CPU|NET".to_owned());
    }
    let tags = crate::dispatch::implied_tags(host).clone();
    let mut options =
        Options { has_cpu, has_net, count: 10, until_us: u64::MAX, ratio: 1, slots: OrderedSet::new(), tags };
    while !rest.is_empty() {
        let [word, value, after @ ..] = rest else { return Err(SYNTAX.to_owned()) };
        rest = after;
        match word.to_ascii_lowercase().as_slice() {
            b"count" => options.count = up_to(64, value, "ERR COUNT must be between 1 and 64")? as usize,
            b"duration" => {
                let seconds = up_to(1_000_000, value, "ERR DURATION must be between 1 and 1000000")?;
                options.until_us = now_us + seconds * 1_000_000;
            }
            b"sample" => options.ratio = up_to(i32::MAX.into(), value, "ERR SAMPLE ratio must be positive")?,
            b"slots" if !options.slots.is_empty() => {
                return Err("ERR SLOTS parameter already specified".to_owned());
            }
            b"slots" => {
                let count = up_to(SLOTS.into(), value, "ERR SLOTS count must be between 1 and 16384")?;
                let (slots, after) =
                    rest.split_at_checked(count as usize).ok_or("ERR not enough slot numbers provided")?;
                (options.slots, rest) = (parse_slots(slots, host)?, after);
            }
            _ => return Err(SYNTAX.to_owned()),
        }
    }
    Ok(options)
}

/// Parses a number from 1 to `max`.
fn up_to(max: i64, arg: &[u8], error: &'static str) -> Result<u64, &'static str> {
    integer(arg).filter(|number| (1..=max).contains(number)).map(i64::cast_unsigned).ok_or(error)
}

fn parse_slots(args: &[&[u8]], host: &dyn Host) -> Result<OrderedSet<u16>, String> {
    let mut slots = OrderedSet::new();
    for arg in args {
        let slot = integer(arg).and_then(|slot| u16::try_from(slot).ok()).filter(|slot| *slot < SLOTS);
        let slot = slot.ok_or("ERR Invalid or out of range slot")?;
        let leader = host.map().and_then(|map| host.leader_of(map.partitions.of(Slot(slot))));
        if host.my_node().is_some_and(|node| leader != Some(node)) {
            return Err(format!("ERR slot {slot} not handled by this node"));
        }
        if !slots.insert(slot) {
            return Err("ERR duplicate slot number".to_owned());
        }
    }
    Ok(slots)
}

/// Writes the reply to HOTKEYS GET: an array of one map.
fn write(tracking: &Tracking, end: &Moment, sampled: &Sampled, out: &mut ReplyWriter<'_>) {
    let Tracking { options, start, .. } = tracking;
    let (has_slots, ratio) = (!options.slots.is_empty(), options.ratio);
    let numbers = [
        ("sampled-commands-selected-slots-us", has_slots && ratio > 1, sampled.us),
        ("all-commands-selected-slots-us", has_slots, sampled.us.saturating_mul(ratio)),
        (
            "all-commands-all-slots-us",
            true,
            (end.traffic.charged_us - start.traffic.charged_us).max(sampled.us),
        ),
        ("net-bytes-sampled-commands-selected-slots", has_slots && ratio > 1, sampled.bytes),
        ("net-bytes-all-commands-selected-slots", has_slots, sampled.bytes.saturating_mul(ratio)),
        (
            "net-bytes-all-commands-all-slots",
            true,
            (end.traffic.bytes - start.traffic.bytes).max(sampled.bytes),
        ),
        ("collection-start-time-unix-ms", true, tracking.unix_ms),
        ("collection-duration-ms", true, end.us.saturating_sub(start.us) / 1000),
        ("total-cpu-time-user-ms", options.has_cpu, end.cpu_ms[0].saturating_sub(start.cpu_ms[0])),
        ("total-cpu-time-sys-ms", options.has_cpu, end.cpu_ms[1].saturating_sub(start.cpu_ms[1])),
        ("total-net-bytes", options.has_net, sampled.bytes),
    ];
    let numbers = numbers.iter().filter(|(_, is_shown, _)| *is_shown);
    let lists = [
        ("by-cpu-time-us", options.has_cpu, &sampled.by_us),
        ("by-net-bytes", options.has_net, &sampled.by_bytes),
    ];
    let lists = lists.iter().filter(|(_, is_shown, _)| *is_shown);
    let write_number = |name: &[u8], number: u64, out: &mut ReplyWriter<'_>| {
        out.bulk(name);
        out.integer(i64::try_from(number).unwrap_or(i64::MAX));
    };
    out.array(1);
    out.map(3 + numbers.clone().count() + lists.clone().count());
    write_number(b"tracking-active", tracking.end.is_none().into(), out);
    write_number(b"sample-ratio", ratio, out);
    out.bulk(b"selected-slots");
    write_ranges(&options.slots, out);
    numbers.for_each(|(name, _, number)| write_number(name.as_bytes(), *number, out));
    for (name, _, keys) in lists {
        let keys = keys.heaviest(options.count);
        out.bulk(name.as_bytes());
        out.array(2 * keys.len());
        keys.into_iter().for_each(|(key, sum)| write_number(key, sum, out));
    }
}

/// Writes each run of consecutive slots as its first and its last, or as its only slot.
fn write_ranges(slots: &OrderedSet<u16>, out: &mut ReplyWriter<'_>) {
    let slots: Vec<u16> =
        if slots.is_empty() { (0..SLOTS).collect() } else { slots.iter().copied().collect() };
    let runs = slots.chunk_by(|slot, next| slot + 1 == *next);
    out.array(runs.clone().count());
    for run in runs {
        let ends = [run[0], run[run.len() - 1]];
        let ends = &ends[..run.len().min(2)];
        out.array(ends.len());
        ends.iter().for_each(|slot| out.integer((*slot).into()));
    }
}
