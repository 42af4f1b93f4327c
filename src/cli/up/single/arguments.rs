//! Sets the arguments of `redis-server` apart from Ringfort's own. Clap cannot parse them: any directive may be a flag, with any
//! number of values.

use std::ffi::OsString;
use std::path::Path;

/// The names under which the program is `up --single`.
const SERVER_NAMES: [&str; 2] = ["redis-server", "valkey-server"];
/// The flags of `up` that clap handles or refuses, with the number of their values.
const OWN_FLAGS: [(&str, usize); 12] = [
    ("--single", 0),
    ("--as-daemon", 0),
    ("--as-redis-server", 0),
    ("--from-stdin", 0),
    ("--faults", 0),
    ("--help", 0),
    ("-h", 0),
    ("--config", 1),
    ("--data-dir", 1),
    ("--log-format", 1),
    ("--log-level", 1),
    ("--log-to", 1),
];

/// The last part of the name by which this process was started.
pub(super) fn program_name() -> OsString {
    let program = std::env::args_os().next().unwrap_or_default();
    Path::new(&program).file_name().unwrap_or_default().to_owned()
}

/// Rewrites a command line of a single server as `PROGRAM up OWN... -- REDIS...`. Returns any other as it is.
pub(in crate::cli) fn for_clap(args: Vec<OsString>) -> Vec<OsString> {
    let is_server = |program: &OsString| SERVER_NAMES.iter().any(|name| Path::new(program).ends_with(name));
    let (mut own, rest): (Vec<OsString>, _) = match args.as_slice() {
        [program, up, rest @ ..] if up == "up" && rest.iter().any(|arg| arg == "--single") => {
            (vec![program.clone(), up.clone()], rest)
        }
        [program, rest @ ..] if is_server(program) => {
            (["ringfort", "up", "--single", "--as-redis-server"].map(OsString::from).into(), rest)
        }
        _ => return args,
    };
    let mut redis = vec![OsString::from("--")];
    let mut rest = rest.iter().cloned().peekable();
    while let Some(arg) = rest.next() {
        let text = arg.to_string_lossy().into_owned();
        let name = text.split('=').next().unwrap_or_default();
        let value = text.split_once('=').map(|(_, value)| value).or_else(|| rest.peek()?.to_str());
        let is_of_valkey = name == "--log-format" && matches!(value, Some("legacy" | "logfmt"));
        if let Some((_, values)) = OWN_FLAGS.iter().find(|(flag, _)| *flag == name && !is_of_valkey) {
            own.push(arg);
            own.extend(rest.by_ref().take(if name == text { *values } else { 0 }));
        } else if text != "--" {
            redis.push(arg);
            // A password may look like a flag.
            redis.extend(rest.by_ref().take(usize::from(text.eq_ignore_ascii_case("--requirepass"))));
        }
    }
    own.extend(redis);
    own
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_arguments_of_a_single_server_are_moved() {
        let words = |line: &str| line.split(' ').map(OsString::from).collect::<Vec<_>>();
        for (line, rewritten) in [
            ("r up --port 1", "r up --port 1"),
            ("r up --single --log-format logfmt", "r up --single -- --log-format logfmt"),
            ("r up --port 1 --single --log-level=off", "r up --single --log-level=off -- --port 1"),
            ("r up --single --log-level off a.conf", "r up --single --log-level off -- a.conf"),
            (
                "/bin/redis-server --requirepass -h",
                "ringfort up --single --as-redis-server -- --requirepass -h",
            ),
        ] {
            assert_eq!(for_clap(words(line)), words(rewritten));
        }
    }
}
