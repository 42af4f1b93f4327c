//! Parses a path by recursive descent, after the grammar of RFC 9535, appendix A.
//!
//! For Redis's clients it also accepts legacy paths, `$.[0]`, more characters in bare names, `=~`, and comparisons of queries
//! with several matches. Nor does it mind trailing blanks, any `i64` as an index, control characters in quotes, or an escaped
//! quote of the other kind.

use super::{
    Expression, Operand, Path, PathOptions, Query, Relation, Segment, Selector, Slice, Syntax,
    imported::Meaning, pattern::Mode,
};
use crate::{
    builder::{Builder, Document},
    error::{Error, PATH_BYTES_MAX, PATH_DEPTH_MAX},
    number::{self, Number},
    parse::is_blank,
    string,
};

pub(super) fn path(text: &[u8], syntax: Syntax, options: PathOptions) -> Result<Path, Error> {
    if text.len() > PATH_BYTES_MAX {
        return Err(Error::PathTooLarge);
    }
    str::from_utf8(text).map_err(|error| Error::Path { expected: "UTF-8", offset: error.valid_up_to() })?;
    let mut parser = Parser { rest: text, len: text.len(), depth: 0, syntax, options };
    let is_modern = parser.take("$") && matches!(parser.peek(), None | Some(b'.' | b'['));
    let mut segments = Vec::new();
    if !is_modern {
        parser.rest = if text == b"." { &[] } else { text };
        if !text.starts_with(b".") {
            segments.push(parser.segment(false)?);
        }
    }
    let query = parser.segments(segments, None)?;
    match parser.peek() {
        None => Ok(Path { query, is_legacy: !is_modern, syntax, options }),
        Some(_) => Err(parser.expected("'.', '[' or the end")),
    }
}

fn is_in_bare_name(byte: u8, meaning: Meaning) -> bool {
    match meaning {
        Meaning::Valkey => !b".[]()<>=!'\" |&".contains(&byte),
        _ => byte.is_ascii_alphanumeric() || !byte.is_ascii() || b"_`-~+#%$^/:".contains(&byte),
    }
}

struct Parser<'a> {
    rest: &'a [u8],
    /// The length of the whole path.
    len: usize,
    depth: usize,
    syntax: Syntax,
    options: PathOptions,
}

impl<'a> Parser<'a> {
    /// Parses the segments that follow the given ones.
    fn segments(&mut self, mut segments: Vec<Segment>, absolute_id: Option<usize>) -> Result<Query, Error> {
        while matches!(self.peek(), Some(b'.' | b'[')) {
            let is_descendant = self.take(".") && self.take(".");
            segments.push(self.segment(is_descendant)?);
        }
        let is_singular = segments.iter().all(|segment| {
            !segment.is_descendant
                && matches!(segment.selectors[..], [Selector::Name(_) | Selector::Index(_)])
        });
        Ok(Query { segments, is_singular, absolute_id })
    }

    /// Parses a segment after its dots.
    fn segment(&mut self, is_descendant: bool) -> Result<Segment, Error> {
        let selectors = if self.take("[") {
            let selectors = self.list(",", Self::selector)?;
            self.expect("]")?;
            selectors
        } else if self.take("*") {
            vec![Selector::Wildcard]
        } else {
            let meaning = self.options.meaning;
            match self.take_while(|byte| is_in_bare_name(byte, meaning)) {
                [] => return Err(self.expected("a name, '*' or '['")),
                name => vec![Selector::Name(string::quoted(name))],
            }
        };
        Ok(Segment { selectors, is_descendant })
    }

    fn selector(&mut self) -> Result<Selector, Error> {
        if let Some(name) = self.string()? {
            return Ok(Selector::Name(string::quoted(self.trimmed(&name))));
        }
        if self.token("*") {
            return Ok(Selector::Wildcard);
        }
        if self.token("?") {
            return Ok(Selector::Filter(Box::new(self.nested(Self::disjunction)?)));
        }
        let start = self.integer()?;
        if !self.token(":") {
            return start.map(Selector::Index).ok_or_else(|| self.expected("a selector"));
        }
        let end = self.integer()?;
        let step = if self.token(":") { self.integer()? } else { None };
        Ok(Selector::Slice(Slice { start, end, step: step.unwrap_or(1) }))
    }

    fn disjunction(&mut self) -> Result<Expression, Error> {
        let terms = self.list("||", Self::conjunction)?;
        Ok(<[_; 1]>::try_from(terms).map_or_else(Expression::Or, |[only]| only))
    }

    fn conjunction(&mut self) -> Result<Expression, Error> {
        let terms = self.list("&&", Self::term)?;
        Ok(<[_; 1]>::try_from(terms).map_or_else(Expression::And, |[only]| only))
    }

    fn term(&mut self) -> Result<Expression, Error> {
        let is_negated = self.token("!");
        let term = if self.token("(") {
            self.parenthesized(Self::disjunction)?
        } else if self.token("match(") {
            self.parenthesized(|parser| parser.pattern_arguments(Mode::Match))?
        } else if self.token("search(") {
            self.parenthesized(|parser| parser.pattern_arguments(Mode::Search))?
        } else if is_negated {
            Expression::Exists(self.query()?)
        } else {
            self.comparison()?
        };
        Ok(if is_negated { Expression::Not(Box::new(term)) } else { term })
    }

    /// Parses a comparison, or a query alone.
    fn comparison(&mut self) -> Result<Expression, Error> {
        let left = self.operand()?;
        if self.syntax == Syntax::Extended
            && let Some(word) = ["in", "nin", "sizeof", "size"].into_iter().find(|word| self.token(word))
        {
            return self.word_comparison(left, word);
        }
        let Some(operator) =
            ["==", "!=", "<=", ">=", "<", ">", "=~"].into_iter().find(|operator| self.token(operator))
        else {
            let Operand::Query(query) = left else { return Err(self.expected("a comparison")) };
            return Ok(Expression::Exists(query));
        };
        let right = self.operand()?;
        Ok(match operator {
            "==" => Expression::Relation(left, Relation::Equal, right),
            "!=" if self.options.meaning == Meaning::Valkey => {
                Expression::Relation(left, Relation::LessOrGreater, right)
            }
            "!=" => Expression::Not(Box::new(Expression::Relation(left, Relation::Equal, right))),
            "<=" => Expression::Relation(left, Relation::LessOrEqual, right),
            ">=" => Expression::Relation(right, Relation::LessOrEqual, left),
            "<" => Expression::Relation(left, Relation::Less, right),
            ">" => Expression::Relation(right, Relation::Less, left),
            _ => Expression::Relation(left, Relation::Pattern(Mode::Operator), right),
        })
    }

    /// Parses what follows `in`, `nin`, `size` or `sizeof`.
    fn word_comparison(&mut self, left: Operand, word: &str) -> Result<Expression, Error> {
        if word.starts_with("size") {
            let size = self.integer()?.ok_or_else(|| self.expected("an integer"))?;
            let size = Operand::Literal(Number::Integer(size).with_text(Document::scalar)?);
            let length = Operand::Length(Box::new(self.single(left)?));
            return Ok(Expression::Relation(length, Relation::Equal, size));
        }
        let array = if self.token("[") { Operand::Literal(self.array()?) } else { self.single_operand()? };
        let is_in = Expression::Relation(self.single(left)?, Relation::In, array);
        Ok(if word == "nin" { Expression::Not(Box::new(is_in)) } else { is_in })
    }

    /// Parses an array of scalars after its opening bracket.
    fn array(&mut self) -> Result<Document, Error> {
        let mut array = Builder::default();
        array.begin_array()?;
        if self.peek() != Some(b']') {
            self.list(",", Self::literal)?.iter().try_for_each(|scalar| array.nodes(scalar.as_bytes(), 1))?;
        }
        self.expect("]")?;
        array.end_distinct()?;
        array.finish()
    }

    fn pattern_arguments(&mut self, mode: Mode) -> Result<Expression, Error> {
        let text = self.single_operand()?;
        self.expect(",")?;
        Ok(Expression::Relation(text, Relation::Pattern(mode), self.single_operand()?))
    }

    /// Parses a function's argument that must have at most one value.
    fn single_operand(&mut self) -> Result<Operand, Error> {
        let operand = self.operand()?;
        self.single(operand)
    }

    fn single(&self, operand: Operand) -> Result<Operand, Error> {
        match operand {
            Operand::Query(query) if !query.is_singular => {
                Err(self.expected("a path of only names and indexes"))
            }
            operand => Ok(operand),
        }
    }

    fn operand(&mut self) -> Result<Operand, Error> {
        Ok(if matches!(self.peek(), Some(b'@' | b'$')) {
            Operand::Query(self.query()?)
        } else if self.take("length(") {
            Operand::Length(Box::new(self.parenthesized(Self::single_operand)?))
        } else if self.take("count(") {
            Operand::Count(self.parenthesized(Self::query)?)
        } else if self.take("value(") {
            Operand::Value(self.parenthesized(Self::query)?)
        } else {
            Operand::Literal(self.literal()?)
        })
    }

    fn query(&mut self) -> Result<Query, Error> {
        if self.token("$") {
            return self.segments(Vec::new(), Some(self.rest.len()));
        }
        self.expect("@")?;
        self.segments(Vec::new(), None)
    }

    fn literal(&mut self) -> Result<Document, Error> {
        if let Some(raw) = self.string()? {
            let raw = if self.syntax == Syntax::Extended { self.trimmed(&raw) } else { &raw };
            return Document::scalar(&string::quoted(raw));
        }
        if let Some(word) = ["true", "false", "null"].into_iter().find(|word| self.take(word)) {
            return Document::scalar(word.as_bytes());
        }
        self.number()
            .ok_or_else(|| self.expected("a path, a function or a scalar"))?
            .with_text(Document::scalar)
    }

    /// Parses an integer, if a number comes next.
    fn integer(&mut self) -> Result<Option<i64>, Error> {
        match self.number() {
            None => Ok(None),
            Some(Number::Integer(value)) => Ok(Some(value)),
            Some(_) => Err(self.expected("an integer")),
        }
    }

    fn number(&mut self) -> Option<Number> {
        self.take_while(is_blank);
        let text = number::scan(self.rest)?.text;
        Number::parse(text).inspect(|_| self.rest = &self.rest[text.len()..])
    }

    /// Decodes a string in either kind of quotes, if one comes next.
    fn string(&mut self) -> Result<Option<Vec<u8>>, Error> {
        let Some(quote) = ["'", "\""].into_iter().find(|quote| self.token(quote)) else { return Ok(None) };
        let mut raw = Vec::new();
        while !self.take(quote) {
            self.rest = match self.rest {
                [] => return Err(self.expected("a closing quote")),
                [b'\\', letter, ..] if *letter != b'\'' => {
                    let (character, rest) =
                        string::split_escape(self.rest).ok_or_else(|| self.expected("a valid escape"))?;
                    raw.extend(character.encode_utf8(&mut [0; 4]).bytes());
                    rest
                }
                [b'\\', byte, rest @ ..] | [byte, rest @ ..] => {
                    raw.push(*byte);
                    rest
                }
            };
        }
        Ok(Some(raw))
    }

    /// Redis drops the leading blanks of a quoted string.
    fn trimmed<'s>(&self, raw: &'s [u8]) -> &'s [u8] {
        &raw[raw.iter().take_while(|byte| self.options.meaning.may_be_redis() && **byte == b' ').count()..]
    }

    fn list<T>(&mut self, separator: &str, item: fn(&mut Self) -> Result<T, Error>) -> Result<Vec<T>, Error> {
        let mut items = vec![item(self)?];
        while self.token(separator) {
            items.push(item(self)?);
        }
        Ok(items)
    }

    /// Parses what follows an opening parenthesis, and the closing one.
    fn parenthesized<T>(&mut self, inner: fn(&mut Self) -> Result<T, Error>) -> Result<T, Error> {
        let parsed = self.nested(inner)?;
        self.expect(")")?;
        Ok(parsed)
    }

    /// Every recursion of the parser passes through here, which bounds the depth of the tree.
    fn nested<T>(&mut self, inner: fn(&mut Self) -> Result<T, Error>) -> Result<T, Error> {
        if self.depth == PATH_DEPTH_MAX {
            return Err(Error::PathTooLarge);
        }
        self.depth += 1;
        inner(self).inspect(|_| self.depth -= 1)
    }

    /// Skips blanks, and returns the next byte.
    fn peek(&mut self) -> Option<u8> {
        self.take_while(is_blank);
        self.rest.first().copied()
    }

    /// Skips blanks, and then `token` if it comes next.
    fn token(&mut self, token: &str) -> bool {
        self.take_while(is_blank);
        self.take(token)
    }

    fn take(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix.as_bytes()).map(|rest| self.rest = rest).is_some()
    }

    fn take_while(&mut self, is_wanted: impl Fn(u8) -> bool) -> &'a [u8] {
        let (taken, rest) = self.rest.split_at(self.rest.iter().take_while(|byte| is_wanted(**byte)).count());
        self.rest = rest;
        taken
    }

    fn expect(&mut self, token: &'static str) -> Result<(), Error> {
        if self.token(token) { Ok(()) } else { Err(self.expected(token)) }
    }

    fn expected(&self, expected: &'static str) -> Error {
        Error::Path { expected, offset: self.len - self.rest.len() }
    }
}
