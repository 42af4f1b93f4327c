//! Terminal output: lines, tables and colours. A closed pipe (`ringfort status | head`) is not an error.

use std::io::IsTerminal as _;
use std::os::fd::AsFd;

use ringfort_client::terminal::escape;
use unicode_width::UnicodeWidthStr as _;

use super::{program, waiting};

/// Writes `text` and a newline to stdout. Returns `false` if the write fails, for example because the pipe is closed.
pub fn out(text: &str) -> bool {
    waiting::note_output(false);
    write_line(&mut std::io::stdout().lock(), text.as_bytes())
}

/// Width of a progress bar, in characters.
const BAR: u64 = 30;

/// Formats a progress bar such as `[=======>                      ]`. The bar is full if `of` is 0.
pub fn bar(done: u64, of: u64) -> String {
    let full = (BAR * done).checked_div(of).unwrap_or(BAR) as usize;
    let head = if full < BAR as usize { ">" } else { "" };
    format!("[{:<width$}]", format!("{}{head}", "=".repeat(full)), width = BAR as usize)
}

/// Overwrites the current line of the terminal on stdout.
pub fn out_in_place(line: &str) {
    use std::io::Write as _;
    waiting::note_output(!line.is_empty());
    let mut stdout = std::io::stdout().lock();
    // A closed stdout must not stop the command.
    let _ = write!(stdout, "\r{line}\x1b[K").and_then(|()| stdout.flush());
}

/// Writes `text` and a newline to stderr. Control characters are escaped, because an error may quote a server.
pub fn err(text: &str) {
    waiting::note_output(false);
    notice(text);
}

/// Like [`err`], but the tool goes on [waiting].
pub(super) fn notice(text: &str) {
    let text = text.split('\n').map(escape).collect::<Vec<_>>().join("\n");
    write_line(&mut std::io::stderr().lock(), text.as_bytes());
}

/// Copies a line of a child process's output to stdout or stderr.
pub fn relay(line: &[u8], to_stderr: bool) {
    if to_stderr {
        write_line(&mut std::io::stderr().lock(), line);
    } else {
        write_line(&mut std::io::stdout().lock(), line);
    }
}

/// Writes the line and its newline in one call, so that lines from several writers do not interleave.
fn write_line(to: &mut impl std::io::Write, line: &[u8]) -> bool {
    let mut bytes = Vec::with_capacity(line.len() + 1);
    bytes.extend_from_slice(line);
    bytes.push(b'\n');
    to.write_all(&bytes).and_then(|()| to.flush()).is_ok()
}

/// The width assumed when stdout is not a terminal, large enough that nothing is omitted.
pub const WIDTH_UNLIMITED: usize = 1000;

/// The colour or emphasis of a piece of text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it all")]
pub enum Paint {
    Plain,
    Bold,
    Dim,
    Red,
    Yellow,
    Green,
}

/// The value of `--color`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum ColorChoice {
    /// On a terminal, unless NO_COLOR is set
    Auto,
    /// Always
    Always,
    /// Never
    Never,
}

/// Whether text is coloured.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Style {
    is_coloured: bool,
}

impl Style {
    /// No colours.
    pub const PLAIN: Self = Self { is_coloured: false };
    /// Colours.
    pub const COLOURED: Self = Self { is_coloured: true };

    /// The style of stdout.
    pub fn of_stdout(choice: ColorChoice) -> Self {
        let is_coloured = match choice {
            ColorChoice::Always => true,
            ColorChoice::Never => false,
            // https://no-color.org: any non-empty value disables colours.
            ColorChoice::Auto => {
                std::io::stdout().is_terminal()
                    && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
            }
        };
        Self { is_coloured }
    }

    /// Wraps `text` in the ANSI codes for `paint`, if colours are enabled.
    pub fn paint(self, paint: Paint, text: &str) -> String {
        let code = match paint {
            Paint::Plain => return text.to_owned(),
            Paint::Bold => 1,
            Paint::Dim => 2,
            Paint::Red => 31,
            Paint::Yellow => 33,
            Paint::Green => 32,
        };
        if self.is_coloured { format!("\x1b[{code}m{text}\x1b[0m") } else { text.to_owned() }
    }
}

/// A cell of a table.
#[derive(Debug, Clone)]
pub struct Cell {
    text: String,
    paint: Paint,
}

impl Cell {
    /// A cell without a colour.
    pub fn plain(text: impl std::fmt::Display) -> Self {
        Self::painted(Paint::Plain, text)
    }

    /// A cell with a colour.
    pub fn painted(paint: Paint, text: impl std::fmt::Display) -> Self {
        Self { text: text.to_string(), paint }
    }

    fn width(&self) -> usize {
        self.text.width()
    }
}

/// Spaces between two columns.
const GAP: usize = 2;

fn column_widths(rows: &[Vec<Cell>]) -> Vec<usize> {
    let columns = rows.iter().map(Vec::len).max().unwrap_or(0);
    let width = |column: usize| rows.iter().filter_map(|row| row.get(column)).map(Cell::width).max();
    (0..columns).map(|column| width(column).unwrap_or(0)).collect()
}

/// Returns the width of the [`table`] for `rows`, in characters.
fn table_width(rows: &[Vec<Cell>]) -> usize {
    let widths = column_widths(rows);
    widths.iter().sum::<usize>() + GAP * widths.len().saturating_sub(1)
}

/// Formats a table with aligned columns. The columns listed in `right` are right-aligned. The first row is the header.
pub fn table(rows: &[Vec<Cell>], right: &[usize], style: Style) -> String {
    let widths = column_widths(rows);
    let line = |row: &Vec<Cell>| {
        let mut line = String::new();
        for (column, cell) in row.iter().enumerate() {
            let blanks = " ".repeat(widths[column] - cell.width());
            let text = style.paint(cell.paint, &cell.text);
            let is_last = column + 1 == row.len();
            let gap = if is_last { "" } else { &" ".repeat(GAP) };
            match right.contains(&column) {
                true => line += &format!("{blanks}{text}{gap}"),
                false if is_last => line += &text,
                false => line += &format!("{text}{blanks}{gap}"),
            }
        }
        line
    };
    rows.iter().map(line).collect::<Vec<_>>().join("\n")
}

/// A column in a table of `T`s: its header, its alignment, and a function that makes an item's cell.
pub struct Column<T> {
    /// The heading.
    pub head: &'static str,
    /// Whether the cells are aligned to the right.
    pub is_right: bool,
    /// Makes the cell of a row.
    pub cell: fn(&T) -> Cell,
}

/// Formats a table with one row per item. While it is wider than `width`, the columns in `left_out` are dropped, in
/// that order.
pub fn fitted_table<T>(
    columns: &[Column<T>],
    left_out: &[&str],
    items: &[T],
    style: Style,
    width: usize,
) -> String {
    for fewer in 0..=left_out.len() {
        let shown = columns.iter().filter(|column| !left_out[..fewer].contains(&column.head));
        let shown: Vec<&Column<T>> = shown.collect();
        let mut rows = vec![shown.iter().map(|column| Cell::painted(Paint::Dim, column.head)).collect()];
        rows.extend(items.iter().map(|item| shown.iter().map(|column| (column.cell)(item)).collect()));
        if table_width(&rows) <= width || fewer == left_out.len() {
            let right: Vec<usize> = (0..shown.len()).filter(|at| shown[*at].is_right).collect();
            return table(&rows, &right, style);
        }
    }
    String::new()
}

/// Truncates a line to `width` columns. A truncated line ends with `...`.
pub fn cut(line: &str, width: usize) -> String {
    if line.width() <= width {
        return line.to_owned();
    }
    let starts = line.char_indices().map(|(end, _)| &line[..end]);
    let kept = starts.take_while(|start| start.width() + 3 <= width).last().unwrap_or_default();
    format!("{kept}...")
}

/// Formats `label` and `text` for the stream `to`. On a terminal the text is wrapped, and quoted commands get the
/// program's real path. Otherwise it stays one line, for programs to parse.
pub fn labelled(label: &str, text: &str, to: impl AsFd) -> String {
    match size_of(to) {
        Some((width, _)) => format!("{label}{}", wrap(&program::with_real_path(text), label.len(), width)),
        None => format!("{label}{text}"),
    }
}

/// Wraps a text that starts in column `indent` to `width` columns, and indents the following lines to match. Words, and
/// commands between backticks, are never split.
pub fn wrap(text: &str, indent: usize, width: usize) -> String {
    let mut is_quoted = false;
    let words = text.split(|c| {
        is_quoted ^= c == '`';
        c == ' ' && !is_quoted
    });
    let mut lines: Vec<String> = Vec::new();
    for word in words {
        match lines.last_mut() {
            Some(line) if indent + line.width() + word.width() < width => line.extend([" ", word]),
            _ => lines.push(word.to_owned()),
        }
    }
    lines.join(&format!("\n{:indent$}", ""))
}

/// Returns the width of the terminal on stdout, or [`WIDTH_UNLIMITED`] if stdout is not a terminal.
pub fn width() -> usize {
    terminal_size().map_or(WIDTH_UNLIMITED, |(width, _)| width)
}

/// Returns the columns and rows of the terminal on stdout, or `None` if stdout is not a terminal.
pub fn terminal_size() -> Option<(usize, usize)> {
    size_of(std::io::stdout())
}

fn size_of(terminal: impl AsFd) -> Option<(usize, usize)> {
    let size = rustix::termios::tcgetwinsize(terminal).ok()?;
    (size.ws_col != 0 && size.ws_row != 0).then(|| (size.ws_col.into(), size.ws_row.into()))
}

/// Formats `1234567` as `1,234,567`.
pub fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at != 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Formats a number with its noun, as in `1 key` or `1,200 keys`.
pub fn counted(count: u64, one: &str, many: &str) -> String {
    format!("{} {}", grouped(count), if count == 1 { one } else { many })
}

/// Formats a size in binary units, such as `1.5 GiB`.
pub fn bytes(count: u64) -> String {
    const UNITS: [&str; 4] = ["KiB", "MiB", "GiB", "TiB"];
    if count < 1024 {
        return format!("{count} B");
    }
    let mut value = count as f64 / 1024.0;
    let mut unit = 0;
    while 1024.0 <= value && unit + 1 < UNITS.len() {
        value /= 1024.0;
        unit += 1;
    }
    format!("{value:.1} {}", UNITS[unit])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_align() {
        let rows = [vec![Cell::plain("ID"), Cell::plain("KEYS")], vec![Cell::plain("node1"), Cell::plain(7)]];
        assert_eq!(table(&rows, &[1], Style::PLAIN), "ID     KEYS\nnode1     7");
        assert_eq!(table_width(&rows), 11);
        assert_eq!(cut("abcdef", 5), "ab...");
        assert_eq!(cut("abcdef", 6), "abcdef");
    }

    #[test]
    fn wide_characters_take_two_columns_and_accents_none() {
        let row = |key| vec![Cell::plain(key), Cell::plain(1)];
        let rows = [row("用户"), row("e\u{301}"), row("abc")];
        assert_eq!(table(&rows, &[], Style::PLAIN), "用户  1\ne\u{301}     1\nabc   1");
        assert_eq!(cut("用户用户", 6), "用...");
        assert_eq!(wrap("用户 用户", 0, 8), "用户\n用户");
    }

    #[test]
    fn numbers_read_well() {
        assert_eq!(
            [grouped(0), grouped(999), grouped(1000), grouped(1_234_567)],
            ["0", "999", "1,000", "1,234,567"]
        );
        assert_eq!(
            [bytes(0), bytes(1023), bytes(1024), bytes(3 << 29)],
            ["0 B", "1023 B", "1.0 KiB", "1.5 GiB"]
        );
    }

    #[test]
    fn wrapping_keeps_words_and_commands_whole() {
        assert_eq!(wrap("ab  cd ef", 2, 8), "ab  cd\n  ef");
        assert_eq!(wrap("run `a b c` now", 0, 8), "run\n`a b c`\nnow");
        assert_eq!(wrap("abcdef g", 1, 0), "abcdef\n g");
    }
}
