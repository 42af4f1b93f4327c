//! A list of promises is a sorted file in `tests/promises/`, with one promise per line. An update only adds lines;
//! removing one takes a manual edit.

use core::fmt::{Display, Write as _};
use ringfort_ordered::OrderedSet;
use std::path::PathBuf;

/// Environment variable that makes the tests add new promises to the files.
const UPDATE: &str = "UPDATE_PROMISES";

/// The first lines of each file.
const HEAD: &str = "\
# Programs rely on each of these lines in every later version: see \"What programs rely on\" in docs/internals/testing.md.
# New ones are written by `UPDATE_PROMISES=1 cargo test --workspace --test system promises`.
";

/// The promises of one kind that the code offers now.
#[derive(Debug)]
pub(super) struct List {
    name: &'static str,
    offered: OrderedSet<String>,
}

impl List {
    /// Creates an empty list, to be compared with `tests/promises/NAME.txt`.
    pub(super) fn new(name: &'static str) -> Self {
        Self { name, offered: OrderedSet::new() }
    }

    /// Adds one thing that a program may rely on.
    pub(super) fn add(&mut self, line: impl Into<String>) {
        let line = line.into();
        assert!(!line.contains('\n') && !line.starts_with('#'), "not one line of a list: {line:?}");
        self.offered.insert(line.trim_end().to_owned());
    }

    /// Adds several promises.
    pub(super) fn extend(&mut self, lines: impl IntoIterator<Item = String>) {
        lines.into_iter().for_each(|line| self.add(line));
    }
}

/// Returns the line that lists all required arguments or keys of `what`. Requiring another one would break programs
/// that omit it.
pub(super) fn needs(what: impl Display, names: impl IntoIterator<Item = impl Display>) -> String {
    let names: OrderedSet<_> = names.into_iter().map(|name| format!(" {name}")).collect();
    if names.is_empty() {
        return format!("{what} needs nothing");
    }
    format!("{what} needs only{}", names.into_iter().collect::<String>())
}

/// Asserts that the code offers every promise in the files, and that the files list everything that it offers.
#[track_caller]
pub(super) fn check(lists: impl IntoIterator<Item = List>) {
    let is_update = std::env::var_os(UPDATE).is_some();
    let mut problems = String::new();
    for List { name, offered } in lists {
        let file = format!("tests/promises/{name}.txt");
        let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join(&file);
        let mut promised = read(&std::fs::read_to_string(&path).unwrap_or_default());
        if is_update && !offered.is_subset(&promised) {
            promised.extend(offered.iter().cloned());
            std::fs::write(&path, write(&promised)).unwrap_or_else(|error| panic!("{file}: {error}"));
        }
        problems += &judge(&file, &promised, &offered);
    }
    assert!(problems.is_empty(), "\n{problems}");
}

fn read(text: &str) -> OrderedSet<String> {
    text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).map(str::to_owned).collect()
}

fn write(promised: &OrderedSet<String>) -> String {
    promised.iter().fold(HEAD.to_owned(), |text, line| text + line + "\n")
}

/// Describes the differences between a file and the code, and what to do about them. Returns an empty string if there
/// are none.
fn judge(file: &str, promised: &OrderedSet<String>, offered: &OrderedSet<String>) -> String {
    let mut text = String::new();
    let mut tell = |sign: char, lines: Vec<&String>, before: &str, after: &str| {
        if !lines.is_empty() {
            let lines: String = lines.iter().map(|line| format!("  {sign} {line}\n")).collect();
            write!(text, "{file}: {before}:\n{lines}{after}\n\n").expect("a String takes every write");
        }
    };
    tell(
        '-',
        promised.difference(offered).collect(),
        "gone, or not as it was",
        "Programs rely on this, and must go on with the new version: offer it as before, what is new beside it.",
    );
    tell(
        '+',
        offered.difference(promised).collect(),
        "new, and not written down yet",
        "Programs will rely on this. If it is as it shall stay, write it down and commit the file:\n  \
         UPDATE_PROMISES=1 cargo test --workspace --test system promises",
    );
    text
}

#[test]
fn a_list_grows_by_itself_and_never_shrinks() {
    let set = |lines: &[&str]| lines.iter().map(|line| (*line).to_owned()).collect::<OrderedSet<_>>();
    let promised = set(&["get arity 2", "set arity -3"]);
    assert_eq!(read(&write(&promised)), promised);
    assert_eq!(judge("x.txt", &promised, &promised), "");
    let changed = judge("x.txt", &promised, &set(&["get arity 3", "set arity -3"]));
    let (gone, new) = changed.split_once("\n\n").expect("two parts");
    assert!(gone.starts_with("x.txt: gone, or not as it was:\n  - get arity 2\nPrograms rely on"), "{gone}");
    assert!(new.starts_with("x.txt: new, and not written down yet:\n  + get arity 3\n"), "{new}");
}
