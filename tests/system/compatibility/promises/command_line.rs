//! Collects the arguments that a program accepts, from clap, and the environment variables that it reads.

use super::list::{List, needs};
use clap::builder::ValueRange;
use clap::{Arg, ArgAction, Command, Id};
use ringfort_ordered::{OrderedMap, OrderedSet};
use std::path::Path;

/// Adds a program's subcommands, arguments and their values. Hidden arguments are not promised.
pub(super) fn add(program: &Command, list: &mut List) {
    let mut program = program.clone();
    program.build();
    let mut help = Help::new();
    for arg in program.get_subcommands().flat_map(Command::get_arguments) {
        let text = arg.get_long_help().or_else(|| arg.get_help()).map(ToString::to_string);
        help.entry(arg.get_id().clone()).or_default().extend(text);
    }
    add_command(program.get_name(), &program, &help, list);
}

/// The help texts of each argument, from all subcommands. One subcommand's help may list the values that the others
/// accept too.
type Help = OrderedMap<Id, Vec<String>>;

fn add_command(path: &str, command: &Command, help: &Help, list: &mut List) {
    list.add(path);
    let has_subcommands = command.has_subcommands();
    // Every subcommand has --help, so it is listed only for commands that have subcommands.
    let is_own = |arg: &&Arg| has_subcommands || arg.get_id() != "help";
    let arguments: Vec<_> = command.get_arguments().filter(|arg| !arg.is_hide_set()).filter(is_own).collect();
    for arg in &arguments {
        for name in names(arg) {
            list.extend(forms(arg, help).into_iter().map(|form| format!("{path} {name}{form}")));
        }
    }
    if !has_subcommands {
        let needed = arguments.iter().filter(|arg| arg.is_required_set());
        list.add(needs(path, needed.filter_map(|arg| names(arg).into_iter().next())));
    }
    for sub in command.get_subcommands().filter(|sub| sub.get_name() != "help") {
        for name in core::iter::once(sub.get_name()).chain(sub.get_all_aliases()) {
            add_command(&format!("{path} {name}"), sub, help, list);
        }
    }
}

/// Returns the spellings of an argument: `--config`, `-c`, or `ARG1` for the first positional one.
fn names(arg: &Arg) -> Vec<String> {
    let longs = arg.get_long_and_visible_aliases().unwrap_or_default();
    let shorts = arg.get_short_and_visible_aliases().unwrap_or_default();
    let positions = arg.get_index().map(|index| format!("ARG{index}"));
    let longs = longs.into_iter().map(|name| format!("--{name}"));
    longs.chain(shorts.into_iter().map(|name| format!("-{name}"))).chain(positions).collect()
}

/// Returns what may follow an argument's name: nothing, a value, several values, or one of a fixed set of words.
fn forms(arg: &Arg, help: &Help) -> Vec<String> {
    let takes = arg.get_num_args().unwrap_or(ValueRange::EMPTY);
    let value = if arg.is_positional() { "" } else { " VALUE" };
    let mut forms = Vec::new();
    if takes.min_values() == 0 {
        forms.push(String::new());
    }
    if takes.takes_values() {
        forms.push(value.to_owned());
        if matches!(arg.get_action(), ArgAction::Append) {
            forms.push(format!("{value} again"));
        }
        if let Some(delimiter) = arg.get_value_delimiter() {
            forms.push(format!("{value}{delimiter}..."));
        }
        forms.extend(words(arg, help).into_iter().map(|word| format!(" {word}")));
    }
    forms
}

/// Returns the keywords that an argument accepts: those of its possible values and of the words in its help that its
/// parser accepts. The set is empty for an argument that accepts any text.
fn words(arg: &Arg, help: &Help) -> OrderedSet<String> {
    let accepts = |word: &str| {
        let same = Arg::new("word").value_parser(arg.get_value_parser().clone());
        Command::new("program").arg(same).try_get_matches_from(["program", word]).is_ok()
    };
    if accepts("no-such-word") {
        return OrderedSet::new();
    }
    let help = help.get(arg.get_id()).map_or(&[][..], Vec::as_slice);
    let told = help.iter().flat_map(|text| text.split([' ', ',', ';', '(', ')', '[', ']']));
    let told = told.map(|word| word.trim_end_matches(['.', ':']));
    let told = told.filter(|word| word.starts_with(|c: char| c.is_ascii_lowercase())).map(str::to_owned);
    let possible = arg.get_possible_values().into_iter().map(|value| value.get_name().to_owned());
    told.chain(possible).filter(|word| accepts(word)).collect()
}

/// Adds the environment variables whose names occur as string literals in the code below `folders`.
pub(super) fn add_variables(program: &str, folders: &[&str], list: &mut List) {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut paths: Vec<_> = folders.iter().map(|folder| root.join(folder)).collect();
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            let entries = std::fs::read_dir(&path).expect("a folder of the project");
            paths.extend(entries.map(|entry| entry.expect("an entry").path()));
        // The released program has no failpoints, and only a node itself passes an invitation on.
        } else if !["crates/engine/src/failpoint.rs", "crates/server/src/node/invitations.rs"]
            .iter()
            .any(|it| path.ends_with(it))
        {
            let text = std::fs::read_to_string(&path).unwrap_or_default();
            // When a line is split at quotes, every second piece is a string literal.
            let quoted = text.lines().flat_map(|line| line.split('"').skip(1).step_by(2));
            // A format string makes the names that only a debug build reads.
            let is_ours = |name: &&str| {
                name.starts_with("RINGFORT_") && !name.contains('{')
                    || ["NO_COLOR", "XDG_STATE_HOME"].contains(name)
            };
            list.extend(quoted.filter(is_ours).map(|name| format!("{program} reads {name}")));
        }
    }
}
