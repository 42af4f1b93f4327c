//! Turns a finished write into effects, by the [rule](EffectRule) of its command.

use ringfort_resp::{Command, EffectRule, parse_i64};

use super::{EffectLog, decimal, values::Wanted};
use crate::{Event, Name, Store, commands, record::Record};

/// Most bytes of a score that every server parses alike.
const PLAIN_SCORE_BYTES_MAX: usize = 32;

/// A write that has just succeeded in `store`.
pub(super) struct Finished<'a> {
    pub(super) store: &'a Store,
    pub(super) database: u8,
    pub(super) command: Command,
    pub(super) args: &'a [&'a [u8]],
    pub(super) reply: &'a [u8],
}

impl<'a> Finished<'a> {
    pub(super) fn record(&self, log: &mut EffectLog) {
        let key = self.args.first().copied().unwrap_or_default();
        match EffectRule::of(self.command) {
            EffectRule::NoWrite | EffectRule::Nothing => {}
            EffectRule::Databases if self.command == Command::SwapDb => self.record_itself(log),
            EffectRule::Databases => log.writer(self.database).put(self.command, []),
            EffectRule::Counted if self.reply == b":0\r\n" => {}
            EffectRule::Counted => self.record_itself(log),
            EffectRule::Stream => self.record_streams(log),
            EffectRule::StreamGroup => self.record_group(log),
            EffectRule::FirstValue => self.record_value(log, key),
            EffectRule::Additions => self.record_additions(log, key),
            // The other rules need an event. WATCH relies on the same events, so each change has one.
            _ if self.events().next().is_none() => {}
            EffectRule::Itself => self.record_itself(log),
            EffectRule::Copy => self.record_copy(log),
            EffectRule::Values => self.changed_keys().for_each(|key| self.record_value(log, key)),
            EffectRule::Documents => self.changed_keys().for_each(|key| self.record_document(log, key)),
            EffectRule::Expiry => self.record_expiry(log, key),
            EffectRule::Fields => self.record_fields(log, key),
            EffectRule::Scores => self.record_scores(log, key),
            EffectRule::Ranks if log.ranks.is_empty() => {}
            EffectRule::Ranks => {
                let [first, last] = [log.ranks.start, log.ranks.end - 1].map(decimal);
                log.writer(self.database).put(Command::ZRemRangeByRank, [key, &first, &last]);
            }
            EffectRule::Elements => self.record_elements(log),
        }
    }

    pub(super) fn events(&self) -> impl Iterator<Item = (Event, &'a [u8])> + use<'a> {
        self.store.changes.of_command.iter()
    }

    /// The record of a key, even if it has expired.
    pub(super) fn find(&self, key: &[u8]) -> Option<Record<'a>> {
        self.store.record_of(Name { key, database: self.database })
    }

    pub(super) fn record_itself(&self, log: &mut EffectLog) {
        log.writer(self.database).put(self.command, self.args.iter().copied());
    }

    fn changed_keys(&self) -> impl Iterator<Item = &'a [u8]> {
        let mut keys: Vec<_> = self.events().map(|(_, key)| key).collect();
        keys.sort_unstable();
        keys.dedup();
        keys.into_iter()
    }

    pub(super) fn record_value(&self, log: &mut EffectLog, key: &[u8]) {
        let (record, mut out) = (self.find(key), log.writer(self.database));
        match (record.and_then(|record| record.string().ok()), record.and_then(Record::expires_at_ms)) {
            (Some(string), None) => out.put(Command::Set, [key, string]),
            (Some(string), Some(at_ms)) => out.put(Command::Set, [key, string, b"PXAT", &decimal(at_ms)]),
            (None, expires_at_ms) => self.record_wanted(log, key, Wanted::Whole { expires_at_ms }),
        }
    }

    fn record_expiry(&self, log: &mut EffectLog, key: &[u8]) {
        let mut out = log.writer(self.database);
        match self.find(key).map(Record::expires_at_ms) {
            None => out.put(Command::Del, [key]),
            Some(None) => out.put(Command::Persist, [key]),
            Some(Some(at_ms)) => out.put(Command::PExpireAt, [key, &decimal(at_ms)]),
        }
    }

    fn record_fields(&self, log: &mut EffectLog, key: &[u8]) {
        let (Some((event, _)), [_, rest @ ..]) = (self.events().next(), self.args) else { return };
        let fields = match self.command {
            Command::HDel => rest.iter().collect(),
            Command::HSetNx | Command::HIncrBy | Command::HIncrByFloat => rest.iter().take(1).collect(),
            command => commands::named_fields(command, rest).collect(),
        };
        self.record_wanted(log, key, Wanted::Fields(fields, event));
    }

    fn record_scores(&self, log: &mut EffectLog, key: &[u8]) {
        let is_geo = self.command == Command::GeoAdd;
        // Options may pass for an entry here. That at most adds the true score of one more member.
        let entries = self.args[1..].rchunks_exact(if is_geo { 3 } else { 2 });
        let is_plain = |score: &[u8]| {
            score.len() <= PLAIN_SCORE_BYTES_MAX
                && score.iter().all(|b| matches!(b, b'0'..=b'9' | b'.' | b'-'))
        };
        if !is_geo && entries.clone().all(|entry| is_plain(entry[0])) {
            self.record_itself(log);
        } else {
            self.record_wanted(log, key, Wanted::Scores(entries.filter_map(<[_]>::last).collect()));
        }
    }

    /// A move has the event of its push first. So a list that rotates its only element stays, with its expiry.
    fn record_elements(&self, log: &mut EffectLog) {
        let mut out = log.writer(self.database);
        let member = self.args.last().copied().unwrap_or_default();
        let popped = |key| [key].into_iter().chain(self.pop_count());
        for (event, key) in self.events() {
            match event {
                Event::LPush => out.put_listed(Command::LPush, key, bulk_strings(self.reply)),
                Event::RPush => out.put_listed(Command::RPush, key, bulk_strings(self.reply)),
                Event::LPop => out.put(Command::LPop, popped(key)),
                Event::RPop => out.put(Command::RPop, popped(key)),
                Event::ZPopMin => out.put(Command::ZPopMin, popped(key)),
                Event::ZPopMax => out.put(Command::ZPopMax, popped(key)),
                Event::SAdd => out.put(Command::SAdd, [key, member]),
                Event::SRem => out.put(Command::SRem, [key, member]),
                Event::SPop if self.find(key).is_some() => {
                    out.put_listed(Command::SRem, key, bulk_strings(self.reply));
                }
                Event::Del => out.put(Command::Del, [key]),
                _ => {}
            }
        }
    }

    /// The count in `numkeys key [key ...] END [COUNT count]` of LMPOP and its kin.
    fn pop_count(&self) -> Option<&'a [u8]> {
        let args = match self.command {
            Command::LMPop | Command::ZMPop => self.args,
            Command::BLMPop | Command::BZMPop => self.args.get(1..)?,
            _ => return None,
        };
        args.get(usize::try_from(parse_i64(args.first()?)?).ok()? + 3).copied()
    }
}

/// The strings of a reply that is one bulk string, or a list of them.
fn bulk_strings(mut reply: &[u8]) -> impl Iterator<Item = &[u8]> {
    core::iter::from_fn(move || {
        loop {
            let line = reply.split_off(..=reply.iter().position(|byte| *byte == b'\n')?)?;
            if let [b'$', digits @ .., b'\r', b'\n'] = line {
                let len = usize::try_from(parse_i64(digits)?).ok()?;
                return reply.split_off(..len + 2)?.get(..len);
            }
        }
    })
}
