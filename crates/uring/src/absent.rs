//! A stub of the queue for systems without io_uring. Creating it always fails.

use crate::{Operation, Outcomes};
use std::io;

#[derive(Debug)]
pub(crate) enum Queue {}

impl Queue {
    pub(crate) fn new() -> io::Result<Self> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(crate) fn slot(&mut self, _: usize) -> &mut [u8] {
        match *self {}
    }

    pub(crate) fn run<'a>(
        &mut self,
        _: impl Iterator<Item = Operation<'a>>,
        _: &mut Outcomes,
    ) -> io::Result<()> {
        match *self {}
    }
}
