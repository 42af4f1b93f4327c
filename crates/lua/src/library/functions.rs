//! `redis.register_function`, with which a function library declares its functions.

use super::{Arguments, Functions, LibraryResult, redis};
use crate::{
    error::Failure,
    machine::Core,
    shebang::{self, Flags},
    value::{TableId, Value},
};

/// The functions in the `redis` table while a library loads.
pub(crate) const FUNCTIONS: Functions =
    &[("register_function", register), ("log", redis::log), ("setresp", redis::set_protocol)];

/// A function that a library registered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Registered {
    /// The name by which FCALL calls the function.
    pub name: Vec<u8>,
    /// The function's flags, such as `no-writes`.
    pub flags: Flags,
    /// The description that FUNCTION LIST shows, if the library gave one.
    pub description: Option<Vec<u8>>,
}

impl Registered {
    /// Returns the bytes charged for the registration.
    pub(crate) fn bytes(&self) -> usize {
        128 + self.name.len() + self.description.as_ref().map_or(0, Vec::len)
    }
}

fn register(core: &mut Core, arguments: Arguments) -> Result<LibraryResult, Failure> {
    if !core.is_loading {
        return Err(redis::failure(
            core,
            "ERR redis.register_function can only be called on FUNCTION LOAD command",
        ));
    }
    let (registered, callback) = match (arguments.count, arguments.get(core, 1)) {
        (1, Value::Table(table)) => named(core, table).map_err(|text| redis::failure(core, text))?,
        (1, _) => {
            const SINGLE: &str = "ERR calling redis.register_function with a single argument is only applicable to Lua \
                table (representing named arguments).";
            return Err(redis::failure(core, SINGLE));
        }
        (2, name) => match (core.string_bytes(&name), arguments.get(core, 2)) {
            (None, _) => {
                return Err(redis::failure(
                    core,
                    "ERR first argument to redis.register_function must be a string",
                ));
            }
            (Some(name), callback @ Value::Function(_)) => {
                (Registered { name, flags: Flags::default(), description: None }, callback)
            }
            _ => {
                return Err(redis::failure(
                    core,
                    "ERR second argument to redis.register_function must be a function",
                ));
            }
        },
        _ => return Err(redis::failure(core, "ERR wrong number of arguments to redis.register_function")),
    };
    core.heap.strings.charge_bytes(registered.bytes())?;
    // Charge for the linear search for a duplicate name below.
    core.heap.strings.charge_upfront(8 + core.registered.len() * (8 + registered.name.len()) / 256)?;
    if !shebang::is_name(&registered.name) {
        return Err(redis::failure(core, shebang::WRONG_NAME));
    }
    if core.registered.iter().any(|(known, _)| known.name == registered.name) {
        return Err(redis::failure(core, "ERR Function already exists in the library"));
    }
    core.registered.push((registered, callback));
    LibraryResult::none(core)
}

/// Reads `{function_name = ..., callback = ..., flags = ..., description = ...}`.
fn named(core: &Core, table: TableId) -> Result<(Registered, Value), &'static str> {
    let (mut name, mut callback, mut flags, mut description) = (None, None, Flags::default(), None);
    for (key, value) in core.heap.pairs(table) {
        match core.heap.strings.bytes(&key) {
            b"function_name" => {
                name =
                    Some(core.string_bytes(&value).ok_or(
                        "ERR function_name argument given to redis.register_function must be a string",
                    )?);
            }
            b"description" => {
                description =
                    Some(core.string_bytes(&value).ok_or(
                        "ERR description argument given to redis.register_function must be a string",
                    )?);
            }
            b"callback" if matches!(value, Value::Function(_)) => callback = Some(value),
            b"callback" => {
                return Err("ERR callback argument given to redis.register_function must be a function");
            }
            b"flags" => flags = read_flags(core, &value)?,
            _ => return Err("ERR unknown argument given to redis.register_function"),
        }
    }
    let name = name.ok_or("ERR redis.register_function must get a function name argument")?;
    let callback = callback.ok_or("ERR redis.register_function must get a callback argument")?;
    Ok((Registered { name, flags, description }, callback))
}

fn read_flags(core: &Core, value: &Value) -> Result<Flags, &'static str> {
    let Value::Table(flags) = *value else {
        return Err(
            "ERR flags argument to redis.register_function must be a table representing function flags",
        );
    };
    let len = core.heap.list_len(flags);
    core.heap.strings.spend(len as i64);
    let mut items = (1..=len).map(|index| core.heap.item(flags, index));
    items.try_fold(Flags::default(), |flags, flag| {
        flags.with(core.heap.strings.bytes(&flag)).ok_or("ERR unknown flag given")
    })
}
