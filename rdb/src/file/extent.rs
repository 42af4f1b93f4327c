//! Finding the end of a record whose bytes come in pieces, without reading any of them twice.

use super::layout::{Part, module_layout};
use crate::{ReadError, input::Input};

/// How far the parts of a record were gone through.
#[derive(Debug)]
pub(super) struct Extent {
    /// Bytes of the current part that are not there yet, or were not gone past.
    skip: u64,
    /// Parts within parts, the innermost last.
    open: Vec<Open>,
}

#[derive(Debug)]
struct Open {
    parts: &'static [Part],
    at: usize,
    /// How often the parts come, this time included.
    times: u64,
}

impl Extent {
    pub(super) fn new(parts: &'static [Part]) -> Self {
        Self { skip: 0, open: vec![Open { parts, at: 0, times: 1 }] }
    }

    /// Bytes that are known to follow those that were gone through.
    pub(super) fn missing_bytes(&self) -> u64 {
        self.skip
    }

    /// Goes on from `bytes[*at..]`, and returns whether the record ends at `*at`.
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
                // Nothing has changed: the same part is tried again when there are more bytes.
                Err(ReadError::Truncated) => return Ok(false),
                Err(error) => return Err(error),
            }
        }
    }

    /// Reads what says how long a part is. When that is not there whole, nothing changes.
    fn enter(&mut self, part: &'static Part, input: &mut Input<'_>) -> Result<(), ReadError> {
        let (mut skip, mut inner) = (0, None);
        match part {
            Part::Bytes(len) => skip = *len,
            Part::Lens(1) => drop(input.len()?),
            Part::Lens(len) => inner = Some((&[Part::Lens(1)][..], *len)),
            Part::Text => skip = input.text_bytes()?,
            Part::Score => skip = Some(input.u8()?).filter(|len| *len < 253).unwrap_or(0).into(),
            Part::Many(parts) => inner = Some((*parts, input.len()?)),
            Part::Module => match input.len()? {
                0 => {}
                code => {
                    let parts = module_layout(code).ok_or(ReadError::Damaged("what a module wrote"))?;
                    self.open.push(Open { parts, at: 0, times: 1 });
                    // The next number is the same part again.
                    return Ok(());
                }
            },
        }
        self.skip = skip;
        if let Some(open) = self.open.last_mut() {
            open.at += 1;
        }
        if let Some((parts, times)) = inner.filter(|(_, times)| *times != 0) {
            self.open.push(Open { parts, at: 0, times });
        }
        Ok(())
    }
}
