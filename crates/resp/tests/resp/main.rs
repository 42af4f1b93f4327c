//! Tests of the crate through its public interface. They share one binary, so that it is compiled and linked once.

mod docs;
mod properties;
mod redis;
