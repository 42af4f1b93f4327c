//! MONITOR: the format of its lines, and the redaction of passwords.

use crate::Args;
use crate::replies::recent_args::REDACTED;
use ringfort_resp::{Command, CommandSpec};
use ringfort_wire::settings::is_secret;

/// Whether MONITOR shows a command. Administrative commands are hidden, and so is RINGFORT, with which Ringfort's own
/// tools poll the cluster.
pub(crate) fn shows(spec: &CommandSpec) -> bool {
    let has = |flag| spec.flags.contains(&flag);
    spec.command.is_script() || !(has("admin") || has("skip_monitor") || spec.command == Command::Ringfort)
}

/// Returns the arguments with the secret ones replaced by [`REDACTED`]: all of AUTH's, those after the word `auth` in
/// HELLO, the passwords in CONFIG SET, the rules of ACL SETUSER, and the arguments that ACL DRYRUN judges.
pub(crate) fn redacted<'a>(spec: &CommandSpec, args: Args<'a>) -> Vec<&'a [u8]> {
    let first_secret = match spec.command {
        Command::Auth => Some(1),
        Command::Hello => args.iter().position(|arg| arg.eq_ignore_ascii_case(b"auth")).map(|i| i + 1),
        Command::Acl if spec.short_name() == "setuser" => Some(3),
        Command::Acl if spec.short_name() == "dryrun" => Some(4),
        _ => None,
    };
    // A CONFIG SET whose words are no pairs of a known name and a value is refused, and so is shown nowhere.
    let is_secret_value = |i: usize| spec.name == "config|set" && i % 2 == 1 && is_secret(args.get(i - 1));
    let is_hidden = |i| first_secret.is_some_and(|first| i >= first) || is_secret_value(i);
    args.iter().enumerate().map(|(i, arg)| if is_hidden(i) { REDACTED } else { arg }).collect()
}

/// Builds a line in Redis's format, from a timestamp and the result of [`shown`].
pub(crate) fn line(unix_us: u64, shown: &[u8]) -> Vec<u8> {
    let (s, us) = (unix_us / 1_000_000, unix_us % 1_000_000);
    [format!("+{s}.{us:06} ").as_bytes(), shown].concat()
}

/// Formats the part of a line after the timestamp: the database, the client's address and the quoted arguments.
pub(crate) fn shown(database: u8, addr: &str, args: &[&[u8]]) -> Vec<u8> {
    let mut out = format!("[{database} {addr}]").into_bytes();
    for arg in args {
        out.extend_from_slice(b" \"");
        for &byte in *arg {
            match byte {
                b'\\' | b'"' => out.extend_from_slice(&[b'\\', byte]),
                b'\n' => out.extend_from_slice(b"\\n"),
                b'\r' => out.extend_from_slice(b"\\r"),
                b'\t' => out.extend_from_slice(b"\\t"),
                0x07 => out.extend_from_slice(b"\\a"),
                0x08 => out.extend_from_slice(b"\\b"),
                b' '..=b'~' => out.push(byte),
                _ => out.extend_from_slice(format!("\\x{byte:02x}").as_bytes()),
            }
        }
        out.push(b'"');
    }
    out.extend_from_slice(b"\r\n");
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The line of redis-server 7.0.15 for the same command.
    #[test]
    fn lines_are_those_of_redis() {
        let args: [&[u8]; 3] = [b"set", b"a\"\n1", b"b\x01\r\n\t\\\x07\x08\xff'"];
        assert_eq!(
            String::from_utf8(line(1_795_228_757_006_328, &shown(0, "127.0.0.1:58772", &args))).unwrap(),
            "+1795228757.006328 [0 127.0.0.1:58772] \"set\" \"a\\\"\\n1\" \"b\\x01\\r\\n\\t\\\\\\a\\b\\xff'\"\r\n"
        );
    }
}
