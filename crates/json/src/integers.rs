//! Finds the arrays whose elements all fit `i64`, or all fit `u64`.
//!
//! Redis packs such an array, and computes with its elements exactly up to `u64::MAX`. Anywhere else, a result beyond
//! `i64` is an error and an operand beyond it counts as a double.

use core::ops::Range;

use crate::{
    budget::Budget,
    error::Error,
    node::{Node, Nodes, Type},
    number::{DOUBLE_STEPS, Number},
};

/// The arrays of integers in one document. They are found at the first question, in one pass.
pub struct IntegerArrays<'a> {
    root: Node<'a>,
    /// The bytes of each such array, in the order of the document.
    ranges: Option<Vec<Range<u32>>>,
}

impl<'a> IntegerArrays<'a> {
    /// Prepares to find the arrays of integers in the document `root`.
    pub fn new(root: Node<'a>) -> Self {
        Self { root, ranges: None }
    }

    /// Whether a number of the document is an element of such an array.
    pub async fn contain(&mut self, number: Node<'a>, budget: &mut Budget<'_>) -> Result<bool, Error> {
        let ranges = match &mut self.ranges {
            Some(ranges) => ranges,
            unknown => unknown.insert(Box::pin(find(self.root, budget)).await?),
        };
        let offset = number.offset_in(self.root) as u32;
        let next = ranges.get(ranges.partition_point(|range| range.end <= offset));
        Ok(next.is_some_and(|range| range.contains(&offset)))
    }
}

async fn find(root: Node<'_>, budget: &mut Budget<'_>) -> Result<Vec<Range<u32>>, Error> {
    let (mut ranges, mut open) = (Vec::new(), vec![Nodes(root.as_bytes())]);
    while let Some(siblings) = open.last_mut() {
        budget.spend(1).await?;
        match siblings.next() {
            None => drop(open.pop()),
            Some(node) if node.count() == 0 => {}
            Some(node) if node.json_type() == Type::Array && is_packed(node, budget).await? => {
                ranges.push(node.offset_in(root) as u32..node.end_in(root) as u32);
            }
            Some(node) => open.push(node.nodes()),
        }
    }
    Ok(ranges)
}

async fn is_packed(array: Node<'_>, budget: &mut Budget<'_>) -> Result<bool, Error> {
    let (mut has_negative, mut has_unsigned) = (false, false);
    for element in array.nodes() {
        budget.spend(DOUBLE_STEPS).await?;
        match element.number() {
            Some(Number::Integer(value)) => has_negative |= value < 0,
            Some(Number::Unsigned(_)) => has_unsigned = true,
            Some(Number::Double(_)) | None => return Ok(false),
        }
    }
    Ok(!(has_negative && has_unsigned))
}
