//! Finds the script of an EVAL that a transaction has queued, for an EVALSHA later in the same transaction.
//!
//! The EVAL stores its script only in its own partition, so a distributed transaction may need it in another.

use ringfort_lua::Sha;
use ringfort_ordered::OrderedMap;
use ringfort_resp::Command;
use ringfort_wire::request::CommandBody;
use ringfort_wire::transaction::Commands;

/// An index of the scripts among a transaction's encoded commands. It is built on demand, and hashes each script once.
#[derive(Debug, Default)]
pub(super) struct Evaluated {
    /// The offset of an EVAL of each script.
    offsets: OrderedMap<Sha, usize>,
    /// Bytes of the commands that have been indexed.
    indexed_bytes: usize,
}

impl Evaluated {
    /// The body of the script with the SHA1 `name`. `commands` may only have grown since the last call.
    pub(super) fn body<'a>(&mut self, commands: &'a [u8], name: &[u8]) -> Option<&'a [u8]> {
        let mut rest = Commands(&commands[self.indexed_bytes..]);
        while let Some(command) = rest.next() {
            self.offsets.extend(body_of(command).map(|body| (Sha::of(body), self.indexed_bytes)));
            self.indexed_bytes = commands.len() - rest.0.len();
        }
        let offset = *self.offsets.get(&Sha::from_hex(name)?)?;
        body_of(Commands(&commands[offset..]).next()?)
    }
}

/// The script of an encoded EVAL; `None` for any other command.
fn body_of(command: &[u8]) -> Option<&[u8]> {
    let body = CommandBody::decode(command).ok()?;
    body.first_arg()
        .filter(|_| matches!(Command::from_u16(body.command), Some(Command::Eval | Command::EvalRo)))
}
