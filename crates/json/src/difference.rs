//! Finds the smallest node that holds all changes of a document, so that a feed need not send the whole document.

use core::ops::Range;

use crate::{
    budget::Budget,
    edit::Edited,
    error::{Error, PATH_BYTES_MAX},
    node::{Child, Node, Type},
    string::{split_escape, unquoted},
};

/// A JSON.SET that turns a document into its changed copy.
#[derive(Debug)]
pub struct Difference {
    /// A path like `$["a"][0]`, which every version of Redis and Valkey reads as we do.
    pub path: Vec<u8>,
    /// The value, as a range of the changed copy's bytes.
    pub node: Range<usize>,
}

impl Edited {
    /// Compares the copy with its original. Returns `None` if only the root holds all changes.
    pub async fn difference(
        &self,
        original: Node<'_>,
        budget: &mut Budget<'_>,
    ) -> Result<Option<Difference>, Error> {
        let root = Node::new(&self.bytes);
        let (mut old, mut new) = (original, root);
        let mut path = b"$".to_vec();
        // The deepest node so far that a portable path reaches, and the length of that path.
        let (mut sent, mut sent_len) = (root, path.len());
        // A node that was set to the value it had counts as changed. Otherwise no node but the root would be found.
        let is_edited =
            |node: Node<'_>| (node.offset_in(original)..node.end_in(original)).contains(&self.first_offset);
        while let Some((index, before, after)) = only_changed_child(old, new, is_edited, budget).await? {
            let index = index.to_string();
            let selector = if after.name.is_empty() { index.as_bytes() } else { after.name };
            if path.len() + selector.len() + 2 > PATH_BYTES_MAX || ends_search(after.name) {
                break;
            }
            let is_sendable = sent_len == path.len() && is_portable(after.name);
            path.push(b'[');
            path.extend_from_slice(selector);
            path.push(b']');
            (old, new) = (before, after.value);
            if is_sendable {
                (sent, sent_len) = (new, path.len());
            }
        }
        path.truncate(sent_len);
        Ok((path != b"$").then(|| Difference { path, node: sent.offset_in(root)..sent.end_in(root) }))
    }
}

/// If two containers differ in just one child, returns its index, its old value (null for an added member), and the child.
async fn only_changed_child<'a>(
    old: Node<'a>,
    new: Node<'a>,
    is_edited: impl Fn(Node<'_>) -> bool,
    budget: &mut Budget<'_>,
) -> Result<Option<(usize, Node<'a>, Child<'a>)>, Error> {
    if old.json_type() != new.json_type() {
        return Ok(None);
    }
    let has_names = new.json_type() == Type::Object;
    let (mut olds, mut news) = (old.nodes(), new.nodes());
    if has_names && new.count() == old.count() + 1 {
        budget.spend_on(olds.0).await?;
        news.0 = news.0.strip_prefix(olds.0).unwrap_or_default();
        return Ok(news.next_child(true).map(|added| (old.count(), Node::NULL, added)));
    }
    if new.count() != old.count() {
        return Ok(None);
    }
    let mut index = 0;
    while let (Some(before), Some(after)) = (olds.next_child(has_names), news.next_child(has_names))
        && (!has_names || before.name == after.name)
    {
        let is_known_to_differ = is_edited(before.value);
        budget.spend_on(if is_known_to_differ { &[] } else { before.value.as_bytes() }).await?;
        if is_known_to_differ || before.value.as_bytes() != after.value.as_bytes() {
            budget.spend_on(olds.0).await?;
            return Ok((olds.0 == news.0).then_some((index, before.value, after)));
        }
        index += 1;
    }
    Ok(None)
}

/// Whether all servers read a name's JSON text in a path correctly. Redis drops leading blanks, and before 8.6 keeps the
/// backslash of an escape. Valkey reads a new name as a JSON Pointer.
pub(crate) fn is_portable(name: &[u8]) -> bool {
    !name.starts_with(b"\" ") && !name.iter().any(|byte| matches!(byte, b'\\' | b'/' | b'~'))
}

/// Whether the search ends at a name. It goes on below some that are not portable, because its count of work is replicated and
/// must be that of earlier releases.
fn ends_search(name: &[u8]) -> bool {
    let mut rest = unquoted(name);
    while let Some(backslash) = rest.iter().position(|byte| *byte == b'\\') {
        let Some(('"' | '\\', after)) = split_escape(&rest[backslash..]) else { return true };
        rest = after;
    }
    name.starts_with(b"\" ")
}
