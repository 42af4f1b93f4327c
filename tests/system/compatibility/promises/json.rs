//! Derives the fields and types of a JSON output from examples.

use super::list::List;
use ringfort_ordered::{OrderedMap, OrderedSet};
use serde_json::Value as Json;

/// Objects whose keys are data, such as node ids or error texts, and not field names.
const MAPS: [&str; 2] = ["cuts", "errors"];

/// The fields seen in the examples of one output. A field's path is written as in `jq`: `groups[].followers[].in_sync`.
#[derive(Debug, Default)]
pub(super) struct Fields(OrderedMap<String, Field>);

#[derive(Debug, Default)]
struct Field {
    types: OrderedSet<&'static str>,
    values: usize,
    nulls: usize,
}

impl Fields {
    /// Collects the fields of these examples. Each field needs a value, and each array an element, in at least one
    /// example.
    pub(super) fn of(examples: impl IntoIterator<Item = Json>) -> Self {
        let mut fields = Self::default();
        examples.into_iter().for_each(|example| fields.see("", &example));
        fields
    }

    fn see(&mut self, path: &str, value: &Json) {
        let field = self.0.entry(path.to_owned()).or_default();
        let kind = match value {
            Json::Null => return field.nulls += 1,
            Json::Bool(_) => "bool",
            Json::Number(number) if number.is_f64() => "number",
            Json::Number(_) => "integer",
            Json::String(_) => "string",
            Json::Array(_) => "array",
            Json::Object(_) => "object",
        };
        field.types.insert(kind);
        field.values += 1;
        match value {
            Json::Array(items) => items.iter().for_each(|item| self.see(&format!("{path}[]"), item)),
            Json::Object(members) => {
                let is_map = MAPS.contains(&path);
                for (name, member) in members {
                    let name = if is_map { "*" } else { name };
                    let dot = if path.is_empty() { "" } else { "." };
                    self.see(&format!("{path}{dot}{name}"), member);
                }
            }
            _ => {}
        }
    }

    /// Adds a line for each field: `OUTPUT PATH TYPE`, with `?` after the type if the field may be null or missing.
    pub(super) fn add_to(&self, list: &mut List, output: &str) {
        for (path, field) in self.0.iter().filter(|(path, _)| !path.is_empty()) {
            let types: Vec<_> = field.types.iter().copied().collect();
            let [kind] = types[..] else {
                panic!(
                    "{output}: {path} has the types {types:?} in the examples: give it a value, always of one type"
                )
            };
            assert!(
                kind != "array" || self.0.contains_key(&format!("{path}[]")),
                "{output}: {path} is empty in all examples: give it an element in one"
            );
            // Array elements that are objects need no line, because their fields have lines.
            if path.ends_with("[]") && kind == "object" {
                continue;
            }
            let mark = if self.is_optional(path, field) { "?" } else { "" };
            list.add(format!("{output} {path} {kind}{mark}"));
        }
    }

    fn is_optional(&self, path: &str, field: &Field) -> bool {
        if path.ends_with("[]") || path.ends_with('*') {
            return field.nulls > 0;
        }
        let parent = path.rsplit_once('.').map_or("", |(parent, _)| parent);
        field.values < self.0[parent].values
    }
}

#[test]
fn fields_have_a_path_a_type_and_a_mark_when_they_may_lack() {
    let mut list = List::new("x");
    let examples = [
        serde_json::json!({"a": 1, "b": [{"c": null}, {"c": 1.5}], "errors": {"ERR no": 1}}),
        serde_json::json!({"a": 2, "b": [], "errors": {}, "d": ["x", null]}),
    ];
    Fields::of(examples).add_to(&mut list, "out");
    let mut expected = List::new("x");
    expected.extend(
        [
            "out a integer",
            "out b array",
            "out b[].c number?",
            "out errors object",
            "out errors.* integer",
            "out d array?",
            "out d[] string?",
        ]
        .map(str::to_owned),
    );
    assert_eq!(format!("{list:?}"), format!("{expected:?}"));
}
