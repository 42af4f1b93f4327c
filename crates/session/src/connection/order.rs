//! The order in which the pipelined commands of one connection take effect: `pipeline-order` and CLIENT ORDER.
//!
//! Under `key`, commands on different keys may overtake each other, and this module does nothing. Under `connection`, a proxy
//! orders its commands on keys in [batches](crate::batch). Any other command, and each one on a cluster port, is handed on only
//! if all unanswered ones are in the same [`CommandGroup`]. Otherwise it waits for their replies.
//!
//! The commands of a run keep their order without waiting. A partition executes a connection's writes in order, and its
//! reads in order and after its earlier writes. A write could pass an earlier read, so a write that follows a read
//! waits for it and starts a new run.

use crate::commands::client::override_setting;
use crate::commands::pubsub;
use crate::connection::{Connection, Outcome};
use crate::dispatch::Dispatch;
use crate::multi::state::Multi;
use crate::replies::ReplyQueue;
use crate::{Args, Mode, Slots, multi};
use ringfort_resp::{Command, ReplyWriter, Scope};
use ringfort_ring::{Slot, slot_of, unsharded_slot};

/// A value of `pipeline-order`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PipelineOrder {
    Key,
    Connection,
}

/// Consecutive commands that may be unanswered at the same time under `connection`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CommandGroup {
    /// Writes of one slot.
    Writes(OrderedSlot),
    /// Reads of one slot, which may follow writes of that slot.
    Reads(OrderedSlot),
    /// PUBLISH commands, which all go through one partition.
    Publications,
    /// SPUBLISH commands of one slot.
    ShardPublications(Slot),
    /// One command that waits for all earlier ones, and that all later ones wait for.
    Alone,
    /// The commands from before a split, which all later ones wait for, under either order.
    BeforeSplit,
}

/// A slot whose commands keep their order. A command of a sharded database may wait for a transaction, and one of an
/// unsharded database with the same slot number would then overtake it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OrderedSlot {
    Sharded(Slot),
    Unsharded(Slot),
}

impl CommandGroup {
    /// Whether a command of the kind `next` may be sent while the commands of this run are unanswered.
    fn admits(self, next: Self) -> bool {
        match (self, next) {
            (Self::Alone, _) => false,
            (Self::Writes(slot), Self::Reads(next)) => slot == next,
            _ => self == next,
        }
    }
}

/// The order of one connection.
#[derive(Debug)]
pub(crate) struct Order {
    mode: Mode,
    /// What CLIENT ORDER has chosen; `None` to follow the setting.
    chosen: Option<PipelineOrder>,
    /// The run of the unanswered commands; `None` if they were sent under `key` or in a batch.
    run: Option<CommandGroup>,
}

impl Order {
    pub(crate) fn new(mode: Mode) -> Self {
        Self { mode, chosen: None, run: None }
    }

    pub(crate) fn reset(&mut self) {
        *self = Self::new(self.mode);
    }

    pub(crate) fn end_run(&mut self) {
        self.run = None;
    }

    /// Makes the next command wait for all that are unanswered.
    pub(crate) fn note_split(&mut self) {
        self.run = Some(CommandGroup::BeforeSplit);
    }
}

impl Connection {
    #[inline]
    fn pipeline_order(&self) -> PipelineOrder {
        match self.order.chosen {
            Some(chosen) => chosen,
            None if self.clients.all().keeps_connection_order(self.order.mode) => PipelineOrder::Connection,
            None => PipelineOrder::Key,
        }
    }

    /// Whether commands must pass [`Self::waits_for_order`]. The first command after a change to `key` must pass it
    /// too, because that clears the recorded run.
    #[inline]
    pub(crate) fn checks_order(&self) -> bool {
        self.order.run.is_some()
            || self.order.mode == Mode::Node && self.pipeline_order() == PipelineOrder::Connection
    }

    /// Whether all commands on keys go through [batches](crate::batch).
    #[inline]
    pub(crate) fn is_batched(&self) -> bool {
        self.order.mode == Mode::Proxy && self.pipeline_order() == PipelineOrder::Connection
    }

    /// Executes `CLIENT ORDER [KEY | CONNECTION | DEFAULT]`.
    pub(crate) fn client_order(&mut self, args: Args<'_>, out: &mut ReplyWriter<'_>) -> Outcome {
        let values = [("key", PipelineOrder::Key), ("connection", PipelineOrder::Connection)];
        override_setting(values, self.pipeline_order(), &mut self.order.chosen, args, out)
    }

    /// Whether a command gets its order from a batch if it needs one, or is only queued by MULTI.
    pub(crate) fn joins_batch(&self, dispatch: &Dispatch, multi: &Multi) -> bool {
        self.order.mode == Mode::Proxy
            && match dispatch {
                Dispatch::Host(spec, _) => !spec.is_blocking || multi.is_open(),
                // The connection's own commands in a transaction may publish, or change how earlier commands are sent.
                Dispatch::Transaction(spec) => {
                    spec.command != Command::Exec || multi.transaction().is_none_or(|multi| !multi.is_mixed)
                }
                _ => false,
            }
    }

    /// Whether a command must wait for the unanswered ones. If not, it is recorded as part of their run.
    pub(crate) fn waits_for_order(
        &mut self,
        dispatch: &Dispatch,
        args: Args<'_>,
        multi: &Multi,
        replies: &ReplyQueue,
    ) -> bool {
        if self.order.run == Some(CommandGroup::BeforeSplit) && replies.unanswered() != 0 {
            return true;
        }
        if self.pipeline_order() == PipelineOrder::Key {
            self.order.run = None;
            return false;
        }
        let Some(next) = self.run_of(dispatch, args, multi) else { return false };
        let run = &mut self.order.run;
        if replies.unanswered() != 0 && !run.is_some_and(|run| run.admits(next)) {
            return true;
        }
        *run = Some(next);
        false
    }

    /// The run that a command belongs to; `None` if it is only queued, or if the session answers it itself.
    /// Subscriptions and WAIT have none either, because the hub starts them after all earlier commands in any case.
    #[expect(clippy::disallowed_methods, reason = "channels have no implied tags")]
    fn run_of(&self, dispatch: &Dispatch, args: Args<'_>, multi: &Multi) -> Option<CommandGroup> {
        let ordered =
            |slot| unsharded_slot(self.database).map_or(OrderedSlot::Sharded(slot), OrderedSlot::Unsharded);
        let of_slots = |slots, is_write| match slots {
            Slots::One(slot) if is_write => CommandGroup::Writes(ordered(slot)),
            Slots::One(slot) => CommandGroup::Reads(ordered(slot)),
            Slots::None | Slots::Many => CommandGroup::Alone,
        };
        let spec = dispatch.executes()?;
        let is_watching = multi.is_watching();
        if let Some(multi) = multi.transaction() {
            // Watched keys may be in other slots, and the connection's own commands may publish.
            let is_alone = multi.is_mixed || is_watching;
            let run =
                if is_alone { CommandGroup::Alone } else { of_slots(multi.slots(), multi.spec().is_write) };
            return (spec.command == Command::Exec).then_some(run);
        }
        match dispatch {
            // The SCAN of a sharded database reads many slots, starting with that of its cursor.
            Dispatch::Host(..) if spec.scope == Scope::Cursor && unsharded_slot(self.database).is_none() => {
                Some(CommandGroup::Alone)
            }
            Dispatch::Host(_, slots) => Some(of_slots(*slots, spec.is_write)),
            Dispatch::MetaRequest(..) => Some(CommandGroup::Alone),
            _ if spec.command == Command::SPublish => {
                Some(CommandGroup::ShardPublications(slot_of(args.get(1))))
            }
            _ => pubsub::is_publication(spec).then_some(CommandGroup::Publications),
        }
    }
}

/// Whether the session may answer a command while earlier ones wait in a batch. Most commands of the connection could
/// change how those are sent.
pub(crate) fn is_harmless_in_batch(dispatch: &Dispatch, multi: &Multi) -> bool {
    dispatch.executes().is_none_or(|spec| {
        matches!(spec.command, Command::Ping | Command::Echo | Command::Select | Command::Time)
            || multi.is_open() && multi::is_queued(spec)
    })
}
