//! The keys on which the cases run.

use super::replica::{encode, spec_of};
use ringfort_ordered::OrderedMap;
use std::rc::Rc;

/// The hash tag of all keys.
pub(super) const TAG: &str = "{t}";

/// Number of sets named `copy:N`. The next two constants limit the name of a `key:N` and a value for LCS.
const COPIES_MAX: usize = 20;
const KEY_BYTES_MAX: usize = 16 << 10;
const TEXT_BYTES_MAX: usize = 2800;

/// How many elements the collections have, and how long those are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Shape {
    /// Three short elements.
    Tiny,
    /// Nearly as many short elements as the compact encoding allows.
    Compact,
    /// Many short elements.
    Many,
    /// Four huge elements.
    Huge,
}

impl Shape {
    pub(super) const ALL: [Self; 4] = [Self::Tiny, Self::Compact, Self::Many, Self::Huge];
}

/// The sizes that [`Shape::Many`] and [`Shape::Huge`] stand for.
#[derive(Debug, Clone, Copy)]
pub(super) struct Scale {
    many_elements: usize,
    huge_bytes: usize,
    pub(super) many_arguments: usize,
}

impl Scale {
    /// For the tests: just enough for every collection to be a tree, and for a string to be shared with its readers.
    pub(super) const QUICK: Self = Self { many_elements: 800, huge_bytes: 17_000, many_arguments: 40 };
    /// For measuring time.
    pub(super) const FULL: Self = Self { many_elements: 100_000, huge_bytes: 1 << 20, many_arguments: 1000 };
}

/// Encoded commands.
pub(super) type Setup = Rc<[Vec<u8>]>;

/// The data of one shape.
#[derive(Debug)]
pub(super) struct Data {
    pub(super) shape: Shape,
    pub(super) scale: Scale,
    /// A cache of the commands that create the keys, by name.
    setups: OrderedMap<String, Setup>,
}

impl Data {
    pub(super) fn new(shape: Shape, scale: Scale) -> Self {
        Self { shape, scale, setups: OrderedMap::new() }
    }

    /// The number of elements of a collection.
    pub(super) fn len(&self) -> usize {
        match self.shape {
            Shape::Tiny => 3,
            Shape::Compact => 127,
            Shape::Many => self.scale.many_elements,
            Shape::Huge => 4,
        }
    }

    /// The n-th element, from 1 on. All elements of a shape are equally long, and differ at their end.
    pub(super) fn element(&self, n: usize) -> String {
        let padding = if self.shape == Shape::Huge { self.scale.huge_bytes } else { 0 };
        "e".repeat(padding) + &short_element(n)
    }

    /// Returns the commands that create the keys of a name. There are none if the name stands for a missing key.
    pub(super) fn setup(&mut self, name: &str) -> Setup {
        if !self.setups.contains_key(name) {
            let commands = self.commands(name).into_iter().map(|line| {
                let (name, args) = line.split_once(' ').expect("each command has a key");
                encode(spec_of(name).command, args.split(' '))
            });
            let setup = commands.collect();
            self.setups.insert(name.to_owned(), setup);
        }
        Rc::clone(&self.setups[name])
    }

    /// Returns the setup commands as lines of space-separated words. No element contains a space.
    fn commands(&self, name: &str) -> Vec<String> {
        let (key, len) = (format!("{TAG}{name}"), self.len());
        // Hashes, lists and sets of integers stay compact with more elements than the other collections.
        let wide_len = if self.shape == Shape::Compact { 4 * len } else { len };
        let join =
            |len: usize, each: &dyn Fn(usize) -> String| (1..=len).map(each).collect::<Vec<_>>().join(" ");
        let elements = |len| join(len, &|n| self.element(n));
        let string = || elements(len).replace(' ', "");
        let hash = || format!("hset {key} {}", join(wide_len, &|n| format!("{0} {0}", self.element(n))));
        let text = |pair: &str| pair.repeat((len * self.element(1).len() / 50).clamp(2, TEXT_BYTES_MAX / 2));
        match name {
            "number" => vec![format!("set {key} 10")],
            // APPEND once now: the first APPEND to a long string reallocates it, to make room for many more.
            "string" => vec![format!("set {key} {}", string()), format!("append {key} .")],
            "expiring" => vec![format!("set {key} {} ex 1000", string())],
            "zeroes" => vec![format!("setbit {key} {} 1", 8 * string().len())],
            "text" => vec![format!("set {key} {}", text("ab"))],
            "other-text" => vec![format!("set {key} {}", text("ba"))],
            "sketch" => vec![format!("pfadd {key} {}", elements(len))],
            "filter" => vec![format!("bf.madd {key} {}", elements(len))],
            "document" => {
                let list = join(len, &|n| format!(r#""{}""#, self.element(n))).replace(' ', ",");
                let map = join(len, &|n| format!(r#""{}":{n}"#, self.element(n))).replace(' ', ",");
                vec![format!(r#"json.set {key} $ {{"list":[{list}],"map":{{{map}}},"flag":true}}"#)]
            }
            "key:" => {
                let name = |n| if self.shape == Shape::Huge { "e".repeat(KEY_BYTES_MAX) } else { String::new() } + &format!("{n}");
                vec![format!("mset {}", join(len, &|n| format!("{key}{} {n}", name(n))))]
            }
            "hash" => vec![hash()],
            "timed" => vec![hash(), format!("hexpire {key} 1000 fields {wide_len} {}", elements(wide_len))],
            // All fields but the last have expired when the case runs.
            "due" => {
                vec![hash(), format!("hpexpire {key} 1 fields {} {}", wide_len - 1, elements(wide_len - 1))]
            }
            "set" => vec![format!("sadd {key} {}", elements(len))],
            "other-set" => vec![format!("sadd {key} {}", join(len, &|n| self.element(2 * n)))],
            "integers" => vec![format!("sadd {key} {}", join(wide_len, &|n| n.to_string()))],
            "copy:" => {
                let copies = (2..=COPIES_MAX).map(|n| format!("copy {key}1 {key}{n}"));
                [format!("sadd {key}1 {}", elements(len))].into_iter().chain(copies).collect()
            }
            "list" => vec![format!("rpush {key} {}", elements(wide_len))],
            "numbers" => vec![format!("rpush {key} {}", join(4 * wide_len, &|n| (n * 7 % 100).to_string()))],
            "zset" => vec![format!("zadd {key} {}", join(len, &|n| format!("{n}.1 {}", self.element(n))))],
            "lex" => vec![format!("zadd {key} {}", join(len, &|n| format!("0 {}", self.element(n))))],
            "places" => {
                let place = |n| format!("13.{:03} 52.{:03} {}", n % 997, n % 991, self.element(n));
                vec![format!("geoadd {key} {}", join(len, &place))]
            }
            "stream" => {
                let entries = (1..=len).map(|n| format!("xadd {key} {n} field {}", self.element(n)));
                let groups = [
                    format!("xgroup create {key} unread 0"),
                    format!("xgroup create {key} group 0"),
                    format!("xreadgroup group group consumer streams {key} >"),
                ];
                entries.chain(groups).collect()
            }
            _ => Vec::new(),
        }
    }
}

/// The n-th element of the shapes whose elements are short.
pub(super) fn short_element(n: usize) -> String {
    format!("item:{n:06}")
}
