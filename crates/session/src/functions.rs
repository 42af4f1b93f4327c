//! Finds out which functions a new library registers. The process that serves the client does this, so that the meta
//! group runs no Lua.

use ringfort_lua::{Engine, Limits, Registered, library_name};
use ringfort_resp::Rules;
use ringfort_wire::functions::{FUNCTIONS_MAX, Function, LIBRARIES_BYTES_MAX, Library, TOO_LARGE};

/// Limits for a library's registration code. The engine itself allows it far fewer units.
const LIMITS: Limits = Limits { units: 50_000_000, bytes: 256 << 20 };

/// Creates a library from its code, with the name from its first line and no functions yet.
///
/// # Errors
/// The code is too large, or its first line is invalid. The text is the client's error reply.
pub fn named(code: &[u8]) -> Result<Library, String> {
    if LIBRARIES_BYTES_MAX < code.len() {
        return Err(TOO_LARGE.to_owned());
    }
    Ok(Library {
        name: library_name(code).map_err(text)?.into(),
        code: code.into(),
        functions: Vec::new(),
        version: 0,
    })
}

/// Runs each library's code and records the functions that it registers. This does not yield, and may take milliseconds
/// per library.
///
/// # Errors
/// A library fails to compile or run, or the libraries exceed a limit. The text is the client's error reply.
pub fn examine(libraries: &mut [Library]) -> Result<(), String> {
    let (mut engine, mut bytes, mut functions) = (Engine::new(Rules::NEWEST), 0, 0);
    for library in libraries {
        let script = engine.compile_library(&library.code).map_err(text)?;
        let registered = engine.functions(&script, LIMITS).map_err(text)?;
        library.functions = registered.into_iter().map(function).collect();
        bytes += library.bytes();
        functions += library.functions.len();
        if LIBRARIES_BYTES_MAX < bytes || FUNCTIONS_MAX < functions {
            return Err(TOO_LARGE.to_owned());
        }
    }
    Ok(())
}

fn function(Registered { name, flags, description }: Registered) -> Function {
    Function {
        name: name[..].into(),
        description: description.as_deref().map(Into::into),
        flags: flags.bits(),
    }
}

fn text(error: Vec<u8>) -> String {
    String::from_utf8_lossy(&error).into_owned()
}
