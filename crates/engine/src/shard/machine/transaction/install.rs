//! Finds the keys of a hold's overlay that the commands of a `Try` may touch, and installs those in the store.

use crate::shard::machine::parse;
use ringfort_resp::{Command, ScanArgs};
use ringfort_store::{Overlay, OverlayCursor, Store};
use ringfort_wire::transaction::Commands;

/// The part of an overlay that is still to be installed.
#[derive(Debug)]
pub(super) enum Install {
    /// The flushes and swaps, and then the keys.
    Marks,
    /// The keys of the commands from this offset on.
    Named(usize),
    All(OverlayCursor),
}

impl Install {
    /// Installs for about `steps` steps. Returns whether the commands can start.
    pub(super) fn resume(
        &mut self,
        store: &mut Store,
        overlay: &Overlay,
        commands: &[u8],
        steps: usize,
    ) -> bool {
        let work_before = store.work();
        loop {
            let offset = match self {
                Self::Marks => {
                    store.overlay_install_marks(overlay);
                    *self = Self::Named(0);
                    continue;
                }
                Self::Named(offset) => offset,
                Self::All(cursor) => return store.overlay_install_all(overlay, cursor, steps),
            };
            let mut left = Commands(&commands[*offset..]);
            let Some(command) = left.next() else { return true };
            if store.work().wrapping_sub(work_before) >= steps {
                return false;
            }
            *offset = commands.len() - left.0.len();
            if !install_named(store, overlay, command) {
                *self = Self::All(OverlayCursor::default());
            }
        }
    }
}

/// Whether an overlay can record what `commands` do. A flush or a swap must have its `Try` to itself.
pub(super) fn can_be_overlaid(commands: &[u8]) -> bool {
    let marked =
        [Command::FlushDb, Command::FlushAll, Command::SwapDb].map(|name| (name as u16).to_le_bytes());
    Commands(commands).nth(1).is_none()
        || !Commands(commands).any(|command| marked.iter().any(|number| command.starts_with(number)))
}

/// Whether a command looks at all keys of its database. A flush does so to find how much memory it frees.
fn is_over_all_keys(command: Command) -> bool {
    matches!(
        command,
        Command::Keys
            | Command::Scan
            | Command::DbSize
            | Command::RandomKey
            | Command::FlushDb
            | Command::FlushAll
    )
}

/// Installs the keys that an encoded command names. Returns `false` instead if it may touch others too.
fn install_named(store: &mut Store, overlay: &Overlay, command: &[u8]) -> bool {
    let (command, args) = match parse(command) {
        Some((_, Command::WithCopiedKeys, args)) => match args.first().and_then(|command| parse(command)) {
            Some((_, command, args)) => (command, args),
            None => return true,
        },
        // A script that deletes what it finds has all its writes behind its cursor. Installing them for each batch would
        // take quadratic time.
        Some((body, Command::Scan, args)) => {
            let cursor = ScanArgs::parse(&args).ok().and_then(|scan| scan.cursor);
            return cursor.is_some_and(|cursor| store.overlay_is_behind(overlay, body.database(), cursor));
        }
        Some((_, command, args)) => (command, args),
        None => return true,
    };
    let has_pattern = matches!(command, Command::Sort | Command::SortRo)
        && args.iter().skip(1).any(|option| option.contains(&b'*'));
    if has_pattern || command.is_script() || is_over_all_keys(command) {
        return false;
    }
    // Every argument is taken for a key. One key too many is harmless, whereas one too few would lose a write.
    args.iter().for_each(|arg| store.overlay_install(overlay, arg));
    true
}
