//! Finds the files in which Redis or Valkey has left its data, and chooses those to load. It only reads them.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use ringfort_rdb::payload::Checksum;

use super::directives;
use super::options::Options;
use ringfort_engine::internal::files::{self, PathContext as _};

/// Bytes at each end of a file that its fingerprint covers. An RDB file ends with a checksum of all its content.
const SAMPLE_BYTES: u64 = 64 << 10;

/// A fingerprint of each file that is not empty, by its path within `dir`. Copying a file does not change it.
pub(super) type Fingerprints = BTreeMap<PathBuf, String>;

/// Where Redis has its files under the server's options.
#[derive(Clone)]
pub(super) struct RedisFiles {
    pub(super) dir: PathBuf,
    pub(super) dump_name: String,
    append_file_name: String,
    append_dir_name: String,
    appends: bool,
}

/// The files to load.
pub(super) enum Chosen {
    Dump(PathBuf),
    /// The parts of an append-only file, in order.
    AppendOnly(Vec<PathBuf>),
}

impl RedisFiles {
    pub(super) fn new(options: &Options) -> io::Result<Self> {
        Ok(Self {
            dir: std::path::absolute(options.dir())?,
            dump_name: options.db_file_name.clone(),
            append_file_name: options.append_file_name.clone(),
            append_dir_name: options.append_dir_name.clone(),
            appends: options.appends,
        })
    }

    /// The path of the RDB file.
    pub(super) fn dump(&self) -> PathBuf {
        self.dir.join(&self.dump_name)
    }

    /// Lists all files with data, whichever of them would be loaded.
    pub(super) fn fingerprints(&self) -> Fingerprints {
        let parts = self.part_names().into_iter().map(|name| Path::new(&self.append_dir_name).join(name));
        let names = [&self.dump_name, &self.append_file_name].map(PathBuf::from).into_iter().chain(parts);
        let entry = |name: PathBuf| {
            let path = self.dir.join(&name);
            let len = path.metadata().ok().filter(|file| file.is_file() && file.len() != 0)?.len();
            // A file that cannot be read is known by its length alone.
            Some((name, format!("{len} {:016x}", checksum_of_ends(&path, len).unwrap_or(0))))
        };
        names.filter_map(entry).collect()
    }

    /// Chooses as Redis does, except that `appendonly yes` without an append-only file takes the RDB file.
    ///
    /// # Errors
    /// The manifest is damaged or missing, or a file cannot be examined.
    pub(super) fn choose(&self) -> anyhow::Result<Option<Chosen>> {
        if self.appends
            && let Some(parts) = self.append_only_parts()?
        {
            return Ok(Some(Chosen::AppendOnly(parts)));
        }
        let dump = self.dump();
        Ok(file_len(&dump)?.is_some_and(|len| len != 0).then_some(Chosen::Dump(dump)))
    }

    /// Describes an append-only file that has data and is not `chosen`.
    pub(super) fn passed_over(&self, chosen: Option<&Chosen>) -> Option<String> {
        let is_append_only = |name: &PathBuf| name != Path::new(&self.dump_name);
        let name = self.fingerprints().into_keys().find(is_append_only)?;
        (!matches!(chosen, Some(Chosen::AppendOnly(_))))
            .then(|| format!("{} is not loaded, because appendonly is off", self.dir.join(name).display()))
    }

    fn append_only_parts(&self) -> anyhow::Result<Option<Vec<PathBuf>>> {
        let folder = self.dir.join(&self.append_dir_name);
        let manifest = folder.join(format!("{}.manifest", self.append_file_name));
        let old = self.dir.join(&self.append_file_name);
        let has_old = file_len(&old)?.is_some();
        if file_len(&manifest)?.is_none() {
            ensure!(
                has_old || self.part_names().is_empty(),
                "{} is missing, so the order of the files beside it is unknown",
                manifest.display()
            );
            return Ok(has_old.then(|| vec![old]));
        }
        let names = parse_manifest(&directives::read_file(&manifest)?)
            .with_context(|| format!("{} is damaged", manifest.display()))?;
        // Redis 7 writes a manifest for the file of an older version before it moves that file, and may have died in between.
        if has_old && names == [self.append_file_name.as_str()] && !folder.join(&names[0]).exists() {
            return Ok(Some(vec![old]));
        }
        Ok(Some(names.iter().map(|name| folder.join(name)).collect()))
    }

    /// The names in `appenddirname` that belong to this server. Others may share that folder.
    fn part_names(&self) -> Vec<String> {
        let is_own = |name: &str| {
            name.strip_prefix(&self.append_file_name)
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
        };
        files::list(&self.dir.join(&self.append_dir_name), is_own).unwrap_or_default()
    }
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
