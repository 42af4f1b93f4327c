//! The escapes of strings. A printed string escapes only `"`, `\` and the control characters below U+0020.

use std::borrow::Cow;

use crate::{
    budget::{Budget, PARSED_BYTES_PER_STEP, PIECE_BYTES},
    error::Error,
};

/// The letters that may follow a backslash, with the bytes that they stand for.
const SHORT_ESCAPES: [(u8, u8); 8] = [
    (b'"', b'"'),
    (b'\\', b'\\'),
    (b'n', b'\n'),
    (b'r', b'\r'),
    (b't', b'\t'),
    (b'b', 8),
    (b'f', 12),
    (b'/', b'/'),
];

fn needs_escape(byte: u8) -> bool {
    byte < b' ' || byte == b'"' || byte == b'\\'
}

/// The number of leading bytes that need no escape, up to [`PIECE_BYTES`].
#[inline(always)]
pub(crate) fn plain_len(bytes: &[u8]) -> usize {
    let repeated = |byte| u64::from_le_bytes([byte; 8]);
    // The lowest bit of the result is in the first byte of `word` that is below `limit`.
    let below = |word: u64, limit| word.wrapping_sub(repeated(limit)) & !word & repeated(0x80);
    let (words, rest) = bytes[..bytes.len().min(PIECE_BYTES)].as_chunks::<8>();
    for (index, word) in words.iter().enumerate() {
        let word = u64::from_le_bytes(*word);
        let found = below(word, b' ') | below(word ^ repeated(b'"'), 1) | below(word ^ repeated(b'\\'), 1);
        if found != 0 {
            return 8 * index + found.trailing_zeros() as usize / 8;
        }
    }
    8 * words.len() + rest.iter().take_while(|byte| !needs_escape(**byte)).count()
}

/// Appends `raw` as it is printed between quotes.
pub(crate) fn escape(raw: &[u8], out: &mut Vec<u8>) {
    for &byte in raw {
        if !needs_escape(byte) {
            out.push(byte);
        } else if let Some((letter, _)) = SHORT_ESCAPES.iter().find(|(_, meaning)| *meaning == byte) {
            out.extend([b'\\', *letter]);
        } else {
            out.extend(b"\\u00");
            out.extend([byte >> 4, byte & 15].map(|digit| b"0123456789abcdef"[usize::from(digit)]));
        }
    }
}

/// The JSON text of the string `raw`.
pub(crate) fn quoted(raw: &[u8]) -> Vec<u8> {
    let mut text = Vec::with_capacity(raw.len() + 2);
    text.push(b'"');
    escape(raw, &mut text);
    text.push(b'"');
    text
}

/// What is between the quotes of a string's text.
pub(crate) fn unquoted(text: &[u8]) -> &[u8] {
    if let [_, inner @ .., _] = text { inner } else { &[] }
}

/// Decodes the escape at the start of `text`, and returns the rest. Half of a surrogate pair is invalid.
pub(crate) fn split_escape(text: &[u8]) -> Option<(char, &[u8])> {
    let [b'\\', letter, rest @ ..] = text else { return None };
    if let Some((_, meaning)) = SHORT_ESCAPES.iter().find(|(known, _)| known == letter) {
        return Some((char::from(*meaning), rest));
    }
    let (first, rest) = split_code_unit(text)?;
    if let Some(character) = char::from_u32(first.into()) {
        return Some((character, rest));
    }
    let (second, rest) = split_code_unit(rest)?;
    Some((char::decode_utf16([first, second]).next()?.ok()?, rest))
}

fn split_code_unit(text: &[u8]) -> Option<(u16, &[u8])> {
    let (digits, rest) = text.strip_prefix(b"\\u")?.split_first_chunk::<4>()?;
    let unit = digits.iter().try_fold(0, |unit, digit| Some(unit << 4 | char::from(*digit).to_digit(16)?))?;
    Some((unit as u16, rest))
}

/// Decodes what is between the quotes of a valid string.
pub(crate) async fn unescape<'a>(
    mut text: &'a [u8],
    budget: &mut Budget<'_>,
) -> Result<Cow<'a, [u8]>, Error> {
    budget.spend_on(text).await?;
    if !text.contains(&b'\\') {
        return Ok(Cow::Borrowed(text));
    }
    let mut raw = Vec::with_capacity(text.len());
    while !text.is_empty() {
        let len = if let Some((character, rest)) = split_escape(text) {
            raw.extend(character.encode_utf8(&mut [0; 4]).bytes());
            text.len() - rest.len()
        } else {
            let len = plain_len(text).max(1);
            raw.extend_from_slice(&text[..len]);
            len
        };
        text = &text[len..];
        budget.spend(len.div_ceil(PARSED_BYTES_PER_STEP)).await?;
    }
    Ok(Cow::Owned(raw))
}

/// Fails unless `text` is one JSON string.
pub(crate) async fn check(text: &[u8], budget: &mut Budget<'_>) -> Result<(), Error> {
    let mut rest = text.strip_prefix(b"\"").ok_or(Error::Malformed)?;
    while rest != b"\"" {
        let (plain, after) = rest.split_at(plain_len(rest));
        rest = if plain.is_empty() { split_escape(rest).ok_or(Error::Malformed)?.1 } else { after };
        budget.spend_on(plain).await?;
    }
    count_chars(text, budget).await.map(drop)
}

/// The valid UTF-8 at the start of `bytes`, up to [`PIECE_BYTES`].
pub(crate) fn utf8_piece(bytes: &[u8]) -> &str {
    let piece = &bytes[..bytes.len().min(PIECE_BYTES)];
    str::from_utf8(piece).or_else(|error| str::from_utf8(&piece[..error.valid_up_to()])).unwrap_or_default()
}

/// Counts the characters of `bytes`, and fails unless they are UTF-8.
pub(crate) async fn count_chars(bytes: &[u8], budget: &mut Budget<'_>) -> Result<usize, Error> {
    let mut offset = 0;
    let mut count = 0;
    while offset < bytes.len() {
        let piece = utf8_piece(&bytes[offset..]);
        if piece.is_empty() {
            return Err(Error::Syntax { expected: "UTF-8", offset });
        }
        offset += piece.len();
        count += if piece.is_ascii() { piece.len() } else { piece.chars().count() };
        budget.spend_on(piece.as_bytes()).await?;
    }
    Ok(count)
}
