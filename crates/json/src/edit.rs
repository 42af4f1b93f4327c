//! Changes a document: collects the changes of its nodes, then writes a changed copy in one pass.
//!
//! The pass enters only the containers that hold a change, and copies the rest. The original stays as it is, so a failure
//! changes nothing. A change inside a node comes before that of the node itself, and is lost if the node is replaced.
//!
//! JSON.MSET has several *parts*, which are all matched against the original but take effect in turn. A later part's change
//! inside a replaced node therefore goes to the same place in the replacement, if that has such a place.

use core::ops::Range;
use std::collections::BTreeMap;

use crate::{
    budget::{Budget, TABLE_STEPS, boxed},
    builder::{Builder, Document},
    error::{Error, MATCHES_MAX},
    members::Members,
    merge::merge,
    node::{Child, Node, Nodes, Type},
    number::Number,
    path::Path,
    string::unquoted,
};

/// What happens to a node.
#[derive(Debug, Clone)]
pub enum Change<'a> {
    /// Replaces the node.
    Set(&'a Document),
    /// Replaces a number.
    SetNumber(Number),
    /// Replaces a boolean.
    SetBoolean(bool),
    /// Replaces a string by an empty one.
    ClearString,
    /// Applies a patch by RFC 7396.
    Merge(&'a Document),
    /// Removes the node from its container. Not for the root.
    Remove,
    /// Appends a string to a string.
    Append(Node<'a>),
    /// Adds a member that an object lacks.
    Add {
        /// The JSON text of the name.
        name: Box<[u8]>,
        /// The new member's value.
        value: &'a Document,
    },
    /// Inserts elements into an array.
    Insert {
        /// Their place, which is at most the length.
        index: usize,
        /// An array of them.
        elements: &'a Document,
    },
    /// Keeps only these children of a container. The range must lie within them.
    Keep(Range<usize>),
}

/// The changes of one document.
pub struct Edits<'a> {
    pub(crate) root: Node<'a>,
    /// By the node's offset, then by part.
    pub(crate) changes: BTreeMap<(usize, usize), Change<'a>>,
    part: usize,
    refuses_repeats: bool,
}

/// A changed copy of a document.
pub struct Edited {
    /// The stored form.
    pub bytes: Vec<u8>,
    /// The number of changed nodes, without those inside a node that is gone.
    pub count: usize,
    /// The offset of the first changed node in the original.
    pub(crate) first_offset: usize,
}

pub(crate) struct Edit<'a> {
    pub(crate) offset: usize,
    pub(crate) part: usize,
    pub(crate) change: Change<'a>,
}

impl<'a> Edits<'a> {
    /// No changes yet of the document `root`.
    pub fn new(root: Node<'a>) -> Self {
        Self { root, changes: BTreeMap::new(), part: 0, refuses_repeats: false }
    }

    /// Like [`Edits::new`], for changes at `path` that may give another result when they are repeated. Redis repeats them
    /// if the path names a node twice. An imported write then fails, so that it cannot leave other data than on its source.
    pub fn unrepeatable(root: Node<'a>, path: &Path) -> Self {
        Self { refuses_repeats: path.options().meaning.may_be_redis(), ..Self::new(root) }
    }

    /// Starts another part. If there are several, all changes must be [`Change::Set`] or [`Change::Add`].
    pub fn next_part(&mut self) {
        self.part += 1;
    }

    /// Notes the change of a node of this document. A node that a part names twice is changed once.
    pub async fn push(
        &mut self,
        node: Node<'_>,
        change: Change<'a>,
        budget: &mut Budget<'_>,
    ) -> Result<(), Error> {
        let is_repeat = self.changes.insert((node.offset_in(self.root), self.part), change).is_some();
        if is_repeat && self.refuses_repeats {
            return Err(Error::RepeatedMatch);
        }
        if self.changes.len() > MATCHES_MAX {
            return Err(Error::TooManyMatches);
        }
        budget.spend(2 * TABLE_STEPS).await
    }

    /// Writes the changed copy, if there is any change.
    pub async fn apply(self, budget: &mut Budget<'_>) -> Result<Option<Edited>, Error> {
        let Some(&(first_offset, _)) = self.changes.keys().next() else { return Ok(None) };
        let mut edits = Vec::with_capacity(self.changes.len());
        for ((offset, part), change) in self.changes {
            edits.push(Edit { offset, part, change });
            budget.spend(1).await?;
        }
        let out = Builder::for_about(self.root.as_bytes().len());
        let (bytes, count) = rewrite(self.root, self.root, &edits, out, budget).await?;
        Ok(Some(Edited { bytes, count, first_offset }))
    }
}

/// Writes what becomes of a `node` that holds all `edits`. Returns its bytes, and the number of changed nodes.
pub(crate) async fn rewrite(
    root: Node<'_>,
    node: Node<'_>,
    edits: &[Edit<'_>],
    out: Builder,
    budget: &mut Budget<'_>,
) -> Result<(Vec<u8>, usize), Error> {
    let mut writer = Writer { root, out, count: 0, budget };
    writer.node(node, None, edits).await?;
    Ok((writer.out.finish()?.into_bytes(), writer.count))
}

/// A value that a part has put in the place of a node of the original.
#[derive(Clone, Copy)]
struct Replacement<'a> {
    value: Node<'a>,
    part: usize,
}

struct Writer<'a, 'b> {
    root: Node<'a>,
    out: Builder,
    count: usize,
    budget: &'a mut Budget<'b>,
}

impl<'a> Writer<'a, '_> {
    /// Writes what becomes of `node`. `edits` are those of the node itself and of all inside it.
    async fn node(
        &mut self,
        node: Node<'a>,
        mut replacement: Option<Replacement<'a>>,
        edits: &'a [Edit<'a>],
    ) -> Result<(), Error> {
        let (own, inner) = split_before(edits, node.offset_in(self.root) + 1);
        self.count += usize::from(!own.is_empty());
        self.budget.spend(2 * TABLE_STEPS + own.len()).await?;
        for edit in own {
            if let Change::Set(value) = edit.change
                && replacement.is_none_or(|earlier| earlier.part < edit.part)
            {
                self.out.check_depth(value.depth)?;
                replacement = Some(Replacement { value: value.root(), part: edit.part });
            }
        }
        if let Some(replacement) = replacement {
            let later = &own[own.partition_point(|edit| edit.part <= replacement.part)..];
            if later.is_empty() && inner.is_empty() || replacement.value.json_type() != node.json_type() {
                return self.out.copy(replacement.value, self.budget).await;
            }
            return boxed(|| self.replaced_container(node, replacement, later, inner)).await;
        }
        match own.first().map(|edit| &edit.change) {
            Some(Change::SetNumber(number)) => self.out.number(*number),
            Some(Change::SetBoolean(is_true)) => self.out.boolean(*is_true),
            Some(Change::ClearString) => self.out.text(b"\"\""),
            Some(Change::Append(suffix)) => {
                let start = self.out.begin_string();
                for text in [node.body(), suffix.body()] {
                    self.out.extend(unquoted(text))?;
                    self.budget.spend_on(text).await?;
                }
                self.out.end_string(start)
            }
            Some(Change::Merge(patch)) => boxed(|| self.merged(node, patch, inner)).await,
            _ if node.is_container() => boxed(|| self.container(node, own, inner)).await,
            _ => self.out.copy(node, self.budget).await,
        }
    }

    async fn merged(&mut self, node: Node<'a>, patch: &Document, inner: &'a [Edit<'a>]) -> Result<(), Error> {
        self.out.check_depth(patch.depth)?;
        if inner.is_empty() || node.json_type() != Type::Object || patch.root().json_type() != Type::Object {
            return merge(&mut self.out, node, patch.root(), self.budget).await;
        }
        let start = self.out.len();
        boxed(|| self.container(node, &[], inner)).await?;
        let target = self.out.take_last(start);
        merge(&mut self.out, Node::new(&target), patch.root(), self.budget).await
    }

    /// Writes a container of the original.
    async fn container(
        &mut self,
        node: Node<'a>,
        own: &'a [Edit<'a>],
        inner: &'a [Edit<'a>],
    ) -> Result<(), Error> {
        self.out.begin(node.json_type())?;
        match own.first().map(|edit| &edit.change) {
            Some(Change::Keep(range)) => {
                let (_, rest) = self.split(node.nodes(), range.start).await?;
                let (kept, _) = self.split(rest, range.len()).await?;
                boxed(|| self.children(kept, range.len(), inner)).await?;
            }
            Some(&Change::Insert { index, elements }) => {
                let (before, after) = match index == node.count() {
                    true => (node.nodes(), Nodes(&[])),
                    false => self.split(node.nodes(), index).await?,
                };
                self.out.check_depth(elements.depth - 1)?;
                boxed(|| self.children(before, index, inner)).await?;
                self.copy_children(elements.root().nodes().0, elements.root().count()).await?;
                boxed(|| self.children(after, node.count() - index, inner)).await?;
            }
            _ => boxed(|| self.children(node.nodes(), node.count(), inner)).await?,
        }
        self.add_members(own).await?;
        // Two parts may have added the same name.
        if own.len() > 1 { self.out.end(self.budget).await } else { self.out.end_distinct() }
    }

    /// Divides children after the first `count`.
    async fn split(&mut self, nodes: Nodes<'a>, count: usize) -> Result<(Nodes<'a>, Nodes<'a>), Error> {
        let mut rest = nodes.clone();
        for _ in 0..count {
            rest.next_child(self.out.is_in_object());
            self.budget.spend(1).await?;
        }
        Ok((Nodes(&nodes.0[..nodes.0.len() - rest.0.len()]), rest))
    }

    /// Writes the `count` children in `nodes`, with those of `edits` that concern them.
    async fn children(
        &mut self,
        mut nodes: Nodes<'a>,
        mut count: usize,
        edits: &'a [Edit<'a>],
    ) -> Result<(), Error> {
        let Some(first) = nodes.clone().next() else { return Ok(()) };
        let (_, mut edits) = split_before(edits, first.offset_in(self.root));
        // Unchanged children are copied together, when the next changed one is found.
        let mut uncopied = nodes.0;
        let mut unchanged = 0;
        while let Some(edit) = edits.first() {
            let unchanged_bytes = uncopied.len() - nodes.0.len();
            let Some(child) = nodes.next_child(self.out.is_in_object()) else { break };
            let end = child.value.end_in(self.root);
            if edit.offset >= end {
                unchanged += 1;
                self.budget.spend(1).await?;
                continue;
            }
            self.copy_children(&uncopied[..unchanged_bytes], unchanged).await?;
            count -= unchanged + 1;
            uncopied = nodes.0;
            unchanged = 0;

            let (within, later) = split_before(edits, end);
            edits = later;
            if matches!(edit.change, Change::Remove) && edit.offset == child.value.offset_in(self.root) {
                self.count += 1;
            } else {
                self.name(child.name).await?;
                boxed(|| self.node(child.value, None, within)).await?;
            }
        }
        self.copy_children(uncopied, count).await
    }

    /// Writes the replacement of a container, with the changes that later parts make at the same places.
    async fn replaced_container(
        &mut self,
        node: Node<'a>,
        replacement: Replacement<'a>,
        own: &'a [Edit<'a>],
        inner: &'a [Edit<'a>],
    ) -> Result<(), Error> {
        self.out.begin(node.json_type())?;
        let members =
            if self.out.is_in_object() { Some(Members::of(node, self.budget).await?) } else { None };
        let mut elements = node.nodes();
        for Child { name, value } in replacement.value.children() {
            self.name(name).await?;
            match members.as_ref().map_or_else(|| elements.next(), |members| members.get(name)) {
                Some(original) => {
                    let (_, rest) = split_before(inner, original.offset_in(self.root));
                    let (within, _) = split_before(rest, original.end_in(self.root));
                    boxed(|| self.node(original, Some(Replacement { value, ..replacement }), within)).await?;
                }
                None => self.out.copy(value, self.budget).await?,
            }
        }
        self.add_members(own).await?;
        self.out.end(self.budget).await
    }

    async fn add_members(&mut self, edits: &[Edit<'_>]) -> Result<(), Error> {
        for edit in edits {
            if let Change::Add { name, value } = &edit.change {
                self.out.check_depth(value.depth)?;
                self.name(name).await?;
                self.out.copy(value.root(), self.budget).await?;
            }
        }
        Ok(())
    }

    /// Writes the name of a child, unless that is an element.
    async fn name(&mut self, name: &[u8]) -> Result<(), Error> {
        if self.out.is_in_object() {
            self.out.text(name)?;
        }
        self.budget.spend_on(name).await
    }

    async fn copy_children(&mut self, stored: &[u8], count: usize) -> Result<(), Error> {
        self.out.nodes(stored, if self.out.is_in_object() { 2 * count } else { count })?;
        self.budget.spend_on(stored).await
    }
}

/// Divides edits into those before `offset` and the rest. The time is logarithmic in the former, which are mostly few.
fn split_before<'a>(edits: &'a [Edit<'a>], offset: usize) -> (&'a [Edit<'a>], &'a [Edit<'a>]) {
    let mut bound = 1;
    while edits.get(bound).is_some_and(|edit| edit.offset < offset) {
        bound *= 2;
    }
    edits.split_at(edits[..bound.min(edits.len())].partition_point(|edit| edit.offset < offset))
}
