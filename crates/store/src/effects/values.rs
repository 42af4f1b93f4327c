//! Effects that are read from a key's value after the command: all of it, or the parts that the command has named.
//!
//! If that would take long, the log keeps a copy of the value, which shares its trees with the key. A task writes the
//! effects once the operation has ended. A script therefore runs exactly as it does on a replica that records nothing.

use core::cell::RefCell;

use ringfort_json::{self as json, Budget};
use ringfort_rdb::Texts;
use ringfort_resp::{Command, DoubleText};

use super::{
    Deferred, EffectLog, EffectWriter, LISTED_MAX, decimal, rules::Finished, streams::Journal, text_of,
};
use crate::{
    Event, Store,
    commands::{Encoding, payload_of},
    record::Kind,
    task::{BYTES_PER_STEP, CHANGE, PARSED_BYTES_PER_STEP, Pace, at_once},
    types::{Hash, element::Element, value::Value},
};

/// About the bytes of the effect for one field, member or pending entry.
const PART_BYTES: usize = 64;

/// What to read from a value.
#[derive(Debug)]
pub(super) enum Wanted {
    Whole {
        expires_at_ms: Option<u64>,
    },
    /// Fields of a hash, and the first event of the command that has named them.
    Fields(Texts, Event),
    /// Members of a sorted set.
    Scores(Texts),
    Stream(Journal),
    /// All of the value, which is the node at this path of the key's document.
    Node {
        path: Vec<u8>,
    },
}

impl Finished<'_> {
    /// Writes or defers what is wanted of a key. A missing key is deleted instead.
    pub(super) fn record_wanted(&self, log: &mut EffectLog, key: &[u8], wanted: Wanted) {
        let Some(value) = self.find(key).map(|record| record.value()) else {
            return log.writer(self.database).put(Command::Del, [key]);
        };
        self.record_from(log, key, value, wanted);
    }

    /// Writes or defers what is wanted of `value`.
    pub(super) fn record_from(&self, log: &mut EffectLog, key: &[u8], value: Value<'_>, wanted: Wanted) {
        if log.has_overflowed() {
            return;
        }
        let (steps, bytes) = wanted.estimate(value);
        if steps <= self.store.turn_steps {
            self.store.count_spent(steps);
            return at_once(
                wanted.write(key, value, &mut log.writer(self.database), &mut { Pace::UNLIMITED }),
            );
        }
        let estimated_bytes = size_of::<Deferred>() + key.len() + bytes;
        let (offset, database) = (log.bytes.len(), self.database);
        log.deferred_bytes += estimated_bytes;
        log.deferred.push(Deferred {
            offset,
            estimated_bytes,
            database,
            key: key.to_vec(),
            value: value.keep(),
            wanted,
        });
    }
}

/// Inserts the deferred effects into the bytes of the store's log.
pub(super) async fn write_deferred(store: &RefCell<Store>, pace: &mut Pace) {
    let (mut bytes, bytes_max, all) = {
        let mut store = store.borrow_mut();
        let Some(log) = store.effect_log() else { return };
        log.bytes.reserve(log.deferred_bytes);
        // The bytes still count while this task has them.
        log.deferred_bytes += log.bytes.len();
        (core::mem::take(&mut log.bytes), log.bytes_max, core::mem::take(&mut log.deferred))
    };
    let start = all.first().map_or(bytes.len(), |first| first.offset);
    let (later, mut copied) = (bytes.split_off(start), 0);
    for Deferred { offset, database, key, value, wanted, .. } in all {
        bytes.extend_from_slice(&later[copied..offset - start]);
        copied = offset - start;
        let out = &mut EffectWriter { bytes: &mut bytes, bytes_max, database };
        if !out.is_full() {
            wanted.write(&key, value.value(), out, pace).await;
        }
        value.into_large().into_iter().for_each(|body| store.borrow_mut().garbage.push_large(body));
    }
    bytes.extend_from_slice(&later[copied..]);
    if let Some(log) = store.borrow_mut().effect_log() {
        (log.bytes, log.deferred_bytes) = (bytes, 0);
    }
}

impl Wanted {
    /// Estimates the steps and the bytes of [`Self::write`].
    fn estimate(&self, value: Value<'_>) -> (usize, usize) {
        if let Value::Stored(Kind::Json, stored) = value {
            return (1 + stored.len() / PARSED_BYTES_PER_STEP, stored.len());
        }
        let (parts, bytes) = match self {
            Self::Whole { .. } | Self::Node { .. } => {
                return (value.size().0 + value.size().1 / BYTES_PER_STEP, value.size().1);
            }
            Self::Fields(fields, Event::HSet | Event::HPersist) if fields.len() <= LISTED_MAX => {
                // A few fields may have long values. More fields are deferred anyway.
                let hash = value.hash().unwrap_or_default();
                let value_len = |field| hash.get(Element::new(field)).map_or(0, |it| it.encoded_len());
                (fields.len(), fields.iter().map(|field| field.len() + value_len(field)).sum())
            }
            Self::Fields(names, _) | Self::Scores(names) => {
                (names.len(), names.iter().map(<[u8]>::len).sum())
            }
            Self::Stream(journal) => journal.estimate(value),
        };
        (parts * CHANGE + bytes / BYTES_PER_STEP, parts * PART_BYTES + bytes)
    }

    async fn write(&self, key: &[u8], value: Value<'_>, out: &mut EffectWriter<'_>, pace: &mut Pace) {
        match self {
            Self::Whole { expires_at_ms } => {
                // At the time 0 no field has expired. The reader keeps those that are due until their own effects arrive.
                if let Ok(Some(payload)) = payload_of(value, 0, Encoding::Effect, pace).await {
                    let at_ms = decimal(expires_at_ms.unwrap_or(0));
                    out.put(Command::Restore, [key, &at_ms, &payload, b"REPLACE", b"ABSTTL"]);
                }
            }
            Self::Node { path } => {
                let mut text = Vec::new();
                if let Value::Stored(_, node) = value
                    && json::print(node, &mut text, &mut Budget::new(pace)).await.is_ok()
                {
                    out.put(Command::JsonSet, [key, path, &text]);
                }
            }
            Self::Fields(fields, event) => {
                let hash = value.hash().unwrap_or_default();
                for field in fields {
                    out.paced(pace, |out| write_field(key, hash, field, *event, out)).await;
                }
            }
            Self::Scores(members) => {
                let set = value.sorted_set().unwrap_or_default();
                for member in members {
                    let write = |out: &mut EffectWriter<'_>| {
                        if let Some(score) = set.get(Element::new(member)) {
                            out.put(Command::ZAdd, [key, DoubleText::new(score).as_bytes(), member]);
                        }
                    };
                    out.paced(pace, write).await;
                }
            }
            Self::Stream(journal) => {
                if let Ok(Some(stream)) = value.stream() {
                    journal.write(key, stream, out, pace).await;
                }
            }
        }
    }
}

impl EffectWriter<'_> {
    /// Calls `write` for one part of a value, and counts its work.
    pub(super) async fn paced(&mut self, pace: &mut Pace, write: impl FnOnce(&mut Self)) {
        let len_before = self.bytes.len();
        if !self.is_full() {
            write(self);
        }
        pace.spend(CHANGE + (self.bytes.len() - len_before) / BYTES_PER_STEP).await;
    }
}

/// Writes as much of a field as a command with this event can have changed.
fn write_field(key: &[u8], hash: Hash<'_>, field: &[u8], event: Event, out: &mut EffectWriter<'_>) {
    // HSET stands in for HPERSIST, which a replica of Redis 8.8 ignores if the field has expired by its own clock.
    let sets_value = !matches!(event, Event::HExpire | Event::HDel | Event::Del);
    let Some((value, expiry)) = hash.get_with_expiry(Element::new(field)) else {
        return out.put(Command::HDel, [key, field]);
    };
    if sets_value {
        out.put(Command::HSet, [key, field, &text_of(value)]);
    }
    if let Some(at_ms) = expiry.filter(|_| sets_value || event == Event::HExpire) {
        out.put(Command::HPExpireAt, [key, &decimal(at_ms), b"FIELDS", b"1", field]);
    }
}
