//! LCS: the longest common subsequence of two strings, by dynamic programming.

use ringfort_resp::ReplyWriter;

use crate::commands::{Done, is_option};
use crate::error::CommandError;
use crate::keyspace::Reader;
use crate::legacy;
use crate::number::parse_i64;
use crate::record::Record;
use crate::task::{BYTES_PER_STEP, Pace};

/// Table cells that are filled in one step of work.
const CELLS_PER_STEP: usize = 8;
/// Table cells that are filled between two chances to pause.
const PIECE_CELLS: usize = 4096;
/// Most cells of the table: as many as fit in Redis's 512 MiB. At one bit each they take 16 MiB here.
const CELLS_MAX: usize = 1 << 27;
/// Most bytes of both strings together, because the walk back through the table does not pause.
const STRINGS_BYTES_MAX: usize = 8 << 20;

/// `LCS key1 key2 [LEN] [IDX] [MINMATCHLEN len] [WITHMATCHLEN]`: the longest common subsequence of two values.
///
/// Takes O(n m) time. The table has a cell for each pair of positions, and at most [`CELLS_MAX`].
pub(crate) fn lcs(reader: &mut Reader<'_>, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let [key_a, key_b, options @ ..] = args else { return Err(CommandError::Arity("lcs")) };
    let options = LcsOptions::parse(options);
    let (a, b) = (reader.get(key_a)?, reader.get(key_b)?);
    let [Ok(a), Ok(b)] = [a, b].map(|record| record.map_or(Ok(&[][..]), Record::string)) else {
        return Err(CommandError::LcsWrongType);
    };
    // An error in the options is raised only now, because a key of the wrong type takes precedence.
    let options = options?;
    if !reader.expired.is_empty() {
        return Ok(());
    }
    let cells = (a.len() + 1).saturating_mul(b.len() + 1);
    let cells_max = if reader.rules().has_command_corrections() { CELLS_MAX } else { legacy::LCS_CELLS_MAX };
    if cells > cells_max || a.len() + b.len() > STRINGS_BYTES_MAX {
        return Err(CommandError::LcsTooLarge);
    }
    reader.walk_strings(&[key_a, key_b], reply, async move |inputs, call| {
        call.pace.expect(cells / CELLS_PER_STEP).await;
        let copy = |key| inputs.string(key, |value| value.unwrap_or_default().to_vec());
        let (a, b) = (copy(call.args[0])?, copy(call.args[1])?);
        call.pace.spend((a.len() + b.len()) / BYTES_PER_STEP).await;
        let table = Table::new(&a, &b, &mut call.pace).await;
        if options.is_len {
            call.reply.integer(i64::from(table.lcs_len()));
            return Ok(());
        }
        // Backtracking through the table visits each row and each column at most once.
        call.pace.spend((a.len() + b.len()) / CELLS_PER_STEP + table.lcs_len() as usize).await;
        if options.is_idx {
            write_matches(&table, &options, &mut call.reply);
        } else {
            call.reply.bulk(&table.lcs());
        }
        Ok(())
    })
}

fn write_matches(table: &Table<'_>, options: &LcsOptions, reply: &mut ReplyWriter<'_>) {
    let mut matches = table.matches();
    matches.retain(|found| options.min_match_len <= i64::from(found.len));
    reply.map(2);
    reply.bulk(b"matches");
    reply.array(matches.len());
    for found in matches {
        reply.array(if options.is_with_match_len { 3 } else { 2 });
        for start in [found.a, found.b] {
            reply.array(2);
            reply.integer(start as i64);
            reply.integer(start as i64 + i64::from(found.len) - 1);
        }
        if options.is_with_match_len {
            reply.integer(i64::from(found.len));
        }
    }
    reply.bulk(b"len");
    reply.integer(i64::from(table.lcs_len()));
}

/// The options of LCS.
#[derive(Debug, Default)]
struct LcsOptions {
    is_len: bool,
    is_idx: bool,
    is_with_match_len: bool,
    min_match_len: i64,
}

impl LcsOptions {
    fn parse(args: &[&[u8]]) -> Result<Self, CommandError> {
        let mut options = Self::default();
        let mut args = args.iter();
        while let Some(arg) = args.next() {
            match arg {
                arg if is_option(arg, "len") => options.is_len = true,
                arg if is_option(arg, "idx") => options.is_idx = true,
                arg if is_option(arg, "withmatchlen") => options.is_with_match_len = true,
                arg if is_option(arg, "minmatchlen") => {
                    let number = parse_i64(args.next().ok_or(CommandError::Syntax)?);
                    options.min_match_len = number.ok_or(CommandError::NotInteger)?;
                }
                _ => return Err(CommandError::Syntax),
            }
        }
        if options.is_len && options.is_idx {
            return Err(CommandError::LcsLenAndIdx);
        }
        Ok(options)
    }
}

/// A run of `len` equal bytes, which starts at offset `a` of the first string and offset `b` of the second.
#[derive(Debug, Clone, Copy)]
struct Match {
    a: usize,
    b: usize,
    len: u32,
}

/// For each pair of prefixes of `a` and `b`, which of the two loses its last byte on the way to their LCS.
///
/// Only one row of LCS lengths exists at a time, so a cell takes a bit instead of a length.
struct Table<'a> {
    a: &'a [u8],
    b: &'a [u8],
    /// One bit per pair of positions, row by row; see [`Table::is_longer_without_a`].
    bits: Vec<u64>,
    lcs_len: u16,
}

impl<'a> Table<'a> {
    async fn new(a: &'a [u8], b: &'a [u8], pace: &mut Pace) -> Self {
        let mut bits = vec![0; (a.len() * b.len()).div_ceil(64)];
        // A length fits in 16 bits, because the shorter string has at most the square root of `CELLS_MAX` bytes.
        let (mut row, mut cell) = (vec![0_u16; b.len()], 0);
        for byte_a in a.iter().take_while(|_| !b.is_empty()) {
            let (mut left, mut above_left) = (0, 0);
            for (piece, lens) in b.chunks(PIECE_CELLS).zip(row.chunks_mut(PIECE_CELLS)) {
                for (byte_b, len) in piece.iter().zip(lens) {
                    let above = *len;
                    bits[cell / 64] |= u64::from(above > left) << (cell % 64);
                    left = if byte_a == byte_b { above_left + 1 } else { above.max(left) };
                    (*len, above_left, cell) = (left, above, cell + 1);
                }
                pace.spend(piece.len().div_ceil(CELLS_PER_STEP)).await;
            }
        }
        Self { a, b, bits, lcs_len: row.last().copied().unwrap_or(0) }
    }

    /// Whether the prefixes that end with `a[i]` and `b[j]` keep a longer LCS without `a[i]` than without `b[j]`.
    fn is_longer_without_a(&self, i: usize, j: usize) -> bool {
        let cell = i * self.b.len() + j;
        self.bits[cell / 64] >> (cell % 64) & 1 == 1
    }

    fn lcs_len(&self) -> u32 {
        self.lcs_len.into()
    }

    /// Returns the runs of the subsequence, last run first. Among equally long subsequences it picks the same as Redis.
    fn matches(&self) -> Vec<Match> {
        let mut matches: Vec<Match> = Vec::new();
        let (mut i, mut j) = (self.a.len(), self.b.len());
        while 0 < i && 0 < j {
            if self.a[i - 1] == self.b[j - 1] {
                (i, j) = (i - 1, j - 1);
                match matches.last_mut() {
                    Some(last) if last.a == i + 1 && last.b == j + 1 => {
                        *last = Match { a: i, b: j, len: last.len + 1 };
                    }
                    _ => matches.push(Match { a: i, b: j, len: 1 }),
                }
            } else if self.is_longer_without_a(i - 1, j - 1) {
                i -= 1;
            } else {
                j -= 1;
            }
        }
        matches
    }

    fn lcs(&self) -> Vec<u8> {
        let runs = self.matches();
        let bytes = |run: &Match| &self.a[run.a..run.a + run.len as usize];
        runs.iter().rev().flat_map(bytes).copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use ringfort_resp::{Command, Rules, level};

    use crate::commands::testing::Session;

    #[test]
    fn lcs_of_the_documentation() {
        Session::new().script(
            "MSET a ohmytext b mynewtext -> +OK
             LCS a b -> $6|mytext
             LCS a b LEN -> :6
             LCS a b IDX -> *4|$7|matches|*2|*2|*2|:4|:7|*2|:5|:8|*2|*2|:2|:3|*2|:0|:1|$3|len|:6
             LCS a b IDX MINMATCHLEN 4 WITHMATCHLEN -> *4|$7|matches|*1|*3|*2|:4|:7|*2|:5|:8|:4|$3|len|:6
             LCS a x -> $0
             LCS x y IDX -> *4|$7|matches|*0|$3|len|:0
             LCS a b IDX LEN -> -ERR If you want both the length and indexes, please just use IDX.
             LCS a b BAD -> -ERR syntax error
             LCS a b MINMATCHLEN -> -ERR syntax error
             LCS a b MINMATCHLEN x -> -ERR value is not an integer or out of range",
        );
    }

    #[test]
    fn memory_is_bounded() {
        let mut session = Session::new();
        session.store.set_rules(Rules::at(level::SCRIPTS));
        // The table then has 2 * 4194304 cells, exactly the limit of that level.
        session.run_args(Command::Set, &[b"a", b"x"]);
        session.run_args(Command::Set, &[b"b", &vec![b'x'; (1 << 22) - 1]]);
        assert_eq!(session.run("LCS a b LEN"), ":1");
        session.run("APPEND b x");
        let error = "-ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len";
        assert_eq!(session.run("LCS a b LEN"), error);

        session.store.set_rules(Rules::at(level::BOUNDS));
        assert_eq!(session.run("LCS a b LEN"), ":1");
        session.run_args(Command::Set, &[b"b", &vec![b'x'; 8 << 20]]);
        assert_eq!(session.run("LCS a b LEN"), error);
        // Redis refuses two strings of this length too.
        session.run_args(Command::Set, &[b"a", &[b'x'; 11_585]]);
        assert_eq!(session.run("LCS a a LEN"), error);
    }
}
