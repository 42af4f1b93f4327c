//! The request that one import cuts over, and what the cluster map says about its outcome.

use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_toolkit::status::following::databases_named;
use ringfort_wire::following::{Following, Import};

use crate::checks::{Omission, Omissions};
use crate::import::Registry;
use crate::import::core::cut_over::{PAUSE, Refusal};

/// Time after which the request is repeated, to see that the import is still alive.
pub(super) const REPEAT_US: u64 = 3_000_000;
/// Requests in a row that an import may leave unanswered. The meta group has taken each, so it would have taken an answer.
const UNANSWERED_MAX: u32 = 5;

/// One import that `ringfort promote` waits for.
pub(super) struct Request {
    pub(super) id: u32,
    /// All databases that the import was seen to have.
    pub(super) databases: u32,
    /// Why the import's clients must not switch.
    pub(super) failure: Option<String>,
    /// Whether the import was in the latest map.
    pub(super) is_listed: bool,
    /// `Some` if the source is lost: the Unix time that its stream has reached, or 0 while that is unknown.
    pub(super) complete_until_s: Option<u32>,
    /// What its cut-over has not checked.
    pub(super) omissions: Omissions,
    /// When the import was last seen in the map.
    listed_us: u64,
    sent_us: Option<u64>,
    unanswered: u32,
}

impl Request {
    pub(super) fn new(import: &Import, is_source_lost: bool) -> Self {
        let Import { id, databases, .. } = *import;
        Self {
            id,
            databases,
            failure: None,
            is_listed: true,
            complete_until_s: is_source_lost.then_some(0),
            omissions: if is_source_lost { Omission::Everything.into() } else { Omissions::default() },
            listed_us: 0,
            sent_us: None,
            unanswered: 0,
        }
    }

    /// Judges the import by the latest map, and sends the request if that is due.
    ///
    /// # Errors
    /// The cluster refuses, or fails for long.
    pub(super) fn step(&mut self, registry: &mut Registry, following: &Following) -> anyhow::Result<()> {
        let now_us = SystemClock.now().boot_us;
        let Some(import) = following.import(self.id) else {
            self.is_listed = false;
            self.judge_end(following, now_us);
            return Ok(());
        };
        self.databases |= import.databases;
        self.listed_us = now_us;
        if !import.is_promotion_requested {
            self.unanswered = 0;
        }
        let is_due = self.sent_us.is_none_or(|at_us| now_us - at_us > REPEAT_US);
        if import.is_replaced || is_due && self.unanswered == UNANSWERED_MAX {
            // Withdraw the request, so that an import which was only stalled does not cut over unattended.
            registry.change(if import.databases == 0 { "FORGET" } else { "ACKNOWLEDGE" }, &[self.id])?;
            match import.databases {
                0 => self.fail("does not answer, so its source may take writes that the cluster lacks"),
                _ => self.failure = Some(ringfort_toolkit::status::following::advice_for_dead(&import)),
            }
        } else if import.refusal != 0 && self.sent_us.is_some() {
            let why = Refusal::from_number(import.refusal)
                .map_or_else(|| "see its output".to_owned(), |it| it.to_string());
            self.fail(&format!(
                "has not cut over and goes on following, so this command can be repeated; {why}"
            ));
        } else if is_due {
            if import.refusal != 0 {
                registry.change("REFUSE", &[self.id, 0])?;
            }
            registry.change(if self.complete_until_s.is_some() { "LOST" } else { "REQUEST" }, &[self.id])?;
            self.sent_us = Some(SystemClock.now().boot_us);
            self.unanswered += 1;
        }
        Ok(())
    }

    /// Says what the import has yet to do, unless its outcome is known.
    pub(super) fn awaited(&self) -> Option<String> {
        (self.is_listed && self.failure.is_none()).then(|| match (self.databases, self.unanswered) {
            (0, _) => "an import to receive its copy".to_owned(),
            (set, 0 | 1) => {
                format!("the import into {} to catch up and compare both sides", databases_named(set))
            }
            (set, _) => format!("the import into {}, which does not answer", databases_named(set)),
        })
    }

    /// Judges an import that has left the map, which it also does when it is replaced or promoted by force.
    fn judge_end(&mut self, following: &Following, now_us: u64) {
        let completed = following.completed(self.id);
        self.databases |= completed.map_or(0, |completed| completed.databases);
        self.omissions =
            completed.and_then(|completed| completed.omissions).map_or(self.omissions, Omissions);
        if let Some((until_s, completed)) = self.complete_until_s.as_mut().zip(completed) {
            *until_s = completed.complete_until_s;
        }
        match completed {
            _ if following.databases() & self.databases != 0 => {
                self.fail("has been replaced by another import")
            }
            None => self.fail("has failed, or was ended by `ringfort promote --force`: see its output"),
            Some(completed)
                if (now_us - self.listed_us) / 1_000_000 >= u64::from(completed.hold_s) + PAUSE.as_secs() =>
            {
                self.fail(
                    "has cut over, but its --hold has run out since, so its source may take writes again",
                );
            }
            _ => {}
        }
    }

    fn fail(&mut self, predicate: &str) {
        self.failure = Some(match self.databases {
            0 => format!("an import that had no database yet {predicate}"),
            databases => format!("the import into {} {predicate}", databases_named(databases)),
        });
    }
}
