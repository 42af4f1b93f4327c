//! Long work on strings. A task that kept a string would make the next write copy it, so it looks the string up again
//! in each turn instead, and nothing is applied until it finishes.

use ringfort_resp::ReplyWriter;

use super::{Call, Inputs, Started};
use crate::{
    Name, Store,
    error::CommandError,
    keyspace::Reader,
    record::{Record, WrongType},
};

impl Inputs<'_> {
    /// Calls `look` with the string of a key, or `None` if the key does not exist. This counts neither as a hit nor as
    /// a use.
    pub(crate) fn string<T>(
        &self,
        key: &[u8],
        look: impl FnOnce(Option<&[u8]>) -> T,
    ) -> Result<T, WrongType> {
        self.look(|reader| {
            let record = reader.store().record_of(Name { key, database: reader.database });
            record
                .filter(|record| !record.is_expired(reader.now_ms()))
                .map(Record::string)
                .transpose()
                .map(look)
        })
    }
}

impl Reader<'_> {
    /// Like [`Reader::walk`], for string keys that were just [looked up](Reader::get). `body` receives the keys as its
    /// arguments.
    pub(crate) fn walk_strings(
        &mut self,
        keys: &[&[u8]],
        reply: &mut ReplyWriter<'_>,
        body: impl AsyncFn(Inputs<'_>, &mut Call<'_>) -> Result<(), CommandError> + 'static,
    ) -> Result<(), CommandError> {
        self.walk(&[], keys, reply, body)?;
        self.needs_keyspace();
        Ok(())
    }
}

impl Store {
    /// Like [`Store::compute`], but `body` reads the values through [`Inputs::string`].
    pub(crate) fn compute_of_strings<T: 'static>(
        &mut self,
        keys: &[&[u8]],
        args: &[&[u8]],
        reply: &mut ReplyWriter<'_>,
        body: impl AsyncFn(Inputs<'_>, &mut Call<'_>) -> Result<T, CommandError> + 'static,
        finish: impl FnOnce(&mut Self, T) + 'static,
    ) -> Started {
        for key in keys {
            let place = self.place(key)?;
            let at = self.touch_at(place, key, self.expiry_time_ms());
            self.count_lookup(place, at.is_some());
            at.into_iter().for_each(|at| self.count_use(self.record(place, at)));
        }
        self.compute(&[], args, reply, body, finish)
    }
}
