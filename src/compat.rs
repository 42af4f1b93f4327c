//! Names that version 0.2.0 exported and that have since been renamed.
//!
//! They keep code that was written against that version compiling. Nothing in this crate uses them.

pub(crate) mod log {
    #[doc(no_inline)]
    pub use crate::log::SnapshotPoint as Mark;
}

pub(crate) mod shard {
    #[doc(no_inline)]
    pub use crate::shard::fast_path as plain;
}
