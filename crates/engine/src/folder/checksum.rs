//! The checksum of the small JSON files in a data folder.
//!
//! It is the file's last line: the CRC-32C of all that precedes it, as 32 spaces and tabs. JSON ignores white space, so older
//! versions and `jq` still read the file. A file without that line is taken as it is, because older versions write none.

use crate::files;
use std::path::Path;

/// The bytes of the checksum's line, with the line breaks around it.
const LINE_BYTES: usize = u32::BITS as usize + 2;

/// Appends the checksum to `json`.
pub fn append(mut json: Vec<u8>) -> Vec<u8> {
    json.extend(line_of(&json));
    json
}

/// Reads a file, checks it, and decodes it with `decode`. Returns `None` if it does not exist.
///
/// # Errors
/// The file is unreadable, damaged or of another version. In the last two cases, the message ends with `advice`.
pub fn read<T, E: std::fmt::Display>(
    path: &Path,
    advice: &str,
    decode: impl FnOnce(&[u8]) -> Result<T, E>,
) -> anyhow::Result<Option<T>> {
    let Some(bytes) = files::read_if_present(path)? else { return Ok(None) };
    let shown = path.display();
    anyhow::ensure!(
        split(&bytes).is_none_or(|(json, line)| line == line_of(json)),
        "{shown} is damaged: it does not match the checksum in its last line; {advice}"
    );
    let is_json = || serde_json::from_slice::<serde::de::IgnoredAny>(&bytes).is_ok();
    match decode(&bytes) {
        Ok(value) => Ok(Some(value)),
        Err(error) if is_json() => {
            anyhow::bail!("{shown} cannot be read: {error}; if it is damaged, {advice}")
        }
        Err(error) => anyhow::bail!("{shown} is damaged: {error}; {advice}"),
    }
}

/// Divides a file into its JSON and its checksum, if it has one.
pub fn split(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (json, line) = bytes.split_at(bytes.len().checked_sub(LINE_BYTES)?);
    line.iter().all(u8::is_ascii_whitespace).then_some((json, line))
}

fn line_of(json: &[u8]) -> Vec<u8> {
    let crc = crc32c::crc32c(json);
    let bits = (0..u32::BITS).map(|bit| if (crc >> bit) & 1 == 0 { b' ' } else { b'\t' });
    [b'\n'].into_iter().chain(bits).chain([b'\n']).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringfort_testing::TempFolder;
    use serde_json::{Value, json};

    #[test]
    fn no_wrong_bit_and_no_cut_changes_what_is_read() {
        let (folder, value) = (TempFolder::new(), json!({ "workers": 3, "has_run": true }));
        let path = folder.0.join("file.json");
        let read = |bytes: &[u8]| {
            std::fs::write(&path, bytes).unwrap();
            read(&path, "restore it", |json| serde_json::from_slice::<Value>(json))
        };
        let whole = append(value.to_string().into_bytes());
        assert_eq!(read(&whole).unwrap().as_ref(), Some(&value));
        assert_eq!(read(value.to_string().as_bytes()).unwrap().as_ref(), Some(&value), "an older version's");
        let cuts = (0..whole.len()).map(|len| whole[..len].to_vec());
        let flips = (0..whole.len() * 8).map(|bit| {
            let mut bytes = whole.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            bytes
        });
        for bytes in cuts.chain(flips) {
            match read(&bytes) {
                Ok(found) => assert_eq!(found.as_ref(), Some(&value)),
                Err(error) => assert!(error.to_string().ends_with("restore it"), "{error}"),
            }
        }
    }
}
