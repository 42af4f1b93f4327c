//! The errors of stream commands, with Redis's texts.

use crate::{SHORT_KEY_BYTES_MAX, commands::c_str, error::CommandError};

/// Maximum number of bytes of a subcommand that an error quotes.
const SUBCOMMAND_BYTES_MAX: usize = 128;

/// The stream errors that quote no argument.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum StreamError {
    #[error("ERR Invalid stream ID specified as stream command argument")]
    Id,
    #[error("ERR invalid start ID for the interval")]
    IntervalStart,
    #[error("ERR invalid end ID for the interval")]
    IntervalEnd,
    #[error("ERR The ID specified in XADD must be greater than 0-0")]
    IdZero,
    #[error("ERR The ID specified in XADD is equal or smaller than the target stream top item")]
    IdNotRising,
    #[error("ERR The stream has exhausted the last possible ID, unable to add more items")]
    Exhausted,
    #[error("ERR Elements are too large to be stored")]
    EntryTooLarge,
    #[error("ERR syntax error, MAXLEN and MINID options at the same time are not compatible")]
    TwoBounds,
    #[error("ERR The MAXLEN argument must be >= 0.")]
    NegativeMaxLen,
    #[error("ERR The LIMIT argument must be >= 0.")]
    NegativeLimit,
    #[error("ERR syntax error, LIMIT cannot be used without specifying a trimming strategy")]
    LimitWithoutBound,
    #[error("ERR syntax error, XTRIM must be called with a trimming strategy")]
    NoBound,
    #[error("ERR syntax error, LIMIT cannot be used without the special ~ option")]
    ExactLimit,
    #[error("ERR entries_added must be positive")]
    NegativeAdded,
    #[error("ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id")]
    BelowGivenDeleted,
    #[error("ERR The ID specified in XSETID is smaller than current max_deleted_entry_id")]
    BelowDeleted,
    #[error("ERR The ID specified in XSETID is smaller than the target stream top item")]
    BelowLastEntry,
    #[error("ERR The entries_added specified in XSETID is smaller than the target stream length")]
    AddedBelowLen,
    #[error("ERR timeout is not an integer or out of range")]
    TimeoutNotInteger,
    #[error("ERR timeout is negative")]
    TimeoutNegative,
    #[error("ERR timeout is out of range")]
    TimeoutTooLong,
    #[error("ERR Unbalanced 'xread' list of streams: for each stream key an ID or '$' must be specified.")]
    UnbalancedRead,
    #[error(
        "ERR Unbalanced 'xreadgroup' list of streams: for each stream key an ID or '>' must be specified."
    )]
    UnbalancedGroupRead,
    #[error("ERR The GROUP option is only supported by XREADGROUP. You called XREAD instead.")]
    GroupInRead,
    #[error("ERR The NOACK option is only supported by XREADGROUP. You called XREAD instead.")]
    NoAckInRead,
    #[error("ERR Missing GROUP option for XREADGROUP")]
    MissingGroup,
    #[error("ERR the names of group and consumer are too long for so many streams: read fewer at a time")]
    NamesTooLong,
    #[error(
        "ERR The $ ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer by \
         specifying a proper ID, or use the > ID to get new messages. The $ ID would just return an empty result set."
    )]
    LastInGroupRead,
    #[error(
        "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option."
    )]
    NewInRead,
    #[error("ERR value for ENTRIESREAD must be positive or -1")]
    NegativeRead,
    #[error(
        "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the MKSTREAM \
         option to create an empty stream automatically."
    )]
    NoStream,
    #[error("ERR COUNT must be > 0")]
    ClaimCount,
    #[error("ERR The CLAIM option is only supported by XREADGROUP. You called XREAD instead.")]
    ClaimInRead,
    #[error("ERR min-idle-time is not an integer or out of range")]
    IdleNotInteger,
    #[error("ERR min-idle-time must be a positive integer")]
    IdleNegative,
    #[error("ERR Number of IDs must be a positive integer")]
    DeleteCount,
    #[error("ERR The `numids` parameter must match the number of arguments")]
    DeleteTooFewIds,
    #[error("ERR mode must be SILENT, FAIL, or FATAL")]
    ReleaseMode,
    #[error("ERR numids must be a positive integer")]
    ReleaseCount,
    #[error("ERR number of IDs doesn't match numids")]
    ReleaseTooFewIds,
    #[error("ERR syntax error, expected IDS keyword")]
    ReleaseWithoutIds,
    #[error("ERR Invalid RETRYCOUNT value, must be >= 0")]
    NegativeRetryCount,
    #[error("BUSYGROUP Consumer Group name already exists")]
    BusyGroup,
}

/// Builds an error by replacing each `{}` in `text` with an argument.
pub(super) fn quoting(text: &str, args: &[&[u8]]) -> CommandError {
    let args = args.iter().map(|arg| c_str(&arg[..arg.len().min(SHORT_KEY_BYTES_MAX)])).chain([&[][..]]);
    let parts = text.split("{}").zip(args).flat_map(|(text, arg)| [text.as_bytes(), arg]);
    CommandError::Quoting(parts.flatten().copied().collect())
}

/// The error for a missing consumer group of a stream that exists.
pub(super) fn no_group(key: &[u8], group: &[u8]) -> CommandError {
    quoting("NOGROUP No such consumer group '{}' for key name '{}'", &[group, key])
}

pub(super) fn no_key_or_group(key: &[u8], group: &[u8]) -> CommandError {
    quoting("NOGROUP No such key '{}' or consumer group '{}'", &[key, group])
}

pub(super) fn subcommand_syntax(command: &str, subcommand: &[u8]) -> CommandError {
    let args = [&subcommand[..subcommand.len().min(SUBCOMMAND_BYTES_MAX)], command.as_bytes()];
    quoting("ERR unknown subcommand or wrong number of arguments for '{}'. Try {} HELP.", &args)
}
