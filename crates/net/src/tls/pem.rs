//! Repairs or explains the damage that editors and environment variables do to PEM files.

use rustls::pki_types::pem::Error;

/// Returns the text without byte-order marks, of which joined files have several, and without indentation.
pub(super) fn tidy(bytes: &[u8]) -> Result<Vec<u8>, String> {
    if matches!(bytes, [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [b'-', 0, ..] | [0, b'-', ..]) {
        return Err("is UTF-16 text: save it as UTF-8".to_owned());
    }
    let text = String::from_utf8_lossy(bytes).replace('\u{feff}', "");
    let lines: Vec<&str> = text.split(['\r', '\n']).map(str::trim).filter(|line| !line.is_empty()).collect();
    if lines.iter().any(|line| line.contains("-----BEGIN") && line.contains("-----END")) {
        return Err("has lost its line breaks: BEGIN and END each need a line of their own".to_owned());
    }
    Ok((lines.join("\n") + "\n").into_bytes())
}

/// Describes a PEM error. The library's own message would list the bytes of a whole line.
pub(super) fn explain(error: &Error) -> String {
    let why = match error {
        Error::MissingSectionEnd { .. } => "an END line is missing",
        Error::IllegalSectionStart { .. } => "a BEGIN line is damaged",
        _ => "the text between BEGIN and END is damaged",
    };
    format!("is not a PEM file: {why}; copy it again")
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEM: &str = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";

    #[test]
    fn byte_order_marks_and_indentation_are_dropped() {
        let saved = format!("\u{feff}{}", PEM.replace('\n', "\r\n  "));
        assert_eq!(tidy(saved.repeat(2).as_bytes()).unwrap(), PEM.repeat(2).as_bytes());
    }

    #[test]
    fn a_single_line_and_utf16_are_named() {
        for joint in ["", " ", "\\n"] {
            assert!(tidy(PEM.replace('\n', joint).as_bytes()).unwrap_err().contains("line breaks"));
        }
        let wide: Vec<u8> = PEM.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert!(tidy(&wide).unwrap_err().contains("UTF-16"));
    }
}
