//! Judges commands by a user's compiled rights.
//!
//! Every replica judges the commands of a script, so a change of a verdict, or of the work that it is charged, needs a
//! feature level.
//!
//! | size | field of the encoding |
//! | --- | --- |
//! | 4 + n | the user's name |
//! | .. | each selector, the root first: its commands, its key patterns, its channel patterns |

use super::commands::CommandSet;
use super::pattern::{Patterns, READ, WRITE};
use super::{Denial, Reason, Selector};
use crate::frame::{Reader, WireError, put_bytes};
use ringfort_resp::commands::{is_option, key_flags_among};
use ringfort_resp::{Command, CommandSpec};

/// Most comparisons for one command, about 0.1 s. A key or channel beyond them is denied.
const WORK_MAX: usize = 32 << 20;
/// Most comparisons of [`Rights::allow_at_once`].
const FAST_WORK_MAX: usize = 1024;
/// The comparisons that looking at one key or channel counts as, before any pattern.
const NAME_WORK: usize = 4;

/// What a restricted user may do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rights {
    user: String,
    root: Grant,
    others: Vec<Grant>,
}

/// A compiled [`Selector`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Grant {
    commands: CommandSet,
    keys: Patterns,
    channels: Patterns,
}

/// A command that is being judged.
struct Call<'a, 'w> {
    spec: &'a CommandSpec,
    /// The number of arguments, including the name.
    argc: usize,
    arg: &'a dyn Fn(usize) -> &'w [u8],
}

impl Rights {
    /// Compiles selectors, of which the first is the root.
    pub(super) fn new<'a>(user: &str, selectors: impl Iterator<Item = &'a Selector>) -> Self {
        let mut grants = selectors.map(Grant::new);
        Self { user: user.to_owned(), root: grants.next().unwrap_or_default(), others: grants.collect() }
    }

    /// The user's name.
    pub fn user(&self) -> &str {
        &self.user
    }

    /// Whether the root selector surely allows a command without subcommands whose only key is `key`, whatever its other
    /// arguments are. After `false`, [`Rights::judge`] may still allow the command.
    #[inline]
    pub fn allow_at_once(&self, spec: &CommandSpec, key: &[u8]) -> bool {
        // The patterns of SORT read further keys, and the "key" of SPUBLISH is a channel.
        if matches!(spec.command, Command::Sort | Command::SortRo | Command::SPublish) {
            return false;
        }
        // Options decide which rights SET, DELEX and BITFIELD need, so every write is asked for both.
        let access = if spec.is_write { READ | WRITE } else { READ };
        self.root.commands.has_bit(spec.command) && self.root.keys.allow(key, access, &mut { FAST_WORK_MAX })
    }

    /// Judges a command whose arity is right. It has `argc` arguments including the name, and `arg` returns one by its
    /// index. The comparisons that this takes are added to `work`.
    ///
    /// # Errors
    /// No selector allows the command with all its keys and channels.
    pub fn judge<'w>(
        &self,
        spec: &CommandSpec,
        argc: usize,
        arg: &dyn Fn(usize) -> &'w [u8],
        work: &mut usize,
    ) -> Result<(), Denial> {
        // A client can always become another user, or leave.
        if matches!(spec.command, Command::Auth | Command::Hello | Command::Quit | Command::Reset) {
            return Ok(());
        }
        let (call, mut work_left) = (Call { spec, argc, arg }, WORK_MAX);
        let mut greatest = Some((Reason::Command, 0));
        for grant in self.grants() {
            greatest = grant.judge(&call, &mut work_left).err().and_then(|denied| greatest.max(Some(denied)));
            if greatest.is_none() {
                break;
            }
        }
        *work += WORK_MAX - work_left;
        let Some((reason, index)) = greatest else { return Ok(()) };
        Err(match (reason, index) {
            (Reason::Command, _) => Denial::new(reason, spec.name.as_bytes()),
            (Reason::SortPattern, _) => {
                Denial::new(reason, if is_option(arg(index), "by") { b"BY" } else { b"GET" })
            }
            (_, 0) => Denial::new(reason, b"*"),
            _ => Denial::new(reason, arg(index)),
        })
    }

    /// Whether any selector has the channel `name`, or literally has the pattern `name`.
    pub fn allow_subscription(&self, name: &[u8], is_pattern: bool) -> bool {
        let mut work_left = WORK_MAX;
        self.grants().any(|grant| grant.has_channel(name, is_pattern, &mut work_left))
    }

    /// Appends the encoding.
    pub fn encode(&self, out: &mut Vec<u8>) {
        put_bytes(out, self.user.as_bytes());
        for grant in self.grants() {
            grant.commands.encode(out);
            grant.keys.encode(out);
            grant.channels.encode(out);
        }
    }

    /// Reads what [`Rights::encode`] wrote.
    ///
    /// # Errors
    /// The bytes are malformed.
    pub fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        let mut r = Reader::new(bytes, "rights");
        let mut rights =
            Self { user: r.text()?.to_owned(), root: Grant::decode(&mut r)?, others: Vec::new() };
        while !r.is_empty() {
            rights.others.push(Grant::decode(&mut r)?);
        }
        Ok(rights)
    }

    fn grants(&self) -> impl Iterator<Item = &Grant> {
        core::iter::once(&self.root).chain(&self.others)
    }
}

/// Whether any selector has the right to read `key`, whatever its commands are. The comparisons are taken from
/// `work_left`, and a key for which they do not suffice is denied.
pub fn may_read_key(rights: &Rights, key: &[u8], work_left: &mut usize) -> bool {
    rights.grants().any(|grant| grant.keys.allow(key, READ, work_left))
}

/// Like [`may_read_key`], for all keys that start with `prefix`.
pub fn may_read_prefix(rights: &Rights, prefix: &[u8], work_left: &mut usize) -> bool {
    rights.grants().any(|grant| grant.keys.allow_prefix(prefix, READ, work_left))
}

impl Grant {
    fn new(selector: &Selector) -> Self {
        let keys = selector.keys.iter().map(|(pattern, access)| (pattern.as_bytes(), *access));
        let channels = selector.channels.iter().map(|pattern| (pattern.as_bytes(), 0));
        Self {
            commands: CommandSet::new(selector.starts_with_all_commands, &selector.commands),
            keys: Patterns::new(selector.has_all_keys, keys),
            channels: Patterns::new(selector.has_all_channels, channels),
        }
    }

    fn decode(r: &mut Reader<'_>) -> Result<Self, WireError> {
        Ok(Self {
            commands: CommandSet::decode(r)?,
            keys: Patterns::decode(r)?,
            channels: Patterns::decode(r)?,
        })
    }

    /// The error has the index of the argument that is denied, or 0 if it is the command or all keys.
    fn judge(&self, call: &Call<'_, '_>, work_left: &mut usize) -> Result<(), (Reason, usize)> {
        let &Call { spec, argc, arg } = call;
        *work_left = work_left.saturating_sub(1 + self.commands.exception_count());
        if !self.commands.contains(spec.command, (argc > 1).then(|| arg(1))) {
            return Err((Reason::Command, 0));
        }
        let channels = match spec.command {
            Command::Publish | Command::SPublish => 1..argc.min(2),
            Command::Subscribe | Command::SSubscribe | Command::PSubscribe => 1..argc,
            // The command table lists its channels as keys, for routing.
            Command::SUnsubscribe => 0..0,
            _ => return self.judge_keys(call, work_left),
        };
        let is_pattern = spec.command == Command::PSubscribe;
        let denied = channels.into_iter().find(|i| !self.has_channel(arg(*i), is_pattern, work_left));
        denied.map_or(Ok(()), |i| Err((Reason::Channel, i)))
    }

    fn judge_keys(&self, call: &Call<'_, '_>, work_left: &mut usize) -> Result<(), (Reason, usize)> {
        let &Call { spec, argc, arg } = call;
        // Finding the keys may scan all arguments, for each selector again.
        *work_left = work_left.checked_sub(argc).ok_or((Reason::Key, 0))?;
        for (nth, i) in spec.keys_among(argc, arg).enumerate() {
            *work_left = work_left.saturating_sub(NAME_WORK);
            if !self.keys.allow(arg(i), access_of(key_flags_among(spec, nth, argc, arg)), work_left) {
                return Err((Reason::Key, i));
            }
        }
        // These commands read the values of keys that their arguments do not name.
        let unnamed = match spec.command {
            Command::Sort | Command::SortRo => sort_pattern(call).map(|i| (Reason::SortPattern, i)),
            Command::Ringfort if spec.short_name() == "backup" => {
                // A probe only counts keys, and a restore by a user with key patterns needs it.
                let is_probe = argc > 2 && arg(2).eq_ignore_ascii_case(b"probe");
                (!is_probe).then_some((Reason::Key, 0))
            }
            _ => None,
        };
        unnamed.filter(|_| !self.keys.include(b"*", READ, work_left)).map_or(Ok(()), Err)
    }

    fn has_channel(&self, name: &[u8], is_pattern: bool, work_left: &mut usize) -> bool {
        let Some(left) = work_left.checked_sub(NAME_WORK) else { return false };
        *work_left = left;
        if is_pattern {
            self.channels.include(name, 0, work_left)
        } else {
            self.channels.allow(name, 0, work_left)
        }
    }
}

/// The rights that a key with these flags of the command table needs.
fn access_of(flags: &[&str]) -> u8 {
    let access = |flag: &&str| match *flag {
        "access" => READ,
        "insert" | "update" | "delete" => WRITE,
        _ => 0,
    };
    flags.iter().map(access).fold(0, |all, access| all | access)
}

/// The index of SORT's first GET, or first BY whose pattern has a star.
fn sort_pattern(&Call { argc, arg, .. }: &Call<'_, '_>) -> Option<usize> {
    let mut at = 2;
    while at + 1 < argc {
        let is = |name| is_option(arg(at), name);
        if is("get") || is("by") && arg(at + 1).contains(&b'*') {
            return Some(at);
        }
        at += 1 + usize::from(is("store") || is("by")) + 2 * usize::from(is("limit"));
    }
    None
}
