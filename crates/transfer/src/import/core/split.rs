//! Replaces a write whose request or reply may exceed the limits for clients by smaller ones with the same effect.

use ringfort_resp::{Command, Limits, parse_i64};
use ringfort_session::Layout;

use super::Write;

/// Bytes of elements at which a piece ends.
const PIECE_BYTES: usize = if cfg!(test) { 60 } else { 1 << 20 };
/// More than the bytes that an argument takes in a request beyond its text.
const ARG_BYTES: usize = 16;

impl Write {
    /// Whether a proxy accepts the write as one request.
    pub(crate) fn fits_a_request(&self) -> bool {
        let limits = Limits::default();
        self.args.len() <= limits.args_max
            && self.args.iter().all(|arg| arg.len() <= limits.bulk_bytes_max)
            && self.request_bytes() <= limits.command_bytes_max
    }

    /// At least the bytes that the write takes in a request.
    pub(crate) fn request_bytes(&self) -> usize {
        request_bytes(&self.args)
    }

    /// Returns the writes to execute instead of this one; `None` if it is small or cannot be divided.
    pub fn split(&self) -> Option<Vec<Self>> {
        if let Some(removal) = self.without_reply() {
            return Some(vec![removal]);
        }
        if request_bytes(&self.args) <= 2 * PIECE_BYTES {
            return None;
        }
        let Layout { start, width, is_counted, .. } =
            Layout::of(self.spec, self.args.len(), |i| &self.args[i])?;
        let (head, mut rest) = self.args.split_at_checked(start)?;
        let mut pieces = Vec::new();
        while !rest.is_empty() {
            let mut args = head.to_vec();
            let mut bytes = 0;
            while bytes < PIECE_BYTES && !rest.is_empty() {
                let element = rest.split_off(..width)?;
                bytes += request_bytes(element);
                args.extend_from_slice(element);
            }
            if is_counted {
                args[start - 1] = ((args.len() - start) / width).to_string().into_bytes();
            }
            pieces.push(Self { args, ..*self });
        }
        Some(pieces)
    }

    /// Returns another command in the same database.
    pub(crate) fn replaced(&self, command: Command, args: &[&[u8]]) -> Self {
        let spec = command.spec();
        let args = [spec.name.as_bytes()].iter().chain(args).map(|arg| arg.to_vec()).collect();
        Self { database: self.database, args, target_at: None, spec }
    }

    /// Turns a pop of several elements into a command that removes them without returning them.
    fn without_reply(&self) -> Option<Self> {
        let [_, key, count] = &self.args[..] else { return None };
        let count = parse_i64(count).filter(|count| *count > 1)?;
        let (command, first, last) = match self.spec.command {
            Command::LPop => (Command::LTrim, count, -1),
            Command::RPop => (Command::LTrim, 0, (-count - 1).max(-i64::MAX)),
            Command::ZPopMin => (Command::ZRemRangeByRank, 0, count - 1),
            Command::ZPopMax => (Command::ZRemRangeByRank, -count, -1),
            _ => return None,
        };
        Some(self.replaced(command, &[key, first.to_string().as_bytes(), last.to_string().as_bytes()]))
    }
}

fn request_bytes(args: &[Vec<u8>]) -> usize {
    args.iter().map(|arg| ARG_BYTES + arg.len()).sum()
}

#[cfg(test)]
mod tests {
    use super::super::Action;
    use super::super::rewrite::tests::actions;

    #[test]
    fn large_requests_and_replies_are_avoided() {
        let table = "
            SADD k a b ->
            DEL k ->
            LPUSH k a b c d e f -> lpush k a b c d; lpush k e f
            ZADD k GT CH 1 a 2 b 3 c -> zadd k GT CH 1 a 2 b; zadd k GT CH 3 c
            HSETEX k PXAT 5 FIELDS 3 a 1 b 2 c 3 -> hsetex k PXAT 5 FIELDS 2 a 1 b 2; hsetex k PXAT 5 FIELDS 1 c 3
            HPERSIST k FIELDS 3 a b c d ->
            XADD k 1-1 a 1 b 2 c 3 ->
            LPOP k 5 -> ltrim k 5 -1
            RPOP k 5 -> ltrim k 0 -6
            ZPOPMIN k 5 -> zremrangebyrank k 0 4
            ZPOPMAX k 5 -> zremrangebyrank k -5 -1";
        for (sent, expected) in table.trim().lines().map(|line| line.split_once("->").unwrap()) {
            let [Action::Write(write)] = &actions(sent).unwrap()[..] else { panic!("{sent}") };
            let pieces = write.split().unwrap_or_default();
            let shown: Vec<_> =
                pieces.iter().map(|it| String::from_utf8(it.args.join(&b' ')).unwrap()).collect();
            assert_eq!(shown.join("; "), expected.trim(), "{sent}");
        }
    }
}
