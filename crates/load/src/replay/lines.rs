//! Reads the lines of a text, whatever its compression, encoding and line ends. It never seeks, so the text may be a pipe.

use std::io::{self, BufRead, BufReader, Bytes, Cursor, Read};

use encoding_rs_io::DecodeReaderBytesBuilder;
use flate2::bufread::MultiGzDecoder;
use lzma_rust2::XzReader;
use ruzstd::decoding::BlockDecodingStrategy::UptoBlocks;
use ruzstd::decoding::FrameDecoder;

/// Maximum length of a line, so that a binary file cannot fill the memory.
const LINE_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Enough bytes to tell the compression.
const HEAD_BYTES: u64 = 4;
const NO_TEXT: &str = "this is not text: unpack it, or save it as CSV in UTF-8";

/// A file or a pipe.
pub type Input = Box<dyn Read + Send>;

pub(super) struct Lines {
    bytes: Bytes<BufReader<Input>>,
    is_compressed: bool,
    is_after_cr: bool,
}

impl Lines {
    pub(super) fn new(mut input: Input) -> io::Result<Self> {
        let mut head = Vec::new();
        input.by_ref().take(HEAD_BYTES).read_to_end(&mut head)?;
        let input = BufReader::new(Cursor::new(head.clone()).chain(input));
        let (plain, is_compressed): (Input, bool) = match &head[..] {
            [0x1f, 0x8b, ..] => (Box::new(MultiGzDecoder::new(input)), true),
            b"\xfd7zX" => (Box::new(XzReader::new(input, true)), true),
            b"\x28\xb5\x2f\xfd" => (Box::new(ZstdFrames { input, frame: FrameDecoder::new() }), true),
            _ => (Box::new(input), false),
        };
        // Keys may be in any encoding, so only UTF-16 is converted.
        let text: Input = Box::new(DecodeReaderBytesBuilder::new().utf8_passthru(true).build(plain));
        Ok(Self { bytes: BufReader::new(text).bytes(), is_compressed, is_after_cr: false })
    }

    /// Returns the next line without its end, which is LF, CR or both. Returns `None` after the last line.
    pub(super) fn read(&mut self) -> io::Result<Option<Vec<u8>>> {
        let mut line = Vec::with_capacity(128);
        loop {
            let byte = self.read_byte()?;
            let is_after_cr = std::mem::replace(&mut self.is_after_cr, byte == Some(b'\r'));
            match byte {
                Some(b'\n') if is_after_cr => {}
                None if line.is_empty() => return Ok(None),
                None | Some(b'\n' | b'\r') => return Ok(Some(line)),
                Some(0) => return Err(io::Error::other(NO_TEXT)),
                Some(_) if line.len() == LINE_BYTES_MAX => {
                    return Err(io::Error::other(format!("it has over {LINE_BYTES_MAX} bytes")));
                }
                Some(byte) => line.push(byte),
            }
        }
    }

    fn read_byte(&mut self) -> io::Result<Option<u8>> {
        self.bytes.next().transpose().map_err(|error| match self.is_compressed {
            true => io::Error::other(format!("the compressed data is damaged or incomplete: {error}")),
            false => error,
        })
    }
}

/// Decodes all frames of a zstd file. The library stops after the first, and leaves the checksum to its caller.
struct ZstdFrames<R> {
    input: R,
    frame: FrameDecoder,
}

impl<R: BufRead> Read for ZstdFrames<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.frame.can_collect() == 0 {
            if !self.frame.is_finished() {
                self.frame.decode_blocks(&mut self.input, UptoBlocks(1)).map_err(io::Error::other)?;
                continue;
            }
            let stored = self.frame.get_checksum_from_data();
            if stored.is_some() && stored != self.frame.get_calculated_checksum() {
                return Err(io::Error::other("wrong checksum"));
            }
            if self.input.fill_buf()?.is_empty() {
                return Ok(0);
            }
            self.frame.reset(&mut self.input).map_err(io::Error::other)?;
        }
        self.frame.read(buffer)
    }
}
