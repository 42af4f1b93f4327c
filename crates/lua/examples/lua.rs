//! Runs a file as `lua5.1` does, for `scripts/lua-check`: `lua FILE [UNITS PER SLICE]`. Prints the units and bytes used
//! to stderr.

use ringfort_resp::Rules;
use std::io::{self, Write};
use std::process::ExitCode;

use ringfort_lua::Engine;

fn main() -> io::Result<ExitCode> {
    let mut arguments = std::env::args().skip(1);
    let path = arguments.next().unwrap_or_default();
    let slice = arguments.next().and_then(|units| units.parse().ok()).unwrap_or(u32::MAX);
    let mut engine = Engine::open(Rules::NEWEST);
    let (printed, done) = engine.run_open(&std::fs::read(&path)?, &path, slice);
    io::stdout().write_all(&printed)?;
    writeln!(io::stderr(), "{} units, {} bytes", engine.units_used(), engine.bytes_used())?;
    let Err(error) = done else { return Ok(ExitCode::SUCCESS) };
    io::stderr().write_all(&error)?;
    Ok(ExitCode::FAILURE)
}
