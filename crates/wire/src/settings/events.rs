//! The letters of `notify-keyspace-events`.

/// The letters in bit order, which is also the order in which CONFIG GET shows them.
const LETTERS: &[u8] = b"g$lshzxetdnKE";
/// The classes that `A` stands for: the first ten letters.
const ALL_CLASSES: u16 = (1 << 10) - 1;

const UNKNOWN: &str = "Invalid event class character. Use 'Ag$lshzxeKEtmdn'.";
const NO_MISSES: &str = "Ringfort publishes no events of missed reads; leave out 'm'";

/// Which keyspace events are published: a bit for each letter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct EventLetters(pub u16);

impl EventLetters {
    /// The letters that are set in a cluster's map.
    pub fn of(map: &crate::ClusterMap) -> Self {
        Self::parse(map.setting(super::NOTIFY_KEYSPACE_EVENTS)).unwrap_or_default()
    }

    /// Whether `letter` is set.
    pub fn has(self, letter: u8) -> bool {
        bit(letter).is_some_and(|bit| self.0 & bit != 0)
    }

    /// Whether anything is published.
    pub fn is_on(self) -> bool {
        (self.has(b'K') || self.has(b'E')) && (self.0 & ALL_CLASSES != 0 || self.has(b'n'))
    }

    /// Whether the writes of a cluster need [stamps](crate::stamp). Expiry and eviction belong to no connection.
    pub fn need_stamps(map: &crate::ClusterMap) -> bool {
        let of_keys = Self::parse("xe").unwrap_or_default();
        map.feature_level >= ringfort_resp::level::SHARED_HOLDS && Self(Self::of(map).0 & !of_keys.0).is_on()
    }

    pub(super) fn parse(text: &str) -> Result<Self, &'static str> {
        text.bytes().try_fold(Self(0), |Self(bits), letter| match letter {
            b'A' => Ok(Self(bits | ALL_CLASSES)),
            b'm' => Err(NO_MISSES),
            _ => Ok(Self(bits | bit(letter).ok_or(UNKNOWN)?)),
        })
    }

    pub(super) fn text(self) -> String {
        let has_all = self.0 & ALL_CLASSES == ALL_CLASSES;
        let rest = if has_all { Self(self.0 & !ALL_CLASSES) } else { self };
        let letters = LETTERS.iter().copied().filter(|letter| rest.has(*letter));
        has_all.then_some(b'A').into_iter().chain(letters).map(char::from).collect()
    }
}

fn bit(letter: u8) -> Option<u16> {
    LETTERS.iter().position(|known| *known == letter).map(|at| 1 << at)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_keys_are_no_part_of_all_and_misses_are_refused() {
        let shown = |text| EventLetters::parse(text).map(EventLetters::text);
        assert_eq!(shown("EnA"), Ok("AnE".to_owned()));
        assert_eq!(shown("Em"), Err(NO_MISSES));
    }
}
