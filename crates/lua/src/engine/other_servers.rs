//! Predicts whether Redis or Valkey loads a function library. They offer its top-level code fewer names than Ringfort does.

use ringfort_resp::Rules;

use super::{Engine, Limits};
use crate::{error::Failure, table::Owner, value::Value};

/// As high as for FUNCTION LOAD, so that no library of a cluster exceeds them.
const LIMITS: Limits = Limits { units: 50_000_000, bytes: 256 << 20 };

/// A server that is to load a library.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OtherServer {
    /// Redis, with its major and minor version.
    Redis(u8, u8),
    /// Any Valkey.
    Valkey,
}

impl OtherServer {
    /// The name of the program.
    pub fn name(self) -> &'static str {
        if self == Self::Valkey { "Valkey" } else { "Redis" }
    }

    /// Runs the library's top-level code with the names that this server offers. Returns the error, if it fails.
    pub fn refusal(self, code: &[u8]) -> Option<Vec<u8>> {
        // Valkey 9.1 compiles the code only up to its first zero byte.
        let code = code.split(|byte| *byte == 0 && self == Self::Valkey).next().unwrap_or_default();
        let mut engine = Engine::new(Rules::NEWEST);
        let imitated = self.imitate(&mut engine);
        debug_assert!(imitated.is_ok(), "changing existing fields needs no memory");
        engine.compile_library(code).and_then(|library| engine.functions(&library, LIMITS)).err()
    }

    fn imitate(self, engine: &mut Engine) -> Result<(), Failure> {
        let globals = engine.globals.loading;
        let heap = &mut engine.machine.core.heap;
        let Value::Table(redis) = heap.field(globals, "redis") else { return Ok(()) };
        let version = match self {
            Self::Redis(major, minor) => [0, major, minor, 0],
            Self::Valkey => [0, 7, 2, 4],
        };
        let [_, major, minor, patch] = version;
        for table in [globals, redis] {
            heap.table_mut(table).owner = Owner::Run;
            let keys: Vec<Value> = heap.pairs(table).map(|(key, _)| key).collect();
            for key in keys {
                let value = match heap.strings.bytes(&key) {
                    b"REDIS_VERSION" => Value::short(&format!("{major}.{minor}.{patch}")),
                    b"REDIS_VERSION_NUM" => Value::Number(u32::from_be_bytes(version).into()),
                    b"server" if self != Self::Valkey => Value::Nil,
                    name if name == b"setresp" || name.starts_with(b"REPL_") => Value::Nil,
                    _ => continue,
                };
                heap.set(table, key, value)?;
            }
            heap.table_mut(table).owner = Owner::Engine;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_the_top_level_code_uses_is_refused() {
        for (line, refused) in [
            ("redis.log(redis.LOG_DEBUG, redis.REDIS_VERSION) -- server.register_function", [false; 3]),
            ("local function later() server.setresp(3) end", [false; 3]),
            ("local server = redis server.log(0, 'x')", [false; 3]),
            ("local f = redis['set' .. 'resp']", [true; 3]),
            ("local all = redis.REPL_ALL", [true; 3]),
            ("local api = server", [true, true, false]),
            ("local zero = '\0'", [false, false, true]),
            ("if redis.REDIS_VERSION_NUM < 0x070400 then return end", [true, false, true]),
        ] {
            let code = format!("#!lua name=lib\n{line}\nredis.register_function('f', function() end)");
            let servers = [OtherServer::Redis(7, 0), OtherServer::Redis(8, 8), OtherServer::Valkey];
            assert_eq!(servers.map(|server| server.refusal(code.as_bytes()).is_some()), refused, "{line}");
        }
    }
}
