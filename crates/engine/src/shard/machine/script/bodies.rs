//! The scripts that a partition stores. They are replicated state, so the limits here change only with a feature level.
//!
//! From level 7 on, a load that finds no room evicts the scripts that were least recently loaded or run from
//! the log. Reads cannot count as a use, because only one replica sees them. Instead, [`Bodies::count`] reports a script
//! as not loaded long before it is evicted, and the session that asked loads it again.

use crate::shard::machine::{legacy, parse};
use ringfort_lua::{Pool, Script, Sha};
use ringfort_ordered::{OrderedMap, OrderedSet, sort};
use ringfort_resp::{Command, ReplyWriter, Rules};
use ringfort_session::script_cache::Traits;
use ringfort_wire::frame::{Reader, WireError, put_bytes};
use ringfort_wire::script::{BODY_BYTES_MAX, BODY_TOO_LONG};
use ringfort_wire::transaction::Commands;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::sync::{Arc, Weak};

/// Most bytes of loaded scripts: twenty times what a large job queue has. Each counts [`COST_BYTES`] more than its length.
const LOADED_BYTES_MAX: usize = 8 << 20;
const COST_BYTES: usize = 256;

/// An eviction leaves at most this many bytes, so that many small loads share the cost of one sort.
const LOADED_BYTES_KEPT: usize = LOADED_BYTES_MAX / 8 * 7;

/// A script is reported as not loaded once this many bytes of other scripts were added since its last use.
const RELOAD_AFTER_BYTES: u64 = LOADED_BYTES_MAX as u64 / 4;

/// Most scripts kept from EVAL, as in Valkey. The next constant limits their bytes.
const EVALUATED_MAX: usize = 500;
const EVALUATED_BYTES_MAX: usize = 2 << 20;

/// Bytes of script text charged as one step at each start, so that a turn compiles little more than 2 MiB.
const BYTES_PER_STEP: usize = 16;

/// The hex digits of a SHA1, in lower case.
type Name = [u8; 40];

/// A script's text. The partitions of a thread share it.
#[derive(Debug)]
pub(super) struct Body {
    pub(super) text: Box<[u8]>,
    pub(super) name: Name,
    /// A fast hash of the text.
    pub(super) hash: u64,
    sha: Sha,
    traits: Traits,
}

/// A thread's script bodies, keyed by a fast hash of their text, so that a repeated EVAL needs no SHA1.
#[derive(Default)]
struct BodyCache {
    bodies: OrderedMap<u64, Weak<Body>>,
    /// Size of `bodies` at which dead entries are next removed.
    sweep_at: usize,
}

thread_local! {
    static BODY_CACHE: RefCell<BodyCache> = RefCell::default();
}

impl Body {
    pub(super) fn of(text: &[u8]) -> Result<Arc<Self>, &'static str> {
        if BODY_BYTES_MAX < text.len() {
            return Err(BODY_TOO_LONG);
        }
        let hash = twox_hash::XxHash3_64::oneshot(text);
        BODY_CACHE.with_borrow_mut(|made| {
            if let Some(body) =
                made.bodies.get(&hash).and_then(Weak::upgrade).filter(|body| *body.text == *text)
            {
                return Ok(body);
            }
            if made.sweep_at <= made.bodies.len() {
                made.bodies.retain(|_, body| body.strong_count() != 0);
                made.sweep_at = 2 * made.bodies.len();
            }
            let sha = Sha::of(text);
            let body =
                Arc::new(Self { text: text.into(), name: sha.hex(), hash, sha, traits: Traits::of(text) });
            made.bodies.insert(hash, Arc::downgrade(&body));
            Ok(body)
        })
    }

    /// Steps charged to the turn for a start, which copies the constants and may have to recompile the text.
    pub(super) fn start_steps(&self) -> usize {
        self.text.len() / BYTES_PER_STEP
    }

    #[inline]
    pub(super) fn compiled(&self) -> Result<Script, Vec<u8>> {
        Pool::local(|pool| pool.script(&self.sha, &self.text))
    }

    pub(super) fn compiled_library(&self) -> Result<Script, Vec<u8>> {
        Pool::local(|pool| pool.library(&self.sha, &self.text))
    }

    fn bytes(&self) -> usize {
        self.text.len() + COST_BYTES
    }
}

/// A script from SCRIPT LOAD.
#[derive(Debug, Clone)]
struct Loaded {
    body: Arc<Body>,
    /// The value of [`Bodies::added_bytes`] when the script was last loaded or run from the log.
    used_at: u64,
}

/// A partition's scripts: those from SCRIPT LOAD, and a bounded cache of those from EVAL. None is in both.
#[derive(Debug, Clone, Default)]
pub(super) struct Bodies {
    loaded: OrderedMap<Name, Loaded>,
    loaded_bytes: usize,
    /// Bytes of all scripts that were added to `loaded`, which is the clock of their uses. It stays 0 below
    /// level 7, whose snapshots hold no uses.
    added_bytes: u64,
    /// Whether a loaded script was evicted since the last SCRIPT FLUSH.
    has_evicted: bool,
    /// Scripts from EVAL, most recently used first.
    evaluated: VecDeque<Arc<Body>>,
    evaluated_bytes: usize,
}

impl Bodies {
    /// Finds a script by its SHA1, ignoring case. Also returns whether it came from SCRIPT LOAD and need not be loaded
    /// again yet.
    pub(super) fn find(&self, name: &[u8]) -> Option<(&Body, bool)> {
        let name = lower_case(name)?;
        match self.loaded.get(&name) {
            Some(Loaded { body, used_at }) => Some((body, self.added_bytes - used_at < RELOAD_AFTER_BYTES)),
            None => self.evaluated.iter().find(|body| body.name == name).map(|body| (&**body, false)),
        }
    }

    /// Finds the script that an EVALSHA runs. Only a logged run counts as a use, because uses are replicated state.
    #[inline]
    pub(super) fn find_for_run(&mut self, name: &[u8], is_logged: bool) -> Option<&Body> {
        let name = lower_case(name)?;
        let Some(loaded) = self.loaded.get_mut(&name) else {
            return self.evaluated.iter().find(|body| body.name == name).map(|body| &**body);
        };
        if is_logged {
            loaded.used_at = self.added_bytes;
        }
        Some(&loaded.body)
    }

    /// Whether an EXEC's commands name a script that may have been evicted. Redis would still have such a script, so the
    /// transaction must not run without it.
    #[inline]
    pub(super) fn may_have_evicted(&self, commands: &[u8]) -> bool {
        self.has_evicted && self.lacks_script(commands)
    }

    /// Whether an EVALSHA among `commands` names a script that is neither stored nor brought by an earlier EVAL.
    #[cold]
    fn lacks_script(&self, commands: &[u8]) -> bool {
        let (mut present, mut texts) = (OrderedSet::new(), OrderedSet::new());
        // Hashing cannot pause, so it is bounded. The cache of EVAL would not keep more text either.
        let mut hashed_bytes = 0;
        for (_, command, args) in Commands(commands).filter_map(parse) {
            let name = match (command, args.first()) {
                (Command::Eval, Some(&text)) => {
                    texts.insert(text);
                    continue;
                }
                (Command::EvalSha | Command::EvalShaRo, Some(name)) => lower_case(name),
                _ => None,
            };
            let Some(name) = name.filter(|name| !present.contains(name)) else { continue };
            if self.find(&name).is_some() {
                present.insert(name);
            }
            while !present.contains(&name) {
                let Some(text) = texts.pop_first().filter(|_| hashed_bytes <= EVALUATED_BYTES_MAX) else {
                    return true;
                };
                hashed_bytes += text.len() + COST_BYTES;
                present.insert(Sha::of(text).hex());
            }
        }
        false
    }

    /// Stores a script until it is evicted or flushed.
    ///
    /// # Errors
    /// There is no room, and `rules` have no eviction. The script is then cached as if it came from EVAL.
    pub(super) fn load(&mut self, body: Arc<Body>, rules: Rules) -> Result<(), &'static str> {
        if self.record_use(&body.name) {
            return Ok(());
        }
        if self.loaded_bytes + body.bytes() > LOADED_BYTES_MAX {
            if !rules.evicts_scripts() {
                self.record_evaluated(body);
                return Err(legacy::TOO_MANY_SCRIPTS);
            }
            self.evict(LOADED_BYTES_KEPT - body.bytes());
        }
        if rules.evicts_scripts() {
            self.added_bytes += body.bytes() as u64;
        }
        self.forget_evaluated(&body.name);
        self.loaded_bytes += body.bytes();
        self.loaded.insert(body.name, Loaded { body, used_at: self.added_bytes });
        Ok(())
    }

    /// Records a use of a loaded script. Returns `false` if the script is not loaded.
    fn record_use(&mut self, name: &Name) -> bool {
        self.loaded.get_mut(name).map(|loaded| loaded.used_at = self.added_bytes).is_some()
    }

    /// Evicts the least recently used scripts until at most `bytes_max` are loaded. The name breaks ties.
    fn evict(&mut self, bytes_max: usize) {
        let mut by_use: Vec<_> = self.loaded.iter().map(|(name, loaded)| (loaded.used_at, *name)).collect();
        sort::by(&mut by_use, Ord::cmp);
        for (_, name) in by_use {
            if self.loaded_bytes <= bytes_max {
                break;
            }
            self.loaded_bytes -= self.loaded.remove(&name).map_or(0, |loaded| loaded.body.bytes());
        }
        self.has_evicted = true;
    }

    /// Caches a script from EVAL, evicting the least recently used ones if necessary.
    pub(super) fn record_evaluated(&mut self, body: Arc<Body>) {
        if self.record_use(&body.name) {
            return;
        }
        self.forget_evaluated(&body.name);
        self.evaluated_bytes += body.bytes();
        self.evaluated.push_front(body);
        while (EVALUATED_MAX < self.evaluated.len() || EVALUATED_BYTES_MAX < self.evaluated_bytes)
            && let Some(oldest) = self.evaluated.pop_back()
        {
            self.evaluated_bytes -= oldest.bytes();
        }
    }

    fn forget_evaluated(&mut self, name: &Name) {
        let place = self.evaluated.iter().position(|body| body.name == *name);
        if let Some(body) = place.and_then(|place| self.evaluated.remove(place)) {
            self.evaluated_bytes -= body.bytes();
        }
    }

    /// Steps of work for a failed [search](Bodies::find), which scans all scripts from EVAL.
    pub(super) fn search_steps(&self) -> usize {
        4 + self.evaluated.len() / 8
    }

    /// Answers `ScriptCount`.
    pub(super) fn count(&self, names: &[&[u8]], reply: &mut ReplyWriter<'_>) {
        reply.array(1 + names.len() * Traits::COUNTS);
        reply.integer(1);
        for name in names {
            let counts = self.find(name).map(|(body, is_loaded)| body.traits.counts(is_loaded));
            counts.unwrap_or_default().into_iter().for_each(|count| reply.integer(count));
        }
    }

    /// The number of stored scripts, and their size in bytes.
    pub(super) fn size(&self) -> [u64; 2] {
        [self.loaded.len() + self.evaluated.len(), self.loaded_bytes + self.evaluated_bytes].map(|n| n as u64)
    }

    /// Appends the loaded scripts, then those from EVAL, oldest first. Each list is a count (4 bytes), then each
    /// script's length (4) and text.
    ///
    /// From level 7 on, these follow: `has_evicted` (1), `added_bytes` (8), and `used_at` (8) of each loaded
    /// script.
    pub(super) fn encode(&self, rules: Rules, out: &mut Vec<u8>) {
        out.extend_from_slice(&(self.loaded.len() as u32).to_le_bytes());
        self.loaded.values().for_each(|loaded| put_bytes(out, &loaded.body.text));
        out.extend_from_slice(&(self.evaluated.len() as u32).to_le_bytes());
        self.evaluated.iter().rev().for_each(|body| put_bytes(out, &body.text));
        if rules.evicts_scripts() {
            out.push(self.has_evicted.into());
            out.extend_from_slice(&self.added_bytes.to_le_bytes());
            self.loaded.values().for_each(|loaded| out.extend_from_slice(&loaded.used_at.to_le_bytes()));
        }
    }

    pub(super) fn decode(rules: Rules, r: &mut Reader<'_>) -> Result<Self, WireError> {
        let mut bodies = Self::default();
        for _ in 0..r.u32()? {
            // Load without eviction: a snapshot with too many scripts is malformed.
            let body = Body::of(r.bytes()?);
            body.and_then(|body| bodies.load(body, Rules::FIRST)).map_err(|_| r.malformed())?;
        }
        for _ in 0..r.u32()? {
            bodies.record_evaluated(Body::of(r.bytes()?).map_err(|_| r.malformed())?);
        }
        if rules.evicts_scripts() {
            (bodies.has_evicted, bodies.added_bytes) = (r.u8()? != 0, r.u64()?);
            for loaded in bodies.loaded.values_mut() {
                loaded.used_at = r.u64()?.min(bodies.added_bytes);
            }
        }
        Ok(bodies)
    }
}

#[inline]
fn lower_case(name: &[u8]) -> Option<Name> {
    let mut name = Name::try_from(name).ok()?;
    name.make_ascii_lowercase();
    Some(name)
}
