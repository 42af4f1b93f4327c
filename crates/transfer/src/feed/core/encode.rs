//! Writes blocks of effects as the commands that a Redis primary sends to its replicas.

use std::borrow::Cow;

use ringfort_rdb::{Features, ModuleType};
use ringfort_resp::{Command, Effect, Effects, write_command};
use ringfort_ring::{ImpliedTags, PartitionId, SLOTS};

use super::merge::Block;
use super::{Dialect, Failure, Gap, Lacking};

/// The bytes of the next batch.
#[derive(Debug)]
pub(super) struct Encoder {
    pub(super) dialect: Dialect,
    tags: ImpliedTags,
    out: Vec<u8>,
    /// `None` until the batch has a SELECT. A copy may belong to the end of any batch, and selects no database.
    selected: Option<u8>,
    /// Whether a trim with ACKED was left out, and the XSETID that ends its substitute is still to come.
    is_imitating_trim: bool,
}

impl Encoder {
    pub(super) fn new(dialect: Dialect, tags: ImpliedTags) -> Self {
        Self { dialect, tags, out: Vec::new(), selected: None, is_imitating_trim: false }
    }

    pub(super) fn bytes(&self) -> usize {
        self.out.len()
    }

    pub(super) fn take(&mut self) -> Vec<u8> {
        self.selected = None;
        std::mem::take(&mut self.out)
    }

    /// Appends a command that belongs to no database.
    pub(super) fn command(&mut self, words: &[impl AsRef<[u8]>]) {
        write_command(words, &mut self.out);
    }

    /// Appends a block of a cluster with so many `partitions`, whole or not at all.
    pub(super) fn block(&mut self, block: &Block, partitions: usize) -> Result<(), Failure> {
        let (start, selected) = (self.out.len(), self.selected);
        let units = block.expiries.iter().chain(block.parts.iter().map(|(_, effects)| effects));
        let is_transaction = units.flat_map(|effects| Effects::new(effects)).nth(1).is_some();
        if is_transaction {
            self.command(&["MULTI"]);
        }
        let written = self.effects_of(block, partitions);
        if written.is_err() {
            self.out.truncate(start);
            self.selected = selected;
        } else if is_transaction {
            self.command(&["EXEC"]);
        }
        written
    }

    /// A flush is an effect of every partition, and the target must execute it once: after all that precedes it in any
    /// partition, and before all that follows it in any.
    fn effects_of(&mut self, block: &Block, partitions: usize) -> Result<(), Failure> {
        block.expiries.iter().flat_map(|effects| Effects::new(effects)).try_for_each(|it| self.effect(it))?;
        let mut waiting = Vec::new();
        for (partition, effects) in &block.parts {
            waiting.extend(self.until_flush(*partition, Effects::new(effects), partitions)?);
        }
        while let Some(&AtFlush { flush, .. }) = waiting.first() {
            let is_same = |other: &AtFlush<'_>| match flush.command {
                Command::FlushDb => other.flush == flush,
                command => other.flush.command == command && other.flush.args().eq(flush.args()),
            };
            if waiting.len() != partitions || !waiting.iter().all(is_same) {
                return Err(Gap::PartialFlush.into());
            }
            self.flush(flush)?;
            for AtFlush { partition, rest, .. } in std::mem::take(&mut waiting) {
                waiting.extend(self.until_flush(partition, rest, partitions)?);
            }
        }
        Ok(())
    }

    fn until_flush<'a>(
        &mut self,
        partition: PartitionId,
        mut rest: Effects<'a>,
        partitions: usize,
    ) -> Result<Option<AtFlush<'a>>, Lacking> {
        while let Some(effect) = rest.next() {
            let only_slot = match effect.command {
                Command::SwapDb => self.tags.shared_slot(),
                _ => self.tags.only_slot(effect.database),
            };
            match (effect.command, only_slot) {
                // The command may run in all partitions, but only one has an unsharded database.
                (Command::FlushDb | Command::SwapDb, Some(slot)) => {
                    if usize::from(slot.0) * partitions / usize::from(SLOTS) == usize::from(partition.0) {
                        self.flush(effect)?;
                    }
                }
                (Command::FlushDb | Command::FlushAll | Command::SwapDb, _) => {
                    return Ok(Some(AtFlush { partition, flush: effect, rest }));
                }
                _ => self.effect(effect)?,
            }
        }
        Ok(None)
    }

    fn flush(&mut self, flush: Effect<'_>) -> Result<(), Lacking> {
        if flush.command == Command::FlushDb {
            return self.effect(flush);
        }
        let mut words = vec![flush.command.spec().name.to_owned()];
        for arg in flush.args() {
            let database = database_in(arg)?;
            let number = self.dialect.number_of(database).ok_or_else(|| {
                let cure = self.dialect.cure_for(database);
                Lacking(format!("SWAPDB names database {database}, which has no place in the target: {cure}"))
            })?;
            words.push(number.to_string());
        }
        self.command(&words);
        Ok(())
    }

    fn effect(&mut self, effect: Effect<'_>) -> Result<(), Lacking> {
        let Effect { database, command, .. } = effect;
        // The target has no key of such a database, or the feed would have stopped.
        if matches!(command, Command::Del | Command::FlushDb) && self.dialect.number_of(database).is_none() {
            return Ok(());
        }
        let key = effect.args().nth(usize::from(command == Command::XGroup)).unwrap_or_default();
        let features = Features {
            has_expiring_fields: matches!(command, Command::HPExpireAt | Command::HPersist),
            has_released: command == Command::XNack,
            depends_on_backlen: false,
            module: match command {
                Command::JsonSet => Some(ModuleType::Json),
                Command::BfMAdd => Some(ModuleType::Bloom),
                _ => None,
            },
        };
        let number = self.dialect.admit(database, key, features)?;
        if self.selected.replace(number) != Some(number) {
            self.command(&["SELECT", &number.to_string()]);
        }
        match command {
            Command::Move | Command::Copy | Command::Restore => self.translate(effect, key)?,
            Command::XTrim if effect.args().nth(3).is_some() && !self.dialect.has_acked_trims() => {
                self.is_imitating_trim = true;
            }
            Command::XSetId if self.is_imitating_trim => {
                self.is_imitating_trim = false;
                self.translate(effect, key)?;
            }
            _ => effect.write_command(&mut self.out),
        }
        Ok(())
    }

    /// Appends a command whose arguments depend on the target.
    fn translate(&mut self, effect: Effect<'_>, key: &[u8]) -> Result<(), Lacking> {
        let mut words = vec![Cow::Borrowed(effect.command.spec().name.as_bytes())];
        for (nth, arg) in effect.args().enumerate() {
            let is_database = match effect.command {
                Command::Move => nth == 1,
                Command::Copy => nth > 2 && words[nth].eq_ignore_ascii_case(b"DB"),
                _ => false,
            };
            let translated = if is_database {
                Some(
                    self.dialect.admit(database_in(arg)?, key, Features::default())?.to_string().into_bytes(),
                )
            } else if (effect.command, nth) == (Command::Restore, 2) {
                self.dialect.convert(effect.database, key, arg)?
            } else if (effect.command, nth) == (Command::XSetId, 5) && arg == b"0-0" {
                // XDEL has raised the greatest deleted ID. XSETID ignores 0-0, so the next ID stands in.
                Some(b"0-1".to_vec())
            } else {
                None
            };
            words.push(translated.map_or(Cow::Borrowed(arg), Cow::Owned));
        }
        self.command(&words);
        Ok(())
    }
}

/// A part whose effects are written up to a flush.
struct AtFlush<'a> {
    partition: PartitionId,
    flush: Effect<'a>,
    rest: Effects<'a>,
}

fn database_in(arg: &[u8]) -> Result<u8, Lacking> {
    str::from_utf8(arg).ok().and_then(|text| text.parse().ok()).ok_or_else(Lacking::unreadable)
}
