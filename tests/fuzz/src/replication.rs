//! Fuzzes the reader of a Redis primary's answer to PSYNC, and the rewriting of its stream.
//!
//! - The file, the actions and the error do not depend on how the input is split.
//! - An action is never a command that blocks, runs a script or changes anything but keys and functions.
//! - Rounds lose no write, and keep the order of each key's writes.

use ringfort_engine::replication::{Action, Piece, Rewriter, Round, Transfer, Write};
use ringfort_resp::{Limits, commands};
use std::collections::BTreeMap;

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
    let writes = whole.actions.into_iter().filter_map(|action| match action {
        Action::Write(write) => Some(write),
        Action::Function(args) => {
            assert_eq!(args[0], b"function");
            None
        }
        _ => None,
    });
    check_rounds(&writes.filter(|write| write.database < 32).collect::<Vec<_>>());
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

fn check_rounds(writes: &[Write]) {
    let (mut round, mut sent) = (Round::default(), Vec::new());
    // Groups may be executed in any order, so take the opposite of the given one.
    let mut send = |round: &mut Round| sent.extend(round.take().into_iter().flatten().rev().flatten());
    for write in writes {
        let spec = commands::lookup(&write.args[0]).expect("a write is a known command");
        assert!(!spec.is_blocking && !spec.command.is_script() && write.keys().next().is_some(), "{write:?}");
        if let Err(write) = round.add(write.clone()) {
            send(&mut round);
            round.add(write).expect("an empty round takes any write");
        }
    }
    send(&mut round);
    assert_eq!(by_key(&sent), by_key(writes));
}

fn by_key(writes: &[Write]) -> BTreeMap<(u64, &[u8]), Vec<&Write>> {
    let mut by_key = BTreeMap::<_, Vec<_>>::new();
    for write in writes {
        // Keys move among the sharded databases, so those count as one.
        write.keys().for_each(|key| by_key.entry((write.database.max(15), key)).or_default().push(write));
    }
    by_key
}
