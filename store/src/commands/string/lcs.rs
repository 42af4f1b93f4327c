//! LCS: the longest common subsequence of two strings, by dynamic programming.

use ringfort_resp::ReplyWriter;

use crate::{
    VALUE_BYTES_MAX,
    commands::{Done, is_option},
    error::CommandError,
    keyspace::Reader,
    number::parse_i64,
    record::Record,
    task::{BYTES_PER_STEP, Pace},
};

/// Table cells that are filled in one step of work.
const CELLS_PER_STEP: usize = 8;
/// Table cells that are filled between two chances to pause.
const PIECE_CELLS: usize = 4096;

/// `LCS key1 key2 [LEN] [IDX] [MINMATCHLEN len] [WITHMATCHLEN]`: the longest common subsequence of two values.
///
/// Takes O(n m) time. The table needs 4 bytes per pair of positions and, as in Redis, may not exceed
/// [`VALUE_BYTES_MAX`].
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
    if VALUE_BYTES_MAX < cells.saturating_mul(size_of::<u32>()) {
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

/// Fills one piece of a table row. `row[0]` must already be filled, and `above` is the same piece of the previous row.
fn fill(byte_a: u8, b: &[u8], above: &[u32], row: &mut [u32]) {
    for (j, byte_b) in b.iter().enumerate() {
        row[j + 1] = if byte_a == *byte_b { above[j] + 1 } else { above[j + 1].max(row[j]) };
    }
}

/// A run of `len` equal bytes, which starts at offset `a` of the first string and offset `b` of the second.
#[derive(Debug, Clone, Copy)]
struct Match {
    a: usize,
    b: usize,
    len: u32,
}

/// The LCS length for each pair of prefixes of `a` and `b`, with one row per prefix of `a`.
struct Table<'a> {
    a: &'a [u8],
    b: &'a [u8],
    lens: Vec<u32>,
}

impl<'a> Table<'a> {
    async fn new(a: &'a [u8], b: &'a [u8], pace: &mut Pace) -> Self {
        let width = b.len() + 1;
        let mut lens = vec![0; (a.len() + 1) * width];
        for (i, byte_a) in a.iter().enumerate().take_while(|_| !b.is_empty()) {
            let (above, row) = lens[i * width..][..2 * width].split_at_mut(width);
            for (start, piece) in (0..).step_by(PIECE_CELLS).zip(b.chunks(PIECE_CELLS)) {
                fill(*byte_a, piece, &above[start..], &mut row[start..]);
                pace.spend(piece.len().div_ceil(CELLS_PER_STEP)).await;
            }
        }
        Self { a, b, lens }
    }

    /// Returns the LCS length of the first `i` bytes of `a` and the first `j` bytes of `b`.
    fn len_at(&self, i: usize, j: usize) -> u32 {
        self.lens[i * (self.b.len() + 1) + j]
    }

    fn lcs_len(&self) -> u32 {
        self.len_at(self.a.len(), self.b.len())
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
            } else if self.len_at(i, j - 1) < self.len_at(i - 1, j) {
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
    use ringfort_resp::Command;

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
        // The table then takes 4 * 2 * 4194304 bytes, exactly the limit.
        session.run_args(Command::Set, &[b"a", b"x"]);
        session.run_args(Command::Set, &[b"b", &vec![b'x'; (1 << 22) - 1]]);
        assert_eq!(session.run("LCS a b LEN"), ":1");
        session.run("APPEND b x");
        let error = "-ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len";
        assert_eq!(session.run("LCS a b LEN"), error);
    }
}
