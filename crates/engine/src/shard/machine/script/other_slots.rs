//! The slots that a script may use besides its first.
//!
//! Like any command, a script has waited for the slots of its KEYS. In the only partition of a cluster it may also use slots that
//! it has not declared. If one of those is *busy*, because it has a queue or a reserved key, the run is undone and waits for
//! that slot too. It must not become a distributed transaction instead: its holds would make the next scripts do the same.

use super::super::PartitionMachine;
use super::is_script;
use ringfort_resp::{Command, Rules};
use ringfort_ring::SLOTS;
use ringfort_wire::distributed::HoldName;
use ringfort_wire::request::CommandBody;
use ringfort_wire::transaction::Commands;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::shard::machine) enum OtherSlots {
    None,
    /// The slots of the script's KEYS.
    Declared,
    /// All but these busy ones, which are in ascending order.
    AllBut(Vec<u16>),
}

impl OtherSlots {
    /// Whether a command may look at all keys.
    pub(super) fn are_all(&self) -> bool {
        matches!(self, Self::AllBut(busy) if busy.is_empty())
    }
}

impl PartitionMachine {
    fn lets_scripts_use_any_slot(&self, rules: Rules) -> bool {
        // A batch can be acknowledged before it has run, and its client could then write a slot that seems free.
        self.slots == (0, SLOTS - 1) && rules.spans_slots() && !self.queues.has_shared_holds()
    }

    /// Whether an encoded command is or contains a script that may use slots which it has not declared.
    pub(in crate::shard) fn may_use_any_slot(&self, command: &[u8], rules: Rules) -> bool {
        let is_marked = |command| {
            CommandBody::decode(command).is_ok_and(|body| is_script(body.command) && body.may_cross_slots())
        };
        self.lets_scripts_use_any_slot(rules)
            && match CommandBody::decode(command) {
                Ok(exec) if exec.command == Command::Exec as u16 => {
                    exec.each_arg().nth(1).is_some_and(|commands| Commands(commands).any(is_marked))
                }
                _ => is_marked(command),
            }
    }

    /// What the scripts of a run may use, if it has waited for the whole slots `awaited`, which are in ascending order.
    #[inline]
    pub(in crate::shard::machine) fn other_slots(&self, rules: Rules, awaited: &[HoldName]) -> OtherSlots {
        if !self.lets_scripts_use_any_slot(rules) {
            return if rules.spans_slots() { OtherSlots::Declared } else { OtherSlots::None };
        }
        OtherSlots::AllBut(if self.may_delay_commands() { self.busy_slots(awaited) } else { Vec::new() })
    }

    fn busy_slots(&self, awaited: &[HoldName]) -> Vec<u16> {
        let mut busy: Vec<u16> = self.queues.queued_slots().chain(self.awaited.reserved_slots()).collect();
        busy.retain(|slot| awaited.binary_search(&HoldName::of_slot(*slot)).is_err());
        busy.sort_unstable();
        busy
    }
}
