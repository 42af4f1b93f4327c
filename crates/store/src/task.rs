//! Runs long commands over several turns of the worker, so that they do not stall other clients.
//!
//! The part of a command that grows with a collection is written once, as an `async` closure that counts its work with
//! a [`Pace`]. There is no executor and no waker: `await` only marks where the closure can pause. If the work is short,
//! the closure runs to completion at once, directly on the store and without allocating. Otherwise it becomes a
//! [`Task`], which holds its own roots of the trees and a copy of the arguments, and does one slice of work per
//! [`Task::resume`].
//!
//! | the command | calls | and its task |
//! | --- | --- | --- |
//! | reads values | [`Reader::walk`](crate::keyspace::Reader::walk) | sees them as they were at its start, whatever is written meanwhile |
//! | derives a value from others | [`Store::compute`] | stores the result in its last turn |
//! | changes a collection | [`Store::edit_in_turns`] | changes a copy, which replaces the original in its last turn |
//! | changes streams | [`Store::edit_streams_in_turns`] | changes copies, which replace the originals in its last turn |
//!
//! # Invariants
//! - Between two turns, the store holds no partial result.
//! - Where a command pauses affects neither its reply, its result nor its [work](Store::work), so replicas may slice it
//!   differently.

mod inputs;
mod pace;
mod streams;
mod strings;
#[cfg(test)]
mod tests;
pub(crate) mod work;

use core::{
    cell::{Cell, RefCell},
    fmt,
    pin::{Pin, pin},
    task::{Context, Poll, Waker},
};
use std::rc::Rc;

use ringfort_rdb::Texts;
use ringfort_resp::cost::{Cost, Label};
use ringfort_resp::{Protocol, ReplyWriter};

use crate::{
    Limit, Store,
    error::CommandError,
    keyspace::{KeyPlace, edit::Pass},
    record::Record,
    types::{Collection, large::Body},
};

pub(crate) use inputs::Inputs;
pub(crate) use pace::{
    BYTES_PER_STEP, CHANGE, LOOKUP, PARSED_BYTES_PER_STEP, Pace, Pause, SEARCH, SPLIT, WRITE,
};

/// Work of up to this many turns is done at once, because a task costs copies and extra turns of the worker.
const TURNS_AT_ONCE: usize = 16;

/// One leaf of garbage is freed per this many steps of work, so no command can create leaves faster than they are
/// freed.
const STEPS_PER_FREED_LEAF: usize = CHANGE / 2;

/// The outcome of starting a command: `Ok(None)` if its reply has been written, or a task that will produce the reply.
pub(crate) type Started = Result<Option<Task>, CommandError>;

/// A command that needs more turns to finish.
#[must_use]
pub struct Task {
    future: Pin<Box<dyn Future<Output = Finished>>>,
    /// The future cannot borrow the store, which others use between turns. Instead, the store is swapped in here for
    /// the duration of a turn, in exchange for an empty one.
    lent: Rc<RefCell<Store>>,
    steps: usize,
    needs_keyspace: bool,
    /// Whether the command comes from the log.
    is_applied: bool,
    /// Whether the command is a write whose effects are recorded.
    is_recorded: bool,
    /// The steps that the command had counted at its last pause.
    paused_at: Rc<Cell<usize>>,
    /// The label under which the cost of each slice is noted.
    label: Option<Label>,
}

/// The end of a task.
struct Finished {
    reply: Vec<u8>,
    /// The limit that has refused the command.
    refusal: Option<Limit>,
}

/// The context in which the closure of a command runs.
pub(crate) struct Call<'a> {
    /// The arguments that the command passed along with its closure.
    pub(crate) args: &'a [&'a [u8]],
    /// The reply. Whatever was written here is discarded if the command fails.
    pub(crate) reply: ReplyWriter<'a>,
    pub(crate) pace: Pace,
    /// Collections that the command has discarded, to be freed incrementally.
    pub(crate) garbage: Vec<Body>,
    /// The elements that the command has changed, unless the [count](crate::Store::take_change_count) finds that number
    /// by itself.
    pub(crate) changed: usize,
    /// Offset at which this command's reply starts.
    pub(crate) start: usize,
    /// The size beyond which the reply is refused.
    pub(crate) reply_bytes_max: usize,
}

/// The future of a command's closure. Tasks are rare, so they box their closures and share one copy of the code around them.
type Boxed<'a, T = ()> = Pin<Box<dyn Future<Output = Result<T, CommandError>> + 'a>>;
/// The work of a task.
type BoxedBody = Box<dyn for<'a> FnOnce(&'a RefCell<Store>, &'a mut Call<'_>) -> Boxed<'a>>;
/// The change that a task makes to a collection.
type BoxedChange<C> = Box<dyn for<'a> FnOnce(&'a mut C, &'a mut Call<'_>) -> Boxed<'a>>;

impl Task {
    fn new(
        args: &[&[u8]],
        protocol: Protocol,
        steps: usize,
        body: impl AsyncFnOnce(&RefCell<Store>, &mut Call<'_>) -> Result<(), CommandError> + 'static,
    ) -> Self {
        Self::of_boxed(args, protocol, steps, Box::new(|store, call| Box::pin(body(store, call))))
    }

    fn of_boxed(args: &[&[u8]], protocol: Protocol, steps: usize, body: BoxedBody) -> Self {
        let lent = Rc::new(RefCell::new(Store::new(0, 0)));
        let (store, args) = (Rc::clone(&lent), args.iter().collect::<Texts>());
        let paused_at = Rc::new(Cell::new(0));
        let pace = Pace::of_task(steps, Rc::clone(&paused_at));
        let future = async move {
            let (args, mut out) = (args.iter().collect::<Vec<_>>(), Vec::new());
            let mut reply = ReplyWriter::new(&mut out, protocol);
            let mut call = Call::new(&store.borrow(), &args, &mut reply, pace);
            let mut refusal = None;
            if let Err(error) = body(&store, &mut call).await {
                refusal = error.limit();
                call.reply.truncate(0);
                error.write(store.borrow().rules, &mut call.reply);
            } else {
                store.borrow().changes.count.raise_to(call.changed);
            }
            // A command that runs at once is charged the same two amounts: its steps, and the bytes of its reply.
            store.borrow().count_task(call.pace.spent() + call.reply.len() / BYTES_PER_STEP);
            call.garbage.into_iter().for_each(|part| store.borrow_mut().garbage.push_large(part));
            Finished { reply: out, refusal }
        };
        Self {
            future: Box::pin(future),
            lent,
            steps,
            needs_keyspace: true,
            is_applied: false,
            is_recorded: false,
            paused_at,
            label: None,
        }
    }

    /// Creates a task that calls `slice` once per turn until it returns the reply. Nothing else may be applied
    /// meanwhile.
    pub fn from_slices(steps: usize, mut slice: impl FnMut(&mut Store) -> Option<Vec<u8>> + 'static) -> Self {
        let lent = Rc::new(RefCell::new(Store::new(0, 0)));
        let store = Rc::clone(&lent);
        let future = core::future::poll_fn(move |_| match slice(&mut store.borrow_mut()) {
            Some(reply) => Poll::Ready(Finished { reply, refusal: None }),
            None => Poll::Pending,
        });
        Self {
            future: Box::pin(future),
            lent,
            steps,
            needs_keyspace: true,
            is_applied: false,
            is_recorded: false,
            paused_at: Rc::default(),
            label: None,
        }
    }

    /// Creates a task without a reply, for work of this replica alone, which [`Store::work`] does not count.
    pub(crate) fn unlogged(
        steps: usize,
        body: impl AsyncFnOnce(&RefCell<Store>, &mut Pace) + 'static,
    ) -> Self {
        Self::new(&[], Protocol::Resp2, steps, async move |store, _| {
            body(store, &mut Pace::of_turns(steps)).await;
            Ok(())
        })
    }

    /// Does one turn of work. `store` must be the store that started the task. Returns the reply after the last turn.
    ///
    /// # Panics
    /// If the task has already finished.
    pub fn resume(&mut self, store: &mut Store) -> Option<Vec<u8>> {
        store.count_spent(self.steps);
        if let Some(label) = self.label {
            store.note_cost(Cost::of_slice(label, self.steps));
        }
        store.free_garbage(self.steps);
        self.run_slice(store)
    }

    fn run_slice(&mut self, store: &mut Store) -> Option<Vec<u8>> {
        core::mem::swap(store, &mut self.lent.borrow_mut());
        let finished = poll(self.future.as_mut());
        core::mem::swap(store, &mut self.lent.borrow_mut());
        let Finished { reply, refusal } = finished?;
        self.paused_at.set(0);
        // A long read may end between two slices of a script. It runs on one replica only, so it must not end the script.
        if self.is_applied {
            store.note_refusal(refusal);
        }
        if self.is_recorded {
            store.end_recorded_task(&reply);
        }
        Some(reply)
    }

    /// The steps that the unfinished command has done, and that [`Store::work`] will include only when it finishes.
    ///
    /// A caller with a budget may drop the task as soon as these steps pass it, and then [roll back](Store::undo_roll_back).
    /// The steps never fall, so a replica that finishes the command in fewer slices finds its work above the budget too.
    pub fn unfinished_work(&self) -> usize {
        self.paused_at.get()
    }

    /// Makes the task [note the cost](Store::note_cost) of its further slices.
    pub fn set_label(&mut self, label: Label) {
        self.label = Some(label);
    }

    /// Declares that the command comes from the log.
    #[inline]
    pub(crate) fn set_applied(&mut self) {
        self.is_applied = true;
    }

    /// Makes the task record the effects of its command when it ends.
    pub(crate) fn set_recorded(&mut self) {
        self.is_recorded = true;
    }

    /// Whether nothing may be applied until the task has finished, because it writes or looks up further keys as it
    /// runs.
    pub fn needs_keyspace(&self) -> bool {
        self.needs_keyspace
    }
}

impl fmt::Debug for Task {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Task")
    }
}

impl<'a> Call<'a> {
    #[inline]
    pub(crate) fn new(
        store: &Store,
        args: &'a [&'a [u8]],
        reply: &'a mut ReplyWriter<'_>,
        pace: Pace,
    ) -> Self {
        Self {
            args,
            start: reply.len(),
            reply: reply.reborrow(),
            pace,
            garbage: Vec::new(),
            changed: 0,
            reply_bytes_max: store.limit().reply_bytes_max(),
        }
    }
}

/// Runs a future up to its next pause, or to its end.
#[inline]
fn poll<T>(future: Pin<&mut (impl Future<Output = T> + ?Sized)>) -> Option<T> {
    match future.poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => Some(output),
        Poll::Pending => None,
    }
}

/// Runs a future to its end.
#[inline]
pub(crate) fn at_once<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    loop {
        if let Some(output) = poll(future.as_mut()) {
            return output;
        }
    }
}

impl Store {
    /// Frees as much garbage as `steps` steps of work can have created.
    fn free_garbage(&mut self, steps: usize) {
        self.garbage.step(steps.div_ceil(STEPS_PER_FREED_LEAF));
    }

    /// Starts an applied command that needs the whole store in each of its turns, and runs its first slice at once.
    pub(crate) fn begin_task(
        &mut self,
        args: &[&[u8]],
        reply: &mut ReplyWriter<'_>,
        body: impl AsyncFnOnce(&RefCell<Self>, &mut Call<'_>) -> Result<(), CommandError> + 'static,
    ) -> Option<Task> {
        let mut task = Task { is_applied: true, ..Task::new(args, reply.protocol(), self.turn_steps, body) };
        let work_before = self.work();
        let Some(answer) = task.run_slice(self) else {
            self.count_spent(task.unfinished_work());
            return Some(task);
        };
        self.count_spent(self.work().wrapping_sub(work_before));
        reply.raw(&answer);
        None
    }

    /// Like [`Store::edit`], for a change that may take long. `cost` estimates its steps, and decides whether it
    /// becomes a task.
    ///
    /// # Errors
    /// The key holds another type, or `change` failed.
    #[inline]
    pub(crate) fn edit_in_turns<C: Collection + 'static>(
        &mut self,
        (place, key): (KeyPlace, &[u8]),
        args: &[&[u8]],
        reply: &mut ReplyWriter<'_>,
        cost: impl FnOnce(&C) -> usize,
        change: impl AsyncFnOnce(&mut C, &mut Call<'_>) -> Result<(), CommandError> + 'static,
    ) -> Started {
        let steps_max = self.turn_steps.saturating_mul(TURNS_AT_ONCE);
        let mut call = Call::new(self, args, reply, Pace::UNLIMITED);
        // If the change is long, this pass only opens the collection and hands the closure back unused.
        let long = self.edit_with(place, key, Pass::First, |collection: &mut C| {
            match steps_max < cost(collection) {
                true => Ok(Some(change)),
                false => at_once(change(collection, &mut call)).map(|()| None),
            }
        });
        self.count_work(call.pace.spent());
        let long = long.inspect_err(|_| call.reply.truncate(call.start))?;
        self.changes.count.raise_to(call.changed);
        call.garbage.into_iter().for_each(|part| self.garbage.push_large(part));
        Ok(long.map(|change| {
            let change: BoxedChange<C> = Box::new(|collection, call| Box::pin(change(collection, call)));
            self.edit_later((place, key), args, reply.protocol(), change)
        }))
    }

    /// Creates a task that changes a copy of the collection, and swaps it in at the end. A snapshot between two turns
    /// thus never sees a partial change.
    #[cold]
    fn edit_later<C: Collection + 'static>(
        &self,
        (place, key): (KeyPlace, &[u8]),
        args: &[&[u8]],
        protocol: Protocol,
        change: BoxedChange<C>,
    ) -> Task {
        let value = self.find(place, key).map(Record::value).unwrap_or_default();
        let (mut copy, key) = (value.open::<C>(*self.thresholds()), key.to_vec());
        copy.set_time(self.expiry_time_ms());
        Task::new(args, protocol, self.turn_steps, async move |store, call| {
            change(&mut copy, call).await?;
            let old = store
                .borrow_mut()
                .edit_with(place, &key, Pass::Second, |old: &mut C| Ok(core::mem::replace(old, copy)))?;
            call.garbage.extend(old.into_large());
            Ok(())
        })
    }
}
