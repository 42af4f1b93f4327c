//! Finds the matches of a path, one segment after the other (RFC 9535, sections 2.3 and 2.5).

use std::{collections::BTreeMap, rc::Rc};

use super::{Path, Segment, Selector, Slice, Syntax, imported::Meaning, lookup::Lookup, pattern::Patterns};
use crate::{
    budget::{Budget, TABLE_STEPS},
    error::{Error, MATCHES_MAX},
    node::{Node, Type},
};

/// Most nodes in all lists of one evaluation together, 64 MB. Each nested filter has lists of its own.
const HELD_MAX: usize = 4 * MATCHES_MAX;

/// Matches paths against one document. All paths of a command should share one, which indexes what they search often.
pub struct Matcher<'a> {
    lookup: Lookup<'a>,
    patterns: Patterns,
}

/// The evaluation of one path.
pub(super) struct Evaluation<'a, 'e, 'b> {
    pub(super) lookup: &'e mut Lookup<'a>,
    pub(super) patterns: &'e mut Patterns,
    pub(super) budget: &'e mut Budget<'b>,
    pub(super) syntax: Syntax,
    pub(super) meaning: Meaning,
    /// The matches of the queries in filters that start at `$`, which are the same for every tested node.
    pub(super) absolute: BTreeMap<usize, Rc<Vec<Node<'a>>>>,
    /// The number of nodes in `absolute`.
    pub(super) absolute_len: usize,
    /// The number of nodes in all other lists.
    pub(super) held: usize,
}

impl<'a> Matcher<'a> {
    /// A matcher for the document `root`.
    pub fn new(root: Node<'a>) -> Self {
        Self { lookup: Lookup::new(root), patterns: Patterns::default() }
    }

    /// Turns to another document, and keeps the compiled patterns.
    pub fn set_root(&mut self, root: Node<'a>) {
        self.lookup = Lookup::new(root);
    }

    /// Returns the matches in the RFC's order. A node can occur several times.
    pub async fn select(&mut self, path: &Path, budget: &mut Budget<'_>) -> Result<Vec<Node<'a>>, Error> {
        let root = self.lookup.root;
        if path.is_root() {
            return Ok(vec![root]);
        }
        let mut evaluation = self.evaluation(path, budget);
        match path.is_singular() {
            true => Ok(Vec::from_iter(evaluation.follow(root, &path.query.segments).await?)),
            false => Box::pin(evaluation.select(root, &path.query.segments)).await,
        }
    }

    /// Returns the match of a singular path without its last segment.
    pub async fn parent(&mut self, path: &Path, budget: &mut Budget<'_>) -> Result<Option<Node<'a>>, Error> {
        let Some((_, segments)) = path.query.segments.split_last() else { return Ok(None) };
        let root = self.lookup.root;
        self.evaluation(path, budget).follow(root, segments).await
    }

    /// Returns the objects that lack the name in which a path ends, among the matches of the path without that name.
    pub async fn parents_without_name(
        &mut self,
        path: &Path,
        budget: &mut Budget<'_>,
    ) -> Result<Vec<Node<'a>>, Error> {
        let Some((name, (_, segments))) = path.last_name().zip(path.query.segments.split_last()) else {
            return Ok(Vec::new());
        };
        let root = self.lookup.root;
        let mut lacking = Vec::new();
        for parent in Box::pin(self.evaluation(path, budget).select(root, segments)).await? {
            budget.spend(1).await?;
            if parent.json_type() == Type::Object && self.lookup.member(parent, name, budget).await?.is_none()
            {
                lacking.push(parent);
            }
        }
        Ok(lacking)
    }

    /// Fails if an imported write would change a node inside another one. Valkey and an older Redis change the outer node
    /// first, and then whatever has taken the place of the inner one.
    pub async fn check_disjoint(
        &self,
        path: &Path,
        changed: impl Iterator<Item = Node<'a>>,
        budget: &mut Budget<'_>,
    ) -> Result<(), Error> {
        if matches!(path.options.meaning, Meaning::Rfc | Meaning::Redis) || !path.has_descendants() {
            return Ok(());
        }
        let mut ends = BTreeMap::new();
        for node in changed {
            budget.spend(TABLE_STEPS).await?;
            ends.insert(node.offset_in(self.lookup.root), node.end_in(self.lookup.root));
        }
        let is_nested = ends.values().zip(ends.keys().skip(1)).any(|(end, next_start)| next_start < end);
        if is_nested { Err(Error::OtherMeaning) } else { Ok(()) }
    }

    /// Returns an element of one of the document's arrays.
    pub async fn element(
        &mut self,
        array: Node<'a>,
        index: usize,
        budget: &mut Budget<'_>,
    ) -> Result<Option<Node<'a>>, Error> {
        self.lookup.element(array, index, budget).await
    }

    fn evaluation<'e, 'b>(&'e mut self, path: &Path, budget: &'e mut Budget<'b>) -> Evaluation<'a, 'e, 'b> {
        let Self { lookup, patterns } = self;
        Evaluation {
            lookup,
            patterns,
            budget,
            syntax: path.syntax,
            meaning: path.options.meaning,
            absolute: BTreeMap::new(),
            absolute_len: 0,
            held: 0,
        }
    }
}

impl<'a> Evaluation<'a, '_, '_> {
    /// Returns the match of a singular query.
    pub(super) async fn follow(
        &mut self,
        mut node: Node<'a>,
        segments: &[Segment],
    ) -> Result<Option<Node<'a>>, Error> {
        for selector in segments.iter().filter_map(|segment| segment.selectors.first()) {
            self.budget.spend(1).await?;
            let Some(child) = self.child(node, selector).await? else { return Ok(None) };
            node = child;
        }
        Ok(Some(node))
    }

    /// Returns the matches of any query, and counts them as held.
    pub(super) async fn select(
        &mut self,
        start: Node<'a>,
        segments: &[Segment],
    ) -> Result<Vec<Node<'a>>, Error> {
        let mut found = Vec::new();
        self.push(&mut found, start)?;
        for segment in segments {
            self.budget.spend(TABLE_STEPS).await?;
            let inputs = core::mem::take(&mut found);
            for input in &inputs {
                self.segment(*input, segment, &mut found).await?;
            }
            self.held -= inputs.len();
        }
        Ok(found)
    }

    /// Applies the selectors to `input`, and in a descendant segment to all nodes inside it, parents first.
    async fn segment(
        &mut self,
        input: Node<'a>,
        segment: &Segment,
        found: &mut Vec<Node<'a>>,
    ) -> Result<(), Error> {
        // The filters of other servers also test a scalar. Valkey's do not if the segment has descended to it.
        let tests_scalars =
            self.meaning == Meaning::OlderRedis || self.meaning == Meaning::Valkey && !segment.is_descendant;
        let mut open = Vec::new();
        let mut next = Some(input);
        loop {
            self.budget.spend(1).await?;
            match next {
                Some(node) if node.count() > 0 || tests_scalars => {
                    for selector in &segment.selectors {
                        self.selector(node, selector, found).await?;
                    }
                    if segment.is_descendant {
                        open.push(node.children());
                    }
                }
                Some(_) => {}
                None => drop(open.pop()),
            }
            let Some(children) = open.last_mut() else { return Ok(()) };
            next = children.next().map(|child| child.value);
        }
    }

    async fn selector(
        &mut self,
        node: Node<'a>,
        selector: &Selector,
        found: &mut Vec<Node<'a>>,
    ) -> Result<(), Error> {
        self.budget.spend(2).await?;
        match selector {
            Selector::Name(_) | Selector::Index(_) => {
                if let Some(child) = self.child(node, selector).await? {
                    self.push(found, child)?;
                }
            }
            Selector::Wildcard => {
                for child in node.children() {
                    self.budget.spend(1).await?;
                    self.push(found, child.value)?;
                }
            }
            Selector::Filter(expression)
                if self.meaning == Meaning::Valkey && node.json_type() != Type::Array =>
            {
                if self.test(node, expression).await? {
                    self.push(found, node)?;
                }
            }
            // Only some of the earlier versions of Redis select a scalar by a filter on itself.
            Selector::Filter(expression) if self.meaning == Meaning::OlderRedis && !node.is_container() => {
                if self.test(node, expression).await? {
                    return Err(Error::OtherMeaning);
                }
            }
            Selector::Filter(expression) => {
                for child in node.children() {
                    if self.test(child.value, expression).await? {
                        // Some of those versions write to the object in the place of its member.
                        if self.meaning == Meaning::OlderRedis && node.json_type() == Type::Object {
                            return Err(Error::OtherMeaning);
                        }
                        self.push(found, child.value)?;
                    }
                }
            }
            Selector::Slice(slice) if node.json_type() == Type::Array => {
                for index in slice.indexes(node.count() as i64) {
                    self.budget.spend(1).await?;
                    if let Some(element) = self.lookup.element(node, index as usize, self.budget).await? {
                        self.push(found, element)?;
                    }
                }
            }
            Selector::Slice(_) => {}
        }
        Ok(())
    }

    /// Applies a name or an index.
    async fn child(&mut self, node: Node<'a>, selector: &Selector) -> Result<Option<Node<'a>>, Error> {
        match selector {
            Selector::Name(name) => self.lookup.member(node, name, self.budget).await,
            Selector::Index(index) => {
                let index = match usize::try_from(from_start(*index, node.count() as i64)) {
                    Ok(index) => index,
                    Err(_) if self.meaning.may_be_redis() => 0,
                    Err(_) => return Ok(None),
                };
                self.lookup.element(node, index, self.budget).await
            }
            _ => Ok(None),
        }
    }

    fn push(&mut self, found: &mut Vec<Node<'a>>, node: Node<'a>) -> Result<(), Error> {
        if found.len() >= MATCHES_MAX || self.held + self.absolute_len >= HELD_MAX {
            return Err(Error::TooManyMatches);
        }
        self.held += 1;
        found.push(node);
        Ok(())
    }
}

impl Slice {
    /// The selected indexes of an array of `len` elements (RFC 9535, section 2.3.4.2.2).
    fn indexes(self, len: i64) -> impl Iterator<Item = i64> {
        let (first, last) = if self.step < 0 { (len - 1, -1) } else { (0, len) };
        let bound = |index| from_start(index, len).clamp(first.min(last), first.max(last));
        let end = self.end.map_or(last, bound);
        core::iter::successors(Some(self.start.map_or(first, bound)), move |index| {
            index.checked_add(self.step)
        })
        .take_while(move |index| self.step > 0 && *index < end || self.step < 0 && *index > end)
    }
}

fn from_start(index: i64, len: i64) -> i64 {
    if index < 0 { index + len } else { index }
}
