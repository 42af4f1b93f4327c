//! Finds the line of a key in a config file, for problems that appear only when the file is compared with a running
//! cluster.

use std::path::Path;

use ringfort_ring::NodeId;
use toml::de::DeTable;

use super::read::{Problem, Section};
use super::{ConfigError, read_text};

/// A location in a config file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Place {
    /// The file as a whole.
    File,
    /// A key of `[cluster]`.
    Cluster(&'static str),
    /// A key of `[tls]`.
    Tls(&'static str),
    /// A key of the `[[node]]` with this id.
    Node(NodeId, &'static str),
}

impl ConfigError {
    /// Builds an error from problems of the file at `path`. Each gets the line of its key, or of its section if the key
    /// is omitted, or no line if the section is missing too.
    pub fn at(path: &Path, problems: impl IntoIterator<Item = (Place, String)>) -> Self {
        let file = path.display().to_string();
        // A second reading of a named pipe would block.
        let text = if path.is_file() { read_text(path).unwrap_or_default() } else { String::new() };
        let (mut placed, mut lines) = (Vec::new(), Vec::new());
        for (place, problem) in problems {
            match line(&text, &place) {
                Some(line) => placed.push(Problem { line, text: problem }),
                None => lines.push(format!("{file}: {problem}")),
            }
        }
        lines.splice(0..0, Self::new(&file, placed).lines);
        Self { lines }
    }
}

fn line(text: &str, place: &Place) -> Option<usize> {
    let table = DeTable::parse(text).ok()?;
    let root = Section::root(text, table.get_ref());
    let section = |name| root.child(name, root.get(name)?);
    let line_in = |name, key: &str| section(name).map(|it| it.line_of(key).unwrap_or(it.line));
    match place {
        Place::File => None,
        // A key of `[settings]` overrides the one of `[cluster]`.
        Place::Cluster(key) => section("settings")
            .and_then(|it| it.line_of(&key.replace('_', "-")))
            .or_else(|| line_in("cluster", key)),
        Place::Tls(key) => line_in("tls", key),
        Place::Node(id, key) => {
            let mut nodes =
                root.get("node")?.get_ref().as_array()?.iter().filter_map(|it| root.child("node", it));
            let node =
                nodes.find(|node| node.get("id").is_some_and(|it| it.get_ref().as_str() == Some(&id.0)))?;
            node.line_of(key).or_else(|| node.line_of("id"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_names_the_line_of_its_key_or_of_its_section() {
        let text = "[cluster]\nname = \"a\"\n\n[[node]]\nid = \"n1\"\n[[node]]\nweight = 2\nid = \"n2\"\n";
        let node = |id: &str, key| Place::Node(NodeId(id.to_owned()), key);
        for (place, expected) in [
            (Place::Cluster("name"), Some(2)),
            (Place::Cluster("partitions"), Some(1)),
            (node("n2", "weight"), Some(7)),
            (node("n2", "zone"), Some(8)),
            (node("n9", "zone"), None),
            (Place::File, None),
        ] {
            assert_eq!(line(text, &place), expected, "{place:?}");
        }
        let nowhere = [(Place::File, "b".to_owned()), (Place::Cluster("name"), "a".to_owned())];
        let error = ConfigError::at(Path::new("no/such.toml"), nowhere);
        assert_eq!(error.lines(), ["no/such.toml: b", "no/such.toml: a"]);
    }
}
