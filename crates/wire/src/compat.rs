//! Conversions for `MetaWrite`.

mod meta_write;
