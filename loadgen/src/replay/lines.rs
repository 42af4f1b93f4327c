//! Reads the lines of a text, whatever its compression, encoding and line ends. It never seeks, so the text may be a pipe.

use std::io::{self, BufReader, Bytes, Cursor, Read};
use std::process::{Child, Command, Stdio};

/// Maximum length of a line, so that a binary file cannot fill the memory.
const LINE_UNITS_MAX: usize = 64 * 1024;
/// The first bytes of a compressed file, and the program that decompresses it.
const COMPRESSIONS: [(&[u8], &str); 3] =
    [(b"\x1f\x8b", "gzip"), (b"\xfd7zXZ", "xz"), (b"\x28\xb5\x2f\xfd", "zstd")];
/// Enough bytes to tell the compression and the encoding.
const HEAD_BYTES: u64 = 5;

/// A file or a pipe.
pub(crate) type Input = Box<dyn Read + Send>;

pub(super) struct Lines {
    bytes: Bytes<BufReader<Input>>,
    /// Joins two bytes to a code unit, if the text is UTF-16, as Windows PowerShell writes it.
    utf16: Option<fn([u8; 2]) -> u16>,
    is_after_cr: bool,
    decompressor: Option<Child>,
}

impl Lines {
    pub(super) fn new(input: Input) -> io::Result<Self> {
        let (mut head, mut input) = peek(input)?;
        let mut decompressor = None;
        if let Some((_, program)) = COMPRESSIONS.iter().find(|(magic, _)| head.starts_with(magic)) {
            let output = decompressor.insert(decompress(program, input)?).stdout.take();
            (head, input) = peek(Box::new(output.expect("the output is piped")))?;
        }
        let utf16: Option<fn([u8; 2]) -> u16> = match head[..] {
            [0xff, 0xfe, ..] | [1..=0xff, 0, 1..=0xff, 0, ..] => Some(u16::from_le_bytes),
            [0xfe, 0xff, ..] | [0, 1..=0xff, 0, 1..=0xff, ..] => Some(u16::from_be_bytes),
            _ => None,
        };
        Ok(Self { bytes: BufReader::new(input).bytes(), utf16, is_after_cr: false, decompressor })
    }

    /// Returns the next line without its end, which is LF, CR or both. Returns `None` after the last line.
    pub(super) fn read(&mut self) -> io::Result<Option<Vec<u8>>> {
        let mut units = Vec::with_capacity(128);
        loop {
            let unit = self.read_unit()?;
            let is_after_cr = std::mem::replace(&mut self.is_after_cr, unit == Some(0x0d));
            match unit {
                Some(0x0a) if is_after_cr => {}
                None if units.is_empty() => return Ok(None),
                None | Some(0x0a | 0x0d) => break,
                Some(0) => return Err(io::Error::other("this is not text: unpack it, or export it as CSV")),
                Some(_) if units.len() == LINE_UNITS_MAX => {
                    return Err(io::Error::other(format!("it has over {LINE_UNITS_MAX} characters")));
                }
                Some(unit) => units.push(unit),
            }
        }
        Ok(Some(match self.utf16 {
            Some(_) => String::from_utf16(&units).map_err(io::Error::other)?.into_bytes(),
            None => units.iter().map(|&unit| unit as u8).collect(),
        }))
    }

    fn read_unit(&mut self) -> io::Result<Option<u16>> {
        let Some(first) = self.bytes.next().transpose()? else {
            // Without this check, a download that was cut short would pass for a shorter trace.
            if let Some(decompressor) = &mut self.decompressor
                && !decompressor.wait()?.success()
            {
                return Err(io::Error::other("the compressed data is damaged or incomplete"));
            }
            return Ok(None);
        };
        let Some(join) = self.utf16 else { return Ok(Some(first.into())) };
        Ok(Some(join([first, self.bytes.next().ok_or(io::ErrorKind::UnexpectedEof)??])))
    }
}

/// Returns the first bytes of `input`, and an input that still has them.
fn peek(mut input: Input) -> io::Result<(Vec<u8>, Input)> {
    let mut head = Vec::new();
    input.by_ref().take(HEAD_BYTES).read_to_end(&mut head)?;
    Ok((head.clone(), Box::new(Cursor::new(head).chain(input))))
}

/// Starts `program` on `input`. The program ends when its output is closed.
fn decompress(program: &str, mut input: Input) -> io::Result<Child> {
    let child = Command::new(program).arg("-dc").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
    let mut child =
        child.map_err(|error| io::Error::other(format!("cannot run {program} to decompress it: {error}")))?;
    let mut pipe = child.stdin.take().expect("the input is piped");
    // The thread is not joined, because it may wait for a pipe for ever. If its copy fails, the program fails too.
    std::thread::Builder::new().spawn(move || io::copy(&mut input, &mut pipe))?;
    Ok(child)
}
