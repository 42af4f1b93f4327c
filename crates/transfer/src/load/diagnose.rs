//! Explains why a file cannot be loaded, and what to do instead.

use std::io::Read;
use std::path::Path;

use ringfort_ordered::sort;
use ringfort_rdb::{FileError, ReadError};

use super::quoted;

/// Bytes that are needed to recognise a format. A tar archive has its mark at byte 257.
const HEAD_BYTES: u64 = 512;

/// The first bytes of compressed files, each with its format and the command that unpacks it.
const COMPRESSIONS: [(&[u8], &str, &str); 9] = [
    (b"\x1f\x8b", "gzip", "gzip -dc"),
    (b"\x28\xb5\x2f\xfd", "zstd", "zstd -dc"),
    (b"\x50\x2a\x4d\x18", "zstd", "zstd -dc"),
    (b"\xfd7zXZ\0", "xz", "xz -dc"),
    (b"BZh", "bzip2", "bzip2 -dc"),
    (b"\x04\x22\x4d\x18", "lz4", "lz4 -dc"),
    (b"\x02\x21\x4c\x18", "lz4", "lz4 -dc"),
    (b"PK\x03\x04", "zip", "unzip -p"),
    (b"7z\xbc\xaf\x27\x1c", "7-Zip", "7z e -so"),
];

/// The first bytes of files that age, OpenSSL and GnuPG have encrypted.
const ENCRYPTIONS: [&[u8]; 4] =
    [b"age-encryption.org/", b"-----BEGIN AGE", b"Salted__", b"-----BEGIN PGP MESSAGE"];

/// How to get the data of an append-only file.
const AOF_CURE: &str = "start the server on it, and then either import from it with `ringfort import redis://HOST:PORT`, \
                        or run BGSAVE there and load its dump.rdb";

/// How to get data that only its own server can read.
const SCAN_CURE: &str =
    "copy the keys from the running server with `ringfort import --scan redis://HOST:PORT`";
const NEWER_CURE: &str =
    "load it with a newer Ringfort, or copy the keys with a tool that sends ordinary commands";

/// Reads the first bytes of a file, as many as [`check_head`] needs.
pub(super) fn read_head(file: &mut impl Read) -> std::io::Result<Vec<u8>> {
    let mut head = Vec::new();
    file.take(HEAD_BYTES).read_to_end(&mut head).map(|_| head)
}

/// Fails unless `head` is the start of an RDB file.
pub(super) fn check_head(head: &[u8]) -> anyhow::Result<()> {
    let is_rdb = |magic: &[u8]| head.iter().zip(magic).all(|(byte, expected)| byte == expected);
    anyhow::ensure!(!head.is_empty(), "the file is empty: check the command or the download that made it");
    if is_rdb(b"REDIS") || is_rdb(b"VALKEY") {
        return Ok(());
    }
    if let Some((_, format, command)) = COMPRESSIONS.iter().find(|(magic, ..)| head.starts_with(magic)) {
        anyhow::bail!(
            "the file is compressed with {format}: unpack it into a pipe, as in `{command} FILE | ringfort restore -`"
        );
    }
    anyhow::bail!(match head {
        [b'V', b'C', b'S', ..] => {
            "Valkey has compressed the whole file: run `CONFIG SET rdbcompression yes` and BGSAVE there"
                .to_owned()
        }
        _ if is_aof(head) => format!("this is an append-only file (AOF), not an RDB file: {AOF_CURE}"),
        _ if head.starts_with(b"file ") && head.windows(5).any(|bytes| bytes == b" seq ") => {
            format!("this is the manifest of an append-only file (AOF), not an RDB file: {AOF_CURE}")
        }
        _ if ENCRYPTIONS.iter().any(|magic| head.starts_with(magic)) => {
            "the file is encrypted: decrypt it into a pipe to `ringfort restore -`".to_owned()
        }
        _ if head.get(257..262) == Some(b"ustar") => {
            "this is a tar archive: unpack its RDB file, as in `tar -xOf FILE dump.rdb | ringfort restore -`"
                .to_owned()
        }
        _ if head.starts_with(b"\xff\xfeR\0") || head.starts_with(b"\xef\xbb\xbfREDIS") => {
            "the file was converted as text, as `>` does in PowerShell, which destroys it: copy the original as bytes"
                .to_owned()
        }
        _ => format!(
            "this is no RDB file, because it starts with {} instead of 'REDIS' or 'VALKEY': load a file that `ringfort \
             backup`, BGSAVE or `redis-cli --rdb` has written",
            quoted(&head[..head.len().min(16)])
        ),
    })
}

/// Whether the bytes start with a command, or with the timestamp that Redis may put in front of one.
fn is_aof(bytes: &[u8]) -> bool {
    bytes.starts_with(b"#TS:")
        || matches!(bytes, [b'*', b'1'..=b'9', ..]) && bytes.windows(3).any(|it| it == b"\r\n$")
}

/// Checks the first bytes after the end of an RDB file. Servers ignore such bytes, but two kinds hold data.
pub(super) fn check_tail(tail: &[u8]) -> anyhow::Result<()> {
    anyhow::ensure!(
        !is_aof(tail),
        "this is an append-only file (AOF), in which later commands follow the RDB data: {AOF_CURE}"
    );
    anyhow::ensure!(
        !tail.starts_with(b"REDIS") && !tail.starts_with(b"VALKEY"),
        "a second RDB file follows the first: load one after the other, the later ones with --merge"
    );
    Ok(())
}

/// Explains what a folder is.
pub(super) fn of_folder(path: &Path) -> String {
    let names =
        std::fs::read_dir(path).into_iter().flatten().flatten().take(10_000).map(|entry| entry.path());
    let mut names: Vec<_> = names.collect();
    sort::by(&mut names, Ord::cmp);
    let with = |extension: &str| names.iter().find(|name| name.extension().is_some_and(|it| it == extension));
    match (with("manifest"), with("rdb")) {
        (Some(_), _) => format!(
            "{} is the folder of an append-only file (AOF), not an RDB file: {AOF_CURE}",
            path.display()
        ),
        (None, Some(file)) => {
            format!("{} is a folder: name an RDB file, such as {}", path.display(), file.display())
        }
        (None, None) => format!("{} is a folder: name an RDB file", path.display()),
    }
}

/// Explains that the file ends after `len` bytes, before its end mark.
pub(super) fn cut_off(len: u64) -> anyhow::Error {
    anyhow::anyhow!(
        "the file is cut off after {len} bytes, or damaged: copy or download it again, or use an older one"
    )
}

/// Says that a file's version is unknown, if it is.
pub(super) fn unknown_version(version: u16) -> Option<String> {
    (ringfort_rdb::Dialect::of_version(version).is_none()).then(|| {
        format!("the file has RDB version {version}, which is newer than those of Redis 8.8 (14) and Valkey 9.1 (80)")
    })
}

/// Explains an error of the reader in a file of this RDB version.
pub(super) fn of_error(error: &FileError, version: u16) -> anyhow::Error {
    let newer = unknown_version(version);
    let damaged = |how: String| match newer.as_ref().filter(|_| *error != FileError::Checksum) {
        Some(newer) => {
            format!("{newer}, and is damaged or has a new encoding ({how}): copy it again, {NEWER_CURE}")
        }
        None => format!("the file is damaged ({how}): copy or download it again, or use an older one"),
    };
    anyhow::anyhow!(match error {
        FileError::NoRdbFile | FileError::Version(_) => damaged("its header has no version".to_owned()),
        FileError::Record { at, error: ReadError::Unsupported(code) } if let Some(newer) = &newer => {
            format!("{newer}, and at byte {at} a record of the unknown type {code}: {NEWER_CURE}")
        }
        FileError::Record { at, error: ReadError::Unsupported(6) } => format!(
            "at byte {at} the file has a module's value in the format of Redis 4.0's release candidates, which cannot be \
             skipped: {SCAN_CURE}"
        ),
        FileError::Record { at, error: ReadError::Unsupported(246) } => format!(
            "at byte {at} the file has functions in the format of Redis 7.0's release candidates: {SCAN_CURE}"
        ),
        FileError::Record { at, error: ReadError::Unsupported(code) } => format!(
            "at byte {at} the file has a record of the unknown type {code}, so it is damaged or from another kind of \
             server: copy it again, or {SCAN_CURE}"
        ),
        FileError::Record { at, error: ReadError::TooLarge } => {
            damaged(format!(
                "the record at byte {at} claims over {} GiB",
                super::records::VALUE_BYTES_MAX >> 30
            ))
        }
        FileError::Record { at, error } => damaged(format!("at byte {at}, {}", fault(*error))),
        FileError::Key { key, error } => damaged(format!("in key {}, {}", quoted(key), fault(*error))),
        FileError::Checksum => damaged("its checksum is wrong".to_owned()),
    })
}

fn fault(error: ReadError) -> String {
    match error {
        ReadError::Damaged(part) => format!("{part} is invalid"),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_file_is_named_with_its_cure() {
        let tar = [&[0; 257][..], b"ustar\0"].concat();
        for (head, expected) in [
            (&b""[..], "the file is empty"),
            (b"\x1f\x8b\x08\0", "`gzip -dc FILE | ringfort restore -`"),
            (b"\x28\xb5\x2f\xfd\x24", "`zstd -dc FILE"),
            (b"\xfd7zXZ\0\0", "`xz -dc FILE"),
            (b"BZh91AY", "`bzip2 -dc FILE"),
            (b"\x04\x22\x4d\x18\x64", "`lz4 -dc FILE"),
            (b"VCS\x01", "rdbcompression yes"),
            (b"*2\r\n$6\r\nSELECT\r\n", "append-only file (AOF), not"),
            (b"#TS:1700000000\r\n", "append-only file (AOF), not"),
            (b"file appendonly.aof.1.base.rdb seq 1 type b\n", "the manifest"),
            (b"age-encryption.org/v1\n", "encrypted"),
            (&tar, "tar -xOf"),
            (b"\xff\xfeR\0E\0D\0", "PowerShell"),
            (b"<?xml \x1b[2J", r"starts with '<?xml \u{1b}[2J'"),
        ] {
            let error = check_head(head).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
        assert!([&b"RED"[..], b"REDIS0011", b"VALKEY080"].iter().all(|head| check_head(head).is_ok()));
    }

    #[test]
    fn data_after_the_end_is_refused() {
        assert!(check_tail(b"*2\r\n$6\r\nSELECT").unwrap_err().to_string().contains("AOF"));
        assert!(check_tail(b"REDIS0011").unwrap_err().to_string().contains("second RDB file"));
        assert!(check_tail(b"6ce932509f837be3").is_ok());
    }
}
