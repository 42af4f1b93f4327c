//! The order of sorted sets: by (score, text of the member). A leaf is a sequence of entries, each a member and its
//! [score], as in a compact sorted set.
//!
//! Most separators are just a score. If adjacent leaves share a score, the separator also has the shortest prefix of a
//! member that distinguishes them.

use core::cmp::Ordering;
use std::sync::Arc;

use super::{
    Appender, Leaf, Order, OutOfOrder, PackedOrder, Path, Sum, Tree,
    row::{self, entry_len, joined_bytes_max},
};
use crate::types::{
    element::{self, Digits, Element},
    score,
};

/// Maximum content of a leaf with more than one entry. With the allocation's header, that is 2 KiB.
const LEAF_BYTES_MAX: usize = 2048 - 18;

/// Orders entries by (score, text of the member).
pub(crate) enum ByScore {}

/// The separator between adjacent nodes. Every entry to its right has a greater score, or this score and at least this
/// member.
#[derive(Debug, Clone, Default)]
pub(crate) struct Bound {
    score: f64,
    /// `None` if the score alone separates the nodes.
    member: Option<Arc<[u8]>>,
}

/// A point in the order of a sorted set, such as an end of a range. It lies just before or after a member or score,
/// which need not exist.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Boundary<'a> {
    score: f64,
    /// `None`: the boundary lies before or after all members with this score.
    member: Option<&'a [u8]>,
    /// Whether the boundary lies after the member or score, instead of before it.
    is_behind: bool,
}

impl<'a> Boundary<'a> {
    /// The boundary before all members with `score`, or with `is_behind` after them.
    pub(crate) fn of_score(score: f64, is_behind: bool) -> Self {
        Self { score, member: None, is_behind }
    }

    /// The boundary just before a member, or with `is_behind` just after it.
    pub(crate) fn of_member(score: f64, member: &'a [u8], is_behind: bool) -> Self {
        Self { score, member: Some(member), is_behind }
    }

    /// Whether the boundary lies after this entry.
    #[inline]
    pub(crate) fn is_behind(&self, member: Element<'_>, score: f64) -> bool {
        match (score::compare(score, self.score), self.member) {
            (Ordering::Less, _) => true,
            (Ordering::Greater, _) => false,
            (Ordering::Equal, None) => self.is_behind,
            (Ordering::Equal, Some(text)) => match member.text(&mut Digits::default()).cmp(text) {
                Ordering::Less => true,
                Ordering::Equal => self.is_behind,
                Ordering::Greater => false,
            },
        }
    }

    /// Whether the boundary lies after all entries that are to the left of a separator.
    #[inline]
    fn is_after_separator(&self, bound: &Bound) -> bool {
        match (score::compare(bound.score, self.score), &bound.member, self.member) {
            (Ordering::Less, ..) | (Ordering::Equal, None, _) => true,
            (Ordering::Greater, ..) => false,
            (Ordering::Equal, Some(_), None) => self.is_behind,
            (Ordering::Equal, Some(least), Some(text)) => **least <= *text,
        }
    }
}

impl Order for ByScore {
    type Bound = Bound;

    const JOINED_BYTES_MAX: u64 = joined_bytes_max::<Self>();

    fn join(left: &Leaf, right: &Leaf) -> Leaf {
        row::join(left, right)
    }

    fn check(leaf: &Leaf, from: Option<&Bound>, to: Option<&Bound>) -> Sum {
        let mut rest = leaf.content();
        let mut last: Option<(Element<'_>, f64)> = None;
        while !rest.is_empty() {
            let (member, score) = read(rest);
            let mut digits = Digits::default();
            let here = Boundary::of_member(score, member.text(&mut digits), false);
            assert!(last.is_none_or(|(member, score)| here.is_behind(member, score)), "entries are in order");
            assert!(
                from.is_none_or(|from| here.is_after_separator(from)),
                "an entry stands below its leaf's bound"
            );
            assert!(
                to.is_none_or(|to| !here.is_after_separator(to)),
                "an entry stands above its leaf's bound"
            );
            last = Some((member, score));
            rest = &rest[entry_len::<Self>(rest)..];
        }
        row::check::<Self>(leaf)
    }
}

impl PackedOrder for ByScore {
    const WIDTH: usize = 2;
    const LEAF_BYTES_MAX: usize = LEAF_BYTES_MAX;

    fn bound(left: &[u8], right: &[u8]) -> Bound {
        let mut last = left;
        while let rest = &last[entry_len_or_0(last)..]
            && !rest.is_empty()
        {
            last = rest;
        }
        let (member, score) = read(right);
        if last.is_empty() || read(last).1 < score {
            return Bound { score, member: None };
        }
        let mut digits = [Digits::default(); 2];
        let [before, text] = {
            let [a, b] = &mut digits;
            [read(last).0.text(a), member.text(b)]
        };
        let common = before.iter().zip(text).take_while(|(a, b)| a == b).count();
        Bound { score, member: Some(text[..text.len().min(common + 1)].into()) }
    }
}

fn entry_len_or_0(bytes: &[u8]) -> usize {
    if bytes.is_empty() { 0 } else { entry_len::<ByScore>(bytes) }
}

/// Decodes the entry at the start of `bytes`.
#[inline]
fn read(bytes: &[u8]) -> (Element<'_>, f64) {
    let (member, at) = Element::read(bytes);
    (member, score::of(Element::read(&bytes[at..]).0))
}

impl Tree<ByScore> {
    /// Number of entries before a boundary.
    pub(crate) fn rank(&self, boundary: Boundary<'_>) -> u64 {
        let mut before = 0;
        let (_, leaf) = self.seek(|inner| {
            let at = inner.bounds().partition_point(|bound| boundary.is_after_separator(bound));
            before += inner.children()[..at].iter().map(|child| child.sum.len).sum::<u64>();
            at
        });
        before + place_of(leaf.content(), boundary).1
    }

    /// Inserts an entry. The member must not exist yet.
    pub(crate) fn insert(&mut self, member: Element<'_>, score: f64) {
        let (mut digits, mut buf) = (Digits::default(), score::ScoreBuf::default());
        let boundary = Boundary::of_member(score, member.text(&mut digits), false);
        let (path, at, is_edge) = self.find_boundary(boundary);
        self.put(&path, at..at, &[member, score::element(score, &mut buf)], is_edge);
    }

    /// Removes an entry, which must exist.
    pub(crate) fn remove_member(&mut self, member: Element<'_>, score: f64) {
        let mut digits = Digits::default();
        let (path, at, _) = self.find_boundary(Boundary::of_member(score, member.text(&mut digits), false));
        let len = entry_len::<ByScore>(&self.leaf(&path).content()[at..]);
        self.remove_at(&path, at..at + len);
    }

    /// Locates a boundary. Returns the path to its leaf, its byte offset there, and whether it is at either end of the
    /// tree.
    fn find_boundary(&self, boundary: Boundary<'_>) -> (Path, usize, bool) {
        let (mut is_first, mut is_last) = (true, true);
        let (path, leaf) = self.seek(|inner| {
            inner.prefetch();
            let at = inner.bounds().partition_point(|bound| boundary.is_after_separator(bound));
            is_first &= at == 0;
            is_last &= at + 1 == inner.children().len();
            at
        });
        // The search reads the leaf up to the boundary, and the change moves the rest.
        leaf.prefetch(LEAF_BYTES_MAX);
        let at = place_of(leaf.content(), boundary).0;
        (path, at, (is_first && at == 0) || (is_last && at == leaf.content().len()))
    }
}

/// Locates a boundary among encoded entries. Returns its byte offset and the number of entries before it.
#[inline]
pub(crate) fn place_of(entries: &[u8], boundary: Boundary<'_>) -> (usize, u64) {
    let (mut rest, mut len) = (entries, 0);
    while !rest.is_empty() {
        let from_score = &rest[element::skip(rest)..];
        let (score, score_len) = score::decode(from_score);
        // Decode the member only if the scores are equal.
        if score >= boundary.score
            && (score > boundary.score || !boundary.is_behind(Element::read(rest).0, score))
        {
            break;
        }
        rest = &from_score[score_len..];
        len += 1;
    }
    (entries.len() - rest.len(), len)
}

impl Appender<ByScore> {
    /// Appends an entry.
    ///
    /// # Errors
    /// The entry does not sort after the previous one. The appender is then unchanged.
    pub(crate) fn push_scored(&mut self, member: Element<'_>, score: f64) -> Result<(), OutOfOrder> {
        let mut digits = Digits::default();
        let boundary = Boundary::of_member(score, member.text(&mut digits), false);
        let last = self.last();
        if !last.is_empty() {
            let (last_member, last_score) = read(last);
            if !boundary.is_behind(last_member, last_score) {
                return Err(OutOfOrder);
            }
        }
        self.push_entry(&[member, score::element(score, &mut score::ScoreBuf::default())]);
        Ok(())
    }
}
