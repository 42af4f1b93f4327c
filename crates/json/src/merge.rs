//! JSON Merge Patch (RFC 7396, section 2). Members keep their places, and new ones follow them.

use crate::{
    budget::{Budget, boxed},
    builder::Builder,
    error::Error,
    members::Members,
    node::{Child, Node, Type},
};

/// Writes `target` as `patch` changes it. The caller has checked the depth of the patch.
pub(crate) async fn merge(
    out: &mut Builder,
    target: Node<'_>,
    patch: Node<'_>,
    budget: &mut Budget<'_>,
) -> Result<(), Error> {
    if patch.json_type() != Type::Object {
        return out.copy(patch, budget).await;
    }
    let mut patches = Members::of(patch, budget).await?;
    let mut unused = patch.count();
    out.begin_object()?;
    if target.json_type() == Type::Object {
        for member in target.children() {
            budget.spend(Members::steps(member.name)).await?;
            if let Some(patch) = patches.take(member.name) {
                unused -= 1;
                merge_member(out, member, patch, budget).await?;
            } else {
                out.text(member.name)?;
                out.copy(member.value, budget).await?;
            }
        }
    }
    for Child { name, .. } in patch.children().take_while(|_| unused > 0) {
        budget.spend(Members::steps(name)).await?;
        if let Some(patch) = patches.take(name) {
            merge_member(out, Child { name, value: Node::NULL }, patch, budget).await?;
        }
    }
    out.end_distinct()
}

async fn merge_member(
    out: &mut Builder,
    member: Child<'_>,
    patch: Node<'_>,
    budget: &mut Budget<'_>,
) -> Result<(), Error> {
    if patch.json_type() == Type::Null {
        return Ok(());
    }
    out.text(member.name)?;
    boxed(|| merge(out, member.value, patch, budget)).await
}
