//! Fuzzes the reader of a Redis primary's answer to PSYNC, and the rewriting of its stream.
//!
//! - The file, the actions and the error do not depend on how the input is split.
//! - An action is never a command that blocks, runs a script or changes anything but keys and functions.

use ringfort_resp::{Limits, commands};
use ringfort_transfer::import::core::{Action, Piece, Rewriter, Transfer};

use super::input::{Input, pieces};

/// Small limits, so that short inputs reach them.
const LIMITS: Limits =
    Limits { bulk_bytes_max: 200, args_max: 40, inline_bytes_max: 400, command_bytes_max: 1000 };

/// Runs the target. Layout: split seed (1), the bytes that the primary sends.
pub fn run(data: &[u8]) {
    let mut input = Input(data);
    let (seed, bytes) = (input.u8(), input.rest());
    let whole = read([bytes]);
    assert_eq!(read(pieces(bytes, seed)), whole, "cut into pieces");
    assert_eq!(read(bytes.chunks(1)), whole, "byte by byte");
    for action in whole.actions {
        match action {
            Action::Write(write) => {
                let spec = commands::lookup(&write.args[0]).expect("a write is a known command");
                assert!(
                    !spec.is_blocking && !spec.command.is_script() && write.keys().next().is_some(),
                    "{write:?}"
                );
            }
            Action::Function(args) => assert_eq!(args[0], b"function"),
            _ => {}
        }
    }
}

#[derive(Debug, Default, PartialEq)]
struct Outcome {
    file: Vec<u8>,
    other_pieces: Vec<String>,
    actions: Vec<Action>,
    decoded_bytes: u64,
    error: Option<String>,
}

fn read<'a>(pieces: impl IntoIterator<Item = &'a [u8]>) -> Outcome {
    let (mut transfer, mut rewriter, mut outcome) =
        (Transfer::default(), Rewriter::new(LIMITS), Outcome::default());
    let read_all = || -> Result<(), Box<dyn std::error::Error>> {
        for bytes in pieces {
            transfer.push(bytes);
            while let Some(piece) = transfer.next_piece()? {
                match piece {
                    Piece::File(bytes) => outcome.file.extend_from_slice(bytes),
                    Piece::Stream(bytes) => rewriter.push(bytes),
                    other => outcome.other_pieces.push(format!("{other:?}")),
                }
                while let Some(actions) = rewriter.next_command(1_000_000)? {
                    outcome.actions.extend(actions);
                }
            }
        }
        Ok(())
    };
    let error = { read_all }().err().map(|error| error.to_string());
    Outcome { error, decoded_bytes: rewriter.decoded_bytes(), ..outcome }
}
