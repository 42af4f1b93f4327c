//! Parses the arguments after the key of the field expiry commands, with the errors of Redis 8.

use ringfort_resp::Command;

use crate::{
    commands::{c_str, is_option},
    error::CommandError::{self, Fields as Refused},
    number::parse_i64,
    types::large_hash::FIELD_EXPIRY_MS_MAX,
};

type Words<'a> = &'a [&'a [u8]];

/// Maximum number of bytes of an unknown argument that the error quotes.
const SHOWN_BYTES_MAX: usize = 512;

const FIELDS_TWICE: CommandError = Refused("FIELDS keyword specified multiple times");
const NO_FIELDS: CommandError = Refused("missing FIELDS argument");

/// The change to make to a field's expiry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Expiry {
    Keep,
    Never,
    /// Expire at this time, in Unix milliseconds.
    At(u64),
    /// The given time is not in the future, so the field is deleted.
    Past(u64),
}

/// A condition on a field's current expiry or, for HSETEX, on the field's existence.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Condition {
    /// NX: the field has no expiry. FNX: none of the fields exists.
    None,
    /// XX: the field has an expiry. FXX: all of the fields exist.
    Any,
    /// GT: the current expiry is earlier than the new one.
    Earlier,
    /// LT: the current expiry is later than the new one, or there is none.
    Later,
    /// XX and LT: the field has an expiry, and that is later than the new one.
    AnyLater,
}

/// The parsed arguments of a write.
pub(super) struct Query<'a> {
    /// The fields. For HSETEX, alternating fields and values.
    pub(super) fields: Words<'a>,
    pub(super) expiry: Expiry,
    pub(super) condition: Option<Condition>,
}

impl<'a> Query<'a> {
    /// Parses the arguments after the key of a write.
    pub(super) fn parse(
        command: Command,
        args: Words<'a>,
        now_ms: u64,
        is_import: bool,
    ) -> Result<Self, CommandError> {
        let plain = |expiry| Ok(Self { fields: parse_fields(args)?, expiry, condition: None });
        let (unit_ms, base_ms) = match command {
            Command::HPersist => return plain(Expiry::Never),
            Command::HGetDel => return plain(Expiry::Past(0)),
            Command::HExpire => (1000, now_ms),
            Command::HPExpire => (1, now_ms),
            Command::HExpireAt => (1000, 0),
            Command::HPExpireAt => (1, 0),
            _ => return Self::parse_options(command, args, now_ms),
        };
        let [time, args @ ..] = args else { return Err(CommandError::Arity(command.spec().name)) };
        Self::parse_conditions(parse_time(command, time, (unit_ms, base_ms), now_ms)?, args, is_import)
    }

    /// Parses `[NX | XX | GT | LT] FIELDS numfields field [field ...]`, in any order.
    ///
    /// Redis refuses two conditions. Valkey takes XX beside GT or LT and sends both to its replicas, so an import may too.
    fn parse_conditions(expiry: Expiry, mut args: Words<'a>, is_import: bool) -> Result<Self, CommandError> {
        const NAMES: [(&str, Condition); 4] = [
            ("nx", Condition::None),
            ("xx", Condition::Any),
            ("gt", Condition::Earlier),
            ("lt", Condition::Later),
        ];
        let (mut fields, mut condition, mut are_several, mut has_xx) = (None, None, false, false);
        while let Some(word) = args.split_off_first() {
            if !is_option(word, "fields") {
                let new = named(word, NAMES).ok_or_else(|| unknown(word))?;
                if is_import && new == Condition::Any {
                    has_xx = true;
                } else {
                    are_several |= condition.replace(new).is_some_and(|old| old != new);
                }
            } else if fields.is_some() {
                return Err(FIELDS_TWICE);
            } else if args.len() < 2 {
                return Err(Refused("FIELDS requires at least numfields and one field argument"));
            } else {
                fields = Some(take_fields(&mut args, 1, "Parameter `numFields` should be greater than 0")?);
            }
        }
        match condition {
            None if has_xx => condition = Some(Condition::Any),
            Some(Condition::Later) if has_xx => condition = Some(Condition::AnyLater),
            Some(Condition::None) => are_several |= has_xx,
            // GT implies XX, because no time is later than no expiry.
            _ => {}
        }
        let query = Self { fields: fields.ok_or(NO_FIELDS)?, expiry, condition };
        if are_several { Err(Refused("Multiple condition flags specified")) } else { Ok(query) }
    }

    /// Parses the options and fields of HGETEX or HSETEX, in any order.
    fn parse_options(command: Command, mut args: Words<'a>, now_ms: u64) -> Result<Self, CommandError> {
        let is_set = command == Command::HSetEx;
        let (usual, other, other_name, twice) = if is_set {
            let twice = "Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified";
            (Expiry::Never, Expiry::Keep, "keepttl", twice)
        } else {
            let twice = "Only one of EX, PX, EXAT, PXAT or PERSIST arguments can be specified";
            (Expiry::Keep, Expiry::Never, "persist", twice)
        };
        let scales = [("ex", (1000, now_ms)), ("px", (1, now_ms)), ("exat", (1000, 0)), ("pxat", (1, 0))];
        let (mut fields, mut expiry, mut condition) = (None, None, None);
        while let Some(word) = args.split_off_first() {
            let scale = named(word, scales);
            if is_option(word, "fields") {
                if fields.is_some() {
                    return Err(FIELDS_TWICE);
                }
                if args.is_empty() {
                    return Err(CommandError::Arity(command.spec().name));
                }
                fields = Some(take_fields(&mut args, 1 + usize::from(is_set), "invalid number of fields")?);
            } else if scale.is_some() || is_option(word, other_name) {
                if expiry.is_some() {
                    return Err(Refused(twice));
                }
                expiry = Some(scale.map_or(Ok(other), |scale| {
                    let time = args.split_off_first().ok_or(Refused("missing expire time"))?;
                    parse_time(command, time, scale, now_ms)
                })?);
            } else {
                let new = named(word, [("fnx", Condition::None), ("fxx", Condition::Any)]).filter(|_| is_set);
                if condition.replace(new.ok_or_else(|| unknown(word))?).is_some() {
                    return Err(Refused("Only one of FXX or FNX arguments can be specified"));
                }
            }
        }
        Ok(Self { fields: fields.ok_or(NO_FIELDS)?, expiry: expiry.unwrap_or(usual), condition })
    }
}

/// Parses exactly `FIELDS numfields field [field ...]`, and returns the fields.
pub(super) fn parse_fields(args: Words<'_>) -> Result<Words<'_>, CommandError> {
    match args {
        [word, len, fields @ ..] if is_option(word, "fields") => match parse_i64(len) {
            None | Some(..=0) => Err(Refused("Number of fields must be a positive integer")),
            Some(len) if len == fields.len() as i64 => Ok(fields),
            Some(_) => Err(Refused("The `numfields` parameter must match the number of arguments")),
        },
        _ => Err(Refused("Mandatory argument FIELDS is missing or not at the right position")),
    }
}

/// Takes `numfields` off `args`, then that many entries of `width` words. `invalid` is the error text for a bad count.
fn take_fields<'a>(
    args: &mut Words<'a>,
    width: usize,
    invalid: &'static str,
) -> Result<Words<'a>, CommandError> {
    let len = args.split_off_first().and_then(|len| parse_i64(len));
    let len = len.filter(|len| (1..=i32::MAX.into()).contains(len)).ok_or(Refused(invalid))?;
    args.split_off(..len as usize * width).ok_or(Refused("wrong number of arguments"))
}

fn parse_time(
    command: Command,
    text: &[u8],
    (unit_ms, base_ms): (u64, u64),
    now_ms: u64,
) -> Result<Expiry, CommandError> {
    let time = parse_i64(text).ok_or(CommandError::NotInteger)?;
    let time = u64::try_from(time).map_err(|_| Refused("invalid expire time, must be >= 0"))?;
    match time.saturating_mul(unit_ms).saturating_add(base_ms) {
        at_ms if FIELD_EXPIRY_MS_MAX < at_ms => Err(CommandError::ExpireTime(command.spec().name)),
        at_ms if at_ms <= now_ms => Ok(Expiry::Past(at_ms)),
        at_ms => Ok(Expiry::At(at_ms)),
    }
}

fn named<T, const N: usize>(word: &[u8], names: [(&str, T); N]) -> Option<T> {
    names.into_iter().find_map(|(name, meant)| is_option(word, name).then_some(meant))
}

fn unknown(word: &[u8]) -> CommandError {
    CommandError::UnknownArgument(c_str(&word[..word.len().min(SHOWN_BYTES_MAX)]).to_vec())
}
