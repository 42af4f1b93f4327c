//! Notes which commands do much work, so that the slow log can name them among those that were answered together.
//!
//! The notes stay in the store until the worker reports them. They are no replicated state, and need no clock.

use ringfort_resp::cost::{Cost, Label};
use ringfort_store::{Store, Task};
use ringfort_wire::request::CommandBody;

/// Notes the cost of an encoded command that has begun with `steps` steps, if those are many or a `task` continues it.
#[inline(always)]
pub(super) fn note_if_costly(store: &Store, command: &[u8], steps: usize, task: Option<&mut Task>) {
    if (steps >= Cost::STEPS_MIN || task.is_some())
        && let (Some(label), Some(task)) = (note_start(store, command, steps), task)
    {
        task.set_label(label);
    }
}

/// Notes the cost of an encoded command that has begun with `steps` steps. Returns its label, if it has one.
#[cold]
pub(super) fn note_start(store: &Store, command: &[u8], steps: usize) -> Option<Label> {
    let label = CommandBody::decode(command).ok()?.label()?;
    store.note_cost(Cost::of_start(label, steps));
    Some(label)
}
