//! Evaluates the expressions of filters (RFC 9535, sections 2.3.5 and 2.4).

use core::cmp::Ordering;
use std::rc::Rc;

use super::{Expression, Operand, Query, Relation, Syntax, imported::Meaning, select::Evaluation};
use crate::{
    budget::{TABLE_STEPS, boxed},
    builder::Document,
    compare::{Numbers, is_equal},
    error::Error,
    node::{Node, Type},
    number::DOUBLE_STEPS,
    string::count_chars,
};

/// What an operand stands for.
enum Values<'a> {
    /// One value, or the RFC's *Nothing*.
    Single(Option<Node<'a>>),
    Computed(Document),
    /// The matches of a query that is not singular.
    List(Rc<Vec<Node<'a>>>),
}

impl Values<'_> {
    fn of_count(count: usize) -> Result<Self, Error> {
        Document::scalar(count.to_string().as_bytes()).map(Self::Computed)
    }

    fn iter(&self) -> impl Iterator<Item = Node<'_>> {
        let (single, list) = match self {
            Self::Single(node) => (*node, &[][..]),
            Self::Computed(document) => (Some(document.root()), &[][..]),
            Self::List(nodes) => (None, &nodes[..]),
        };
        single.into_iter().chain(list.iter().copied())
    }

    fn len(&self) -> usize {
        if let Self::List(nodes) = self { nodes.len() } else { self.iter().count() }
    }
}

impl<'a> Evaluation<'a, '_, '_> {
    /// Whether `expression` holds with `current` as `@`.
    pub(super) async fn test(&mut self, current: Node<'a>, expression: &Expression) -> Result<bool, Error> {
        self.budget.spend(TABLE_STEPS).await?;
        let held = self.held;
        let is_true = match expression {
            Expression::Or(terms) => self.has_term_that_is(true, current, terms).await?,
            Expression::And(terms) => !self.has_term_that_is(false, current, terms).await?,
            Expression::Not(term) => !boxed(|| self.test(current, term)).await?,
            Expression::Exists(query) => self.query(current, query).await?.len() > 0,
            Expression::Relation(left, relation, right) => {
                let left = self.operand(current, left).await?;
                let right = self.operand(current, right).await?;
                self.holds_for_any(&left, *relation, &right).await?
            }
        };
        self.held = held;
        Ok(is_true)
    }

    async fn has_term_that_is(
        &mut self,
        wanted: bool,
        current: Node<'a>,
        terms: &[Expression],
    ) -> Result<bool, Error> {
        for term in terms {
            if boxed(|| self.test(current, term)).await? == wanted {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn operand<'v>(&mut self, current: Node<'a>, operand: &'v Operand) -> Result<Values<'v>, Error>
    where
        'a: 'v,
    {
        match operand {
            Operand::Literal(document) => Ok(Values::Single(Some(document.root()))),
            Operand::Query(query) => self.query(current, query).await,
            Operand::Count(query) => Values::of_count(self.query(current, query).await?.len()),
            Operand::Value(query) => {
                let values = self.query(current, query).await?;
                Ok(if values.len() == 1 { values } else { Values::Single(None) })
            }
            Operand::Length(argument) => {
                self.budget.spend(TABLE_STEPS).await?;
                match boxed(|| self.operand(current, argument)).await?.iter().next() {
                    Some(node) if node.is_container() => Values::of_count(node.count()),
                    Some(node) if node.json_type() == Type::String => {
                        Values::of_count(count_chars(&node.string(self.budget).await?, self.budget).await?)
                    }
                    _ => Ok(Values::Single(None)),
                }
            }
        }
    }

    async fn query(&mut self, current: Node<'a>, query: &Query) -> Result<Values<'a>, Error> {
        let start = if query.absolute_id.is_some() { self.lookup.root } else { current };
        if query.is_singular {
            return self.follow(start, &query.segments).await.map(Values::Single);
        }
        if let Some(known) = query.absolute_id.and_then(|id| self.absolute.get(&id)) {
            return Ok(Values::List(Rc::clone(known)));
        }
        let found = Rc::new(boxed(|| self.select(start, &query.segments)).await?);
        if let Some(id) = query.absolute_id {
            self.held -= found.len();
            self.absolute_len += found.len();
            self.absolute.insert(id, Rc::clone(&found));
        }
        Ok(Values::List(found))
    }

    async fn holds_for_any(
        &mut self,
        left: &Values<'_>,
        relation: Relation,
        right: &Values<'_>,
    ) -> Result<bool, Error> {
        if let (Values::Single(None), Values::Single(None)) = (left, right) {
            return Ok(
                matches!(relation, Relation::Equal | Relation::LessOrEqual) && !self.meaning.may_be_redis()
            );
        }
        // The outer loop alone would count no work.
        if right.len() == 0 {
            return Ok(false);
        }
        for a in left.iter() {
            for b in right.iter() {
                if self.holds(a, relation, b).await? {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    async fn holds(&mut self, a: Node<'_>, relation: Relation, b: Node<'_>) -> Result<bool, Error> {
        self.budget.spend(1).await?;
        match relation {
            Relation::In => boxed(|| self.is_element(a, b)).await,
            _ if a.json_type() != b.json_type() => Ok(false),
            Relation::LessOrEqual if self.is_unordered(a) => Ok(false),
            Relation::LessOrGreater => Ok(self.is_less(a, b).await? || self.is_less(b, a).await?),
            Relation::Less | Relation::LessOrEqual if self.is_less(a, b).await? => Ok(true),
            Relation::Equal | Relation::LessOrEqual => is_equal(a, b, Numbers::ByValue, self.budget).await,
            Relation::Pattern(mode) if a.json_type() == Type::String => {
                let text = a.string(self.budget).await?;
                let pattern = b.string(self.budget).await?;
                self.patterns.is_match(&pattern, mode, &text, self.budget).await
            }
            Relation::Less | Relation::Pattern(_) => Ok(false),
        }
    }

    async fn is_element(&mut self, value: Node<'_>, array: Node<'_>) -> Result<bool, Error> {
        // As in Redis, 1 is in `[1.0]`, but `[1]` is not in `[[1.0]]`.
        let numbers = if value.is_container() { Numbers::ByTypeAndValue } else { Numbers::ByValue };
        if array.json_type() == Type::Array {
            for element in array.nodes() {
                if is_equal(value, element, numbers, self.budget).await? {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Whether `value <= value` is false on the source of an import.
    fn is_unordered(&self, value: Node<'_>) -> bool {
        match self.meaning {
            Meaning::Rfc => false,
            Meaning::Valkey => value.json_type() == Type::Null,
            _ => value.is_container() && self.syntax == Syntax::Extended,
        }
    }

    /// Orders two values of one type.
    async fn is_less(&mut self, a: Node<'_>, b: Node<'_>) -> Result<bool, Error> {
        self.budget.spend(DOUBLE_STEPS).await?;
        Ok(match a.json_type() {
            Type::Number => {
                a.number().zip(b.number()).and_then(|(a, b)| a.compare(b)) == Some(Ordering::Less)
            }
            // The bytes of UTF-8 have the order of its code points.
            Type::String => a.string(self.budget).await? < b.string(self.budget).await?,
            Type::Boolean => self.meaning != Meaning::Rfc && !a.is_true() && b.is_true(),
            _ => false,
        })
    }
}
