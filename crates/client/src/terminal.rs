//! Escapes a server's text, which could otherwise move the cursor, retitle the window or reorder a line.

use std::fmt::Write as _;

/// Replaces control characters, line breaks included, and bidirectional marks with escapes such as `\u{1b}`.
pub fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        if is_control(c) {
            escaped.extend(c.escape_default());
        } else {
            escaped.push(c);
        }
    }
    escaped
}

/// Escapes the characters that JSON allows in a string but that a terminal acts on. The JSON keeps its meaning.
pub fn escape_json(json: &str) -> String {
    let mut escaped = String::with_capacity(json.len());
    for c in json.chars() {
        // Below the space, JSON has only the whitespace between its tokens.
        if c >= ' ' && is_control(c) {
            let _ = write!(escaped, "\\u{:04x}", u32::from(c));
        } else {
            escaped.push(c);
        }
    }
    escaped
}

/// Whether `c` is a control character of C0 or C1 other than the tab, a separator of lines, or a bidirectional control.
fn is_control(c: char) -> bool {
    (c.is_control() && c != '\t')
        || matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "é\x1b[2J\r\n\x7f\u{9b}\u{202e}\u{2066}'ok'";

    #[test]
    fn controls_become_visible_and_text_stays() {
        assert_eq!(escape(TEXT), r"é\u{1b}[2J\r\n\u{7f}\u{9b}\u{202e}\u{2066}'ok'");
        assert_eq!(escape(&escape(TEXT)), escape(TEXT));
    }

    #[test]
    fn json_keeps_its_meaning() {
        let json = escape_json(&serde_json::to_string_pretty(&[TEXT]).unwrap());
        assert!(json.lines().all(|line| escape(line) == line), "{json}");
        assert_eq!(serde_json::from_str::<[String; 1]>(&json).unwrap(), [TEXT]);
    }
}
