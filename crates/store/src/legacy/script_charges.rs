//! What a script is charged for a command at feature level 6: an estimate from the sizes of its keys.
//!
//! Later levels charge [`Store::work`].

use ringfort_resp::{Command, ScanArgs};

use crate::{Name, Store, VALUE_BYTES_MAX, record::Record, types::element::Element};

/// Logical bytes per unit, for elements that are combined or sorted.
const COMBINED: u64 = 8;
/// Logical bytes per unit, for bytes that are copied.
const COPIED: u64 = 64;
/// Logical bytes per unit, for a search that usually ends early.
const SEARCHED: u64 = 512;

/// Units for each key that KEYS or SCAN examines.
const KEY_UNITS: u64 = 4;

impl Store {
    /// Returns the units that a command costs at feature level 6, the same on every replica. `words` starts with the
    /// command's name.
    #[inline]
    pub fn estimated_work(&self, database: u8, command: Command, words: &[&[u8]]) -> u64 {
        use Command as C;
        let sizes = || {
            let keys = command.spec().keys_among(words.len(), |i| words[i]);
            keys.map(|i| self.record_of(Name { key: words[i], database }).map_or(0, Record::logical_bytes))
        };
        let sources = || sizes().skip(usize::from(command.spec().is_write));
        let keys = || self.lens_in(database)[0] as u64;
        match command {
            C::SUnion | C::SUnionStore | C::ZUnion | C::ZUnionStore => sources().sum::<u64>() / COMBINED,
            C::SInter | C::SInterCard | C::SInterStore | C::ZInter | C::ZInterCard | C::ZInterStore => {
                sources().min().unwrap_or(0) / COMBINED
            }
            C::SDiff | C::SDiffStore | C::ZDiff | C::ZDiffStore => sources().next().unwrap_or(0) / COMBINED,
            // For the last three, the first key is the value that they replace. What they add is charged as growth.
            C::Sort | C::SortRo | C::ZRangeStore | C::GeoSearchStore | C::Restore => {
                sizes().next().unwrap_or(0) / COMBINED
            }
            C::Copy | C::BitOp | C::PfCount | C::PfMerge => sizes().sum::<u64>() / COPIED,
            C::LRem
            | C::LInsert
            | C::LPos
            | C::BitCount
            | C::BitPos
            | C::Rename
            | C::RenameNx
            | C::Move
            | C::GeoSearch
            | C::GeoRadius
            | C::GeoRadiusRo
            | C::GeoRadiusByMember
            | C::GeoRadiusByMemberRo => sizes().next().unwrap_or(0) / SEARCHED,
            // These commands skip over pending entries that have not been idle long enough.
            C::XPending | C::XAutoClaim => {
                let stream = words.get(1).and_then(|key| self.stream_at(Name { key, database }, 0));
                stream.map_or(0, |stream| stream.groups.logical_bytes()) / SEARCHED
            }
            C::Lcs => sizes().fold(1, u64::saturating_mul).min(VALUE_BYTES_MAX as u64) / COMBINED,
            // A value is copied when its expiry changes.
            C::HExpire | C::HPExpire | C::HExpireAt | C::HPExpireAt | C::HPersist => {
                let hash = words.get(1).and_then(|key| self.record_of(Name { key, database })?.hash().ok());
                let values = words.iter().skip(4).filter_map(|field| hash?.get(Element::new(field)));
                values.map(|value| value.encoded_len() as u64).sum::<u64>() / COPIED
            }
            C::Keys => keys() * KEY_UNITS,
            C::Scan => ScanArgs::parse(&words[1..]).map_or(0, |scan| scan.count.min(keys()) * KEY_UNITS),
            C::HScan | C::SScan | C::ZScan => {
                let count =
                    ScanArgs::parse(words.get(2..).unwrap_or_default()).map_or(u64::MAX, |scan| scan.count);
                count.min(sizes().sum::<u64>() / COMBINED)
            }
            _ => 0,
        }
    }
}
