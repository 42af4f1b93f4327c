//! INCREX, which increments a number within bounds and sets its expiry.

use ringfort_resp::{Protocol, ReplyWriter};

use super::{
    StringError,
    set::{ExpiryChange, Unit},
};
use crate::{
    Event, Store,
    commands::{Done, is_option},
    error::CommandError,
    keyspace::changes::Cause,
    number::{
        extended::{Extended, Number, conversion_steps},
        parse_i64,
    },
    record::{Content, Record},
};

/// `INCREX key [BYFLOAT float | BYINT integer] [SATURATE] [LBOUND lower] [UBOUND upper]
/// [EX s | PX ms | EXAT s | PXAT ms | PERSIST] [ENX]`: the new value, and the increment that was applied. Without SATURATE, a
/// sum that is out of bounds changes nothing, not even the expiry.
pub(crate) fn increx(store: &mut Store, now_ms: u64, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let [key, options @ ..] = args else { return Err(CommandError::Arity("increx")) };
    let options = Options::parse(options, store)?;
    let kind = options.kind;
    let given_expiry = match options.expiry {
        ExpiryChange::Set(unit, number) => Some(unit.expires_at_ms(number, now_ms, "increx")?),
        _ if options.is_enx => return Err(StringError::EnxWithoutExpiry.into()),
        _ => None,
    };
    let place = store.place_for_write(key)?;
    let at = store.touch_at(place, key, now_ms);
    let record = at.map(|at| store.record(place, at));
    let old_expiry = record.and_then(Record::expires_at_ms);
    let old = kind.parse(record.map_or(Ok(&b"0"[..]), Record::string)?, Operand::Value, store)?;
    let Some(new) = options.add_to(old)? else {
        kind.write([&old.text(store).ok_or(StringError::InfiniteValue)?, "0"], reply);
        return Ok(());
    };
    let texts = new.checked_sub(old).and_then(|applied| new.text(store).zip(applied.text(store)));
    let (too_large, event) = match kind {
        Kind::Integer => (StringError::AppliedOverflow, Event::IncrBy),
        Kind::Float => (StringError::AppliedInfinite, Event::IncrByFloat),
    };
    let (text, applied) = texts.ok_or(too_large)?;
    kind.write([&text, &applied], reply);

    let (expiry, expiry_event) = match given_expiry.filter(|_| !options.is_enx || old_expiry.is_none()) {
        Some(at_ms) if at_ms <= now_ms => {
            store.remove(place, key);
            return Ok(());
        }
        Some(at_ms) => (Some(at_ms), Some(Event::Expire)),
        None if options.expiry == ExpiryChange::Persist => (None, old_expiry.map(|_| Event::Persist)),
        None => (old_expiry, None),
    };
    store.changes.cause = expiry_event.map_or(Cause::Event(event), |second| Cause::Both(event, second));
    store.put_at(place, at, Content::new(place.name(key), text.as_bytes(), expiry));
    Ok(())
}

/// A number of the command, as its errors name it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Operand {
    #[error("value")]
    Value,
    #[error("Increment")]
    Increment,
    #[error("LBOUND")]
    Lower,
    #[error("UBOUND")]
    Upper,
}

struct Options<'a> {
    kind: Kind,
    increment: Amount,
    lower: Amount,
    upper: Amount,
    saturates: bool,
    expiry: ExpiryChange<'a>,
    /// Whether a key that has an expiry keeps it.
    is_enx: bool,
}

impl<'a> Options<'a> {
    /// Parses the options, which may come in any order, but only once each. `store` counts the work.
    fn parse(mut args: &[&'a [u8]], store: &Store) -> Result<Self, CommandError> {
        let (mut kind, mut increment, mut lower, mut upper) = (Kind::Integer, None, None, None);
        let (mut saturates, mut expiry, mut is_enx) = (false, ExpiryChange::Keep, false);
        while let Some(word) = args.split_off_first() {
            let is = |name| is_option(word, name);
            let mut value = || args.split_off_first().copied().ok_or(CommandError::Syntax);
            if (is("byint") || is("byfloat")) && increment.is_none() {
                kind = if is("byint") { Kind::Integer } else { Kind::Float };
                increment = match kind.parse(value()?, Operand::Increment, store)? {
                    Amount::Infinite { .. } => return Err(StringError::InfiniteIncrement.into()),
                    finite => Some(finite),
                };
            } else if is("lbound") && lower.is_none() {
                lower = Some(value()?);
            } else if is("ubound") && upper.is_none() {
                upper = Some(value()?);
            } else if is("saturate") && !saturates {
                saturates = true;
            } else if is("enx") && !is_enx && expiry != ExpiryChange::Persist {
                is_enx = true;
            } else if is("persist") && !is_enx && expiry == ExpiryChange::Keep {
                expiry = ExpiryChange::Persist;
            } else {
                let unit = Unit::parse(word).filter(|_| expiry == ExpiryChange::Keep);
                expiry = ExpiryChange::Set(unit.ok_or(CommandError::Syntax)?, value()?);
            }
        }
        // The bounds are parsed last, because BYFLOAT may follow them.
        let [min, max] = kind.range();
        let lower = lower.map_or(Ok(min), |text| kind.parse(text, Operand::Lower, store))?;
        let upper = upper.map_or(Ok(max), |text| kind.parse(text, Operand::Upper, store))?;
        if lower.rank() > upper.rank() {
            return Err(StringError::CrossedBounds.into());
        }
        let increment = increment.unwrap_or(Amount::Integer(1));
        Ok(Self { kind, increment, lower, upper, saturates, expiry, is_enx })
    }

    /// Returns the new value, or `None` if the bounds refuse the increment.
    fn add_to(&self, old: Amount) -> Result<Option<Amount>, StringError> {
        let bound = match old.checked_add(self.increment) {
            Some(sum) if sum.rank() < self.lower.rank() => self.lower,
            Some(sum) if sum.rank() > self.upper.rank() => self.upper,
            Some(sum) => return Ok(Some(sum)),
            None if matches!(old, Amount::Infinite { .. }) => return Err(StringError::InfiniteValue),
            None if self.increment.rank() < 0 => self.lower,
            None => self.upper,
        };
        Ok(self.saturates.then_some(bound))
    }
}

/// The type of all numbers of one command.
#[derive(Debug, Clone, Copy)]
enum Kind {
    Integer,
    Float,
}

impl Kind {
    fn parse(self, text: &[u8], operand: Operand, store: &Store) -> Result<Amount, StringError> {
        if matches!(self, Self::Integer) {
            return parse_i64(text).map(Amount::Integer).ok_or(StringError::NotInteger(operand));
        }
        store.count_work(conversion_steps(text));
        Ok(match Number::parse(text).ok_or(StringError::NotFloat(operand))? {
            Number::Finite(number) => Amount::Float(number),
            Number::Infinite => Amount::Infinite { is_negative: text.starts_with(b"-") },
        })
    }

    fn range(self) -> [Amount; 2] {
        match self {
            Self::Integer => [i64::MIN, i64::MAX].map(Amount::Integer),
            Self::Float => [Extended::MAX.negated(), Extended::MAX].map(Amount::Float),
        }
    }

    /// Writes two numbers from their texts, because a float here has more digits than a double.
    fn write(self, texts: [&str; 2], reply: &mut ReplyWriter<'_>) {
        let protocol = reply.protocol();
        reply.array(2);
        for text in texts {
            let mut line = |mark| [mark, text, "\r\n"].iter().for_each(|part| reply.raw(part.as_bytes()));
            match (self, protocol) {
                (Self::Integer, _) => line(":"),
                (Self::Float, Protocol::Resp3) => line(","),
                (Self::Float, Protocol::Resp2) => reply.bulk(text.as_bytes()),
            }
        }
    }
}

#[derive(Debug, Clone, Copy)]
enum Amount {
    Integer(i64),
    Float(Extended),
    Infinite { is_negative: bool },
}

impl Amount {
    /// An integer that has the amount's sign, and that orders the amounts of one [`Kind`].
    fn rank(self) -> i128 {
        match self {
            Self::Integer(number) => number.into(),
            Self::Float(number) => number.rank(),
            Self::Infinite { is_negative: true } => i128::MIN,
            Self::Infinite { is_negative: false } => i128::MAX,
        }
    }

    fn checked_add(self, other: Self) -> Option<Self> {
        match (self, other) {
            (Self::Integer(a), Self::Integer(b)) => a.checked_add(b).map(Self::Integer),
            (Self::Float(a), Self::Float(b)) => a.checked_add(b).map(Self::Float),
            _ => None,
        }
    }

    fn checked_sub(self, other: Self) -> Option<Self> {
        match (self, other) {
            (Self::Integer(a), Self::Integer(b)) => a.checked_sub(b).map(Self::Integer),
            (Self::Float(a), Self::Float(b)) => a.checked_add(b.negated()).map(Self::Float),
            _ => None,
        }
    }

    /// Formats a finite amount. `store` counts the work.
    fn text(self, store: &Store) -> Option<String> {
        match self {
            Self::Integer(number) => Some(number.to_string()),
            Self::Float(number) => {
                Some(number.to_string()).inspect(|text| store.count_work(conversion_steps(text.as_bytes())))
            }
            Self::Infinite { .. } => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::commands::testing::Session;

    #[test]
    fn bounds_expiries_and_events_are_those_of_redis() {
        let mut session = Session::of_tag();
        session.store.record_changes(u16::MAX);
        for (options, reply, ttl, events) in [
            ("UBOUND 0", "*2|:0|:0", ":-2", ""),
            ("BYINT 5 EX 100 ENX", "*2|:5|:5", ":100", "incrby expire"),
            ("EX 7 ENX", "*2|:6|:1", ":100", "incrby"),
            ("UBOUND 3 EX 7", "*2|:6|:0", ":100", ""),
            ("UBOUND 3 SATURATE PERSIST", "*2|:3|:-3", ":-1", "incrby persist"),
            ("UBOUND -9223372036854775808 SATURATE", "-ERR applied increment would overflow", ":-1", ""),
            ("LBOUND -0.5 BYFLOAT -9 UBOUND inf SATURATE", "*2|$4|-0.5|$4|-3.5", ":-1", "incrbyfloat"),
            ("BYFLOAT 1 PXAT 1", "*2|$3|0.5|$1|1", ":-2", "del"),
        ] {
            session.script(&format!("INCREX t {options} -> {reply}\nTTL t -> {ttl}"));
            let names: Vec<_> =
                session.store.take_changes().iter().map(|change| change.event.name()).collect();
            assert_eq!(names.join(" "), events, "{options}");
        }
    }
}
