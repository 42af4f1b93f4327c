//! Reads the command line of `redis-server`, and the files that it names, into one list of directives.
//!
//! No error quotes a value, because it may be a password.

use std::ffi::OsString;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use ringfort_resp::{CommandDecoder, Glob};
use ringfort_wire::settings::is_secret;
use serde::{Deserialize, Serialize};

use ringfort_cluster::config::FILE_BYTES_MAX;
use ringfort_engine::files::{self, PathContext as _};

/// Most files that are read. This also ends a file that includes itself.
const FILES_MAX: usize = 64;
/// The [`Directive::place`] of a flag.
const COMMAND_LINE: &str = "the command line";

/// All that the command line and its files say.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Arguments {
    pub(super) directives: Vec<Directive>,
    /// Whether there is a config file, even an empty one.
    pub(super) has_file: bool,
}

/// One flag, or one line of a `redis.conf`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Directive {
    /// `FILE:LINE`, for messages.
    pub(super) place: String,
    /// The name in lower case.
    pub(super) name: String,
    pub(super) values: Vec<String>,
}

impl Directive {
    pub(super) fn flag(name: &str, values: Vec<String>) -> Self {
        Self { place: COMMAND_LINE.to_owned(), name: name.to_ascii_lowercase(), values }
    }

    pub(super) fn is_flag(&self) -> bool {
        self.place == COMMAND_LINE
    }

    /// Whether `ps` would show a password, or a user's rules, which may have one.
    pub(super) fn exposes_secret(&self) -> bool {
        self.is_flag() && (is_secret(self.name.as_bytes()) || self.name == "user")
    }

    /// The place and the name, for a message. Of a mistake such as `requirepass=secret`, the value is left out.
    pub(super) fn label(&self) -> String {
        let mut parts = self.name.split_inclusive(|c: char| !c.is_ascii_alphanumeric() && !"-_.".contains(c));
        let name = parts.next().unwrap_or_default().escape_default();
        if self.is_flag() { format!("--{name}") } else { format!("{}: {name}", self.place) }
    }

    /// The only value.
    pub(super) fn value(&self) -> anyhow::Result<&str> {
        match self.values.as_slice() {
            [value] => Ok(value),
            [] => bail!("the value is missing"),
            _ => {
                bail!("it takes one value: quote a value with blanks, and put a comment on a line of its own")
            }
        }
    }

    /// The words of a list, which may also be given as one value, as in `--save "60 1"`. A list in YAML passes an empty one
    /// with its quotes.
    pub(super) fn words(&self) -> Vec<&str> {
        let words = self.values.iter().flat_map(|value| value.split_ascii_whitespace());
        words.filter(|word| !matches!(*word, "\"\"" | "''")).collect()
    }
}

/// Reads `[FILE] [--NAME VALUE...]... [-]`. As in Redis, the file comes first, then stdin, and then the flags.
pub(super) fn read(args: &[OsString]) -> anyhow::Result<Arguments> {
    let args: Option<Vec<&str>> = args.iter().map(|arg| arg.to_str()).collect();
    let args = args.context("an argument is not UTF-8")?;
    let mut args = args.as_slice();
    let mut reader = Reader::default();
    if let [file, rest @ ..] = args
        && !file.starts_with('-')
    {
        reader.add_file(Path::new(file))?;
        args = rest;
    }
    if let ["-", rest @ ..] | [rest @ .., "-"] = args {
        reader.add_text(&read_text(std::io::stdin(), Path::new("stdin"))?, "stdin")?;
        reader.files += 1;
        args = rest;
    }
    flags(args)?.into_iter().try_for_each(|flag| reader.add(flag))?;
    Ok(Arguments { directives: reader.directives, has_file: reader.files > 0 })
}

/// Reads a text file of bounded size, without its byte order mark. Comments may be in any encoding that extends ASCII.
pub(super) fn read_file(path: &Path) -> anyhow::Result<Vec<u8>> {
    read_text(File::open(path).at("read", path)?, path)
}

fn read_text(source: impl Read, path: &Path) -> anyhow::Result<Vec<u8>> {
    let mut text = Vec::new();
    source.take(FILE_BYTES_MAX + 1).read_to_end(&mut text).at("read", path)?;
    ensure!(text.len() as u64 <= FILE_BYTES_MAX, "{} is larger than 1 MiB", path.display());
    ensure!(!text.contains(&0), "{} is UTF-16 or no text: save it as UTF-8", path.display());
    let text = text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&text);
    // A lone CR ends a line too. Otherwise one comment would hide the rest of the file, with its password.
    let ends_line = |i: usize| text[i] == b'\r' && text.get(i + 1) != Some(&b'\n');
    Ok((0..text.len()).map(|i| if ends_line(i) { b'\n' } else { text[i] }).collect())
}

fn flags(args: &[&str]) -> anyhow::Result<Vec<Directive>> {
    let mut flags: Vec<Directive> = Vec::new();
    for arg in args {
        let is_password =
            flags.last().is_some_and(|last| is_secret(last.name.as_bytes()) && last.values.is_empty());
        let Some(flag) = arg.strip_prefix("--").filter(|_| !is_password) else {
            let last =
                flags.last_mut().context("write the config file first, and then flags as --NAME VALUE")?;
            last.values.push((*arg).to_owned());
            continue;
        };
        // The values may be in the same argument: Compose files and pytest-redis pass "--save 60 1".
        let (name, rest) = flag.split_at(flag.find(['=', ' ', '\t']).unwrap_or(flag.len()));
        let values = match rest.strip_prefix('=') {
            Some(value) => vec![value.to_owned()],
            None => split(rest.trim_ascii().as_bytes()).with_context(|| format!("--{name}"))?,
        };
        flags.push(Directive::flag(name, values));
    }
    Ok(flags)
}

/// Splits a line into words. Redis has the same rules for quotes here as in an inline command.
pub(super) fn split(line: &[u8]) -> anyhow::Result<Vec<String>> {
    ensure!(!line.contains(&b'\n'), "it has several lines");
    // The blank keeps a line that starts with `*` from being decoded as an array.
    let line = [&b" "[..], line, &b"\n"[..]].concat();
    let mut decoder = CommandDecoder::default();
    decoder.decode(&line).ok().context("the quotes are unbalanced, or the line is longer than 64 KiB")?;
    decoder.iter(&line).map(|word| String::from_utf8(word.to_vec()).ok().context("it is not UTF-8")).collect()
}

/// Collects directives, and replaces each `include` by those of its files.
#[derive(Default)]
struct Reader {
    directives: Vec<Directive>,
    /// Redis enters a `dir` as soon as it reads it, so a later `include` is relative to that.
    dir: PathBuf,
    files: usize,
}

impl Reader {
    fn add_file(&mut self, path: &Path) -> anyhow::Result<()> {
        self.files += 1;
        ensure!(
            self.files <= FILES_MAX,
            "more than {FILES_MAX} files: does {} include itself?",
            path.display()
        );
        self.add_text(&read_file(path)?, &path.display().to_string())
    }

    fn add_text(&mut self, text: &[u8], file: &str) -> anyhow::Result<()> {
        for (number, line) in (1..).zip(text.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii)) {
            if line.starts_with(b"#") {
                continue;
            }
            let place = format!("{file}:{number}");
            let mut words = split(line).with_context(|| place.clone())?.into_iter();
            if let Some(name) = words.next() {
                self.add(Directive { place, name: name.to_ascii_lowercase(), values: words.collect() })?;
            }
        }
        Ok(())
    }

    fn add(&mut self, directive: Directive) -> anyhow::Result<()> {
        let value = || directive.value().with_context(|| directive.label());
        match directive.name.as_str() {
            "include" => {
                let paths = expand(&self.dir.join(value()?)).with_context(|| directive.label())?;
                return paths.iter().try_for_each(|path| self.add_file(path));
            }
            "dir" => self.dir.push(value()?),
            _ => {}
        }
        self.directives.push(directive);
        Ok(())
    }
}

/// Expands the wildcards in the last part of a path.
fn expand(path: &Path) -> std::io::Result<Vec<PathBuf>> {
    let pattern =
        path.file_name().and_then(|name| name.to_str()).filter(|name| name.contains(['*', '?', '[']));
    let (Some(pattern), Some(folder)) = (pattern, path.parent()) else { return Ok(vec![path.to_owned()]) };
    let glob = Glob::new(pattern.as_bytes());
    let matches =
        |name: &str| name.starts_with('.') == pattern.starts_with('.') && glob.is_match(name.as_bytes());
    match files::list(&Path::new(".").join(folder), matches) {
        // As in Redis, a pattern may match nothing. But a wildcard in the folder's name may stand for files with a password.
        Err(error)
            if error.kind() == std::io::ErrorKind::NotFound
                && !folder.to_string_lossy().contains(['*', '?', '[']) =>
        {
            Ok(Vec::new())
        }
        names => Ok(names?.iter().map(|name| folder.join(name)).collect()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringfort_testing::TempFolder;
    use std::fs;

    fn shown(args: &[&str]) -> String {
        match read(&args.iter().map(OsString::from).collect::<Vec<_>>()) {
            Ok(all) => all
                .directives
                .iter()
                .map(|it| format!("{}({})", it.name, it.values.join(",")))
                .collect::<Vec<_>>()
                .join(" "),
            Err(error) => format!("{error:#}"),
        }
    }

    #[test]
    fn flags_are_read_in_the_forms_of_fixtures_and_compose_files() {
        assert_eq!(shown(&["--save", "--PORT=1", "--save 60 1"]), "save() port(1) save(60,1)");
        assert_eq!(
            shown(&["--bind", "*", "-::*", "--requirepass", "--a 'b"]),
            "bind(*,-::*) requirepass(--a 'b)"
        );
        assert_eq!(shown(&["--requirepass \"a=b c\""]), "requirepass(a=b c)");
    }

    #[test]
    fn a_file_is_read_as_people_save_it() {
        let folder = TempFolder::new();
        let path = folder.join("redis.conf");
        let of = |text: &[u8]| {
            fs::write(&path, text).unwrap();
            shown(&[path.to_str().unwrap()])
        };
        for text in [
            &b"# it's\nport 1\n\nrequirepass \"a #b\"\n"[..],
            b"\xef\xbb\xbfport 1\r\nrequirepass 'a #b'\r\n",
            b"  # caf\xe9\r\tPort\t1 \rrequirepass \"a\\x20#b\"",
        ] {
            assert_eq!(of(text), "port(1) requirepass(a #b)");
        }
        assert!(of(b"\xff\xfe#\0\n\0").ends_with("save it as UTF-8"));
        assert!(of(b"\r\nrequirepass \"a").contains("redis.conf:2: the quotes"));
        assert!(of(format!("include {path:?}").as_bytes()).ends_with("include itself?"));
        fs::write(folder.join("b.more"), "hz 2").unwrap();
        fs::write(folder.join("a.more"), "hz 1").unwrap();
        let text = format!("dir {:?}\ninclude *.more\ninclude missing/*.conf\nhz 3", folder.0);
        assert!(of(text.as_bytes()).ends_with("hz(1) hz(2) hz(3)"));
    }
}
