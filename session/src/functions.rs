//! Finds out what new libraries of functions register. The process that holds the client does that, so the meta group runs no Lua.

use ringfort_script::{Engine, Limits, Registered, library_name};
use ringfort_wire::functions::{FUNCTIONS_MAX, Function, LIBRARIES_BYTES_MAX, Library, TOO_LARGE};

/// Of the code that registers functions. The engine allows it far fewer units.
const LIMITS: Limits = Limits { units: 50_000_000, bytes: 256 << 20 };

/// A library whose functions are not known yet.
///
/// # Errors
/// Its first line is wrong: the client's error.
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

/// Runs the code of libraries and notes their functions. It does not pause, and may take milliseconds for each.
///
/// # Errors
/// The client's error.
pub fn examine(libraries: &mut [Library]) -> Result<(), String> {
    let (mut engine, mut bytes, mut functions) = (Engine::default(), 0, 0);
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
