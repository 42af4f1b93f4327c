//! Names the characters that look like a space or like nothing, but are part of a word in an ACL file, as in Redis.
//! They come with text that is copied from a web page.

/// Describes the first such character of a line that is no comment. It quotes nothing, since a line may have passwords.
pub fn describe(line: &str) -> Option<String> {
    if line.trim_ascii_start().starts_with('#') {
        return None;
    }
    line.chars().zip(1..).find_map(|(character, column)| {
        let name = match character {
            '\u{a0}' | '\u{2007}' | '\u{202f}' => "a no-break space",
            '\u{feff}' => "a byte-order mark",
            '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{2060}' => "an invisible character",
            _ if character.is_whitespace() && !character.is_ascii_whitespace() => "an unusual space",
            _ => return None,
        };
        Some(format!(
            "column {column} has {name} (U+{:04X}), which counts as part of a word",
            u32::from(character)
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::super::Users;
    use super::*;

    #[test]
    fn a_wrong_line_names_its_invisible_character_and_no_password() {
        assert_eq!(
            Users::parse("user a on\u{a0}>secret", "f").unwrap_err().to_string(),
            "f:1: the line is not valid; column 10 has a no-break space (U+00A0), which counts as part of a word"
        );
        for line in ["\u{feff}user a", "user a ~a:*\u{3000}-del", "user a >b\u{200b}", "\u{a0}# c"] {
            assert!(describe(line).is_some(), "{line:?}");
        }
        assert_eq!([" # a\u{a0}b", "user\tä on"].map(describe), [None, None]);
    }
}
