//! How far an import has applied its stream. The import stores that place in the same transaction as its writes.
//!
//! A place is no key: no client sees it, and flushes and swaps leave it alone.

use ringfort_ordered::OrderedMap;
use ringfort_resp::ReplyWriter;

use crate::{Store, error::CommandError};

/// Most bytes of a place, whose format only the import knows.
const PLACE_BYTES_MAX: usize = 64;

/// The place that was last stored in each database.
type Places = OrderedMap<u8, Box<[u8]>>;

#[derive(Debug, Clone, Default)]
pub(crate) struct ImportPlaces {
    present: Places,
    /// The places before the open undo log, if they have changed since.
    saved: Option<Places>,
}

impl ImportPlaces {
    pub(super) fn roll_back(&mut self) {
        if let Some(saved) = self.saved.take() {
            self.present = saved;
        }
    }

    #[inline]
    pub(super) fn commit(&mut self) {
        if self.saved.is_some() {
            self.saved = None;
        }
    }
}

impl Store {
    /// The reply of the command that has stored a place.
    pub const PLACED: &[u8] = b"+PLACED\r\n";

    /// The places of imports, by database. They are not part of the digest or of a snapshot, so the caller must persist them.
    pub fn import_places(&self) -> &Places {
        &self.import_places.present
    }

    /// Gives a restored store its [places](Store::import_places).
    pub fn set_import_places(&mut self, places: Places) {
        self.import_places.present = places;
    }
}

/// `RINGFORT IMPORT PLACE key [place]` stores the place of the selected database, or returns it. The key only selects the
/// partition.
pub(crate) fn execute(
    store: &mut Store,
    args: &[&[u8]],
    reply: &mut ReplyWriter<'_>,
) -> Result<(), CommandError> {
    if !store.is_importing {
        return Err(CommandError::NotFollowing);
    }
    let is_undo_open = store.is_undo_open();
    let ImportPlaces { present, saved } = &mut store.import_places;
    match *args {
        [_, _, _] => reply.bulk(present.get(&store.database).map_or(&[][..], |place| place)),
        [_, _, _, place] if place.len() <= PLACE_BYTES_MAX => {
            if is_undo_open && saved.is_none() {
                *saved = Some(present.clone());
            }
            present.insert(store.database, place.into());
            reply.raw(Store::PLACED);
        }
        _ => return Err(CommandError::Syntax),
    }
    Ok(())
}
