//! Finds the end of a record that arrives in pieces. RDB records have no length prefix, so their structure must be
//! walked; the walk is resumable, so that a large record is not scanned again for each piece.

use super::layout::{ARRAY_ELEMENT, Part, module_layout};
use crate::{ReadError, input::Input};

/// The progress of the walk through one record.
#[derive(Debug)]
pub(super) struct Extent {
    /// Bytes of the current part that remain to be skipped.
    skip: u64,
    /// The stack of nested part lists, innermost last.
    open: Vec<Level>,
}

#[derive(Debug)]
struct Level {
    parts: &'static [Part],
    at: usize,
    /// How many repetitions of `parts` remain, including the current one.
    times: u64,
}

impl Extent {
    pub(super) fn new(parts: &'static [Part]) -> Self {
        Self { skip: 0, open: vec![Level { parts, at: 0, times: 1 }] }
    }

    /// Returns how many more bytes the record is known to have past the current position.
    pub(super) fn missing_bytes(&self) -> u64 {
        self.skip
    }

    /// Continues the walk from offset `*at`, and advances `*at`. Returns `true` if the record ends there, and `false`
    /// if more bytes are needed.
    pub(super) fn advance(&mut self, bytes: &[u8], at: &mut usize) -> Result<bool, ReadError> {
        loop {
            let step = self.skip.min((bytes.len() - *at) as u64);
            *at += step as usize;
            self.skip -= step;
            if self.skip != 0 {
                return Ok(false);
            }
            let Some(open) = self.open.last_mut() else { return Ok(true) };
            let Some(part) = open.parts.get(open.at) else {
                (open.at, open.times) = (0, open.times - 1);
                if open.times == 0 {
                    self.open.pop();
                }
                continue;
            };
            let mut input = Input::new(&bytes[*at..], 0);
            match self.enter(part, &mut input) {
                Ok(()) => *at = bytes.len() - input.left(),
                // `enter` has changed nothing, so the same part is retried when more bytes have arrived.
                Err(ReadError::Truncated) => return Ok(false),
                Err(error) => return Err(error),
            }
        }
    }

    /// Reads the prefix that gives a part's size or count. If the prefix is incomplete, fails without changing `self`.
    fn enter(&mut self, part: &'static Part, input: &mut Input<'_>) -> Result<(), ReadError> {
        let (mut skip, mut inner) = (0, None);
        match part {
            Part::Bytes(len) => skip = *len,
            Part::Lens(1) => drop(input.len()?),
            Part::Lens(len) => inner = Some((&[Part::Lens(1)][..], *len)),
            Part::Text => skip = input.text_bytes()?,
            Part::Score => skip = Some(input.u8()?).filter(|len| *len < 253).unwrap_or(0).into(),
            Part::Many(parts) => inner = Some((*parts, input.len()?)),
            Part::Choice(choices) => {
                let choice = usize::try_from(input.len()?).ok().and_then(|at| choices.get(at));
                inner = Some((*choice.ok_or(ReadError::Damaged("an element of an array"))?, 1));
            }
            Part::Array => {
                inner = Some((ARRAY_ELEMENT, input.len()?));
                if input.len()? != 0 {
                    input.len()?;
                }
            }
            Part::Module => match input.len()? {
                0 => {}
                code => {
                    let parts = module_layout(code).ok_or(ReadError::Damaged("what a module wrote"))?;
                    self.open.push(Level { parts, at: 0, times: 1 });
                    // Stay on this part: after the field comes another module opcode.
                    return Ok(());
                }
            },
        }
        self.skip = skip;
        if let Some(open) = self.open.last_mut() {
            open.at += 1;
        }
        if let Some((parts, times)) = inner.filter(|(_, times)| *times != 0) {
            self.open.push(Level { parts, at: 0, times });
        }
        Ok(())
    }
}
