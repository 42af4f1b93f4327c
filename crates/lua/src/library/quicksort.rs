//! `table.sort` under `Rules::has_lua_quicksort`: a quicksort that can be suspended at each comparison.
//!
//! It compares the same items in the same order as Lua 5.1, so that equal items end up where they do in Redis. The pivot
//! is the median of the first, the middle and the last item, and the smaller part is sorted first.

use super::{LibraryResult, sort::is_less};
use crate::{
    error::Failure,
    machine::{Core, task::Next},
    value::{TableId, Value},
};

/// The state of an unfinished sort. It works on the table itself.
#[derive(Debug)]
pub(crate) struct Quicksort {
    table: TableId,
    /// The comparator, or nil for `<`.
    order: Value,
    /// The indexes of the first and the last item of the part that is being sorted.
    first: i64,
    last: i64,
    /// The parts that remain, as their first and last index. There are at most about `log2(len)`.
    parts: Vec<(i64, i64)>,
    pivot: Value,
    /// The positions of the two scans that partition the part.
    up: i64,
    down: i64,
    /// The comparison that comes next, or `None` when the table is sorted.
    next: Option<Comparison>,
    /// Whether a call of the comparator or of `__lt` is in flight.
    is_calling: bool,
}

/// A comparison, named by its left and its right operand.
#[derive(Debug, Clone, Copy)]
enum Comparison {
    LastFirst,
    MiddleFirst,
    LastMiddle,
    UpPivot,
    PivotDown,
}

impl Quicksort {
    pub(crate) fn new(core: &Core, table: TableId, order: Value) -> Self {
        let mut sort = Self {
            table,
            order,
            first: 0,
            last: 0,
            parts: vec![(1, core.heap.len(table) as i64)],
            pivot: Value::Nil,
            up: 0,
            down: 0,
            next: None,
            is_calling: false,
        };
        sort.next = sort.start_part();
        sort
    }

    /// Calls `visit` for each value that the sort keeps, for the collector.
    pub(crate) fn visit_values(&mut self, visit: impl FnMut(&mut Value)) {
        [&mut Value::Table(self.table), &mut self.order, &mut self.pivot].into_iter().for_each(visit);
    }

    /// Continues until the comparator must be called, the slice is used up, or the table is sorted. If a call was in
    /// flight, its result is in `core.results`.
    pub(crate) fn resume(&mut self, core: &mut Core) -> Result<Next, Failure> {
        if let Some(comparison) = self.next.filter(|_| core::mem::take(&mut self.is_calling)) {
            let is_less = core.results.first().is_some_and(Value::is_truthy);
            self.next = self.act(core, comparison, is_less)?;
        }
        while let Some(comparison) = self.next {
            let (a, b) = self.operands(core, comparison);
            let Some(is_less) = is_less(core, self.order, a, b)? else {
                self.is_calling = true;
                return Ok(Next::Call);
            };
            self.next = self.act(core, comparison, is_less)?;
            if core.heap.strings.units() < 0 {
                return Ok(Next::Pause);
            }
        }
        LibraryResult::none(core).map(Next::Done)
    }

    fn middle(&self) -> i64 {
        i64::midpoint(self.first, self.last)
    }

    fn operands(&self, core: &Core, comparison: Comparison) -> (Value, Value) {
        let item = |index| core.item(self.table, index);
        match comparison {
            Comparison::LastFirst => (item(self.last), item(self.first)),
            Comparison::MiddleFirst => (item(self.middle()), item(self.first)),
            Comparison::LastMiddle => (item(self.last), item(self.middle())),
            Comparison::UpPivot => (item(self.up), self.pivot),
            Comparison::PivotDown => (self.pivot, item(self.down)),
        }
    }

    /// Acts on the result of a comparison, and returns the next one.
    fn act(
        &mut self,
        core: &mut Core,
        comparison: Comparison,
        is_less: bool,
    ) -> Result<Option<Comparison>, Failure> {
        // Only a comparator that contradicts itself lets a scan leave the part.
        let invalid = || Err(Failure::message("invalid order function for sorting"));
        match (comparison, is_less) {
            (Comparison::LastFirst, _) => {
                if is_less {
                    self.swap(core, self.first, self.last)?;
                }
                Ok(if self.last - self.first == 1 {
                    self.start_part()
                } else {
                    Some(Comparison::MiddleFirst)
                })
            }
            (Comparison::MiddleFirst, false) => Ok(Some(Comparison::LastMiddle)),
            (Comparison::MiddleFirst, true) => {
                self.swap(core, self.middle(), self.first)?;
                self.start_scans(core)
            }
            (Comparison::LastMiddle, _) => {
                if is_less {
                    self.swap(core, self.middle(), self.last)?;
                }
                self.start_scans(core)
            }
            (Comparison::UpPivot, true) if self.up > self.last => invalid(),
            (Comparison::PivotDown, true) if self.down < self.first => invalid(),
            (Comparison::PivotDown, false) if self.down < self.up => self.split(core),
            (Comparison::UpPivot, true) | (Comparison::PivotDown, false) => {
                if !is_less {
                    self.swap(core, self.up, self.down)?;
                }
                self.up += 1;
                Ok(Some(Comparison::UpPivot))
            }
            (Comparison::UpPivot, false) | (Comparison::PivotDown, true) => {
                self.down -= 1;
                Ok(Some(Comparison::PivotDown))
            }
        }
    }

    /// Takes the next part that has at least two items.
    fn start_part(&mut self) -> Option<Comparison> {
        loop {
            (self.first, self.last) = self.parts.pop()?;
            if self.first < self.last {
                return Some(Comparison::LastFirst);
            }
        }
    }

    /// Starts to partition the part, whose first, middle and last items are in order.
    fn start_scans(&mut self, core: &mut Core) -> Result<Option<Comparison>, Failure> {
        if self.last - self.first == 2 {
            return Ok(self.start_part());
        }
        self.pivot = core.item(self.table, self.middle());
        self.swap(core, self.middle(), self.last - 1)?;
        (self.up, self.down) = (self.first + 1, self.last - 1);
        Ok(Some(Comparison::UpPivot))
    }

    /// Moves the pivot to where the scans have crossed, and continues with the smaller of the parts on its sides.
    fn split(&mut self, core: &mut Core) -> Result<Option<Comparison>, Failure> {
        self.swap(core, self.last - 1, self.up)?;
        let (below, above) = ((self.first, self.up - 1), (self.up + 1, self.last));
        self.parts.extend(if self.up - self.first < self.last - self.up {
            [above, below]
        } else {
            [below, above]
        });
        Ok(self.start_part())
    }

    fn swap(&self, core: &mut Core, a: i64, b: i64) -> Result<(), Failure> {
        let (at_a, at_b) = (core.item(self.table, a), core.item(self.table, b));
        core.set_item(self.table, a, at_b)?;
        core.set_item(self.table, b, at_a)
    }
}
