//! What every cut-over compares before it says "switch now", and how it names what it could not compare.
//!
//! Offsets show only that a target has received a stream. So a cut-over also looks at the data: at a [`sample`] of the keys while
//! clients still write, and at the [numbers of keys](counts) once they have stopped.

mod counts;
mod sample;

pub(crate) use counts::{KeyCounts, Tolerance};
pub(crate) use sample::{LAST_LOOK, Sample};

/// A check that a cut-over has gone without. Its number is a bit in the cluster map's record of an import's cut-over.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Omission {
    #[error("the numbers of keys, which a server or the feed does not report")]
    Counts = 0,
    #[error(
        "values and expiries, since no sample of the keys could be read; that needs %R~* +@read +select on both sides, and \
         +ringfort|select for a feed's user"
    )]
    Sample = 1,
    #[error("values and expiries, since a feed reports only numbers of keys")]
    FeedValues = 2,
    #[error("some keys of the sample, which were too large, changed too fast or could not be read")]
    SomeKeys = 3,
    #[error("values, expiries and additional keys, which may be the cluster's own under --merge")]
    Merged = 4,
    #[error("keys and values that may differ because the import has skipped or left out something")]
    Skipped = 5,
    #[error("whether Sentinel watches the replica, since its user needs +pubsub|numsub")]
    Sentinel = 6,
    #[error("keys and their numbers, since nothing was compared with the source")]
    Everything = 7,
    #[error(
        "keys and their numbers, refused writes, maxmemory and Sentinel, since --unchecked asks no replica"
    )]
    Replica = 8,
}

/// A set of [`Omission`]s.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Omissions(pub(crate) u32);

impl Omissions {
    pub(crate) fn add(&mut self, other: impl Into<Self>) {
        self.0 |= other.into().0;
    }

    /// Describes each member, also one that only a newer version knows.
    pub(crate) fn texts(self) -> Vec<String> {
        use Omission::{
            Counts, Everything, FeedValues, Merged, Replica, Sample, Sentinel, Skipped, SomeKeys,
        };
        let all = [Counts, Sample, FeedValues, SomeKeys, Merged, Skipped, Sentinel, Everything, Replica];
        let known = all.iter().filter(|omission| self.0 & Self::from(**omission).0 != 0);
        let newer = (self.0 >> all.len() != 0).then(|| "more, as the import's output says".to_owned());
        known.map(Omission::to_string).chain(newer).collect()
    }

    /// Appends a line for each member to `text`.
    pub(crate) fn append_to(self, text: &str) -> String {
        self.texts().iter().fold(text.to_owned(), |text, what| format!("{text}\nnot checked: {what}"))
    }
}

impl From<Omission> for Omissions {
    fn from(omission: Omission) -> Self {
        Self(1 << omission as u32)
    }
}
