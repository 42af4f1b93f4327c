//! COMMAND: describes the command table to clients.

use crate::Args;
use crate::connection::{Outcome, SYNTAX};
use crate::session::NAMES_MAX;
use ringfort_resp::commands::{self, write_command_docs, write_command_info, write_key_flags_among};
use ringfort_resp::{CommandSpec, Glob, ReplyWriter};

/// COMMAND itself and its subcommands.
pub(crate) fn execute(spec: &'static CommandSpec, args: Args<'_>, out: &mut ReplyWriter<'_>) -> Outcome {
    let names = args.iter().skip(2);
    if names.len() > NAMES_MAX && matches!(spec.short_name(), "docs" | "info") {
        return Err(format!("ERR at most {NAMES_MAX} names at once"));
    }
    match spec.short_name() {
        "count" => out.integer(commands::all().len() as i64),
        "docs" => {
            let found: Vec<_> = if names.len() == 0 {
                commands::all().iter().collect()
            } else {
                names.filter_map(commands::find).collect()
            };
            out.map(found.len());
            found.into_iter().for_each(|spec| write_command_docs(spec, out));
        }
        "info" if names.len() > 0 => {
            out.array(names.len());
            for name in names {
                match commands::find(name) {
                    Some(spec) => write_command_info(spec, out),
                    None => out.null(),
                }
            }
        }
        "list" => return list(args, out),
        "getkeys" => return keys(args, false, out),
        "getkeysandflags" => return keys(args, true, out),
        _ => {
            out.array(commands::all().len());
            commands::all().iter().for_each(|spec| write_command_info(spec, out));
        }
    }
    Ok(())
}

/// `COMMAND LIST [FILTERBY MODULE name | ACLCAT category | PATTERN pattern]`: the names of commands and
/// subcommands.
fn list(args: Args<'_>, out: &mut ReplyWriter<'_>) -> Outcome {
    let is = |i: usize, word: &str| args.get(i).eq_ignore_ascii_case(word.as_bytes());
    let filter: Box<dyn Fn(&CommandSpec) -> bool> = match args.len() {
        2 => Box::new(|_| true),
        5 if is(2, "filterby") && is(3, "module") => {
            Box::new(|spec| super::modules::has_command(args.get(4), spec.command))
        }
        5 if is(2, "filterby") && is(3, "aclcat") => {
            Box::new(|spec| spec.categories().any(|c| c.as_bytes().eq_ignore_ascii_case(args.get(4))))
        }
        5 if is(2, "filterby") && is(3, "pattern") => {
            let pattern = Glob::nocase(args.get(4));
            Box::new(move |spec| pattern.is_match(spec.name.as_bytes()))
        }
        _ => return Err(SYNTAX.to_owned()),
    };
    let found: Vec<_> = commands::rows().filter(|spec| filter(spec)).collect();
    out.array(found.len());
    found.into_iter().for_each(|spec| out.bulk(spec.name.as_bytes()));
    Ok(())
}

/// Executes `COMMAND GETKEYS` or `COMMAND GETKEYSANDFLAGS`, whose remaining arguments are the command to analyse.
fn keys(args: Args<'_>, with_flags: bool, out: &mut ReplyWriter<'_>) -> Outcome {
    let argc = args.len() - 2;
    let container = commands::lookup(args.get(2));
    let spec = match container {
        Some(spec) if !spec.subcommands.is_empty() && argc > 1 => spec.subcommand(args.get(3)),
        _ => container,
    };
    let Some(spec) = spec else { return Err("ERR Invalid command specified".to_owned()) };
    if !spec.has_keys() || spec.flags.contains(&"pubsub") {
        return Err("ERR The command has no key arguments".to_owned());
    }
    if !spec.is_arity_ok(argc) {
        return Err("ERR Invalid number of arguments specified for command".to_owned());
    }
    let keys: Vec<_> = spec.keys_among(argc, |i| args.get(2 + i)).collect();
    if keys.is_empty() && !spec.flags.contains(&"no_mandatory_keys") {
        return Err("ERR Invalid arguments specified for command".to_owned());
    }
    out.array(keys.len());
    for (nth, i) in keys.into_iter().enumerate() {
        if with_flags {
            out.array(2);
        }
        out.bulk(args.get(2 + i));
        if with_flags {
            write_key_flags_among(spec, nth, argc, |i| args.get(2 + i), out);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringfort_resp::{Protocol, Value, reply};

    /// Executes a line of words, and returns the elements of the array that it replies.
    fn run(line: &str) -> Vec<Value> {
        let (mut ranges, mut start, mut out) = (Vec::new(), 0, Vec::new());
        for word in line.split(' ') {
            ranges.push(start..start + word.len());
            start += word.len() + 1;
        }
        let args = Args::from_ranges(line.as_bytes(), &ranges, 0);
        let spec = commands::lookup(args.get(0)).unwrap().validate(args.rest()).unwrap();
        execute(spec, args, &mut ReplyWriter::new(&mut out, Protocol::Resp2)).unwrap();
        let Some((Value::Array(elements), _)) = reply::parse(&out).unwrap() else { panic!("{line}") };
        elements
    }

    #[test]
    fn the_list_has_subcommands_with_and_without_a_filter() {
        let has = |line, name: &str| run(line).contains(&Value::Bulk(name.into()));
        for line in
            ["COMMAND LIST", "COMMAND LIST FILTERBY PATTERN CONFIG*", "COMMAND LIST FILTERBY ACLCAT slow"]
        {
            assert!(has(line, "config") && has(line, "config|get"), "{line}");
        }
        assert!(!has("COMMAND LIST FILTERBY ACLCAT admin", "config|help"));
        assert_eq!(run("COMMAND LIST FILTERBY MODULE search"), []);
    }

    #[test]
    fn keys_are_found_among_any_number_of_arguments() {
        let keys = " k".repeat(2 * NAMES_MAX);
        assert_eq!(run(&format!("COMMAND GETKEYS DEL{keys}")).len(), 2 * NAMES_MAX);
    }
}
