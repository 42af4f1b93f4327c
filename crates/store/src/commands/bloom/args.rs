//! The arguments of the commands on filters, after the key.

use ringfort_resp::Command;

use super::{arity, is_option};
use crate::{
    error::CommandError,
    number::parse_i64,
    types::{
        bloom::{BloomDefaults, BloomError, BloomError::Argument, Parameters},
        score,
    },
};

/// A higher error rate is lowered to this one, as in Redis.
const ERROR_MAX: f64 = 0.25;
/// Maximum length of an error rate, because parsing it cannot pause. Every double has an exact text that is shorter.
const ERROR_BYTES_MAX: usize = 2048;
/// Options of Valkey's filters, which hash differently.
const VALKEY_OPTIONS: [&str; 3] = ["seed", "tightening", "validatescaleto"];

/// The arguments of BF.ADD, BF.MADD or BF.INSERT.
#[derive(Debug, Clone, Copy)]
pub(super) struct Addition<'a> {
    pub(super) command: Command,
    /// The filter to create for a missing key; `None` with NOCREATE.
    pub(super) parameters: Option<Parameters>,
    /// At least one item.
    pub(super) items: &'a [&'a [u8]],
}

impl<'a> Addition<'a> {
    #[inline]
    pub(super) fn parse(
        command: Command,
        mut args: &'a [&'a [u8]],
        defaults: BloomDefaults,
    ) -> Result<Self, CommandError> {
        let parameters = match (command, args) {
            (Command::BfAdd, [_]) | (Command::BfMAdd, _) => Some(parameters_of(defaults)),
            (Command::BfInsert, _) => take_insert_options(&mut args, defaults)?,
            _ => return Err(arity(command)),
        };
        if args.is_empty() { Err(arity(command)) } else { Ok(Self { command, parameters, items: args }) }
    }
}

/// Parses `error capacity [EXPANSION n] [NONSCALING]`. As in Redis, other words are ignored.
pub(super) fn parse_reserve(args: &[&[u8]], defaults: BloomDefaults) -> Result<Parameters, CommandError> {
    let [error, capacity, options @ ..] = args else { return Err(arity(Command::BfReserve)) };
    let mut parameters = Parameters {
        error: parse_error(error)?,
        capacity: parse_capacity(capacity)?,
        is_nonscaling: options.iter().any(|word| is_option(word, "nonscaling")),
        ..parameters_of(defaults)
    };
    if let Some(at) = options.iter().rposition(|word| is_option(word, "expansion")) {
        parameters.expansion = parse_expansion(options.get(at + 1).ok_or(Argument("no expansion"))?)?;
        if parameters.is_nonscaling && parameters.expansion > 0 {
            return Err(Argument("nonscaling filters cannot expand").into());
        }
    }
    Ok(parameters)
}

pub(super) fn parse_cursor(text: &[u8]) -> Result<i64, BloomError> {
    parse_i64(text).ok_or(Argument("Second argument must be numeric"))
}

/// Takes `[CAPACITY n] [ERROR e] [EXPANSION n] [NOCREATE] [NONSCALING] ITEMS` from the front of `args`.
fn take_insert_options(
    args: &mut &[&[u8]],
    defaults: BloomDefaults,
) -> Result<Option<Parameters>, CommandError> {
    let mut next = || args.split_off_first().copied().ok_or_else(|| arity(Command::BfInsert));
    let mut parameters = parameters_of(defaults);
    let mut can_create = true;
    loop {
        match next()? {
            word if is_option(word, "items") => return Ok(can_create.then_some(parameters)),
            word if is_option(word, "capacity") => parameters.capacity = parse_capacity(next()?)?,
            word if is_option(word, "error") => parameters.error = parse_error(next()?)?,
            word if is_option(word, "expansion") => parameters.expansion = parse_expansion(next()?)?,
            word if is_option(word, "nocreate") => can_create = false,
            word if is_option(word, "nonscaling") => parameters.is_nonscaling = true,
            word => match VALKEY_OPTIONS.iter().find(|name| is_option(word, name)) {
                Some(name) => return Err(CommandError::newer_option(name.as_bytes())),
                None => return Err(Argument("Unknown argument received").into()),
            },
        }
    }
}

fn parameters_of(defaults: BloomDefaults) -> Parameters {
    Parameters {
        error: f64::from_bits(defaults.error_bits).min(ERROR_MAX),
        capacity: defaults.capacity.into(),
        expansion: defaults.expansion.into(),
        is_nonscaling: false,
    }
}

fn parse_error(text: &[u8]) -> Result<f64, BloomError> {
    match Some(text).filter(|text| text.len() <= ERROR_BYTES_MAX).and_then(score::parse) {
        Some(error) if error > 0.0 && error < 1.0 => Ok(error.min(ERROR_MAX)),
        Some(_) => Err(Argument("error rate must be in the range (0.000000, 1.000000)")),
        None => Err(Argument("bad error rate")),
    }
}

fn parse_capacity(text: &[u8]) -> Result<u64, BloomError> {
    match parse_i64(text) {
        Some(capacity @ 1..=1_073_741_824) => Ok(capacity as u64),
        Some(_) => Err(Argument("capacity must be in the range [1, 1073741824]")),
        None => Err(Argument("bad capacity")),
    }
}

fn parse_expansion(text: &[u8]) -> Result<u64, BloomError> {
    match parse_i64(text) {
        Some(expansion @ 0..=32_768) => Ok(expansion as u64),
        Some(_) => Err(Argument("expansion must be in the range [0, 32768]")),
        None => Err(Argument("bad expansion")),
    }
}
