//! A `Try` sees the writes that earlier ones have kept in their hold's overlay, and nobody else does.

use super::*;
use crate::shard::machine::distributed::overlays::{OVERLAY_BYTES_MAX, WORKER_OVERLAY_BYTES_MAX};
use ringfort_resp::Cursor;
use ringfort_store::{Name, Policy, Store};
use ringfort_wire::transaction::{WatchedKey, WatchedVersion, put_command};

/// What a proxy knows of one hold while it sends `Try` steps for it.
#[derive(Default)]
pub(super) struct Series {
    pub(super) id: u64,
    pub(super) hold: u8,
    pub(super) number: u32,
    pub(super) overlay: u32,
    /// The writes for the `Run`.
    pub(super) writes: Vec<u8>,
    pub(super) work: u64,
}

impl Series {
    /// Takes the only hold of attempt `id`.
    pub(super) fn begin(p: &mut Partition, id: u64, keys: &str) -> Self {
        assert_eq!(p.send(&hold(id, keys)), "Granted");
        Self { id, ..Self::default() }
    }

    /// Sends a `Try` that keeps its writes, and returns its replies.
    pub(super) fn keep(&mut self, p: &mut Partition, texts: &[&str]) -> String {
        let digest = p.leader.digest();
        let replies = self.keep_encoded(p, u64::from(self.number), &queued(texts));
        assert_eq!(p.leader.digest(), digest, "a Try has changed the state");
        replies
    }

    pub(super) fn keep_encoded(&mut self, p: &mut Partition, seed: u64, commands: &[u8]) -> String {
        self.number += 1;
        let options = TryOptions::new(self.number, self.hold, self.overlay).keeping_writes(true);
        let exec = &encode(Command::Exec, &[&[], commands]);
        let answer = p.try_unchecked(TryRequest { id: attempt(self.id), seed, options, exec });
        if let Some(StepAnswer::Tried { work, .. }) = StepAnswer::decode(&answer) {
            self.work += work;
        }
        let writes = writes_of(&answer, commands);
        self.overlay = if writes.is_empty() { self.overlay } else { self.number };
        self.writes.extend(writes);
        shown(&answer)
    }
}

/// Encodes the commands of an EXEC that are encoded already.
pub(super) fn joined(each: impl IntoIterator<Item = Vec<u8>>) -> Vec<u8> {
    let mut commands = Vec::new();
    each.into_iter().for_each(|command| put_command(&mut commands, |out| out.extend(command)));
    commands
}

/// The SCAN that covers the whole partition.
pub(super) fn scan_all() -> String {
    format!("SCAN {} COUNT 1000", Cursor::slot_start(SLOTS.0).number())
}

fn try_with(p: &mut Partition, options: TryOptions, texts: &[&str]) -> String {
    shown(&p.try_checked(TryRequest { id: attempt(1), seed: 0, options, exec: &exec(&[], texts) }))
}

fn keeping(number: u32, overlay: u32) -> TryOptions {
    TryOptions::new(number, 0, overlay).keeping_writes(true)
}

#[test]
fn later_tries_see_kept_writes_and_others_see_them_after_the_run() {
    let mut p = Partition::new();
    p.write("MSET b 1 f old");
    let mut series = Series::begin(&mut p, 1, "f b");
    assert_eq!(series.keep(&mut p, &["INCR b", "DEL f"]), "*2|:2|:1");
    assert_eq!(series.keep(&mut p, &["INCR b"]), "*1|:3");
    assert_eq!(series.keep(&mut p, &["MGET b f"]), "*1|*2|$1|3|$-1");
    assert_eq!(p.peek("MGET b f"), "*2|$1|1|$3|old");
    p.send(&run(1, &series.writes));
    assert_eq!((p.peek("MGET b f"), p.leader.differing_writes()), ("*2|$1|3|$-1".to_owned(), 0));
}

#[test]
fn a_scan_pays_for_no_overlay_behind_its_cursor_and_sees_one_ahead() {
    let mut p = Partition::new();
    let mut series = Series::begin(&mut p, 1, "f b");
    let scan = |series: &mut Series, p: &mut Partition| {
        series.work = 0;
        (series.keep(p, &[&format!("SCAN {}", Cursor::slot_start(SLOTS.0 + 1).number())]), series.work)
    };
    let without_overlay = scan(&mut series, &mut p);
    series.keep(&mut p, &["SET f 1"]);
    assert_eq!(scan(&mut series, &mut p), without_overlay);
    series.keep(&mut p, &["SET b 1"]);
    series.keep(&mut p, &["SET f 2"]);
    assert!(scan(&mut series, &mut p).0.ends_with("|*1|$1|b"));
}

#[test]
fn a_try_that_names_another_overlay_is_lost_and_changes_nothing() {
    let mut p = Partition::new();
    p.send(&hold(1, "b"));
    assert_eq!(try_with(&mut p, keeping(2, 1), &["INCR b"]), "Lost", "a new leader has no overlay");
    assert_eq!(try_with(&mut p, keeping(1, 0), &["INCR b"]), "*1|:1");
    assert_eq!(try_with(&mut p, keeping(1, 0), &["INCR b"]), "Lost", "a copy");
    assert!(try_with(&mut p, keeping(1, 1), &["INCR b"]).starts_with("-ERR malformed"));
    assert_eq!(try_with(&mut p, keeping(2, 1), &["INCR b"]), "*1|:2");
    assert_eq!(try_with(&mut p, keeping(3, 1), &["INCR b"]), "Lost");
    assert_eq!(try_with(&mut p, keeping(3, 2), &["GET b"]), "*1|$1|2");
}

#[test]
fn only_a_try_that_keeps_a_successful_write_changes_the_overlay() {
    let mut p = Partition::new();
    p.send(&encode(Command::ScriptBudget, &[5000_u64.to_le_bytes(), (1_u64 << 20).to_le_bytes()]));
    p.send(&hold(1, "b"));
    try_with(&mut p, keeping(1, 0), &["INCR b"]);
    assert_eq!(try_with(&mut p, TryOptions::new(2, 0, 1), &["INCR b"]), "*1|:2");
    assert!(try_with(&mut p, keeping(3, 1), &["LPUSH b x"]).contains("WRONGTYPE"));
    let endless = "EVAL while~1~do~redis.call('incr','b')~end 1 b";
    assert!(try_with(&mut p, keeping(4, 1), &[endless]).starts_with("-EXECABORT"));
    assert_eq!(try_with(&mut p, keeping(5, 1), &["GET b"]), "*1|$1|1");
}

#[test]
fn an_overlay_ends_with_its_hold() {
    for end in [release(1, ALL_HOLDS), resolve(1), run(1, &[]), commit(1, 0, &[], &[])] {
        let mut p = Partition::new();
        Series::begin(&mut p, 1, "b").keep(&mut p, &["SET b 1"]);
        assert!(p.overlays.charge(WORKER_OVERLAY_BYTES_MAX, u64::MAX).is_none());
        p.send(&end);
        assert!(p.overlays.charge(WORKER_OVERLAY_BYTES_MAX, u64::MAX).is_some());
        assert_eq!(Series::begin(&mut p, 1, "b").keep(&mut p, &["GET b"]), "*1|$-1");
    }
}

#[test]
fn commands_that_do_not_name_their_keys_see_the_whole_overlay() {
    for steps in [1, 2048] {
        let mut p = Partition::in_slices(steps);
        p.write("SET f 1");
        let mut series = Series::begin(&mut p, 1, "f b");
        series.keep(&mut p, &["DEL f", "SADD b x"]);
        assert_eq!(series.keep(&mut p, &["DBSIZE"]), "*1|:1");
        assert_eq!(series.keep(&mut p, &["KEYS *"]), "*1|*1|$1|b");
        assert!(series.keep(&mut p, &[&scan_all()]).ends_with("|*1|$1|b"));
        assert_eq!(series.keep(&mut p, &["RANDOMKEY 8randoms"]), "*1|*2|:1|$1|b");
        series.keep(&mut p, &["SET {b}x y"]);
        assert_eq!(series.keep(&mut p, &["SORT b BY nosort GET {b}*"]), "*1|*1|$1|y");
        assert_eq!(series.keep(&mut p, &["EVAL return~redis.call('get','{b}x') 1 b"]), "*1|$1|y");
    }
}

#[test]
fn commands_with_copied_keys_see_the_overlay() {
    let mut p = Partition::new();
    let mut series = Series::begin(&mut p, 1, "f b");
    series.keep(&mut p, &["SADD b x", "SET {b}x y"]);
    let mut keep = |command, args: &[&[u8]]| series.keep_encoded(&mut p, 0, &joined([encode(command, args)]));
    assert_ne!(keep(Command::Export, &[b"b"]), "*1|$-1");
    assert_eq!(
        keep(Command::WithCopiedKeys, &[&command("SUNION n b"), &[0], b"n", b""]),
        "*1|*1|$11|*1|$1|x"
    );
    assert_eq!(keep(Command::WithCopiedKeys, &[&command("SORT b BY nosort GET {b}*")]), "*1|*1|$11|*1|$1|y");
    assert_eq!(keep(Command::Put, &[b"b", &[0; 8]]), "*1|+OK");
    assert_eq!(keep(Command::Export, &[b"b"]), "*1|$-1");
}

#[test]
fn blocking_commands_answer_at_once() {
    let mut p = Partition::new();
    let mut series = Series::begin(&mut p, 1, "f b");
    series.keep(&mut p, &["RPUSH b x", "XGROUP CREATE f g 0 MKSTREAM"]);
    let waits = ["BLPOP b 0", "XREAD BLOCK 0 STREAMS f 0", "XREADGROUP GROUP g c BLOCK 0 STREAMS f >"];
    assert_eq!(series.keep(&mut p, &waits), "*3|*2|$1|b|$1|x|*-1|*-1");
    series.keep(&mut p, &["XADD f 1-1 a b"]);
    let entry = "*1|*2|$1|f|*1|*2|$3|1-1|*2|$1|a|$1|b";
    assert_eq!(series.keep(&mut p, &waits), format!("*3|*-1|{entry}|{entry}"));
}

#[test]
fn installing_an_overlay_causes_no_event_and_neither_changes_nor_uses_a_key() {
    let mut p = Partition::new();
    p.write("MSET b 1 f 1");
    p.log(&[op(OpKind::Track, &Store::encode_tracked_names([Name { key: b"b", database: 0 }]))]);
    let (mut watched_key, seen) = (Vec::new(), WatchedVersion { index: p.index, exists: true });
    WatchedKey { seen, database: 0, key: b"b" }.encode(&mut watched_key);
    p.leader.record_changes(u16::MAX);
    p.now_ms += 5000;
    let mut series = Series::begin(&mut p, 1, "f b");
    series.keep(&mut p, &["INCR b", "DEL f"]);
    series.keep(&mut p, &["DBSIZE", "INCR b"]);
    p.send(&release(1, ALL_HOLDS));
    assert!(p.leader.take_changes().is_empty());
    assert_eq!([p.peek("OBJECT IDLETIME b"), p.peek("OBJECT IDLETIME f")], [":5"; 2]);
    assert_eq!(p.send(&exec(&watched_key, &["GET b"])), "*1|$1|1");
}

#[test]
fn the_work_of_a_try_does_not_grow_with_the_overlay_or_with_a_collection() {
    let mut p = Partition::new().without_follower();
    let members: Vec<_> = (0..5000).map(|n| format!("{n} {n}")).collect();
    p.write(&format!("ZADD b {}", members.join(" ")));
    let mut series = Series::begin(&mut p, 1, "b");
    let mut work_of_step = |n: usize| {
        series.work = 0;
        let commands = queued(&[format!("ZADD b {n} new{n}"), format!("SET {{b}}{n} x")]);
        assert_eq!(series.keep_encoded(&mut p, 0, &commands), "*2|:1|+OK");
        series.work
    };
    let works: Vec<u64> = (1000..1500).map(&mut work_of_step).collect();
    assert!(works[1..].iter().all(|work| *work == works[1] && (1..1000).contains(work)), "{works:?}");
}

#[test]
fn growth_adds_up_over_the_kept_tries() {
    let mut p = Partition::new();
    p.set_limit(MemoryLimit { quota_bytes: 1 << 20, ..MemoryLimit::default() });
    let mut series = Series::begin(&mut p, 1, "b");
    for n in 1..=3 {
        assert_eq!(series.keep(&mut p, &[&format!("SETRANGE {{b}}{n} 19999 x")]), "*1|:20000");
        assert_eq!(p.leader.queues().growth() / 20_000, n);
    }
    assert_eq!(series.keep(&mut p, &["STRLEN {b}1"]), "*1|:20000");
    assert_eq!(p.leader.queues().growth() / 20_000, 3);
    assert!(series.keep(&mut p, &["SETRANGE {b}4 19999 x"]).starts_with("NeedsRoom(80"));
    assert_eq!(series.keep(&mut p, &["DEL {b}1", "SETRANGE {b}4 19999 x"]), "*2|:1|:20000");
}

#[test]
fn an_admitted_try_passes_full_memory_but_not_the_limit_on_growth() {
    let mut p = Partition::new();
    p.write("SET n 1");
    p.set_limit(MemoryLimit { quota_bytes: 1, policy: Policy::NoEviction, ..MemoryLimit::default() });
    p.send(&hold(1, "b"));
    assert!(try_with(&mut p, keeping(1, 0), &["SETRANGE b 39999 x"]).contains("OOM"));
    assert_eq!(try_with(&mut p, keeping(2, 0).admitted(true), &["SETRANGE b 39999 x"]), "*1|:40000");
    let refusal = try_with(&mut p, keeping(3, 2).admitted(true), &["SETRANGE {b}2 39999 x"]);
    assert!(refusal.contains("OOM") && refusal.ends_with("the limit is the setting maxmemory."), "{refusal}");
}

#[test]
fn a_move_passes_full_memory_and_makes_no_room_for_other_writes() {
    let mut p = Partition::new();
    p.write("SETRANGE f 199999 x");
    p.set_limit(MemoryLimit { quota_bytes: 1, policy: Policy::NoEviction, ..MemoryLimit::default() });
    p.send(&hold(1, "f b"));
    let mut options =
        [(1, 0), (2, 1), (3, 1), (4, 3)].map(|(number, overlay)| keeping(number, overlay).admitted(true));
    options[0].moves_within_nodes = true;
    options[2].moves_within_nodes = true;
    options[3].moves_between_nodes = true;
    assert_eq!(try_with(&mut p, options[0], &["DEL f"]), "*1|:1");
    assert!(try_with(&mut p, options[1], &["SETRANGE b 199999 x"]).contains("OOM"));
    assert_eq!(try_with(&mut p, options[2], &["SETRANGE b 199999 x"]), "*1|:200000");
    assert_eq!(p.leader.queues().growth(), 0);
    assert_eq!(try_with(&mut p, options[3], &["SETRANGE f 199999 x"]), "*1|:200000");
    assert!(p.leader.queues().growth() > 200_000, "what comes from other nodes counts");
}

#[test]
fn an_overlay_beyond_its_limit_is_dropped() {
    let mut p = Partition::new();
    let mut series = Series::begin(&mut p, 1, "b");
    let mut add = |n| {
        series.keep_encoded(&mut p, 0, &queued(&[format!("SETRANGE {{b}}{n} {} x", OVERLAY_BYTES_MAX / 9)]))
    };
    assert!((1..9).all(|n| add(n).starts_with("*1|:")));
    assert!(
        add(9).ends_with("Nothing was changed; the limit is 256 MiB of changed values in one partition.")
    );
    assert_eq!(series.keep(&mut p, &["EXISTS {b}1"]), "Lost");
    assert!(p.overlays.charge(WORKER_OVERLAY_BYTES_MAX, u64::MAX).is_some());
}

#[test]
fn a_worker_with_too_many_overlays_refuses_more() {
    let mut p = Partition::new();
    let _of_others = p.overlays.charge(WORKER_OVERLAY_BYTES_MAX - 1000, u64::MAX);
    let mut series = Series::begin(&mut p, 1, "b");
    for _ in 0..20 {
        assert_eq!(series.keep(&mut p, &["SETRANGE b 499 x"]), "*1|:500", "an overlay counts once");
    }
    assert!(series.keep(&mut p, &["SETRANGE b 999 x"]).starts_with("-TRYAGAIN"));
}

#[test]
fn a_try_that_is_abandoned_in_any_slice_leaves_the_earlier_overlay_or_none() {
    let sets = |value: u32| (0..12).map(|n| format!("SET {{b}}{n} {value}")).collect::<Vec<_>>();
    let mut outcomes = ringfort_ordered::OrderedSet::new();
    for slices in 0.. {
        let mut p = Partition::in_slices(1).without_follower();
        Series::begin(&mut p, 1, "b").keep_encoded(&mut p, 0, &queued(&sets(1)));
        let request =
            TryRequest { id: attempt(1), seed: 0, options: keeping(2, 1), exec: &exec(&[], &sets(2)) };
        let mut long = p.leader.dry_run(request, &p.overlays, 1, &mut Vec::new()).unwrap();
        if (0..slices).any(|_| p.leader.resume_dry_run(&mut long).is_some()) {
            break;
        }
        p.leader.abandon_dry_run(long);
        assert!(p.leader.store().is_empty());
        outcomes.insert(try_with(&mut p, keeping(3, 1), &["MGET {b}0 {b}11"]));
    }
    assert!(outcomes.iter().eq(["*1|*2|$1|1|$1|1", "Lost"]), "{outcomes:?}");
}
