//! Executes a very large read, or an MGET with a very large reply, one piece after the other.

use super::context::Context;
use super::{Stop, commands};
use ringfort_resp::discard_cause;
use ringfort_session::{COMMAND_BYTES_MAX, ClientCommand, Pieces};

/// Elements of the first piece. Their values are unknown, and each may have 32 MiB.
const FIRST_ELEMENTS: usize = 8;
/// A piece with a smaller reply is followed by one with twice as many elements.
const SMALL_REPLY_BYTES: usize = 4 << 20;

pub(super) async fn read(
    context: &mut Context,
    whole: &ClientCommand<'_>,
    pieces: &Pieces,
) -> Result<Vec<u8>, Stop> {
    let (mut joined, mut done, mut count) = (pieces.begin_reply(), 0, FIRST_ELEMENTS);
    while done < pieces.elements() {
        context.check_duration()?;
        // The budget bounds what a `Run` repeats, which is no read.
        (context.work, context.command_bytes) = (0, joined.held_bytes());
        let elements = pieces.piece_from(done, count);
        let piece = pieces.piece(elements.clone(), whole).ok_or_else(Stop::malformed)?;
        match commands::execute(context, &piece.command()).await {
            Ok(error) | Err(Stop::Refused(error)) if is_too_large(&error) && elements.len() > 1 => {
                count = elements.len() / 2
            }
            Ok(reply) if !reply.starts_with(b"-") => {
                joined.push(&reply);
                done = elements.end;
                count = elements.len() << u8::from(reply.len() < SMALL_REPLY_BYTES);
            }
            error => return error,
        }
        let bytes_max = COMMAND_BYTES_MAX.min(context.shared.spare_bytes());
        if joined.held_bytes() > bytes_max {
            return Err(Stop::refused(format!(
                "ERR the reply is too large; the limit is {} MiB",
                bytes_max >> 20
            )));
        }
    }
    Ok(joined.finish())
}

fn is_too_large(reply: &[u8]) -> bool {
    let cause = discard_cause(reply).or_else(|| reply.strip_prefix(b"-"));
    cause.is_some_and(|cause| cause.starts_with(b"ERR the repl"))
}
