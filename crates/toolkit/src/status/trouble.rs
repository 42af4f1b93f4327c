//! The last trouble that any node remembers.

use ringfort_session::Event;
use serde::Serialize;

use super::recovery::ago;
use crate::terminal::time;

#[derive(Debug, Clone, Serialize)]
pub(super) struct LastTrouble {
    time_ms: u64,
    source: String,
    text: String,
}

impl LastTrouble {
    pub(super) fn among<'a>(troubles: impl Iterator<Item = &'a Event>) -> Option<Self> {
        let last = troubles.max_by_key(|event| event.last_ms)?;
        Some(Self { time_ms: last.last_ms, source: last.source.clone(), text: last.text.clone() })
    }

    pub(super) fn sentences(&self, now_ms: u64) -> Vec<String> {
        let age = ago(now_ms.saturating_sub(self.time_ms));
        vec![
            format!("{} reported: {}", self.source, self.text),
            format!("{age} ago, at {}; see `ringfort events`", time::format(self.time_ms)),
        ]
    }
}
