//! Finds the files in which Redis or Valkey has left its data, and chooses those to load. It only reads them.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::{Context as _, bail, ensure};
use ringfort_rdb::payload::Checksum;
use serde::{Deserialize, Serialize};

use super::options::Options;
use super::{directives, origin, stale};
use ringfort_engine::files::{self, PathContext as _};

/// Bytes at each end of a file that its fingerprint covers. An RDB file ends with a checksum of all its content.
const SAMPLE_BYTES: u64 = 64 << 10;

/// A file of Redis that is not empty. A [mark](stale) does not count as part of it.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct RedisFile {
    /// The path within `dir`.
    pub(super) name: PathBuf,
    /// The length and a checksum. Copying the file does not change this.
    pub(super) fingerprint: String,
    /// `None` if the time says nothing about the content.
    pub(super) modified: Option<SystemTime>,
    /// Whether the server has loaded all of the file, or has written it.
    pub(super) is_loaded: bool,
    /// Whether the server has kept a copy of the file.
    #[serde(default)]
    pub(super) is_kept: bool,
}

/// Where Redis has its files under the server's options.
#[derive(Clone)]
pub(super) struct RedisFiles {
    pub(super) dir: PathBuf,
    pub(super) dump_name: PathBuf,
    append_file_name: String,
    append_dir_name: PathBuf,
}

/// The files to load.
pub(super) enum Chosen {
    Dump(PathBuf),
    /// The parts of an append-only file, in order.
    AppendOnly(Vec<PathBuf>),
}

/// The append-only files that take the place of the present ones, by their paths within `dir`.
pub(super) struct NextAppendOnly {
    /// The file with all data, in the RDB format.
    pub(super) base: PathBuf,
    /// The other files with their content. The last one is the manifest. Empty in the form of Redis before 7.0.
    pub(super) texts: Vec<(PathBuf, String)>,
}

impl RedisFile {
    /// Describes the file at `path`; `None` if there is none, or it is empty.
    pub(super) fn examine(name: &Path, path: &Path) -> Option<Self> {
        let file = path.metadata().ok().filter(|file| file.is_file())?;
        let len = file.len().checked_sub(stale::mark_len(path)).filter(|len| *len != 0)?;
        // A file that cannot be read is known by its length alone.
        let fingerprint = format!("{len} {:016x}", checksum_of_ends(path, len).unwrap_or(0));
        let modified = file.modified().ok().filter(|_| len == file.len());
        Some(Self { name: name.to_owned(), fingerprint, modified, ..Self::default() })
    }

    pub(super) fn has_content_of(&self, other: &Self) -> bool {
        self.name == other.name && self.fingerprint == other.fingerprint
    }
}

impl Chosen {
    pub(super) fn paths(&self) -> &[PathBuf] {
        match self {
            Self::Dump(path) => std::slice::from_ref(path),
            Self::AppendOnly(parts) => parts,
        }
    }
}

impl RedisFiles {
    pub(super) fn new(options: &Options) -> io::Result<Self> {
        Ok(Self {
            dir: std::path::absolute(options.dir())?,
            dump_name: options.db_file_name.as_str().into(),
            append_file_name: options.append_file_name.clone(),
            append_dir_name: options.append_dir_name.as_str().into(),
        })
    }

    /// The path of the RDB file.
    pub(super) fn dump(&self) -> PathBuf {
        self.dir.join(&self.dump_name)
    }

    /// Lists the RDB file, the append-only files, or both.
    pub(super) fn list(&self, has_dump: bool, has_append_only: bool) -> Vec<RedisFile> {
        let mut names = Vec::from_iter(has_dump.then(|| self.dump_name.clone()));
        if has_append_only {
            names.extend(self.append_only_names());
        }
        names.iter().filter_map(|name| RedisFile::examine(name, &self.dir.join(name))).collect()
    }

    /// The paths within `dir` of the manifest and of the parts. Some may be missing or empty.
    pub(super) fn append_only_names(&self) -> Vec<PathBuf> {
        let parts = self.append_only_parts().ok().flatten().unwrap_or_default();
        [self.manifest_name()].into_iter().chain(parts).collect()
    }

    /// Whether a single server has written all data of `file`, and of the append-only files if it is one of them.
    pub(super) fn is_own(&self, file: &RedisFile) -> bool {
        let mut parts = if file.name == self.dump_name { vec![file.clone()] } else { self.list(false, true) };
        parts.retain(|part| part.name != self.manifest_name());
        parts.iter().all(|part| origin::is_written_by_save(&self.dir.join(&part.name)))
    }

    /// Chooses as Redis does, except that `appendonly yes` without an append-only file takes the RDB file.
    ///
    /// # Errors
    /// The manifest is damaged or missing, or a file cannot be examined.
    pub(super) fn choose(&self, appends: bool) -> anyhow::Result<Option<Chosen>> {
        if appends && let Some(parts) = self.append_only_parts()? {
            return Ok(Some(Chosen::AppendOnly(parts.iter().map(|name| self.dir.join(name)).collect())));
        }
        let dump = self.dump();
        Ok(file_len(&dump)?.is_some_and(|len| len != 0).then_some(Chosen::Dump(dump)))
    }

    /// Whether the load of `chosen` reads `file`.
    pub(super) fn includes(&self, chosen: &Chosen, file: &RedisFile) -> bool {
        matches!(chosen, Chosen::Dump(_)) == (file.name == self.dump_name)
    }

    /// The path of an append-only file with data, if there is one.
    pub(super) fn passed_over(&self) -> Option<PathBuf> {
        self.list(false, true).last().map(|file| self.dir.join(&file.name))
    }

    /// The parts that the manifest names. Empty if it is missing or damaged, or if there is only the old form.
    pub(super) fn part_names(&self) -> Vec<PathBuf> {
        self.append_only_parts().ok().flatten().filter(|_| !self.has_old_form()).unwrap_or_default()
    }

    /// Names the files of the next save.
    ///
    /// # Errors
    /// The present manifest is damaged, so that nobody knows which files it names.
    pub(super) fn next_append_only(&self) -> anyhow::Result<NextAppendOnly> {
        // Redis before 7.0 would start empty beside a manifest. Later versions convert the old form themselves.
        if self.has_old_form() {
            return Ok(NextAppendOnly { base: self.old_name(), texts: Vec::new() });
        }
        self.manifest()?;
        let prefix = &self.append_file_name;
        let number_of = |name: &String| name.strip_prefix(prefix)?.split('.').nth(1)?.parse::<u32>().ok();
        let number = u64::from(self.own_names().iter().filter_map(number_of).max().unwrap_or(0)) + 1;
        let base = format!("{prefix}.{number}.base.rdb");
        // Without an incremental file in the manifest, Redis would append to any old one with the number 1.
        let increment = format!("{prefix}.{number}.incr.aof");
        let manifest = format!(
            "file {} seq {number} type b\nfile {} seq {number} type i\n",
            quoted(&base),
            quoted(&increment)
        );
        let texts =
            vec![(self.append_dir_name.join(increment), String::new()), (self.manifest_name(), manifest)];
        Ok(NextAppendOnly { base: self.append_dir_name.join(base), texts })
    }

    /// The single append-only file of Redis before 7.0.
    pub(super) fn old_name(&self) -> PathBuf {
        self.append_file_name.as_str().into()
    }

    pub(super) fn has_old_form(&self) -> bool {
        self.append_only_parts().is_ok_and(|parts| parts == Some(vec![self.old_name()]))
    }

    /// The path of the manifest within `dir`.
    pub(super) fn manifest_name(&self) -> PathBuf {
        self.append_dir_name.join(format!("{}.manifest", self.append_file_name))
    }

    fn manifest(&self) -> anyhow::Result<Option<Vec<String>>> {
        let path = self.dir.join(self.manifest_name());
        let parse = || {
            let text = directives::read_file(&path)?;
            let names = match text.strip_suffix(stale::line().as_bytes()) {
                Some([]) => Ok(Vec::new()),
                unmarked => parse_manifest(unmarked.unwrap_or(&text)),
            };
            names.with_context(|| format!("{} is damaged", path.display()))
        };
        file_len(&path)?.map(|_| parse()).transpose()
    }

    /// The paths within `dir` of the parts to load.
    fn append_only_parts(&self) -> anyhow::Result<Option<Vec<PathBuf>>> {
        let has_old = file_len(&self.dir.join(self.old_name()))?.is_some();
        let Some(names) = self.manifest()? else {
            ensure!(
                has_old || self.own_names().is_empty(),
                "{} is missing, so the order of the files beside it is unknown",
                self.dir.join(self.manifest_name()).display()
            );
            return Ok(has_old.then(|| vec![self.old_name()]));
        };
        let parts: Vec<PathBuf> = names.iter().map(|name| self.append_dir_name.join(name)).collect();
        // Redis 7 writes a manifest for the file of an older version before it moves that file, and may have died in between.
        if has_old && names == [self.append_file_name.as_str()] && !self.dir.join(&parts[0]).exists() {
            return Ok(Some(vec![self.old_name()]));
        }
        Ok(Some(parts))
    }

    /// The names in `appenddirname` that belong to this server. Others may share that folder.
    fn own_names(&self) -> Vec<String> {
        let is_own = |name: &str| {
            name.strip_prefix(&self.append_file_name)
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
        };
        files::list(&self.dir.join(&self.append_dir_name), is_own).unwrap_or_default()
    }
}

/// A name as it stands in a manifest.
fn quoted(name: &str) -> String {
    let escaped = name.as_bytes().escape_ascii().to_string();
    if escaped == name && !name.contains(' ') { escaped } else { format!("\"{escaped}\"") }
}

/// Returns the name of the base file, if there is one, and then those of the incremental files.
///
/// Each line has pairs of a key and a value, as in `file appendonly.aof.1.incr.aof seq 1 type i`.
fn parse_manifest(text: &[u8]) -> anyhow::Result<Vec<String>> {
    let mut base = None;
    let mut increments: Vec<(u64, String)> = Vec::new();
    for (number, line) in (1..).zip(text.split(|byte| *byte == b'\n')) {
        if line.trim_ascii().is_empty() || line.starts_with(b"#") {
            continue;
        }
        let words = directives::split(line).with_context(|| format!("line {number}"))?;
        let value = |key: &str| {
            let pair = words.as_chunks().0.iter().find(|[name, _]| name.eq_ignore_ascii_case(key));
            pair.map(|[_, value]| value.as_str()).with_context(|| format!("line {number} has no {key}"))
        };
        let name = value("file")?.to_owned();
        ensure!(!name.contains('/'), "line {number} has a path instead of a name");
        let sequence: u64 = value("seq")?.parse().with_context(|| format!("line {number}"))?;
        match value("type")? {
            "b" if base.is_none() => base = Some(name),
            "i" if increments.last().is_none_or(|(last, _)| *last < sequence) => {
                increments.push((sequence, name))
            }
            // A rewrite has replaced this file.
            "h" => {}
            _ => bail!("line {number} has an unknown type, or is out of order"),
        }
    }
    ensure!(base.is_some() || !increments.is_empty(), "it names no file");
    Ok(base.into_iter().chain(increments.into_iter().map(|(_, name)| name)).collect())
}

/// The length of a regular file; `None` if there is none at `path`.
fn file_len(path: &Path) -> io::Result<Option<u64>> {
    match path.metadata() {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        found => found.map(|file| file.is_file().then_some(file.len())).at("examine", path),
    }
}

fn checksum_of_ends(path: &Path, len: u64) -> io::Result<u64> {
    let file = File::open(path)?;
    let mut sample = vec![0; len.min(SAMPLE_BYTES) as usize];
    let mut checksum = Checksum::default();
    for offset in [0, len.saturating_sub(SAMPLE_BYTES)] {
        file.read_exact_at(&mut sample, offset)?;
        // A small RDB file ends with this very checksum, which would make the result the same for all such files.
        sample.reverse();
        checksum.write(&sample);
    }
    Ok(u64::from_le_bytes(checksum.to_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manifest_gives_the_base_and_then_the_increments() {
        let text = "# note\nfile c seq 3 type i startoffset 0\nfile h seq 1 type h\ntype b seq 2 file \"a b\"\r\n\
                    file d seq 4 type i\n";
        assert_eq!(parse_manifest(text.as_bytes()).unwrap(), ["a b", "c", "d"]);
        let name = "caf\u{e9} 'a' \"b\"";
        assert_eq!(parse_manifest(format!("file {} seq 1 type b", quoted(name)).as_bytes()).unwrap(), [name]);
        for damaged in [
            "",
            "file a seq 1 type",
            "file ../a seq 1 type b",
            "file a seq 1 type x",
            "file a seq 1 type b\nfile b seq 2 type b",
            "file a seq 2 type i\nfile b seq 2 type i",
        ] {
            assert!(parse_manifest(damaged.as_bytes()).is_err(), "{damaged}");
        }
    }
}
