//! What the partitions of a thread share: idle engines and compiled scripts. No run can tell what is kept here.

use core::cell::RefCell;
use std::collections::BTreeMap;

use crate::{Engine, Script, Sha};

/// Most idle engines. More than one is in use only while runs are suspended.
const IDLE_MAX: usize = 4;

/// Most bytes of compiled scripts in one of the two generations. All scripts of a large job queue take less than 1 MiB.
const GENERATION_BYTES_MAX: usize = 8 << 20;

thread_local! {
    static POOL: RefCell<Pool> = RefCell::default();
}

/// The same text is other code as a library than as a script.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Script,
    Library,
}

/// Idle engines and compiled scripts. An empty pool holds no memory.
#[derive(Debug, Default)]
pub struct Pool {
    #[expect(clippy::vec_box, reason = "engines are handed out and back without being copied")]
    idle: Vec<Box<Engine>>,
    /// Scripts that were used lately. When they are too many they become `old`, and those are dropped.
    young: BTreeMap<(Sha, Kind), Script>,
    young_bytes: usize,
    old: BTreeMap<(Sha, Kind), Script>,
}

impl Pool {
    /// Does something with the pool of this thread.
    ///
    /// # Panics
    /// If `work` calls this again.
    pub fn local<T>(work: impl FnOnce(&mut Self) -> T) -> T {
        POOL.with_borrow_mut(work)
    }

    /// Returns an engine for one run, which keeps it for as long as it is suspended.
    pub fn take(&mut self) -> Box<Engine> {
        self.idle.pop().unwrap_or_default()
    }

    /// Takes an engine back. Its run is forgotten, whether it has ended or not.
    pub fn give_back(&mut self, mut engine: Box<Engine>) {
        if self.idle.len() < IDLE_MAX {
            engine.forget();
            self.idle.push(engine);
        }
    }

    /// Returns the script `source`, whose name is `sha`; it is compiled unless it is still known.
    ///
    /// # Errors
    /// As [`Engine::compile`].
    pub fn script(&mut self, sha: &Sha, source: &[u8]) -> Result<Script, Vec<u8>> {
        self.compiled((*sha, Kind::Script), |engine| engine.compile(source, &sha.to_string()))
    }

    /// As [`Pool::script`], for a library of functions.
    ///
    /// # Errors
    /// As [`Engine::compile_library`].
    pub fn library(&mut self, sha: &Sha, source: &[u8]) -> Result<Script, Vec<u8>> {
        self.compiled((*sha, Kind::Library), |engine| engine.compile_library(source))
    }

    /// Returns the bytes of the compiled scripts that are kept, in `O(scripts)`.
    pub fn compiled_bytes(&self) -> usize {
        self.young_bytes + self.old.values().map(Script::bytes).sum::<usize>()
    }

    fn compiled(
        &mut self,
        key: (Sha, Kind),
        compile: impl FnOnce(&Engine) -> Result<Script, Vec<u8>>,
    ) -> Result<Script, Vec<u8>> {
        if let Some(script) = self.young.get(&key) {
            return Ok(script.clone());
        }
        let script = match self.old.remove(&key) {
            Some(script) => script,
            None => {
                let engine = self.take();
                let compiled = compile(&engine);
                self.give_back(engine);
                compiled?
            }
        };
        if self.young_bytes + script.bytes() > GENERATION_BYTES_MAX {
            (self.old, self.young_bytes) = (core::mem::take(&mut self.young), 0);
        }
        self.young_bytes += script.bytes();
        self.young.insert(key, script.clone());
        Ok(script)
    }
}
