//! The order of sets and hashes: by (hash of the element, element).
//!
//! The hash is not keyed with a secret, so a client can create any number of elements with equal hashes. They cost no
//! more than others: a leaf is searched linearly but has a bounded size, and to choose between leaves the elements
//! themselves are compared.

mod build;
mod groups;
mod iter;
mod pack;
mod prefetch;

use core::{cmp::Ordering, marker::PhantomData, ops::Range};

pub(crate) use build::{Builder, OutOfOrder};
pub(crate) use iter::Iter;
pub(crate) use prefetch::UpcomingLookups;

use super::{Child, Inner, Leaf, Node, Order, Path, Sum, Tree};
use crate::types::element::{self, Element};

/// Maximum content of a leaf with more than one entry. With the allocation's header, that is 2 KiB.
const LEAF_BYTES_MAX: usize = 2048 - 18;

/// Orders entries by (hash of the element, element), which is called the *canonical order*. Each element has a value
/// `V`.
pub(crate) struct ByHash<V>(PhantomData<V>);

/// The encoding of the value that follows an element: none in a set (`()`), or the field's value in a hash ([`Text`]).
pub(crate) trait Value: 'static {
    /// The decoded value.
    type Of<'a>: Copy;

    /// Encoded length of a value.
    fn len(value: Self::Of<'_>) -> usize;

    /// Encodes a value at the start of `out`, which must have room for it.
    fn write(value: Self::Of<'_>, out: &mut [u8]);

    /// Decodes the value at the start of `bytes`.
    fn read(bytes: &[u8]) -> Self::Of<'_>;

    /// Encoded length of the value at the start of `bytes`.
    fn skip(bytes: &[u8]) -> usize;
}

/// The values of a hash, which are encoded as elements like its fields.
pub(crate) enum Text {}

/// A decoded entry, with the hash of its element.
pub(crate) struct Item<'a, V: Value> {
    pub(crate) hash: u64,
    pub(crate) element: Element<'a>,
    pub(crate) value: V::Of<'a>,
}

/// The result of looking up an element, through which it can be read, set or removed without a second lookup.
pub(crate) struct Entry<'t, 'e, V: Value> {
    tree: &'t mut Tree<ByHash<V>>,
    element: Element<'e>,
    hash: u64,
    path: Path,
    /// Byte range of the entry in its leaf; `None` if the element does not exist.
    found: Option<Range<usize>>,
}

impl Value for () {
    type Of<'a> = ();

    fn len((): ()) -> usize {
        0
    }

    fn write((): (), _: &mut [u8]) {}

    fn read(_: &[u8]) {}

    fn skip(_: &[u8]) -> usize {
        0
    }
}

impl Value for Text {
    type Of<'a> = Element<'a>;

    fn len(value: Element<'_>) -> usize {
        value.encoded_len()
    }

    fn write(value: Element<'_>, out: &mut [u8]) {
        value.write(out);
    }

    fn read(bytes: &[u8]) -> Element<'_> {
        Element::read(bytes).0
    }

    fn skip(bytes: &[u8]) -> usize {
        element::skip(bytes)
    }
}

impl<V: Value> Clone for Item<'_, V> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<V: Value> Copy for Item<'_, V> {}

impl<'a, V: Value> Item<'a, V> {
    /// Decodes the entry at the start of `bytes`, given its hash.
    #[inline]
    fn read(hash: u64, bytes: &'a [u8]) -> Self {
        let (element, at) = Element::read(bytes);
        Self { hash, element, value: V::read(&bytes[at..]) }
    }

    fn len(&self) -> usize {
        self.element.encoded_len() + V::len(self.value)
    }

    fn write(&self, out: &mut [u8]) {
        let at = self.element.write(out);
        V::write(self.value, &mut out[at..]);
    }

    /// Compares in canonical order. The entries may come from trees with different value types.
    pub(crate) fn order<W: Value>(&self, other: &Item<'_, W>) -> Ordering {
        (self.hash, self.element).cmp(&(other.hash, other.element))
    }
}

impl<V: Value> Order for ByHash<V> {
    /// The lowest hash to the right of the separator. Equal hashes may also occur to its left.
    type Bound = u64;

    const JOINED_BYTES_MAX: u64 = LEAF_BYTES_MAX as u64 / 2;

    fn join(left: &Leaf, right: &Leaf) -> Leaf {
        pack::joined::<V>(left.content(), right.content())
    }

    fn check(leaf: &Leaf, from: Option<&u64>, to: Option<&u64>) -> Sum {
        let content = leaf.content();
        let mut sum = Sum::default();
        let mut end = None;
        for number in 0..groups::count(content) {
            let group = groups::group(content, number);
            assert_eq!(*end.get_or_insert(group.start), group.start, "groups stand one behind the other");
            end = Some(group.end);
            for (hash, place) in places::<V>(content, group) {
                assert!(from.is_none_or(|from| *from <= hash), "an entry stands below its leaf's bound");
                assert!(to.is_none_or(|to| hash <= *to), "an entry stands above its leaf's bound");
                assert_eq!(groups::number(content, hash), number, "an entry stands in a foreign group");
                sum += Sum { len: 1, bytes: place.len() as u64 };
            }
        }
        assert_eq!(end.unwrap_or(0), content.len(), "entries fill their leaf");
        sum
    }
}

impl<V: Value> Tree<ByHash<V>> {
    /// The value of an element; `None` if it does not exist.
    pub(crate) fn get(&self, element: Element<'_>) -> Option<V::Of<'_>> {
        let hash = element.hash();
        let (_, leaf) = self.seek(|inner| child_of(inner, hash, element));
        let content = leaf.content();
        let place = find::<V>(content, hash, element)?;
        Some(V::read(&content[place.start + element.encoded_len()..]))
    }

    /// Whether the tree contains an element.
    pub(crate) fn contains(&self, element: Element<'_>) -> bool {
        self.get(element).is_some()
    }

    /// Looks up an element, for a caller that needs the old value before changing it.
    pub(crate) fn entry<'t, 'e>(&'t mut self, element: Element<'e>) -> Entry<'t, 'e, V> {
        let hash = element.hash();
        let (path, leaf) = self.seek(|inner| child_of(inner, hash, element));
        let found = find::<V>(leaf.content(), hash, element);
        Entry { tree: self, element, hash, path, found }
    }

    /// Sets the value of an element. Returns whether the element is new.
    pub(crate) fn insert<'a>(&mut self, element: Element<'a>, value: V::Of<'a>) -> bool {
        let entry = self.entry(element);
        let is_new = entry.found.is_none();
        entry.set(value);
        is_new
    }

    /// Removes an element. Returns whether it was there.
    pub(crate) fn remove(&mut self, element: Element<'_>) -> bool {
        self.entry(element).remove()
    }
}

impl<'e, V: Value> Entry<'_, 'e, V> {
    /// The current value; `None` if the element does not exist.
    pub(crate) fn value(&self) -> Option<V::Of<'_>> {
        let place = self.found.as_ref()?;
        let content = self.tree.leaf(&self.path).content();
        Some(V::read(&content[place.start + self.element.encoded_len()..]))
    }

    /// Inserts the element with this value, or replaces its value.
    pub(crate) fn set(self, value: V::Of<'e>) {
        let Self { tree, element, hash, path, found } = self;
        if found.is_some() && V::len(value) == 0 {
            // A set already has this member. Return before any shared node is copied.
            return;
        }
        let item = Item::<V> { hash, element, value };
        let len = item.len();
        let leaf = tree.leaf(&path);
        let place = found.unwrap_or_else(|| {
            let end = group_of(leaf.content(), hash).end;
            end..end
        });
        let new = Sum { len: 1, bytes: len as u64 };
        let old = Sum { len: u64::from(!place.is_empty()), bytes: place.len() as u64 };
        if !fits(leaf, &place, &item) {
            tree.edit(&path, |leaf, sum| pack::put(leaf, sum, place, item));
            return;
        }
        let content = tree.leaf_mut(&path, new, old).splice(place.clone(), len);
        item.write(&mut content[place.start..]);
        if place.len() != len {
            groups::grow(content, hash, (len as u16).wrapping_sub(place.len() as u16));
        }
    }

    /// Removes the element. Returns whether it was there.
    pub(crate) fn remove(self) -> bool {
        let Self { tree, hash, path, found, .. } = self;
        let Some(place) = found else { return false };
        tree.remove_entry(&path, place.len(), |leaf| {
            let len = place.len() as u16;
            groups::grow(leaf.splice(place.clone(), 0), hash, len.wrapping_neg());
        });
        true
    }
}

/// Index of the child of an inner node under which an element belongs.
#[inline]
fn child_of<V: Value>(inner: &Inner<ByHash<V>>, hash: u64, element: Element<'_>) -> usize {
    let at = inner.bounds().partition_point(|bound| *bound <= hash);
    match at.checked_sub(1) {
        Some(last) if inner.bounds()[last] == hash => child_among_equals(inner, hash, element, at),
        _ => at,
    }
}

/// The case of [`child_of`] in which some children's bound equals the hash, so elements must be compared. `last` is the
/// last such child.
#[cold]
fn child_among_equals<V: Value>(
    inner: &Inner<ByHash<V>>,
    hash: u64,
    element: Element<'_>,
    last: usize,
) -> usize {
    let before = inner.bounds().partition_point(|bound| *bound < hash);
    let equals = &inner.children()[before + 1..=last];
    before + equals.partition_point(|child| least(child) <= Some((hash, element)))
}

/// Hash and element of the first entry below a node.
fn least<V: Value>(child: &Child<ByHash<V>>) -> Option<(u64, Element<'_>)> {
    let mut node = &child.node;
    while let Node::Inner(inner) = node {
        node = &inner.children()[0].node;
    }
    let Node::Leaf(leaf) = node else { return None };
    let content = leaf.content();
    let mut groups = (0..groups::count(content)).map(|number| groups::group(content, number));
    let first = groups.find(|group| !group.is_empty())?;
    let entries = places::<V>(content, first);
    entries.map(|(hash, place)| (hash, Element::read(&content[place.start..]).0)).min()
}

/// Byte range of the group to which a hash belongs.
#[inline]
fn group_of(content: &[u8], hash: u64) -> Range<usize> {
    groups::group(content, groups::number(content, hash))
}

/// Byte range of an element's entry in a leaf's content; `None` if it is absent.
#[inline]
fn find<V: Value>(content: &[u8], hash: u64, element: Element<'_>) -> Option<Range<usize>> {
    let group = group_of(content, hash);
    let mut rest = &content[group.clone()];
    while !rest.is_empty() {
        let len = entry_len::<V>(rest);
        if element.is_at(rest) {
            let start = group.end - rest.len();
            return Some(start..start + len);
        }
        rest = &rest[len..];
    }
    None
}

/// Length of the entry at the start of `bytes`.
#[inline]
fn entry_len<V: Value>(bytes: &[u8]) -> usize {
    let value_at = element::skip(bytes);
    value_at + V::skip(&bytes[value_at..])
}

/// Iterates over the entries in a byte range of a leaf, yielding the hash and byte range of each.
#[inline]
fn places<V: Value>(content: &[u8], place: Range<usize>) -> impl Iterator<Item = (u64, Range<usize>)> {
    let known = groups::lone_hash(content);
    let mut start = place.start;
    core::iter::from_fn(move || {
        if start == place.end {
            return None;
        }
        let (element, value_at) = Element::read(&content[start..place.end]);
        let hash = known.unwrap_or_else(|| element.hash());
        let end = start + value_at + V::skip(&content[start + value_at..place.end]);
        Some((hash, core::mem::replace(&mut start, end)..end))
    })
}

/// Whether `item` can be spliced into the leaf at `place`, without repacking or splitting the leaf.
#[inline]
fn fits<V: Value>(leaf: &Leaf, place: &Range<usize>, item: &Item<'_, V>) -> bool {
    let content = leaf.content();
    if content.is_empty() || groups::lone_hash(content).is_some() {
        return false;
    }
    let len = content.len() - place.len() + item.len();
    // If the leaf must be reallocated anyway, repack it when this group has become too large to search quickly.
    len <= LEAF_BYTES_MAX
        && (leaf.has_room_for(len) || group_of(content, item.hash).len() <= content.len() / 4)
}
