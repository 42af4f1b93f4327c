//! Tells which server Ringfort has taken the place of. That server's commands are loaded, and its format is written.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use ringfort_transfer::backup::{SAVE_AUX_NAME, Server};
use ringfort_transfer::import::core::SourceModules;

/// Bytes at the start of an RDB file that have the version of its writer.
const HEAD_BYTES: u64 = 256;
/// The opcode of an auxiliary field.
const AUX: u8 = 0xfa;

/// A server and its version.
#[derive(Debug, Clone)]
pub(super) struct Origin {
    pub(super) is_valkey: bool,
    /// Empty if the server is only a guess.
    version: String,
}

impl Origin {
    /// The server that has written `file`, or that Ringfort has written it for. Without one, `suggests_valkey` decides.
    pub(super) fn of(file: Option<&Path>, suggests_valkey: bool) -> Self {
        Self::of_head(&file.map(head).unwrap_or_default(), suggests_valkey)
    }

    fn of_head(head: &[u8], suggests_valkey: bool) -> Self {
        let new = |is_valkey, version: &str| Self { is_valkey, version: version.to_owned() };
        let of_save = aux(head, SAVE_AUX_NAME).and_then(|text| text.split_once(' '));
        let writer = match (of_save, aux(head, "valkey-ver")) {
            (Some((server, version)), _) => Some(new(server == "Valkey", version)),
            (None, Some(version)) => Some(new(true, version)),
            (None, None) => aux(head, "redis-ver").map(|version| new(false, version)),
        };
        // Valkey also opens the files of Redis before 7.4.
        let fits_guess = |writer: &Self| !suggests_valkey || writer.is_valkey || writer.is_from([7, 4]);
        writer.filter(fits_guess).unwrap_or_else(|| new(suggests_valkey, ""))
    }

    /// The text by which [`Origin::of`] recognises this origin in a file of Ringfort.
    pub(super) fn text(&self) -> String {
        format!("{} {}", if self.is_valkey { "Valkey" } else { "Redis" }, self.version)
    }

    pub(super) fn modules(&self) -> SourceModules {
        // A guess must not decide what a command means.
        SourceModules::new(self.is_valkey && !self.version.is_empty(), &self.version)
    }

    pub(super) fn server(&self) -> Server {
        match self.is_valkey {
            true if self.is_from([9, 1]) => Server::ValkeyFrom9_1,
            true => Server::Valkey,
            false if self.is_from([8, 8]) => Server::RedisFrom8_8,
            false => Server::Redis,
        }
    }

    /// Whether the server has one append-only file, and would start empty beside a manifest.
    pub(super) fn is_before_manifests(&self) -> bool {
        !self.version.is_empty() && !self.is_from([7, 0])
    }

    fn is_from(&self, major_and_minor: [u32; 2]) -> bool {
        self.version.split('.').map(|number| number.parse().unwrap_or(0)).ge(major_and_minor)
    }
}

/// Whether a single server has written the file at `path`.
pub(super) fn is_written_by_save(path: &Path) -> bool {
    aux(&head(path), SAVE_AUX_NAME).is_some()
}

/// The start of an RDB file; empty for anything else.
fn head(path: &Path) -> Vec<u8> {
    let mut head = Vec::new();
    // Opening a pipe would wait for its writer.
    let is_read = path.is_file()
        && File::open(path).and_then(|file| file.take(HEAD_BYTES).read_to_end(&mut head)).is_ok();
    if is_read && (head.starts_with(b"REDIS") || head.starts_with(b"VALKEY")) { head } else { Vec::new() }
}

/// The value of an auxiliary field. Both it and its name are so short that each follows one byte with its length.
fn aux<'a>(head: &'a [u8], name: &str) -> Option<&'a str> {
    let start = [&[AUX, name.len() as u8], name.as_bytes()].concat();
    let at = head.windows(start.len()).position(|bytes| bytes == start)?;
    let (len, rest) = head[at + start.len()..].split_first()?;
    str::from_utf8(rest.get(..usize::from(*len))?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_decides_unless_it_could_be_of_the_named_server() {
        for (head, suggests_valkey, server) in [
            (&b""[..], false, Server::Redis),
            (b"", true, Server::Valkey),
            (b"VALKEY080\xfa\x0avalkey-ver\x059.1.0", false, Server::ValkeyFrom9_1),
            (b"REDIS0010\xfa\x09redis-ver\x067.0.15", true, Server::Valkey),
            (b"REDIS0014\xfa\x09redis-ver\x068.10.0", true, Server::RedisFrom8_8),
            (b"REDIS0010\xfa\x0dringfort-save\x0cValkey 9.0.1", false, Server::Valkey),
            (b"REDIS0010\xfa\x0dringfort-save\x03yes", true, Server::Valkey),
        ] {
            assert_eq!(Origin::of_head(head, suggests_valkey).server(), server, "{}", head.escape_ascii());
        }
    }
}
