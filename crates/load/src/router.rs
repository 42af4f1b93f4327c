//! Finds the node of a cluster that an encoded operation must go to.

use ringfort_resp::{CommandDecoder, Limits, Status};
use ringfort_ring::slot::{SLOTS, Slot};

use super::lookup::key_indexes;
use crate::rng::Rng;
use crate::routes::Routes;

/// The slot map of one thread.
#[derive(Debug)]
pub(super) struct Router {
    pub(super) routes: Routes,
    /// Whether a redirection or a failed connection suggests that the map has changed.
    pub(super) is_stale: bool,
    decoder: CommandDecoder,
    rng: Rng,
}

impl Router {
    pub(super) fn new(routes: Routes) -> Self {
        let none = u32::MAX as usize;
        let limits =
            Limits { bulk_bytes_max: none, args_max: none, command_bytes_max: none, ..Limits::default() };
        Self { routes, is_stale: false, decoder: CommandDecoder::new(limits), rng: Rng::new(0, 0) }
    }

    /// The index of the node for `commands`. Commands without a key are spread as keys are.
    pub(super) fn node(&mut self, commands: &[u8]) -> usize {
        let mut first = None;
        self.visit_slots(commands, |slot| first = first.or(Some(slot)));
        let slot = first.unwrap_or_else(|| Slot(self.rng.below(SLOTS.into()) as u16));
        self.routes.table.server(slot.0.into())
    }

    /// Whether the keys of `commands` lie in more than one slot.
    pub(super) fn has_several_slots(&mut self, commands: &[u8]) -> bool {
        let mut slots = Vec::new();
        self.visit_slots(commands, |slot| slots.push(slot));
        slots.iter().any(|slot| *slot != slots[0])
    }

    fn visit_slots(&mut self, mut commands: &[u8], mut visit: impl FnMut(Slot)) {
        while let Ok(Status::Complete { consumed }) = self.decoder.decode(commands) {
            let word = |index| self.decoder.arg(commands, index);
            key_indexes(self.decoder.args().len(), word)
                .for_each(|index| visit(self.routes.slot_of(word(index))));
            commands = &commands[consumed..];
        }
        self.decoder.reset();
    }
}
