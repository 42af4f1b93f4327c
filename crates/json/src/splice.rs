//! Changes a large document in place: only the changed part is written anew, and what follows it is at most moved.
//!
//! The containers around the change have long headers before and after it, so their lengths and counts keep their places.

use core::ops::Range;

use crate::{
    budget::Budget,
    builder::{Builder, LONG_BYTES, long},
    difference::{Difference, is_portable},
    edit::{Change, Edit, Edits, rewrite},
    error::{DOCUMENT_BYTES_MAX, Error, PATH_BYTES_MAX},
    node::{Child, Node, SHORT_MAX, Type},
};

/// Bytes from which a document is changed in place. The store's undo log copies a shorter one in any case.
const DOCUMENT_BYTES_MIN: usize = 64 << 10;
/// Bytes from which a container is entered. A shorter one is written anew.
const CONTAINER_BYTES_MIN: usize = 1 << 10;
/// Most changes of one splice. More are mostly spread over the whole document.
const EDITS_MAX: usize = 64;

/// What turns a document into its changed form.
#[derive(Debug)]
pub struct Splice {
    /// The bytes of the original that are replaced.
    pub range: Range<usize>,
    /// What takes their place.
    pub bytes: Vec<u8>,
    /// The new lengths and counts of the containers around the change, each with its offset. All lie before `range`.
    pub headers: Vec<(usize, [u8; LONG_BYTES])>,
    /// The number of changed nodes, without those inside a node that is gone.
    pub count: usize,
    /// A node that holds all changes; `None` if only the root does.
    pub difference: Option<Difference>,
}

/// The way from the root down to the change.
struct Descent<'a> {
    root: Node<'a>,
    /// The containers that have been entered, outermost first.
    containers: Vec<Node<'a>>,
    /// A portable path to `reached`, which ends at the first name that is not portable.
    path: Vec<u8>,
    reached: Node<'a>,
}

impl<'a> Edits<'a> {
    /// Returns the changes as a splice, or `None` if they need [a copy](Self::apply).
    pub async fn splice(&self, budget: &mut Budget<'_>) -> Result<Option<Splice>, Error> {
        let root = self.root;
        if root.as_bytes().len() < DOCUMENT_BYTES_MIN || self.changes.len() > EDITS_MAX {
            return Ok(None);
        }
        let edit =
            |(&(offset, part), change): (_, &Change<'a>)| Edit { offset, part, change: change.clone() };
        let edits: Vec<_> = self.changes.iter().map(edit).collect();
        let descent = Descent { root, containers: Vec::new(), path: b"$".to_vec(), reached: root };
        Box::pin(descent.follow(&edits, budget)).await
    }
}

impl<'a> Descent<'a> {
    /// Descends to the smallest node that holds all `edits`, and changes it.
    async fn follow(mut self, edits: &[Edit<'_>], budget: &mut Budget<'_>) -> Result<Option<Splice>, Error> {
        let Some((first, last)) = edits.first().zip(edits.last()) else { return Ok(None) };
        let (root, mut node) = (self.root, self.root);
        while is_large_container(node) {
            if first.offset == node.offset_in(root) {
                match edits {
                    [Edit { change: Change::Add { name, value }, .. }] => {
                        self.containers.push(node);
                        let mut out = Builder::inside(self.containers.len());
                        out.check_depth(value.depth)?;
                        out.text(name)?;
                        let value_start = node.end_in(root) + out.len();
                        out.copy(value.root(), budget).await?;
                        let is_reached = self.extend_path(node, 0, name);
                        let mut splice =
                            self.finish(node.end_in(root)..node.end_in(root), out.take_last(0), 1, 1)?;
                        for splice in splice.iter_mut().filter(|_| is_reached) {
                            let node = value_start..value_start + value.as_bytes().len();
                            splice
                                .difference
                                .iter_mut()
                                .for_each(|difference| difference.node = node.clone());
                        }
                        return Ok(splice);
                    }
                    &[Edit { change: Change::Insert { index, elements }, .. }] => {
                        self.containers.push(node);
                        Builder::inside(self.containers.len()).check_depth(elements.depth - 1)?;
                        let (at, added) = (start_of_element(node, index, budget).await?, elements.root());
                        budget.spend_on(added.as_bytes()).await?;
                        let at = node.offset_in(root) + at;
                        return self.finish(at..at, added.nodes().0.to_vec(), added.count().cast_signed(), 1);
                    }
                    _ => break,
                }
            }
            let (index, range, child) = child_at(node, first.offset, root, budget).await?;
            let is_removed =
                first.offset == child.value.offset_in(root) && matches!(first.change, Change::Remove);
            if last.offset >= range.end || is_removed && edits.len() > 1 {
                break;
            }
            self.containers.push(node);
            if is_removed {
                return self.finish(range, Vec::new(), -1, 1);
            }
            if self.extend_path(node, index, child.name) {
                self.reached = child.value;
            }
            node = child.value;
        }
        if self.containers.is_empty() {
            return Ok(None);
        }
        let (bytes, count) =
            rewrite(root, node, edits, Builder::inside(self.containers.len()), budget).await?;
        self.finish(node.offset_in(root)..node.end_in(root), bytes, 0, count)
    }

    /// Extends the path to a child of `parent`, unless it has ended or that child's name ends it.
    fn extend_path(&mut self, parent: Node<'_>, index: usize, name: &[u8]) -> bool {
        let index = index.to_string();
        let selector = if name.is_empty() { index.as_bytes() } else { name };
        let is_extended = self.reached.offset_in(self.root) == parent.offset_in(self.root)
            && is_portable(name)
            && self.path.len() + selector.len() + 2 <= PATH_BYTES_MAX;
        if is_extended {
            self.path.extend([b"[", selector, b"]"].concat());
        }
        is_extended
    }

    /// Makes the splice that puts `bytes` in the place of `range`, and so gives the innermost container `added` children more.
    fn finish(
        self,
        range: Range<usize>,
        bytes: Vec<u8>,
        added: isize,
        count: usize,
    ) -> Result<Option<Splice>, Error> {
        let Self { root, containers, path, reached } = self;
        let new_len = |node: Node<'_>| node.as_bytes().len() + bytes.len() - range.len();
        if new_len(root) > DOCUMENT_BYTES_MAX {
            return Err(Error::TooLarge);
        }
        // A container that becomes short needs a short header.
        let innermost = containers.last().filter(|innermost| new_len(**innermost) > 2 * SHORT_MAX);
        let Some(innermost) = innermost.filter(|_| new_len(root) >= DOCUMENT_BYTES_MIN) else {
            return Ok(None);
        };
        let mut headers = Vec::new();
        if bytes.len() != range.len() {
            headers.extend(
                containers.iter().map(|node| (node.offset_in(root), long(new_len(*node) - LONG_BYTES))),
            );
        }
        if added != 0 {
            let children = innermost.count().saturating_add_signed(added);
            headers.push((innermost.offset_in(root) + LONG_BYTES + 1, long(children)));
        }
        let node = reached.offset_in(root)..reached.offset_in(root) + new_len(reached);
        let difference = (path != b"$").then_some(Difference { path, node });
        Ok(Some(Splice { range, bytes, headers, count, difference }))
    }
}

/// Whether a node is a container that is worth entering, and whose count can be overwritten.
fn is_large_container(node: Node<'_>) -> bool {
    let bytes = node.as_bytes();
    bytes.len() >= CONTAINER_BYTES_MIN
        && node.is_container()
        && usize::from(bytes[LONG_BYTES + 1]) > SHORT_MAX
}

/// Finds the child of `container` that holds the node at `offset`. Returns its index, and its bytes with those of its name.
async fn child_at<'a>(
    container: Node<'a>,
    offset: usize,
    root: Node<'_>,
    budget: &mut Budget<'_>,
) -> Result<(usize, Range<usize>, Child<'a>), Error> {
    let mut start = container.end_in(root) - container.nodes().0.len();
    for (index, child) in container.children().enumerate() {
        let end = child.value.end_in(root);
        if offset < end {
            return Ok((index, start..end, child));
        }
        start = end;
        budget.spend(1).await?;
    }
    Err(Error::Malformed)
}

/// The offset in `array` of its element `index`, or of its end.
async fn start_of_element(array: Node<'_>, index: usize, budget: &mut Budget<'_>) -> Result<usize, Error> {
    debug_assert_eq!(array.json_type(), Type::Array);
    if index == array.count() {
        return Ok(array.as_bytes().len());
    }
    let mut rest = array.nodes();
    for _ in rest.by_ref().take(index) {
        budget.spend(1).await?;
    }
    Ok(array.as_bytes().len() - rest.0.len())
}
