//! The scripts that a partition stores. They are replicated state, so the limits here change only with a feature level.

use ringfort_resp::ReplyWriter;
use ringfort_script::{Pool, Script, Sha};
use ringfort_session::script_cache::Traits;
use ringfort_wire::frame::{Reader, WireError, put_bytes};
use ringfort_wire::script::{BODY_BYTES_MAX, BODY_TOO_LONG};
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};

/// Most bytes of loaded scripts: twenty times what a large job queue has. Each counts [`COST_BYTES`] more than its length.
const LOADED_BYTES_MAX: usize = 8 << 20;
const COST_BYTES: usize = 256;

/// Most scripts kept from EVAL, as in Valkey. The next constant limits their bytes.
const EVALUATED_MAX: usize = 500;
const EVALUATED_BYTES_MAX: usize = 2 << 20;

/// Bytes of script text charged as one step at each start, so that a turn compiles little more than 2 MiB.
const BYTES_PER_STEP: usize = 16;

const TOO_MANY: &str =
    "ERR the loaded scripts have reached 8 MiB; run SCRIPT FLUSH, and pass values as arguments";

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
    bodies: BTreeMap<u64, Weak<Body>>,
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

/// A partition's scripts: those from SCRIPT LOAD, and a bounded cache of those from EVAL. None is in both.
#[derive(Debug, Default)]
pub(super) struct Bodies {
    loaded: BTreeMap<Name, Arc<Body>>,
    loaded_bytes: usize,
    /// Scripts from EVAL, most recently used first.
    evaluated: VecDeque<Arc<Body>>,
    evaluated_bytes: usize,
}

impl Bodies {
    /// Finds a script by its SHA1, ignoring case. Also returns whether it came from SCRIPT LOAD.
    #[inline]
    pub(super) fn find(&self, name: &[u8]) -> Option<(&Body, bool)> {
        let mut name = Name::try_from(name).ok()?;
        name.make_ascii_lowercase();
        match self.loaded.get(&name) {
            Some(body) => Some((body, true)),
            None => self.evaluated.iter().find(|body| body.name == name).map(|body| (&**body, false)),
        }
    }

    /// Stores a script until the next SCRIPT FLUSH.
    ///
    /// # Errors
    /// There is no room. The script is then cached as if it came from EVAL.
    pub(super) fn load(&mut self, body: Arc<Body>) -> Result<(), &'static str> {
        if self.loaded.contains_key(&body.name) {
            return Ok(());
        }
        if LOADED_BYTES_MAX < self.loaded_bytes + body.bytes() {
            self.record_evaluated(body);
            return Err(TOO_MANY);
        }
        self.forget_evaluated(&body.name);
        self.loaded_bytes += body.bytes();
        self.loaded.insert(body.name, body);
        Ok(())
    }

    /// Caches a script from EVAL, evicting the least recently used ones if necessary.
    pub(super) fn record_evaluated(&mut self, body: Arc<Body>) {
        if self.loaded.contains_key(&body.name) {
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
            counts.unwrap_or_default().into_iter().for_each(|count| reply.integer(count.into()));
        }
    }

    /// The number of stored scripts, and their size in bytes.
    pub(super) fn size(&self) -> [u64; 2] {
        [self.loaded.len() + self.evaluated.len(), self.loaded_bytes + self.evaluated_bytes].map(|n| n as u64)
    }

    /// Appends the loaded scripts, then those from EVAL, oldest first. Each list is a count (4 bytes), then each
    /// script's length (4) and text.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&(self.loaded.len() as u32).to_le_bytes());
        self.loaded.values().for_each(|body| put_bytes(out, &body.text));
        out.extend_from_slice(&(self.evaluated.len() as u32).to_le_bytes());
        self.evaluated.iter().rev().for_each(|body| put_bytes(out, &body.text));
    }

    pub(super) fn decode(r: &mut Reader<'_>) -> Result<Self, WireError> {
        let mut bodies = Self::default();
        for _ in 0..r.u32()? {
            Body::of(r.bytes()?).and_then(|body| bodies.load(body)).map_err(|_| r.malformed())?;
        }
        for _ in 0..r.u32()? {
            bodies.record_evaluated(Body::of(r.bytes()?).map_err(|_| r.malformed())?);
        }
        Ok(bodies)
    }
}
