//! Converts a script's result to a RESP reply. Whatever the script returns, `ringfort_resp::reply` can decode the
//! reply.

use std::borrow::Cow;

use ringfort_resp::{ReplyWriter, Rules, reply};

use crate::{
    error::Exceeded,
    heap::Heap,
    machine::Core,
    nest::{self, Level, Shape},
    number,
    value::{TableId, Value},
};

/// Maximum nesting of tables. It leaves two levels for enclosing replies, such as that of EXEC.
const DEPTH_MAX: usize = reply::DEPTH_MAX - 2;

/// Maximum size of a reply. A few tables that each contain the next one twice would expand to any size.
const REPLY_BYTES_MAX: usize = 48 << 20;

/// Maximum length of an error message. The rest of a line is left for the script's name and location.
const ERROR_BYTES_MAX: usize = reply::LINE_BYTES_MAX - 1024;

/// The state of a partly converted result.
#[derive(Debug, Default)]
pub(crate) struct Writer {
    result: Option<Value>,
    levels: Vec<Level>,
}

/// Truncates a string to what fits into a status or error line. As in Redis, it also ends at a zero byte.
pub(crate) fn line(text: &[u8]) -> &[u8] {
    until_zero(&text[..text.len().min(reply::LINE_BYTES_MAX)])
}

/// Returns the part of a string before its first zero byte, which is all that C code sees of it.
pub(crate) fn until_zero(text: &[u8]) -> &[u8] {
    &text[..memchr::memchr(0, text).unwrap_or(text.len())]
}

/// Fits an error message into a line. Under [`Rules::has_lua_errors_of_redis`], a message that is truncated says so.
pub(crate) fn error_line(text: &[u8], rules: Rules) -> Cow<'_, [u8]> {
    match line(text) {
        text if text.len() > ERROR_BYTES_MAX && rules.has_lua_errors_of_redis() => {
            [&text[..ERROR_BYTES_MAX], b" (truncated)"].concat().into()
        }
        text => text.into(),
    }
}

/// Strips trailing CR and LF bytes.
pub(crate) fn without_line_ends(mut text: &[u8]) -> &[u8] {
    while let [rest @ .., b'\r' | b'\n'] = text {
        text = rest;
    }
    text
}

impl Writer {
    pub(crate) fn start(&mut self, result: Value) {
        self.result = Some(result);
        self.levels.clear();
    }

    /// Continues the conversion. Returns `true` when the reply is complete, and `false` if the slice is used up first.
    /// After an error the caller must replace the partial reply with the error's text.
    pub(crate) fn resume(
        &mut self,
        core: &Core,
        out: &mut ReplyWriter<'_>,
    ) -> Result<bool, (Exceeded, &'static str)> {
        let heap = &core.heap;
        // A table can refer to one string many times, so its reply may be far larger than the memory of the run.
        let (bytes_max, exceeded) = match heap.strings.limit() {
            bytes if bytes < REPLY_BYTES_MAX && heap.rules.fits_commands_to_memory() => {
                (bytes, Exceeded::Memory)
            }
            _ => (REPLY_BYTES_MAX, Exceeded::Reply),
        };
        while let Some(value) = self.result.take().or_else(|| nest::next(&mut self.levels, heap)) {
            let start = out.len();
            match value {
                Value::Short(_) | Value::Long(_) => out.bulk(heap.strings.bytes(&value)),
                Value::Number(number) => out.integer(number::to_integer(number)),
                Value::Bool(value) if core.is_resp3 => out.boolean(value),
                Value::Bool(true) => out.integer(1),
                Value::Table(table) => {
                    self.levels.extend(head(table, heap, out).map_err(|text| (Exceeded::Reply, text))?)
                }
                _ => out.null(),
            }
            if self.levels.len() > DEPTH_MAX {
                return Err((Exceeded::Reply, "ERR reply nested too deep"));
            }
            if out.len() > bytes_max {
                return Err((exceeded, exceeded.text()));
            }
            heap.strings.charge_copy(out.len() - start);
            if !heap.strings.spend(1) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Writes a table that represents a scalar, or the header of an aggregate. Returns the level whose elements follow, if
/// any.
fn head(table: TableId, heap: &Heap, out: &mut ReplyWriter<'_>) -> Result<Option<Level>, &'static str> {
    if !heap.table(table).is_array() {
        heap.strings.spend(4);
        if scalar(table, heap, out)? {
            return Ok(None);
        }
        for (name, shape) in [("map", Shape::Map), ("set", Shape::Set)] {
            if let Value::Table(pairs) = heap.field(table, name) {
                let len = heap.pairs(pairs).count();
                if shape == Shape::Map {
                    out.map(len)
                } else {
                    out.set(len)
                }
                return Ok(Some(Level::new(pairs, shape, len)));
            }
        }
    }
    let len = heap.list_len(table);
    out.array(len);
    Ok(Some(Level::new(table, Shape::List, len)))
}

/// Writes a table that represents a scalar, such as `{ok = ...}` or `{err = ...}`. Returns `false` for any other table.
fn scalar(table: TableId, heap: &Heap, out: &mut ReplyWriter<'_>) -> Result<bool, &'static str> {
    let strings = &heap.strings;
    let text = |table, name| Some(heap.field(table, name)).filter(Value::is_string);
    if let Some(error) = text(table, "err") {
        let error = error_line(strings.bytes(&error), heap.rules);
        strings.charge_scan(error.len());
        out.error_bytes(without_line_ends(&error));
    } else if let Some(status) = text(table, "ok") {
        let status = strings.bytes(&status);
        if heap.rules.has_lua_errors_of_redis() && status.len() > reply::LINE_BYTES_MAX {
            return Err("ERR status reply of the script is longer than 64 KiB");
        }
        out.simple_bytes(line(status));
    } else if let Value::Number(number) = heap.field(table, "double") {
        strings.spend(number::FRACTION_UNITS);
        out.double(number);
    } else if let Some(number) = text(table, "big_number") {
        big_number(strings.bytes(&number), out);
    } else if let Value::Table(parts) = heap.field(table, "verbatim_string")
        && let (Some(format), Some(text)) = (text(parts, "format"), text(parts, "string"))
    {
        let format = [0, 1, 2].map(|i| strings.bytes(&format).get(i).copied().unwrap_or(b' '));
        out.verbatim(&format, strings.bytes(&text));
    } else {
        return Ok(false);
    }
    Ok(true)
}

/// Writes a big number. Invalid digits are sent as a bulk string, because a decoder would reject them as a number.
fn big_number(text: &[u8], out: &mut ReplyWriter<'_>) {
    let ([b'-' | b'+', digits @ ..] | digits) = text;
    if text.len() <= reply::LINE_BYTES_MAX && !digits.is_empty() && digits.iter().all(u8::is_ascii_digit) {
        out.big_number(&String::from_utf8_lossy(text));
    } else {
        out.bulk(text);
    }
}
