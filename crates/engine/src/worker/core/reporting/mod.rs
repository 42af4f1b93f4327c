//! What a worker measures and reports.

pub(super) mod announcements;
pub(super) mod digests;
pub(super) mod finisher_log;
pub(super) mod largest_keys;
pub(super) mod settings_report;
pub(super) mod stats;
pub(super) mod timings;
