//! `client-output-buffer-limit`, of which only the class `pubsub` can be changed.

use super::{CLIENT_OUTPUT_BUFFER_LIMIT, integer, memory};
use crate::ClusterMap;

/// The value that is in force until the setting is changed. Its `pubsub` class is Redis's default.
pub(super) const IN_FORCE: &str = "normal 335544320 0 0 slave 0 0 0 pubsub 33554432 8388608 60";

/// The limits of the class `normal`. No connection has the class `slave`, so that has no limit.
const NORMAL: [u64; 3] = [320 << 20, 0, 0];

/// Redis's default for the class `slave`. Tools and people name all three classes to change one, so a fixed class takes its
/// default of Redis too, and stays as it is.
const SLAVE_OF_REDIS: [u64; 3] = [256 << 20, 64 << 20, 60];

const FIXED_CLASS: &str = "only the class pubsub can be changed: the limit of normal clients is fixed, and no client \
                           is a replica";

/// How many bytes may wait to be sent to a subscriber or monitor. A limit that is switched off is `u64::MAX`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OutputLimit {
    /// The client is disconnected as soon as it exceeds this.
    pub hard_bytes: u64,
    /// The client is disconnected if it stays above this for `soft_s`.
    pub soft_bytes: u64,
    /// Seconds for which the client may stay above `soft_bytes`.
    pub soft_s: u64,
}

impl Default for OutputLimit {
    fn default() -> Self {
        Self { hard_bytes: 32 << 20, soft_bytes: 8 << 20, soft_s: 60 }
    }
}

impl OutputLimit {
    /// The limit of the class `pubsub` in a cluster.
    pub fn of(map: &ClusterMap) -> Self {
        let Ok(Some([hard, soft, soft_s])) = pubsub_class(map.setting(CLIENT_OUTPUT_BUFFER_LIMIT)) else {
            return Self::default();
        };
        let [hard_bytes, soft_bytes] = [hard, soft].map(|bytes| if bytes == 0 { u64::MAX } else { bytes });
        Self { hard_bytes, soft_bytes, soft_s }
    }
}

/// Validates a value, and returns it as CONFIG GET shows it. The text is empty if the value does not name `pubsub`.
pub(super) fn parse(text: &str) -> Result<String, &'static str> {
    Ok(pubsub_class(text)?.map_or_else(String::new, |[hard, soft, seconds]| {
        format!("normal {} 0 0 slave 0 0 0 pubsub {hard} {soft} {seconds}", NORMAL[0])
    }))
}

/// Parses groups of `class hard soft seconds`, and returns the numbers of the last `pubsub` group.
fn pubsub_class(text: &str) -> Result<Option<[u64; 3]>, &'static str> {
    let words: Vec<&str> = text.split_ascii_whitespace().collect();
    let (groups, []) = words.as_chunks::<4>() else {
        return Err("Wrong number of arguments in buffer limit configuration.");
    };
    let mut pubsub = None;
    for [class, hard, soft, seconds] in groups {
        let fixed = match class.to_ascii_lowercase().as_str() {
            "pubsub" => None,
            "normal" => Some([NORMAL, [0; 3]]),
            "slave" | "replica" => Some([[0; 3], SLAVE_OF_REDIS]),
            _ => return Err("Invalid client class specified in buffer limit configuration."),
        };
        let seconds = integer(seconds).and_then(|n| u32::try_from(n).ok());
        let (Some(hard), Some(soft), Some(seconds)) = (memory(hard), memory(soft), seconds) else {
            return Err("Error in hard, soft or soft_seconds setting in buffer limit configuration.");
        };
        let limits = [hard, soft, seconds.into()];
        match fixed {
            None => pubsub = Some(limits),
            Some(fixed) if fixed.contains(&limits) => {}
            Some(_) => return Err(FIXED_CLASS),
        }
    }
    Ok(pubsub)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_class_of_subscribers_changes() {
        let OutputLimit { hard_bytes, soft_bytes, soft_s } = OutputLimit::default();
        assert_eq!(pubsub_class(IN_FORCE), Ok(Some([hard_bytes, soft_bytes, soft_s])));
        assert_eq!(parse("pubsub 1 1 1 PubSub 32mb 8mb 60").as_deref(), Ok(IN_FORCE));
        assert_eq!(parse("normal 320mb 0 0 replica 0 0 0").as_deref(), Ok(""));
        assert_eq!(parse("normal 0 0 0 replica 256mb 64mb 60 pubsub 32mb 8mb 60").as_deref(), Ok(IN_FORCE));
        for (value, error) in [
            ("pubsub 1 2", "Wrong number"),
            ("master 1 2 3", "Invalid client class"),
            ("pubsub x 1 1", "Error in hard"),
            ("pubsub 1 1 -1", "Error in hard"),
            ("pubsub 1 1 1 normal 1mb 0 0", "only the class pubsub"),
        ] {
            assert!(parse(value).unwrap_err().starts_with(error), "{value}");
        }
    }
}
