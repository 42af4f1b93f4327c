//! The chunks that a script compiles with `load` and `loadstring`. Their prototypes follow those of the script itself, and
//! the collector frees a chunk when none of its functions is reachable.

use std::sync::Arc;

use super::Machine;
use crate::{compiler::Chunk, error::Failure, value::Function};

/// Describes the chunk to which a loaded prototype belongs.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Loaded {
    /// The index in `Core::loaded` of the chunk's first prototype.
    pub(super) first: u32,
    /// The number of the chunk's prototypes.
    pub(super) count: u32,
    /// The buffer that holds the chunk's string constants.
    pub(super) buffer: u32,
    /// The bytes charged for the whole chunk.
    pub(super) bytes: usize,
}

impl Machine {
    /// Returns the index of the first prototype that is not the script's own.
    pub(super) fn first_loaded(&self) -> usize {
        self.protos.len() - self.core.loaded.len()
    }

    /// Adds a chunk that was compiled for the offset 0, and charges `bytes` for it. Returns its top-level function.
    pub(crate) fn add_chunk(&mut self, chunk: Chunk, bytes: usize) -> Result<Function, Failure> {
        let (first_loaded, count) = (self.first_loaded(), chunk.protos.len());
        let core = &mut self.core;
        core.heap.strings.charge_bytes(bytes)?;
        let (buffer, start) = core.heap.strings.load_more(&chunk.strings);
        let first = core.loaded.add_range(count, Loaded::default());
        core.loaded[first as usize..][..count].fill(Loaded { first, count: count as u32, buffer, bytes });
        let (protos, first_proto) = (Arc::make_mut(&mut self.protos), first_loaded + first as usize);
        for (index, mut proto) in (first_proto..).zip(chunk.protos) {
            proto.relocate(first_proto as u32, buffer, start);
            match protos.get_mut(index) {
                Some(slot) => *slot = Arc::new(proto),
                None => protos.push(Arc::new(proto)),
            }
        }
        core.heap.new_function((first_proto + count - 1) as u32, 0)
    }

    /// Frees the prototype with this index in `Core::loaded`, during a sweep. Returns whether its slot stays.
    pub(super) fn free_loaded(&mut self, index: usize) -> bool {
        let at = self.first_loaded() + index;
        let (protos, stays) =
            (Arc::make_mut(&mut self.protos), self.core.loaded.free(index, Loaded::default()));
        if stays {
            protos[at] = protos[0].clone();
        } else {
            protos.pop();
        }
        stays
    }
}
