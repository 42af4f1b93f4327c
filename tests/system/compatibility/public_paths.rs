//! Every public item of release 0.2.0 (5ea2956) still exists under its old path. This file only has to compile.
//!
//! `cargo semver-checks` cannot follow an item into another crate, so `scripts/checks/semver` accepts such a finding if the
//! path is imported here. The list was made from the release's rustdoc JSON; never remove or rename an entry.
//!
//! There is one block per module. Methods and associated constants are named too, except for generic ones, which would need
//! type arguments. Fields and variants are named for `ringfort_proxy`, the crate whose items have moved.
#![expect(unused_imports, deprecated, reason = "naming the old items is the test")]

/// Names members of a type or trait without using them.
macro_rules! members {
    (impl $owner:ident: $($member:ident)+) => {
        $(let _ = $owner::$member;)+
    };
    (trait $owner:ident: $($member:ident)+) => {{
        fn _name<T: $owner>() {
            $(let _ = T::$member;)+
        }
    }};
    (struct $owner:ident: $($field:tt)+) => {
        let _ = |$owner { $($field: _,)+ .. }| ();
    };
    (enum $owner:ident: $($variant:ident)+) => {
        $(let _ = |value| matches!(value, $owner::$variant { .. });)+
    };
}

const _: () = {
    use ringfort::{cli, clock, config, failpoint, log, meta, node, shard, worker};
};
const _: () = {
    use ringfort::cli::{Cli, run};
};
const _: () = {
    use ringfort::clock::{Clock, Now, SystemClock};
    members! { trait Clock: now }
};
const _: () = {
    use ringfort::config::{
        ClusterConfig, Config, ConfigError, Durability, FILE_BYTES_MAX, FileKey, Hosts, KEYS, LOCAL_TOML,
        LogConfig, NAME_BYTES_MAX, NODES_MAX, NodeConfig, Place, ProxyConfig, TlsConfig, WEIGHT_MAX,
        ZONE_BYTES_MAX,
    };
    members! { impl Config: load_peer_secret load_tls exposure maxmemory_warning to_toml load parse node hash
    }
    members! { impl ConfigError: lines }
    members! { impl Durability: as_str }
    members! { impl NodeConfig: told_client told_tls_client told_peer spec }
};
const _: () = {
    use ringfort::failpoint::{CONTROL, Point, hit, limit, note, note_sync, note_write, pass, torn, watch};
    members! { impl Point: ALL name }
};
const _: () = {
    use ringfort::log::{
        CHUNK_BYTES_MAX, CONF_BYTES_MAX, CrashImage, Disk, DiskFile, FsDisk, FsFile, HardState, Identity,
        IncomingSnapshot, LastStop, Log, LogEntry, LogError, LogOptions, Mark, MemDisk, MemFile,
        REWRITE_BYTES_MAX, REWRITE_SCAN_MAX, Recovered, RewriteJob, RewriteRead, SEGMENT_BYTES_DEFAULT,
        SEGMENT_BYTES_MAX, SnapshotFiles, SnapshotHeader, SnapshotJob, SnapshotReader, SnapshotWriter,
        Standing, SyncJob, WRITE_BYTES_MAX,
    };
    members! { impl CrashImage: ALL }
    members! { trait Disk: create open rename remove list sync_folder free_bytes }
    members! { trait DiskFile: write_at read_at bytes truncate reserve sync }
    members! { impl FsDisk: folder }
    members! { impl LogError: is_failed_sync }
    members! { impl MemDisk: new kill crash crash_to fork synced written set_capacity reserved_bytes
    used_bytes fail_next fail_next_sync fail_sync_after power_off_after ops flip }
};
const _: () = {
    use ringfort::meta::{Change, MetaMachine, down, drain, form, moves, plan, recover, replace};
    members! { impl Change: encode }
    members! { impl MetaMachine: map level digest snapshot_begin snapshot_next snapshot_abort restore }
};
const _: () = {
    use ringfort::meta::down::{able, is_watched, judged};
};
const _: () = {
    use ringfort::meta::drain::{deputize, drain};
};
const _: () = {
    use ringfort::meta::form::{Own, Step, first_map, step};
};
const _: () = {
    use ringfort::meta::moves::{abort, advance, aim_of, apply, arrived, down, received};
};
const _: () = {
    use ringfort::meta::plan::{
        Cost, Difference, FORMER_NODES_MAX, Facts, GroupFacts, LeaderChange, Load, Member, MetaMove,
        NodeChange, NodeFacts, NodePlan, Plan, Refusal, Wanted, meta_seats, placement_of, plan,
    };
    members! { impl Plan: is_empty request }
    members! { impl Wanted: of_config of_map specs }
};
const _: () = {
    use ringfort::meta::recover::{
        INCARNATION_SHIFT, LOSS_ACCEPTED_MS, aside, asides, begun, first_index, is_majority_heard, recover,
        reseat, unheard,
    };
};
const _: () = {
    use ringfort::meta::replace::{can_lose, left, replace};
};
const _: () = {
    use ringfort::node::{CLIENTS_MAX, NodeOptions, run};
};
const _: () = {
    use ringfort::shard::{
        Access, Activity, ENTRY_BYTES, FollowerStatus, Group, GroupStart, GroupStatus, INFLIGHT_MAX, Machine,
        Origin, Ports, QUEUE_BYTES_MAX, Seats, Submission, Work, invariants, lease, limits, long, machine,
        membership, memory, plain, raft, reads, scripts,
    };
    members! { impl Group: transfer hand_over transfer_to_preferred is_busy has_long_work follow_limit
    evict_excess evicted_keys is_plain has_applied_before set_read_age_max long_read_waits_since
    has_reads_to_serve has_waiting_reads must_renew status takes_writes expire has_proposable has_inflight
    new id incarnation store known_level machine raft leader set_seats reconcile has_settled is_seeding
    covers_reads is_preferred awaits_first_leader take_proposed digest campaign set_hampered unreachable
    snapshot_sent reclaim has_work is_calm snapshot_begin needs_snapshot snapshot_lost snapshot_next
    snapshot_abort compacted take_snapshot_wanted install into_garbage is_compaction_due }
    members! { impl Machine: level }
    members! { trait Ports: reply reply_large reply_owned room reserve park send }
    members! { impl Work: is_empty }
};
const _: () = {
    use ringfort::shard::invariants::{
        Committed, Promise, Verdict, View, Violation, commit_quorum, current_functions, election_safety,
        equal_states, exclusive_lease, growing_log_time, growing_map, growing_session, growing_state,
        kept_promise, kept_scripts, known_level, leader_append_only, leader_completeness, legal_change,
        log_matching, minted_once, one_vote, ordered_indices, stable_reply, state_machine_safety,
        unchanged_watch, whole_entries, whole_transactions,
    };
    members! { impl View: of }
};
const _: () = {
    use ringfort::shard::lease::{LEASE_US, Lease};
    members! { impl Lease: confirm void members_changed covers is_half_gone }
};
const _: () = {
    use ringfort::shard::limits::Limits;
    members! { impl Limits: USUAL }
};
const _: () = {
    use ringfort::shard::long::LONG_READS_MAX;
};
const _: () = {
    use ringfort::shard::machine::{
        MachineRestorer, PartitionMachine, ReadOutcome, Turns, fetch_records, spot_of,
    };
    members! { impl MachineRestorer: push finish }
    members! { impl PartitionMachine: snapshot_begin snapshot_next snapshot_abort restorer new store
    evicted_keys log_time_ms level go_on sessions reply_hashes is_applied read read_as_replica read_begin
    value_bytes digest reclaim }
    members! { impl Turns: new begin is_stopped }
};
const _: () = {
    use ringfort::shard::membership::{Change, LAG_MAX, Membership, Step, Wanted};
    members! { impl Change: encode decode }
    members! { impl Membership: founded contains is_joint encode decode step }
};
const _: () = {
    use ringfort::shard::memory::share;
};
const _: () = {
    use ringfort::shard::plain::PlainRead;
};
const _: () = {
    use ringfort::shard::raft::{
        ELECTION_TICKS_MAX, ELECTION_TICKS_MIN, ENTRY_CHANGE, ENTRY_NORMAL, EntryReader, Follower,
        HEARTBEAT_TICKS, Message, ProposeError, Raft, Ready, Start, TICK_MS,
    };
    members! { trait EntryReader: read bytes }
    members! { impl Message: to from snapshot_index snapshot_members is_append as_read_ask as_read_answer
    is_heartbeat is_heartbeat_response is_idle_answer promise encode decode }
    members! { impl Raft: membership change is_changing apply_change settle has_ready has_accepted_snapshot
    take_ready persisted applied is_stuck is_singleton is_transferring is_leader leader is_leaderless
    replica term vote held last_index commit_index applied_index is_own_term_committed is_own_term_applied
    term_at entry followers set_rank tick is_calm new step take_heartbeats set_hampered is_hampered
    campaign propose read_index read_ask read_answer tell_commit transfer_leader report_unreachable
    report_snapshot compacted take_entries snapshot_lost has_snapshot is_snapshot_wanted
    take_snapshot_wanted mark_index }
};
const _: () = {
    use ringfort::shard::reads::{ExecutedRead, ExecutedReads, READS_BYTES_MAX, READS_MAX};
    members! { impl ExecutedRead: origin }
    members! { impl ExecutedReads: len is_empty has_room has_long_place }
};
const _: () = {
    use ringfort::shard::scripts::{LongScript, ScriptStatus};
};
const _: () = {
    use ringfort::worker::{
        Batch, Job, JobDone, PEER_BYTES_MAX, Shared, SnapshotReceive, SnapshotSend, View, WorkerCore,
        WorkerMessage, WorkerOptions, core, shared, shell, status, worker_of,
    };
    members! { impl Shared: new with_worker_ports worker_ports state set_state map epoch set_map set_kept
    kept_epoch level admit outgrows newer_than publish publish_scripts publish_digests publish_worker
    worker_statuses statuses }
    members! { impl View: next_led new refresh cluster_map }
};
const _: () = {
    use ringfort::worker::core::{
        COMPACT_BYTES_MIN, DISK_FREE_MIN, Job, JobDone, Restore, SnapshotReceive, SnapshotSend, WorkerCore,
        WorkerOptions,
    };
};
const _: () = {
    use ringfort::worker::shared::{LINKS_MAX, LinkPlace, Links, NodeState, Pace, Shared, View};
    members! { impl Links: admit }
    members! { impl NodeState: as_str }
    members! { impl Pace: wait_us bytes }
};
const _: () = {
    use ringfort::worker::shell::{Inbox, Input, ShellOptions, run};
    members! { impl Inbox: push has_left }
};
const _: () = {
    use ringfort::worker::status::{Durations, WorkerStatus};
    members! { impl Durations: record record_many add }
};

const _: () = {
    use ringfort_loadgen::{
        check, cli, compare, conn, encode, linear, load, nemesis, reply, report, rng, routes,
    };
};
const _: () = {
    use ringfort_loadgen::check::{
        CheckError, Deliveries, Delivery, Extras, Failure, Findings, Options, Report, Transactions, classify,
        history, outage, run, run_until, run_with, run_with_transactions,
    };
    members! { impl Deliveries: is_conclusive is_empty }
    members! { impl Report: is_clean }
    members! { impl Transactions: is_conclusive }
};
const _: () = {
    use ringfort_loadgen::check::history::{
        History, Kind, ObjectId, Operation, Outcome, Phase, Sender, Tally, Time,
    };
    members! { impl History: add key kind objects is_full recorded recent set_lacks_compare begin_write
    begin_read end would_lose set_stale_at_end set_unread unread finish tally complaints }
    members! { impl Operation: is_write invoked }
};
const _: () = {
    use ringfort_loadgen::check::outage::{BUCKETS, Longest, Outages};
    members! { impl Outages: new begin succeed fail hold release finish noted longest by_bucket }
};
const _: () = {
    use ringfort_loadgen::cli::{Bench, Check, Cli, main};
    members! { impl Bench: run }
    members! { impl Check: run }
};
const _: () = {
    use ringfort_loadgen::compare::{Comparison, Figures, Options, Outcome, Ratio, Spread, Target, run};
};
const _: () = {
    use ringfort_loadgen::conn::{Conn, PASSWORD, open};
    members! { impl Conn: connect send reply frame }
};
const _: () = {
    use ringfort_loadgen::encode::{bulk, command, header};
};
const _: () = {
    use ringfort_loadgen::linear::{Answer, Call, Fault, Op, Value, check};
    members! { impl Op: is_write words apply }
};
const _: () = {
    use ringfort_loadgen::load::{LoadError, Options, Summary, fill, run, stats, timeline, workload, ycsb};
};
const _: () = {
    use ringfort_loadgen::load::stats::{Counts, Latency, Point, SharedCounts};
    members! { impl Counts: record note_error add absorb reset failed curve latency }
};
const _: () = {
    use ringfort_loadgen::load::timeline::{Origin, Row, write};
    members! { impl Row: is_outage }
};
const _: () = {
    use ringfort_loadgen::load::workload::{
        Commands, Distribution, ELEMENTS, ELEMENTS_MAX, KEYS_MAX, Mix, Verb, Workload,
    };
    members! { impl Commands: suits_a_cluster }
    members! { impl Mix: only with_elements }
    members! { impl Workload: distribution }
};
const _: () = {
    use ringfort_loadgen::load::ycsb::{Form, Letter, Ycsb};
};
const _: () = {
    use ringfort_loadgen::nemesis::{Done, Kind, Options, Report, Row};
    members! { impl Kind: ALL as_str needs_faults }
};
const _: () = {
    use ringfort_loadgen::reply::{Reply, parse};
    members! { impl Reply: integer }
};
const _: () = {
    use ringfort_loadgen::report::{of_comparison, of_run};
};
const _: () = {
    use ringfort_loadgen::rng::Rng;
    members! { impl Rng: new next_u64 below index unit }
};
const _: () = {
    use ringfort_loadgen::routes::Routes;
    members! { impl Routes: fetch renewed learn of_key address serves addresses }
};

const _: () = {
    use ringfort_proxy::{
        ClientId, Limits, LinkId, NODE_WORKERS_MAX, Proxy, ProxyOptions, Running, ServerError, WantedLink,
        clients, core, courier, errands, exposure, face, figures, functions, gather, http, hub, limits,
        logging, metrics, pace, process, random, route, run, scripts, server, session, slab, start, stats,
        stream, tls,
    };
    members! { struct Limits: pipeline lane_requests lane_bytes write_window credit_requests credit_bytes }
    members! { struct LinkId: node worker }
    members! { impl Proxy: link_note has_claims client_is_waiting new set_limits client_open client_set_tls
    client_close client_data client_wants_input client_output client_is_bulk client_sent client_is_over
    client_end_input client_finish take_touched clients unanswered set_facts update_map map take_map_wish
    wanted_links take_links_changed link_up link_up_at link_down take_link_output links_with_output
    link_heard link_working link_leads link_tally leader_of link_part link_reply take_errands errand_done
    turn has_work next_wakeup_us }
    members! { impl ProxyOptions: new }
    members! { struct ProxyOptions: listen tls seeds workers secret deadline client_connections_max metrics }
    members! { impl Running: addr clients tls_addr stop finish }
    members! { enum ServerError: Listen NoSeeds Start }
    members! { struct WantedLink: link node peer }
};
const _: () = {
    use ringfort_proxy::clients::{Address, CLIENTS_BYTES_MAX, Clients, Place, WorkerClients};
    // This function is generic now, so call it with the type that the release took.
    let _ = |socket: &tokio::net::TcpStream| Address::of(socket);
    members! { struct Address: peer local fd }
    members! { impl Clients: new with_held_max worker follow max accept open totals executed counted
    reset_stats held }
    members! { impl Place: id }
    members! { impl WorkerClients: all set_now now_us set_wall wall_us stats take_noted is_paused pause_end_us
    idle_max_s }
};
const _: () = {
    use ringfort_proxy::core::{ClientId, Proxy};
};
const _: () = {
    use ringfort_proxy::courier::Courier;
    members! { impl Courier: new follow_map link_up link_down submit is_busy partitions take_frame }
};
const _: () = {
    use ringfort_proxy::errands::{ERRANDS_MAX, Errands, TOO_MANY, reply};
    members! { impl Errands: begin take end }
};
const _: () = {
    use ringfort_proxy::exposure::{Exposure, warning};
    members! { impl Exposure: declare }
    members! { struct Exposure: addresses is_protected }
};
const _: () = {
    use ringfort_proxy::face::Face;
    members! { impl Face: address }
    members! { struct Face: announce tls_announce refuses_cluster }
};
const _: () = {
    use ringfort_proxy::figures::Figures;
    members! { struct Figures: events partitions used_bytes peak_bytes resident_bytes replica_bytes }
};
const _: () = {
    use ringfort_proxy::functions::{examine, named};
};
const _: () = {
    use ringfort_proxy::gather::{Gather, Join};
    members! { impl Gather: new push empty }
    members! { impl Join: everywhere }
    members! { enum Join: Sum Sums AllOk Elements Concat Found RandomKey }
};
const _: () = {
    use ringfort_proxy::http::{Handler, Response, health, serve};
    members! { struct Response: status content_type body }
};
const _: () = {
    use ringfort_proxy::hub::{Audience, HUB_CLIENT, Hub, Order};
    members! { trait Audience: session session_quietly answer remove }
    members! { impl Hub: track link_up link_down take_orders order_done has_claims stir_waiter stop_claims new
    follow_map is_awake has_channels next_wakeup_us attend close }
    members! { struct Order: ticket slot is_write is_patient is_tls body }
};
const _: () = {
    use ringfort_proxy::limits::Limits;
};
const _: () = {
    use ringfort_proxy::logging::{
        Format, LEVELS, LEVELS_BYTES_MAX, LEVELS_DEFAULT, check_levels, format, levels, set_levels, start,
    };
    members! { impl Format: parse as_str }
    members! { enum Format: Text Json }
};
const _: () = {
    use ringfort_proxy::metrics::{CONTENT_TYPE, Exposition, Kind, write_clients, write_process};
    members! { impl Exposition: family histogram finish }
    members! { enum Kind: Counter Gauge Histogram }
};
const _: () = {
    use ringfort_proxy::pace::{BULK_BYTES, BulkPace, Pass};
    members! { impl BulkPace: serves_others pass }
};
const _: () = {
    use ringfort_proxy::process::{machine_memory, usage};
};
const _: () = {
    use ringfort_proxy::random::Random;
    members! { impl Random: new next }
};
const _: () = {
    use ringfort_proxy::route::encode_random_key;
};
const _: () = {
    use ringfort_proxy::scripts::{IN_TALLY, Traits};
    members! { impl Traits: COUNTS of counts }
};
const _: () = {
    use ringfort_proxy::server::{
        Front, ProxyOptions, Running, ServerError, TlsOptions, directory, errand, faults, listen_among, meta,
        open_files, peer, run, run_with, sockets, start, start_with, turns,
    };
    members! { struct Front: more_listen more_tls_listen face }
    members! { struct TlsOptions: listen tls }
};
const _: () = {
    use ringfort_proxy::server::directory::Directory;
    members! { impl Directory: note connect }
};
const _: () = {
    use ringfort_proxy::server::errand::run;
};
const _: () = {
    use ringfort_proxy::server::faults::{FAULT_MAX, PROXY, enable, greeted, hold_sync, is_disk_full};
};
const _: () = {
    use ringfort_proxy::server::meta::{write, write_by};
};
const _: () = {
    use ringfort_proxy::server::open_files::{clients_max, is_reserved, reserve};
};
const _: () = {
    use ringfort_proxy::server::peer::{
        LINK_KEEPALIVE, connect, expect_level, greet, is_refusal, nonce, prepare, read_frame,
    };
};
const _: () = {
    use ringfort_proxy::server::sockets::{Io, Sessions, Sockets};
    members! { impl Io: as_str choose in_use }
    members! { enum Io: Uring Epoll }
    members! { trait Sessions: WRITE_BYTES now received_at write wants_input data end_input output is_bulk
    sent is_over is_waiting close has_work }
};
const _: () = {
    use ringfort_proxy::server::turns::Turns;
    members! { impl Turns: ask }
};
const _: () = {
    use ringfort_proxy::session::{
        Answer, Args, Ask, Facts, FollowerReads, Host, Keyspace, Mode, OUTPUT_BYTES_MAX, OUTPUT_PAUSE_BYTES,
        PIPELINE_MAX, PendingReads, Plain, RingfortQuery, Session, Slots, Ticket, UnderWay, Usage, map_json,
    };
    members! { impl Answer: is_wrapped bytes }
    members! { enum Answer: Copied Shared }
    members! { impl Args: body_bytes len get rest iter }
    members! { impl Ask: database encode }
    members! { struct Ask: ticket spec protocol slots is_readonly is_no_touch args }
    members! { struct Facts: run_id process_id tcp_port uptime_s clients_max usage keyspace follower_reads }
    members! { struct FollowerReads: count age_ms_max }
    members! { trait Host: map leader_of my_node facts figures scripts ringfort }
    members! { struct Keyspace: keys expires bytes evicted_keys }
    members! { enum Mode: Proxy Node }
    members! { impl PendingReads: add remove has conflicts_with }
    members! { struct Plain: spec slot }
    members! { enum RingfortQuery: Map Node Digest }
    members! { impl Session: block is_blocked has_hung_up has_tracked has_deeds is_plain ask_plain end_run
    takes_more push drops_input new set_pipeline_max set_tls is_tls id protocol wants_input push_input
    wants_next next put_back take_errand set_key attend is_paused resume cut_if_idle give_back_buffers
    answer answer_with answer_error close end_input unanswered reply_room output is_bulk sent is_over }
    members! { enum Slots: None One Many }
    members! { impl UnderWay: add touches is_last_behind }
    members! { struct Usage: rss_bytes rss_peak_bytes cpu_system_ms cpu_user_ms }
};
const _: () = {
    use ringfort_proxy::slab::Slab;
};
const _: () = {
    use ringfort_proxy::stats::{
        BUCKETS, CommandSnapshot, ERRORS_MAX, Histogram, Snapshot, Stats, bucket_end_us,
    };
    members! { struct CommandSnapshot: calls micros rejected failed latency }
    members! { impl Histogram: record record_many count percentile_us }
    members! { struct Histogram: buckets }
    members! { impl Snapshot: add since calls used }
    members! { struct Snapshot: commands proxy_requests bytes_in bytes_out errors connections
    rejected_connections }
    members! { impl Stats: answered rejected failed_with asked_by_proxy received sent }
};
const _: () = {
    use ringfort_proxy::stream::{
        ClientSocket, ClientStream, FINISH_TIMEOUT, is_fatal, read_some, widen_backlog,
    };
    members! { impl ClientSocket: plain is_tls turn_away }
    members! { impl ClientStream: READ_BYTES_MIN new is_tls tcp try_read try_write has_unsent ready poll_read
    poll_readable poll_flush poll_write finish see_off }
};
const _: () = {
    use ringfort_proxy::tls::{
        AuthClients, HANDSHAKE_TIMEOUT, HANDSHAKES_MAX, PEM_BYTES_MAX, RELOAD_INTERVAL, Tls, TlsError,
        TlsFile, TlsFiles, UNSENT_BYTES_MAX, serve,
    };
    members! { enum AuthClients: No Optional Yes }
    members! { impl Tls: load covers watch }
    members! { struct TlsError: file path what }
    members! { enum TlsFile: Cert Key Ca }
    members! { struct TlsFiles: cert key ca auth_clients }
};

const _: () = {
    use ringfort_rdb::{
        Dialect, FileError, FileLimits, FileReader, Hash, KeyRecord, PayloadError, ReadError, Record,
        SortedSet, Stream, StreamConsumer, StreamEntries, StreamGroup, StreamId, StreamPending, Texts, Value,
        dump, file, functions, payload, restore, stream, texts, value, write,
    };
    members! { impl FileReader: new push next_record }
    members! { impl Hash: len is_empty has_expiries push iter }
    members! { impl SortedSet: len is_empty push iter }
    members! { impl StreamEntries: len is_empty last_id iter }
    members! { impl StreamId: MIN MAX from_be_bytes to_be_bytes successor predecessor }
    members! { impl Texts: len is_empty push iter }
};
const _: () = {
    use ringfort_rdb::file::{FileError, FileLimits, FileReader, KeyRecord, Record};
};
const _: () = {
    use ringfort_rdb::functions::{dump, restore};
};
const _: () = {
    use ringfort_rdb::payload::{Checksum, PACKED_BYTES_MAX, Parts, StreamPieces, dump, restore};
    members! { impl Checksum: write to_bytes }
    members! { impl Parts: stream new summed verify indivisible is_expiring_table bytes_left }
    members! { impl StreamPieces: bytes_left }
};
const _: () = {
    use ringfort_rdb::stream::{
        Piece, Stream, StreamConsumer, StreamEntries, StreamGroup, StreamId, StreamPending,
    };
};
const _: () = {
    use ringfort_rdb::texts::{Texts, TextsIter};
};
const _: () = {
    use ringfort_rdb::value::{Hash, SortedSet, Value};
};
const _: () = {
    use ringfort_rdb::write::{VERSION, code, len, score, seal, stream, text, version_of};
};
const _: () = {
    use ringfort_rdb::write::code::{EXPIRING_HASH_REDIS, HASH, LIST, SET, SORTED_SET, STRING};
};
const _: () = {
    use ringfort_rdb::write::stream::{blocks, code, consumer, counters, group, pending};
};

const _: () = {
    use ringfort_resp::{
        Command, CommandDecoder, CommandSpec, Cursor, DoubleText, FrameScanner, Glob, Keys, Limits, Protocol,
        ProtocolError, ReplyError, ReplyWriter, ScanArgs, ScanError, Scope, Status, Value, commands, decode,
        encode, glob, level, parse_i64, reply, scan, timeout, write_command,
    };
    members! { impl Command: is_script is_function_call is_about_scripts from_u16 spec }
    members! { impl CommandDecoder: new decode start_anew args arg iter source }
    members! { impl CommandSpec: may_need_memory has_keys without_destination is_arity_ok row keys subcommand
    short_name categories }
    members! { impl Cursor: slot_start new from_number number slot position hash_min position_of }
    members! { impl DoubleText: new as_bytes }
    members! { impl FrameScanner: scan }
    members! { impl Glob: new nocase is_match }
    members! { impl Keys: NONE indexes }
    members! { impl ReplyWriter: new buffer reborrow protocol len is_empty reserve truncate split_off
    put_before raw ok simple error simple_bytes error_bytes protocol_error integer bulk bulk_head null
    null_array array empty_array map set push double boolean verbatim big_number }
    members! { impl ScanArgs: parse parse_of_elements }
    members! { impl Value: as_bytes as_integer as_error elements write }
};
const _: () = {
    use ringfort_resp::commands::{
        Command, CommandSpec, KeyIndexes, Keys, Scope, all, find, lookup, refusal, rows, syntax,
        unknown_command_error, unknown_subcommand_error, write_command_docs, write_command_info, write_help,
        write_key_flags, wrong_arity_error,
    };
};
const _: () = {
    use ringfort_resp::decode::{CommandDecoder, Limits, ProtocolError, Status, split_whole};
};
const _: () = {
    use ringfort_resp::encode::{DoubleText, Protocol, ReplyWriter, write_command};
};
const _: () = {
    use ringfort_resp::glob::Glob;
};
const _: () = {
    use ringfort_resp::level::{
        COLLECTIONS, FIRST, LISTS, NEWEST, QUIET_LEAPS, SCRIPTS, TRANSACTIONS, too_old,
    };
};
const _: () = {
    use ringfort_resp::reply::{
        BULK_BYTES_MAX, DEPTH_MAX, ELEMENTS_MAX, FrameScanner, Item, LINE_BYTES_MAX, ReplyError, Scalar,
        Value, array_elements, frame_len, integer, item, parse,
    };
};
const _: () = {
    use ringfort_resp::scan::{Cursor, PATTERN_BYTES_MAX, ScanArgs, ScanError, parse_pattern};
};
const _: () = {
    use ringfort_resp::timeout::{TimeoutError, parse_seconds};
    members! { impl TimeoutError: text }
};

const _: () = {
    use ringfort_ring::{
        HashRing, Move, NodeId, NodeSpec, PartitionCount, PartitionCountError, PartitionId, PlaceError,
        Placement, Plan, SLOTS, Seats, Slot, WEIGHT_MAX, minimum_moves, place, placement, plan, ring, shares,
        slot, slot_of,
    };
    members! { impl HashRing: new preference }
    members! { impl PartitionCount: new get of slots iter }
    members! { impl Placement: replicas_per_node leaders_per_node }
    members! { impl Plan: is_empty received }
};
const _: () = {
    use ringfort_ring::placement::{
        NODES_MAX, NodeSpec, PlaceError, Placement, Seats, minimum_moves, place, shares,
    };
};
const _: () = {
    use ringfort_ring::plan::{Move, Plan, plan};
};
const _: () = {
    use ringfort_ring::ring::{HashRing, TOKENS_PER_WEIGHT, WEIGHT_MAX};
};
const _: () = {
    use ringfort_ring::slot::{
        PartitionCount, PartitionCountError, PartitionId, SLOTS, Slot, crc16, slot_of,
    };
};

const _: () = {
    use ringfort_script::{
        Answered, Engine, Flags, Host, Input, Limits, LogLevel, Pool, Registered, Script, Sha, Step,
        abort_on_other_panics, before_abort, library_name,
    };
    members! { impl Engine: functions start_function new compile compile_library open run_open step start
    answer kill units_left units_used bytes_used }
    members! { impl Flags: NO_WRITES ALLOW_OOM ALLOW_STALE NO_CLUSTER ALLOW_CROSS_SLOT_KEYS of from_bits bits
    has names }
    members! { trait Host: call take_units may_call log }
    members! { impl Pool: take give_back script library compiled_bytes }
    members! { impl Script: flags }
    members! { impl Sha: of from_hex hex }
};

const _: () = {
    use ringfort_store::{
        ApplyContext, Change, DATABASES, Event, EventClass, Evictor, ExpiredKey, GroupState, KEY_BYTES_MAX,
        LargeValue, Lookups, MemoryLimit, Name, Policy, REPLY_BYTES_MAX, Reach, ReadContext, RestoreError,
        Restorer, Spot, Store, StreamId, Supply, Task, Thresholds, VALUE_BYTES_MAX, Victim, parse_stream_id,
        snapshot_bytes,
    };
    members! { impl Event: name class }
    members! { impl EventClass: all letter }
    members! { impl Evictor: new forget }
    members! { impl ExpiredKey: name }
    members! { impl MemoryLimit: encode decode }
    members! { impl Name: of_first }
    members! { impl Policy: ALL parse name evicts is_volatile is_lfu }
    members! { impl Reach: ALL AFTER_SLOT }
    members! { impl Restorer: set_limit push finish }
    members! { impl Store: select set_level apply apply_begin read peek read_large read_as_replica
    read_begin_in value_bytes value_bytes_in watch set_position wants take_changes victims set_log_time
    has_expiries expired_fields growth_max growth_max_in new first_slot last_slot len is_empty
    logical_bytes limit set_limit thresholds is_full is_overfull expires_len lens_in slot_len keys_in_slot
    digest_slot digest due reclaim spot_in prefetch check_invariants take_spent count_spent lookups
    set_lookups expired_keys set_index track untrack is_tracking encode_marks decode_marks restorer
    restorer_at snapshot_begin snapshot_begin_at snapshot_next snapshot_abort snapshot_ahead_bytes
    is_snapshot_running apply_at set_at read_at get_at supply hidden_work }
    members! { impl Task: go_on needs_keyspace }
    members! { impl Victim: name }
};

const _: () = {
    use ringfort_uring::{Operation, SLOT_BYTES, SLOTS, Uring};
    members! { impl Uring: new slot outcome }
};

const _: () = {
    use ringfort_wire::{
        Apply, Aside, ClusterMap, Down, FEATURE_LEVEL, FRAME_BYTES_MAX, GroupId, Kind, Member, MetaAnswer,
        MetaWrite, PeerSecret, Reply, Request, RequestKind, Status, WireError, carried, entry, frame,
        functions, hello, leads, level, many, map, meta, request, script, secret, settings, tally,
        transaction, watch,
    };
    members! { impl ClusterMap: functions functions_mut without_functions to_json_after from_json_after
    worker_ports set_worker_ports client_address group all_groups node to_json from_json setting
    setting_integer setting_is_on }
    members! { impl GroupId: META of partition }
    members! { impl Kind: from_u8 }
    members! { impl MetaAnswer: encode decode }
    members! { impl MetaWrite: to_json from_json }
    members! { impl PeerSecret: new }
    members! { impl Reply: encode decode }
    members! { impl Request: encode decode }
};
const _: () = {
    use ringfort_wire::carried::{is_wrapped, publications, put, split, wrap};
};
const _: () = {
    use ringfort_wire::entry::{
        ENTRY_HEADER_BYTES, Entry, EntryBuilder, OP_HEADER_BYTES, OPS_MAX, Op, OpKind,
    };
    members! { impl Entry: level_of decode ops }
    members! { impl EntryBuilder: len is_empty bytes_len push ops append split_off finish finish_at }
};
const _: () = {
    use ringfort_wire::frame::{
        FRAME_BYTES_MAX, FRAME_HEADER_BYTES, Frame, Kind, MAP_WAIT_MS_MAX, Reader, WireError, next, put,
        put_bytes, put_map_get,
    };
    members! { impl Reader: new malformed u8 u16 u32 u64 u128 bytes text rest is_empty }
};
const _: () = {
    use ringfort_wire::functions::{
        Action, Change, FUNCTIONS_MAX, Function, Functions, LIBRARIES_BYTES_MAX, Library, NOT_FOUND, Receipt,
        TOO_LARGE, Text,
    };
    members! { impl Functions: all find receipt }
    members! { impl Library: bytes }
};
const _: () = {
    use ringfort_wire::hello::{
        Channel, HANDSHAKE_BYTES_MAX, Hello, HelloAck, Initiator, ProbeAck, Responder, refuse,
    };
    members! { impl Hello: encode decode }
    members! { impl Initiator: new take }
    members! { impl ProbeAck: encode decode }
    members! { impl Responder: new take accept }
};
const _: () = {
    use ringfort_wire::leads::{LEVEL, Leads, Office};
    members! { impl Leads: encode decode partitions }
};
const _: () = {
    use ringfort_wire::many::{
        Answered, HEADER_BYTES, LEVEL, PARTS_MAX, ReadMany, answers, parts, put_answer, put_part,
    };
    members! { impl ReadMany: encode decode }
};
const _: () = {
    use ringfort_wire::map::{
        ClusterMap, MapAside, MapChange, MapGroup, MapNode, MapRecovery, MapSeat, Moving, WorkerPorts,
    };
    members! { impl MapGroup: new refound found_by is_heir_of counted counts lacks_majority is_given_up aside
    founders peers nodes set_seats reseat wanted_leader lose forget is_unproven placed is_settled
    is_recovering replica_on node_of }
    members! { impl MapNode: address }
    members! { impl WorkerPorts: owner port address }
};
const _: () = {
    use ringfort_wire::meta::{
        ASIDES_MAX, Addresses, Apply, Aside, Down, Member, MetaAnswer, MetaWrite, SETTINGS_BYTES_MAX,
        SETTINGS_MAX,
    };
};
const _: () = {
    use ringfort_wire::request::{
        Args, CREDIT_BYTES, CREDIT_REQUESTS, CommandBody, DATABASES, Reply, ReplyPart, Request, RequestKind,
        SESSION_WINDOW, SESSIONS_MAX, Status,
    };
    members! { impl CommandBody: mark_no_touch mark_database database decode first_arg two_args args }
    members! { impl ReplyPart: encode decode }
};
const _: () = {
    use ringfort_wire::script::{
        BODY_BYTES_MAX, BODY_TOO_LONG, ELSEWHERE, EVALUATED, LOADED, NO_SCRIPT, count_keys, elsewhere,
    };
};
const _: () = {
    use ringfort_wire::secret::{
        NONCE_BYTES, Nonce, PROOF_BYTES, PeerSecret, SECRET_BYTES_MAX, SECRET_BYTES_MIN,
    };
};
const _: () = {
    use ringfort_wire::settings::{
        ALL, BUSY_REPLY_THRESHOLD, EventLetters, HASH_MAX_LISTPACK_ENTRIES, HASH_MAX_LISTPACK_VALUE, Kind,
        LATENCY_TRACKING, LATENCY_TRACKING_INFO_PERCENTILES, LFU_DECAY_TIME, LFU_LOG_FACTOR, MAXCLIENTS,
        MAXMEMORY, MAXMEMORY_POLICY, MAXMEMORY_SAMPLES, NOTIFY_KEYSPACE_EVENTS, PROTECTED_MODE,
        REPLICA_MAX_STALENESS_MS, REQUIREPASS, SCRIPT_BYTES, SCRIPT_UNITS, SET_MAX_INTSET_ENTRIES,
        SET_MAX_LISTPACK_ENTRIES, SET_MAX_LISTPACK_VALUE, SLOWLOG_LOG_SLOWER_THAN, SLOWLOG_MAX_LEN, Setting,
        TIMEOUT, VALUE_BYTES_MAX, ZSET_MAX_LISTPACK_ENTRIES, ZSET_MAX_LISTPACK_VALUE, find, of_level,
        parse_pairs,
    };
    members! { impl EventLetters: of has is_on }
    members! { impl Setting: parse value }
};
const _: () = {
    use ringfort_wire::tally::{KeyEvents, Tally};
    members! { impl KeyEvents: add }
    members! { impl Tally: encode decode }
};
const _: () = {
    use ringfort_wire::transaction::{Commands, Look, Seen, put_command};
    members! { impl Look: encode decode }
    members! { impl Seen: from_number number }
};
const _: () = {
    use ringfort_wire::watch::{
        LEVEL, NAME_BYTES_MAX, NAMES_BYTES_MAX, Need, Note, Numbers, PLACE_BYTES, PLACES_BYTES_MAX,
        SUBSCRIPTIONS_MAX, Topic, Watch, key_hash,
    };
    members! { impl Note: encode decode partition }
    members! { impl Topic: ALL may_hear_events }
    members! { impl Watch: encode decode }
};
