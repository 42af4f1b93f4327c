//! Diagnoses the damage that editors, word processors and web pages do to a file, where the TOML parser would only say
//! what it expected.

use super::read::Problem;

/// Decodes a file as UTF-8. The error names the likely encoding.
pub(super) fn decode(bytes: Vec<u8>) -> Result<String, Problem> {
    // UTF-16 starts with a byte order mark, or has a zero byte beside each ASCII character.
    if matches!(
        bytes[..],
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [1..=0x7f, 0, 1..=0x7f, 0, ..] | [0, 1..=0x7f, 0, 1..=0x7f, ..]
    ) {
        return Err(Problem { line: 1, text: "the file is UTF-16 text: save it as UTF-8".to_owned() });
    }
    String::from_utf8(bytes).map_err(|error| {
        let (good, bad) = error.as_bytes().split_at(error.utf8_error().valid_up_to());
        let text = match error.as_bytes().contains(&0) {
            true => "not UTF-8 text: is it a config file?".to_owned(),
            false => format!(
                "byte {:#04x} is not UTF-8, probably ANSI (Windows-1252): save the file as UTF-8",
                bad[0]
            ),
        };
        Problem { line: good.split(|byte| *byte == b'\n').count(), text }
    })
}

/// Explains why the parser stopped at `line`, if the cause is a known one.
pub(super) fn explain(text: &str, line: usize) -> Option<Problem> {
    let first = |is_it: fn(&str) -> bool, what: &str| {
        let at = text.lines().position(|line| is_it(without_comment(line).trim()))?;
        Some(Problem { line: at + 1, text: what.to_owned() })
    };
    let is_fence = |line: &str| line.starts_with("```") || line.starts_with("~~~");
    first(is_fence, "a Markdown code fence: remove this line and its counterpart")
        .or_else(|| first(|line| line.replace(' ', "") == "[node]", ONE_BRACKET))
        .or_else(|| {
            let code = without_comment(text.trim_start_matches('\u{feff}').lines().nth(line - 1)?);
            Some(Problem { line, text: odd_character(code).or_else(|| other_format(code.trim()))? })
        })
}

pub(super) const ONE_BRACKET: &str = "a node is written [[node]], with two brackets";

fn without_comment(line: &str) -> &str {
    line.split_once('#').map_or(line, |(code, _)| code)
}

fn odd_character(code: &str) -> Option<String> {
    code.chars().zip(1..).find_map(|(character, column): (char, usize)| {
        let (what, remedy) = match character {
            '\u{2018}'..='\u{201f}' | '«' | '»' => ("a typographic quote", "use straight quotes (\")"),
            '\u{2010}'..='\u{2015}' | '\u{2212}' => ("a typographic dash", "use a hyphen (-)"),
            '\u{a0}' | '\u{2007}' | '\u{202f}' => ("a no-break space", "use a plain space"),
            '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}' => {
                ("an invisible character", "delete it")
            }
            _ if character.is_whitespace() && !character.is_ascii() => {
                ("a typographic space", "use a plain space")
            }
            _ => return None,
        };
        Some(format!("{what} (U+{:04X}) in column {column}: {remedy}", u32::from(character)))
    })
}

fn other_format(code: &str) -> Option<String> {
    let remedy = if code.starts_with("//") || code.starts_with(';') {
        "a comment starts with #"
    } else if code.starts_with(char::is_alphabetic) && !code.contains('=') {
        "write key = value"
    } else {
        return None;
    };
    Some(format!("not TOML: {remedy}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;

    const GOOD: &str = "[cluster] # “fine”\nname = \"t\"\nreplicas = 1\n[[node]]\nid = \"n1\"\n\
                        client = \"127.0.0.1:1\"\npeer = \"127.0.0.1:2\"\n";

    #[test]
    fn pasted_text_is_refused_with_its_cause_and_line() {
        for (text, start) in [
            (GOOD.replace("\"t\"", "“t”"), "f:2: a typographic quote (U+201C) in column 8"),
            (GOOD.replace("\"t\"", "\"t”"), "f:2: a typographic quote (U+201D) in column 10"),
            (GOOD.replace("= 1", "=\u{a0}1"), "f:3: a no-break space"),
            (GOOD.replace("id", "\u{a0}id"), "f:5: a no-break space"),
            (GOOD.replace("id", "\u{200b}id"), "f:5: an invisible character"),
            (format!("```toml\n{GOOD}```\n"), "f:1: a Markdown code fence"),
            (GOOD.replace("[[node]]", "[node]") + "[node]\n", "f:4: a node is written [[node]]"),
            (format!("{GOOD}[node]\n"), "f:8: a node is written [[node]]"),
            (GOOD.replace(" = 1", ": 1"), "f:3: not TOML: write key = value"),
            (format!("// ours\n{GOOD}"), "f:1: not TOML: a comment starts with #"),
        ] {
            let error = Config::parse(&text, "f").unwrap_err().to_string();
            assert!(error.starts_with(start), "{error} for {text}");
        }
    }

    #[test]
    fn utf8_as_notepad_saves_it_is_read() {
        let text = decode(format!("\u{feff}{}", GOOD.replace('\n', "\r\n")).into_bytes()).unwrap();
        assert_eq!(Config::parse(&text, "f").unwrap(), Config::parse(GOOD, "f").unwrap());
    }

    #[test]
    fn other_encodings_are_named() {
        for text in [GOOD.to_owned(), format!("\u{feff}{GOOD}")] {
            for order in [u16::to_le_bytes, u16::to_be_bytes] {
                assert!(
                    decode(text.encode_utf16().flat_map(order).collect())
                        .unwrap_err()
                        .text
                        .contains("UTF-16")
                );
            }
        }
        let ansi = decode(b"[cluster]\n# f\xfcr\n".to_vec()).unwrap_err();
        assert!(ansi.line == 2 && ansi.text.contains("ANSI"), "{ansi:?}");
    }
}
