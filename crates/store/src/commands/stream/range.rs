//! XLEN, XRANGE and XREVRANGE.

use ringfort_resp::{Command, ReplyWriter};

use super::{ids, parse_clamped};
use crate::{
    commands::{Done, is_option},
    error::CommandError,
    keyspace::Reader,
    record::Record,
    task::SEARCH,
    types::stream::Stream,
};

/// `XLEN key`.
pub(super) fn xlen(reader: &mut Reader<'_>, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let [key] = args else { return Err(CommandError::Arity("xlen")) };
    let stream = reader.get(key)?.map(Record::value).unwrap_or_default().stream()?;
    if reader.expired.is_empty() {
        reply.integer(stream.map_or(0, Stream::len) as i64);
    }
    Ok(())
}

/// `XRANGE key start end [COUNT count]`, `XREVRANGE key end start [COUNT count]`.
pub(super) fn xrange(
    reader: &mut Reader<'_>,
    command: Command,
    args: &[&[u8]],
    reply: &mut ReplyWriter<'_>,
) -> Done {
    let [key, from, to, options @ ..] = args else { return Err(CommandError::Arity(command.spec().name)) };
    let is_reversed = command == Command::XRevRange;
    let (start, end) = if is_reversed { (to, from) } else { (from, to) };
    let (start, end, mut count) = (ids::start(start)?, ids::end(end)?, usize::MAX);
    for option in options.chunks(2) {
        match option {
            [name, text] if is_option(name, "count") => count = parse_clamped(text)? as usize,
            _ => return Err(CommandError::Syntax),
        }
    }
    reader.walk(&[key], &[], reply, async move |inputs, call| {
        call.pace.spend(SEARCH).await;
        match inputs.first().stream()?.map(|stream| &stream.entries) {
            None => call.reply.empty_array(),
            Some(_) if count == 0 => call.reply.null_array(),
            Some(entries) if is_reversed => {
                call.write_entries(entries.falling(end).take_while(|entry| start <= entry.id).take(count))
                    .await?;
            }
            Some(entries) => {
                call.write_entries(entries.rising(start).take_while(|entry| entry.id <= end).take(count))
                    .await?;
            }
        }
        Ok(())
    })
}
