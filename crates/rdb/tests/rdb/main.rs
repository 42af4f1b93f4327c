//! Tests of the crate through its public interface. They share one binary, so that it is compiled and linked once.

mod file;
mod fuzz;
mod memory;
mod recorded;
mod round_trip;
mod servers;
mod values;
