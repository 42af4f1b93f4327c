//! The equality of values, in which the order of an object's members plays no part.

use core::cmp::Ordering;

use crate::{
    budget::{Budget, boxed},
    error::Error,
    members::Members,
    node::{Node, Type},
    number::DOUBLE_STEPS,
};

/// How numbers are compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Numbers {
    /// 1 equals 1.0.
    ByValue,
    /// No integer equals a double.
    ByTypeAndValue,
}

/// Whether two values are equal. The time is linear in their size.
pub async fn is_equal(
    a: Node<'_>,
    b: Node<'_>,
    numbers: Numbers,
    budget: &mut Budget<'_>,
) -> Result<bool, Error> {
    budget.spend(1).await?;
    if a.json_type() != b.json_type() || a.count() != b.count() {
        return Ok(false);
    }
    if a.is_container() {
        return boxed(|| are_children_equal(a, b, numbers, budget)).await;
    }
    if let (Some(a), Some(b)) = (a.number(), b.number()) {
        budget.spend(DOUBLE_STEPS).await?;
        return Ok(a == b || numbers == Numbers::ByValue && a.compare(b) == Some(Ordering::Equal));
    }
    if a.body().len() == b.body().len() {
        budget.spend_on(a.body()).await?;
    }
    Ok(a.body() == b.body())
}

async fn are_children_equal(
    a: Node<'_>,
    b: Node<'_>,
    numbers: Numbers,
    budget: &mut Budget<'_>,
) -> Result<bool, Error> {
    let mut members = None;
    for (child, opposite) in a.children().zip(b.children()) {
        budget.spend(Members::steps(child.name)).await?;
        if members.is_none() && b.json_type() == Type::Object && child.name != opposite.name {
            members = Some(Members::of(b, budget).await?);
        }
        match members.as_ref().map_or(Some(opposite.value), |members| members.get(child.name)) {
            Some(other) if is_equal(child.value, other, numbers, budget).await? => {}
            _ => return Ok(false),
        }
    }
    Ok(true)
}
