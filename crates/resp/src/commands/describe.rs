//! Writes rows of the command table as the replies to COMMAND and HELP, in Redis's formats.

use super::{CommandSpec, Keys, arguments, keyword::Keyword, spec::HiddenKeys};
use crate::ReplyWriter;

/// Writes one command's element of the reply to `COMMAND` or `COMMAND INFO`: the ten fields of Redis 7.
pub fn write_command_info(spec: &CommandSpec, out: &mut ReplyWriter<'_>) {
    out.array(10);
    out.bulk(spec.name.as_bytes());
    out.integer(i64::from(spec.arity));
    write_simple_set(spec.flags, out);
    out.integer(i64::from(spec.keys.first));
    out.integer(i64::from(spec.keys.last));
    out.integer(i64::from(spec.keys.step));
    out.set(spec.categories().count());
    spec.categories().for_each(|category| out.simple(&format!("@{category}")));
    out.set(spec.tips.len());
    spec.tips.iter().for_each(|tip| out.bulk(tip.as_bytes()));
    out.set(spec.key_flags.len() + spec.hidden_keys.len() + spec.keyword.map_or(0, |it| it.words().len()));
    // Write one key specification per entry of `key_flags`. They share the positions in `spec.keys` between them.
    match spec.key_flags {
        [only] => write_key_spec(spec, only, spec.keys, out),
        [target, counted] if spec.keys.count != 0 => {
            write_key_spec(spec, target, Keys { count: 0, ..spec.keys }, out);
            write_key_spec(spec, counted, Keys { count: spec.keys.count, ..Keys::NONE }, out);
        }
        several => {
            for (nth, (flags, first)) in several.iter().zip(spec.keys.first..).enumerate() {
                let last = if nth + 1 < several.len() { first.cast_signed() } else { spec.keys.last };
                write_key_spec(spec, flags, Keys { first, last, ..spec.keys }, out);
            }
        }
    }
    if let Some(keyword) = spec.keyword {
        write_keyword(keyword, out);
    }
    spec.hidden_keys.iter().for_each(|keys| write_hidden_keys(keys, out));
    out.set(spec.subcommands.len());
    spec.subcommands.iter().for_each(|sub| write_command_info(sub, out));
}

/// Writes one command's entry in the reply to `COMMAND DOCS`: its name, then its documentation.
///
/// The caller must first write the header of a map with one pair per command.
pub fn write_command_docs(spec: &CommandSpec, out: &mut ReplyWriter<'_>) {
    let docs = &spec.docs;
    let (since, replaced_by) = docs.deprecated.unwrap_or_default();
    let texts = [
        ("summary", docs.summary),
        ("since", docs.since),
        ("group", docs.group),
        ("complexity", docs.complexity),
    ];
    let deprecation = [("deprecated_since", since), ("replaced_by", replaced_by)];
    let lists = [docs.history.is_empty(), docs.arguments.is_empty(), spec.subcommands.is_empty()];
    let count = |texts: &[(&str, &str)]| texts.iter().filter(|(_, text)| !text.is_empty()).count();

    out.bulk(spec.name.as_bytes());
    // Empty fields are omitted, so count the others for the map's header.
    let deprecated_fields = if since.is_empty() { 0 } else { 1 + count(&deprecation) };
    out.map(count(&texts) + deprecated_fields + lists.iter().filter(|is_empty| !**is_empty).count());
    write_texts(&texts, out);
    if !since.is_empty() {
        out.bulk(b"doc_flags");
        write_simple_set(&["deprecated"], out);
        write_texts(&deprecation, out);
    }
    if !docs.history.is_empty() {
        out.bulk(b"history");
        out.set(docs.history.len());
        for (version, change) in docs.history {
            out.array(2);
            out.bulk(version.as_bytes());
            out.bulk(change.as_bytes());
        }
    }
    if !docs.arguments.is_empty() {
        out.bulk(b"arguments");
        arguments::write(docs.arguments, out);
    }
    if !spec.subcommands.is_empty() {
        out.bulk(b"subcommands");
        out.map(spec.subcommands.len());
        spec.subcommands.iter().for_each(|sub| write_command_docs(sub, out));
    }
}

/// Returns a command's syntax as the Redis manual writes it: `SET key value [NX | XX] ...`.
pub fn syntax(spec: &CommandSpec) -> String {
    let name = spec.name.replace('|', " ").to_ascii_uppercase();
    let arguments = arguments::syntax(spec.docs.arguments);
    if arguments.is_empty() { name } else { format!("{name} {arguments}") }
}

/// Writes the reply to a container's HELP subcommand, such as CLIENT HELP: the syntax and summary of each subcommand.
pub fn write_help(container: &CommandSpec, out: &mut ReplyWriter<'_>) {
    let name = container.name.to_ascii_uppercase();
    out.array(1 + 2 * container.subcommands.len());
    out.simple(&format!("{name} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:"));
    for sub in container.subcommands {
        out.simple(&syntax(sub)[name.len() + 1..]);
        out.simple(&format!("    {}.", sub.docs.summary));
    }
}

fn write_texts(texts: &[(&str, &str)], out: &mut ReplyWriter<'_>) {
    for (key, text) in texts.iter().filter(|(_, text)| !text.is_empty()) {
        out.bulk(key.as_bytes());
        out.bulk(text.as_bytes());
    }
}

pub(super) fn write_simple_set(words: &[&str], out: &mut ReplyWriter<'_>) {
    out.set(words.len());
    for word in words {
        out.simple(word);
    }
}

/// Writes one key specification in Redis 7's format.
///
/// It is a `range` that starts at argument `keys.first`, or a `keynum` if argument `keys.count` holds the number of
/// keys.
fn write_key_spec(spec: &CommandSpec, flags: &[&str], keys: Keys, out: &mut ReplyWriter<'_>) {
    let index = i64::from(keys.first.max(keys.count));
    let last = i64::from(keys.last);
    let (kind, find) = if keys.count == 0 {
        // Redis gives the last key relative to the first, unless it is counted from the end.
        let last = if last < 0 { last } else { last - index };
        ("range", [("lastkey", last), ("keystep", keys.step.into()), ("limit", 0)])
    } else {
        ("keynum", [("keynumidx", 0), ("firstkey", 1), ("keystep", spec.counted_step() as i64)])
    };
    out.map(if spec.key_notes.is_some() { 4 } else { 3 });
    if let Some(notes) = spec.key_notes {
        out.bulk(b"notes");
        out.bulk(notes.as_bytes());
    }
    out.bulk(b"flags");
    write_simple_set(flags, out);

    out.bulk(b"begin_search");
    out.map(2);
    out.bulk(b"type");
    out.bulk(b"index");
    out.bulk(b"spec");
    out.map(1);
    out.bulk(b"index");
    out.integer(index);
    write_find_keys(kind, find, out);
}

/// Writes one key specification for each word that `keyword` searches for.
fn write_keyword(keyword: Keyword, out: &mut ReplyWriter<'_>) {
    let (from, last, limit) = match keyword {
        Keyword::Streams { from } => (from, -1, 2),
        Keyword::Store { from } => (from, 0, 0),
    };
    for word in keyword.words() {
        out.map(3);
        out.bulk(b"flags");
        write_simple_set(keyword.flags(), out);
        out.bulk(b"begin_search");
        out.map(2);
        write_texts(&[("type", "keyword")], out);
        out.bulk(b"spec");
        out.map(2);
        write_texts(&[("keyword", word)], out);
        out.bulk(b"startfrom");
        out.integer(from.into());
        write_find_keys("range", [("lastkey", last), ("keystep", 1), ("limit", limit)], out);
    }
}

fn write_find_keys(kind: &str, find: [(&str, i64); 3], out: &mut ReplyWriter<'_>) {
    out.bulk(b"find_keys");
    out.map(2);
    out.bulk(b"type");
    out.bulk(kind.as_bytes());
    out.bulk(b"spec");
    out.map(find.len());
    for (name, value) in find {
        out.bulk(name.as_bytes());
        out.integer(value);
    }
}

/// Writes a key specification of the type `unknown`.
fn write_hidden_keys(keys: &HiddenKeys, out: &mut ReplyWriter<'_>) {
    out.map(4);
    write_texts(&[("notes", keys.notes)], out);
    out.bulk(b"flags");
    write_simple_set(keys.flags, out);
    for name in ["begin_search", "find_keys"] {
        out.bulk(name.as_bytes());
        out.map(2);
        write_texts(&[("type", "unknown")], out);
        out.bulk(b"spec");
        out.map(0);
    }
}
