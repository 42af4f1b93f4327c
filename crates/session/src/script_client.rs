//! What a running script has in place of a connection, wherever it runs: in a partition, or in a proxy.
//!
//! [`ScriptClient`] decides which commands `redis.call` accepts, and executes those that need no key. In a partition it is
//! part of `apply`, so a change of any answer needs a feature level.

mod permissions;
mod reads;

pub use permissions::ScriptPermissions;

use ringfort_lua::{Exceeded, Limits, LogLevel};
use ringfort_resp::{
    Command, CommandSpec, NOTHING_CHANGED, ReplyWriter, Rules, SORT_IN_SCRIPT, SortOption, SortPattern,
    commands, parse_i64, sort_options,
};
use ringfort_ring::{ImpliedTags, UNSHARDED_DATABASES};
use ringfort_wire::acl::Rights;
use ringfort_wire::{WireError, carried};

/// From level 7 on, one unit of the `script-units` setting buys this many store steps or engine units. Each
/// takes up to about 30 ns, so the default budget ends a loop within 5 s. A loop iteration still costs a whole unit,
/// because it pays for the arithmetic in it.
pub const STEPS_PER_UNIT: u64 = 3;

/// The error for a command that no script may call.
pub const NOT_ALLOWED: &str = "ERR This Redis command is not allowed from script";
/// The error for a script that has published more than it may. From level 7 on, it ends the run.
pub const TOO_MANY_MESSAGES: &str = "ERR a script publishes at most 8 MiB; split it into several";
/// The error for a script that may write, and was called with EVAL_RO, EVALSHA_RO or FCALL_RO.
pub const NOT_READ_ONLY: &str = "ERR Can not execute a script with write flag using *_ro command.";

const UNKNOWN: &str = "ERR Unknown Redis command called from script";
const WRONG_ARITY: &str = "ERR Wrong number of args calling Redis command from script";
const READ_ONLY: &str = "ERR Write commands are not allowed from read-only scripts.";
const UNSHARDED_SELECT: &str =
    "ERR databases 16 to 31 are unsharded, and a script can neither leave nor enter one";

/// Most bytes that one run publishes; each message counts [`MESSAGE_BYTES`] more than its channel and payload.
const PUBLISHED_BYTES_MAX: usize = 8 << 20;
const MESSAGE_BYTES: usize = 128;

/// Most lines that one run logs, and the bytes of each.
const LOG_LINES_MAX: u8 = 100;
const LOG_BYTES_MAX: usize = 1024;

/// Most denied commands of one run that reach ACL LOG.
const LOGGED_DENIALS_MAX: u8 = 16;
/// Most flushes of one run that become events: one for each database.
const REPORTED_FLUSHES_MAX: u8 = 32;
/// The comparisons of a name with a pattern that are charged as one step.
const COMPARISONS_PER_STEP: usize = 8;

/// Most keys to which the COUNT of a script's SCAN is raised. A batch can have twice as many, and `unpack` takes 8,000.
const SCAN_COUNT_MAX: u16 = 1000;

/// The rights of a script's user, and what judging by them has used up.
#[derive(Debug)]
struct Restriction {
    rights: Rights,
    /// The comparisons that are not charged yet.
    work: usize,
    logged_denials: u8,
}

/// The state that the commands of one run of a script share.
#[derive(Debug)]
pub struct ScriptClient {
    /// The selected database.
    pub database: u8,
    /// What TIME answers throughout the run, in microseconds since 1970.
    pub time_us: u64,
    /// Whether the script has called TIME.
    pub has_read_time: bool,
    /// The published messages and the denied commands, encoded to [travel in front of the reply](carried).
    pub published: Vec<u8>,
    /// What the messages count towards [`PUBLISHED_BYTES_MAX`].
    published_bytes: usize,
    rules: Rules,
    may_write: bool,
    logged_lines: u8,
    reported_flushes: u8,
    /// The calls of SCAN without COUNT so far, up to [`SCAN_COUNT_MAX`].
    scans: u16,
    /// `None` if the user may do everything.
    restriction: Option<Box<Restriction>>,
    /// `None` unless a client-side cache must learn what the script reads.
    reads: Option<Box<reads::ReportedReads>>,
}

impl ScriptClient {
    /// The state at the start of a run.
    #[inline]
    pub fn new(rules: Rules, database: u8, time_us: u64, may_write: bool) -> Self {
        Self {
            database,
            time_us,
            has_read_time: false,
            published: Vec::new(),
            published_bytes: 0,
            rules,
            may_write,
            logged_lines: 0,
            reported_flushes: 0,
            scans: 0,
            restriction: None,
            reads: None,
        }
    }

    /// Returns the COUNT to append to a SCAN that has none: the n-th such call examines at least n keys.
    ///
    /// A script that walks through a whole database thus needs few calls, each of which may be a round trip while all
    /// clients wait. One that reads only some batches gets the usual size.
    #[cold]
    pub fn read_ahead(&mut self, args: &[&[u8]]) -> Option<String> {
        // A script that gives a COUNT may rely on it to bound its work.
        if args.iter().skip(1).step_by(2).any(|name| commands::is_option(name, "count")) {
            return None;
        }
        self.scans = (self.scans + 1).min(SCAN_COUNT_MAX);
        let is_raised = self.rules.batches_script_scans()
            && ringfort_resp::ScanArgs::parse(args).is_ok_and(|scan| scan.count < self.scans.into());
        is_raised.then(|| self.scans.to_string())
    }

    /// Returns the arguments of a SORT or SORT_RO with the option [`SORT_IN_SCRIPT`], if that can change its reply.
    #[cold]
    pub fn mark_sort<'a>(&self, args: &[&'a [u8]]) -> Option<Vec<&'a [u8]>> {
        let (key, options) = args.split_first().filter(|_| self.rules.sorts_sets_in_scripts())?;
        sort_options(options.iter().copied())
            .any(|option| option == SortOption::By(SortPattern::Nothing))
            .then(|| [&[*key, SORT_IN_SCRIPT], options].concat())
    }

    /// Restricts the run to the encoded rights that came with the script.
    ///
    /// # Errors
    /// The rights are malformed, so the script must not run.
    pub fn restrict(&mut self, rights: &[u8]) -> Result<(), WireError> {
        self.restriction =
            Some(Box::new(Restriction { rights: Rights::decode(rights)?, work: 0, logged_denials: 0 }));
        Ok(())
    }

    /// Writes the error for a command that the script's user may not send, and returns whether it did. Any other
    /// command is left to [`ScriptClient::accept`].
    #[inline]
    pub fn deny(&mut self, words: &[&[u8]], reply: &mut ReplyWriter<'_>) -> bool {
        self.restriction.is_some() && self.deny_restricted(words, reply)
    }

    #[cold]
    fn deny_restricted(&mut self, words: &[&[u8]], reply: &mut ReplyWriter<'_>) -> bool {
        // As in Redis, a missing right is reported before a write in a read-only script, and after the other errors.
        let spec = self.look_up(words).filter(|_| matches!(self.accept(words), Ok(_) | Err(READ_ONLY)));
        let (Some(spec), Some(restriction)) = (spec, self.restriction.as_deref_mut()) else { return false };
        let Restriction { rights, work, logged_denials } = restriction;
        let Err(denial) = rights.judge(spec, words.len(), &|i| words[i], work) else { return false };
        if *logged_denials < LOGGED_DENIALS_MAX {
            *logged_denials += 1;
            carried::put_denial(&mut self.published, rights.user(), &denial);
        }
        reply.error(&denial.error_in_script(rights.user()));
        true
    }

    /// Answers `redis.acl_check_cmd`: whether the user may send a command, or `None` if there is no such command.
    pub fn may_call(&mut self, words: &[&[u8]]) -> Option<bool> {
        let spec = self.look_up(words)?;
        let restriction = self.restriction.as_deref_mut().filter(|_| spec.is_arity_ok(words.len()));
        Some(
            restriction
                .is_none_or(|it| it.rights.judge(spec, words.len(), &|i| words[i], &mut it.work).is_ok()),
        )
    }

    /// Takes the steps that judging has cost since the last call. Every replica gets the same number.
    #[inline]
    pub fn take_judging_steps(&mut self) -> u64 {
        self.restriction
            .as_mut()
            .map_or(0, |it| (core::mem::take(&mut it.work) / COMPARISONS_PER_STEP) as u64)
    }

    /// Looks up a command's spec. A command of a later feature level is unknown, as it would be to an older replica.
    #[inline]
    pub fn look_up(&self, words: &[&[u8]]) -> Option<&'static CommandSpec> {
        let spec = match *words.first()? {
            b"GET" | b"get" => return Some(Command::Get.spec()),
            name => commands::lookup(name)?,
        };
        let spec = match words.get(1) {
            Some(name) if !spec.subcommands.is_empty() => spec.subcommand(name)?,
            _ => spec,
        };
        self.rules.knows(spec).then_some(spec)
    }

    /// Returns the spec of a command that the script calls.
    ///
    /// # Errors
    /// The command is unknown, has the wrong number of arguments, or is not for this script.
    #[inline(always)]
    pub fn accept(&self, words: &[&[u8]]) -> Result<&'static CommandSpec, &'static str> {
        let spec = self.look_up(words).ok_or(UNKNOWN)?;
        if !spec.is_arity_ok(words.len()) {
            return Err(WRONG_ARITY);
        }
        // The table has the flags of Redis 7.0, which lets no script send a blocking pop or WAIT.
        let is_wait = || {
            self.rules.answers_waits_in_scripts() && matches!(spec.command, Command::Wait | Command::WaitAof)
        };
        if spec.is_noscript && !spec.is_blocking && !is_wait() {
            return Err(NOT_ALLOWED);
        }
        if spec.is_write && !self.may_write { Err(READ_ONLY) } else { Ok(spec) }
    }

    /// Executes a command of [`Scope::Connection`](ringfort_resp::Scope::Connection). PUBLISH and SPUBLISH answer 0,
    /// because the subscribers are not known here.
    ///
    /// # Errors
    /// The command's error. Only commands whose reply is the same on every replica are allowed.
    pub fn execute(
        &mut self,
        tags: &ImpliedTags,
        command: Command,
        args: &[&[u8]],
        reply: &mut ReplyWriter<'_>,
    ) -> Result<(), &'static str> {
        match (command, args) {
            (Command::Ping, []) => reply.simple("PONG"),
            (Command::Ping | Command::Echo, [text]) => reply.bulk(text),
            (Command::Ping, _) => return Err("ERR wrong number of arguments for 'ping' command"),
            (Command::Time, _) => {
                self.has_read_time = true;
                reply.array(2);
                for part in [self.time_us / 1_000_000, self.time_us % 1_000_000] {
                    reply.bulk(part.to_string().as_bytes());
                }
            }
            (Command::Select, [number]) => {
                self.select(number)?;
                reply.ok();
            }
            (Command::Publish | Command::SPublish, _) if !self.may_write => return Err(READ_ONLY),
            (Command::Publish | Command::SPublish, [channel, payload]) => {
                let bytes = self.published_bytes + MESSAGE_BYTES + channel.len() + payload.len();
                if bytes > PUBLISHED_BYTES_MAX {
                    return Err(TOO_MANY_MESSAGES);
                }
                self.published_bytes = bytes;
                carried::put(&mut self.published, command == Command::SPublish, channel, payload);
                reply.integer(0);
            }
            (Command::Wait | Command::WaitAof, [counts @ .., timeout])
                if self.rules.answers_waits_in_scripts() =>
            {
                answer_wait(counts, timeout, reply)?;
            }
            (Command::Cluster, [what, key]) if what.eq_ignore_ascii_case(b"keyslot") => {
                reply.integer(tags.slot_of(key).0.into())
            }
            _ => return Err(NOT_ALLOWED),
        }
        Ok(())
    }

    /// Reports a command that the script is about to execute to its client's session, if it is a flush or a swap.
    #[inline]
    pub fn report_flush(&mut self, command: Command) {
        if matches!(command, Command::FlushAll | Command::FlushDb | Command::SwapDb)
            && self.reported_flushes < REPORTED_FLUSHES_MAX
        {
            self.reported_flushes += 1;
            carried::reports::put_flush(&mut self.published, command, self.database, self.time_us / 1000);
        }
    }

    /// Selects the database for the script's further commands.
    fn select(&mut self, number: &[u8]) -> Result<(), &'static str> {
        let number = parse_i64(number).ok_or("ERR value is not an integer or out of range")?;
        let database = u8::try_from(number).ok().filter(|database| *database < self.rules.databases());
        let database = database.ok_or("ERR DB index is out of range")?;
        // An unsharded database has its keys in a slot of its own, and takes part in no distributed transaction.
        if database != self.database && UNSHARDED_DATABASES.contains(&database.max(self.database)) {
            return Err(UNSHARDED_SELECT);
        }
        self.database = database;
        Ok(())
    }

    /// Writes a message of `redis.log` to the process's log.
    pub fn log(&mut self, level: LogLevel, text: &[u8]) {
        if self.logged_lines == LOG_LINES_MAX {
            return;
        }
        self.logged_lines += 1;
        let text = text[..text.len().min(LOG_BYTES_MAX)].escape_ascii();
        match level {
            LogLevel::Debug | LogLevel::Verbose => tracing::debug!(%text, "message from a script"),
            LogLevel::Notice => tracing::info!(%text, "message from a script"),
            LogLevel::Warning => tracing::warn!(%text, "message from a script"),
        }
    }
}

/// The limits of a run, in the units of the engine, given the settings `script-units` and `script-bytes`.
#[inline]
pub fn limits(rules: Rules, units: u64, bytes: u64) -> Limits {
    let units = if rules.charges_work() { units.saturating_mul(STEPS_PER_UNIT) } else { units };
    Limits { units, bytes: bytes.clamp(64 << 10, 1 << 30) as usize }
}

/// Names a limit of the interpreter for a client; `None` if the error says all, or the interpreter itself has failed.
pub fn limit_name(exceeded: Exceeded) -> Option<&'static str> {
    Some(match exceeded {
        Exceeded::Units => "the setting script-units",
        Exceeded::Memory => "the setting script-bytes",
        Exceeded::Operation => "the size of one operation in Lua",
        Exceeded::Reply => "the largest reply (48 MiB, 30 levels)",
        Exceeded::String => "the longest string (32 MiB)",
        Exceeded::Command => "the largest command (48 MiB)",
        Exceeded::Pattern => "the longest pattern (64 KiB)",
        Exceeded::Source => "the longest source that Lua compiles",
        Exceeded::LibraryWrite | Exceeded::Panic => return None,
    })
}

/// The text of an error that ends a script or a transaction at a limit, and undoes it.
#[cold]
pub fn nothing_changed(error: &[u8], limit: Option<&str>) -> Vec<u8> {
    let separator = if error.ends_with(b".") { " " } else { ". " };
    let limit = limit.map(|limit| format!("; the limit is {limit}")).unwrap_or_default();
    [error, format!("{separator}{NOTHING_CHANGED}{limit}.").as_bytes()].concat()
}

/// Answers WAIT, which has one count, or WAITAOF, which has two. As in Redis they do not wait in a script, and no replica
/// knows how many others have the script's writes.
#[cold]
fn answer_wait(counts: &[&[u8]], timeout: &[u8], reply: &mut ReplyWriter<'_>) -> Result<(), &'static str> {
    if counts.iter().any(|count| parse_i64(count).is_none()) {
        return Err("ERR value is not an integer or out of range");
    }
    if parse_i64(timeout).ok_or("ERR timeout is not an integer or out of range")? < 0 {
        return Err("ERR timeout is negative");
    }
    if counts.len() > 1 {
        reply.array(counts.len());
    }
    counts.iter().for_each(|_| reply.integer(0));
    Ok(())
}
