//! A per-thread cache of idle engines and compiled scripts, shared by the thread's partitions. A script cannot observe
//! whether it was cached.

use core::cell::RefCell;

use ringfort_ordered::OrderedMap;
use ringfort_resp::Rules;

use crate::{Engine, Script, Sha};

/// Maximum number of idle engines. More than one engine is in use only while runs are suspended, as those of a
/// proxy's commit group are.
const IDLE_MAX: usize = 64;

/// Maximum bytes of compiled scripts in each of the two generations. All the scripts of a large job queue take under 1
/// MiB.
const GENERATION_BYTES_MAX: usize = 8 << 20;

thread_local! {
    static POOL: RefCell<Pool> = RefCell::default();
}

/// Part of the cache key, because the same source compiles differently as a script and as a library.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Script,
    Library,
}

/// A cache of idle engines and compiled scripts. An empty pool allocates nothing.
#[derive(Debug, Default)]
pub struct Pool {
    #[expect(clippy::vec_box, reason = "engines are handed out and back without being copied")]
    idle: Vec<Box<Engine>>,
    /// Recently used scripts. When this generation is full it replaces `old`, whose scripts are dropped.
    young: OrderedMap<(Sha, Kind), Script>,
    young_bytes: usize,
    old: OrderedMap<(Sha, Kind), Script>,
}

impl Pool {
    /// Calls `work` with this thread's pool.
    ///
    /// # Panics
    /// If `work` calls this function again.
    pub fn local<T>(work: impl FnOnce(&mut Self) -> T) -> T {
        POOL.with_borrow_mut(work)
    }

    /// Takes an engine of a feature level out of the pool, or builds one. A run keeps its engine for as long as it is
    /// suspended.
    #[inline]
    pub fn take(&mut self, rules: Rules) -> Box<Engine> {
        self.idle.pop_if(|engine| engine.rules() == rules).unwrap_or_else(|| self.find_or_build(rules))
    }

    #[cold]
    fn find_or_build(&mut self, rules: Rules) -> Box<Engine> {
        if let Some(at) = self.idle.iter().position(|engine| engine.rules() == rules) {
            return self.idle.swap_remove(at);
        }
        // Make room for the new engine, or those of another level could fill the pool for good.
        self.idle.truncate(IDLE_MAX - 1);
        Box::new(Engine::new(rules))
    }

    /// Returns an engine to the pool and discards its run, finished or not.
    pub fn give_back(&mut self, mut engine: Box<Engine>) {
        if self.idle.len() < IDLE_MAX {
            engine.reset();
            self.idle.push(engine);
        }
    }

    /// Returns the compiled script for `source`, whose SHA1 is `sha`. Compiles it unless it is cached.
    ///
    /// # Errors
    /// The script does not compile; see [`Engine::compile`].
    pub fn script(&mut self, sha: &Sha, source: &[u8]) -> Result<Script, Vec<u8>> {
        self.compiled((*sha, Kind::Script), |engine| engine.compile(source, &sha.to_string()))
    }

    /// Returns the compiled function library for `source`, whose SHA1 is `sha`. Compiles it unless it is cached.
    ///
    /// # Errors
    /// The library does not compile; see [`Engine::compile_library`].
    pub fn library(&mut self, sha: &Sha, source: &[u8]) -> Result<Script, Vec<u8>> {
        self.compiled((*sha, Kind::Library), |engine| engine.compile_library(source))
    }

    /// Returns the approximate size in bytes of the cached scripts. Takes `O(scripts)`.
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
                let engine = self.idle.pop().unwrap_or_else(|| Box::new(Engine::new(Rules::NEWEST)));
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
