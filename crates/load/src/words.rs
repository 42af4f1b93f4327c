//! Splits the text of `--command` into commands and their words.

use std::iter::Peekable;
use std::str::Bytes;

/// The name and the arguments of a command.
pub(super) type Words = Vec<Vec<u8>>;

/// Splits `text` at each `;` into commands, and those at white space into words. A word that starts with a quote is
/// read as `redis-cli` reads it. Returns `None` if a quote is not closed at the end of its word.
pub(super) fn split(text: &str) -> Option<Vec<Words>> {
    let is_in_word = |byte: &u8| !byte.is_ascii_whitespace() && *byte != b';';
    let mut bytes = text.bytes().peekable();
    let mut commands = vec![Words::new()];
    while let Some(first) = bytes.next() {
        let mut word = Vec::new();
        match first {
            b';' => {
                commands.push(Words::new());
                continue;
            }
            b'"' | b'\'' => {
                word = unquote(&mut bytes, first)?;
                if bytes.peek().is_some_and(is_in_word) {
                    return None;
                }
            }
            _ if first.is_ascii_whitespace() => continue,
            _ => {
                word.push(first);
                word.extend(std::iter::from_fn(|| bytes.next_if(is_in_word)));
            }
        }
        commands.last_mut()?.push(word);
    }
    commands.retain(|words| !words.is_empty());
    Some(commands)
}

/// Reads up to the closing `quote`.
fn unquote(bytes: &mut Peekable<Bytes<'_>>, quote: u8) -> Option<Vec<u8>> {
    let digit = |byte: u8| char::from(byte).to_digit(16).map(|digit| digit as u8);
    let mut word = Vec::new();
    loop {
        word.push(match bytes.next()? {
            byte if byte == quote => return Some(word),
            b'\\' if quote == b'\'' => bytes.next_if_eq(&quote).unwrap_or(b'\\'),
            b'\\' => match bytes.next()? {
                b'n' => b'\n',
                b'r' => b'\r',
                b't' => b'\t',
                b'x' => 16 * digit(bytes.next()?)? + digit(bytes.next()?)?,
                other => other,
            },
            byte => byte,
        });
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn quotes_keep_spaces_and_semicolons() {
        for (text, expected) in [
            (" SET  a\tb\n", Some("SET,a,b")),
            ("MULTI; INCR a ;EXEC;", Some("MULTI|INCR,a|EXEC")),
            ("EVAL 'a = \"x\";\nreturn \\'\\n' 0", Some("EVAL,a = \"x\";\nreturn '\\n,0")),
            (r#"SET "" "\x41\n\"" {"a":1}"#, Some("SET,,A\n\",{\"a\":1}")),
            ("GET 'a", None),
            ("GET 'a'b", None),
            (r#"GET "\xZZ""#, None),
        ] {
            let join = |commands: Vec<super::Words>| {
                commands.iter().map(|words| words.join(&b',')).collect::<Vec<_>>().join(&b'|')
            };
            assert_eq!(super::split(text).map(join).as_deref(), expected.map(str::as_bytes), "{text}");
        }
    }
}
