//! Names that version 0.2.0 exported and that have since been renamed.

use crate::{CommandDecoder, CommandSpec};

impl CommandSpec {
    /// The former name of [`Self::validate`].
    ///
    /// # Errors
    /// The subcommand is unknown, or the number of arguments is wrong.
    #[deprecated(since = "0.3.0", note = "renamed to `validate`")]
    pub fn judge<'a>(
        &'static self,
        args: impl ExactSizeIterator<Item = &'a [u8]>,
    ) -> Result<&'static Self, String> {
        self.validate(args)
    }
}

impl CommandDecoder {
    /// The former name of [`Self::reset`].
    #[deprecated(since = "0.3.0", note = "renamed to `reset`")]
    pub fn start_anew(&mut self) {
        self.reset();
    }
}
