//! HSCAN, SSCAN and ZSCAN.
//!
//! An element's *position* is the top 53 bits of its hash. The cursor of a large collection is the first position after
//! the last examined element that the level's [`CursorFormat`] can express. It depends on that element alone, so it
//! survives changes to other elements, leader changes and restarts. A compact collection is returned in one call, as
//! in Redis.

use ringfort_resp::scan::{BATCH_BYTES_MAX, COUNT_MAX, CursorFormat, check_cursor};
use ringfort_resp::{Command, DoubleText, Glob, GlobProgress, ReplyWriter, ScanArgs, ScanError};

use super::write_element;
use crate::{
    commands::{Done, generic::scan::compile_steps},
    error::CommandError,
    keyspace::Reader,
    task::{Call, PARSED_BYTES_PER_STEP, Pace, SEARCH},
    types::{
        element::{Digits, Element},
        large::Body,
        large_hash::is_due,
        score,
        value::Value,
    },
};

/// Number of low hash bits that are not part of a position.
const POSITION_SHIFT: u32 = u64::BITS - 53;

/// Byte comparisons of pattern matching between two chances to pause.
const PIECE_COMPARISONS: usize = 16 << 10;

/// An element with its value or score.
type Entry<'a> = (Element<'a>, Behind<'a>);

/// The data that follows an element in a scan's reply.
#[derive(Debug, Clone, Copy)]
enum Behind<'a> {
    /// Nothing: the element is a set member, or NOVALUES was given.
    Nothing,
    /// The value of a field.
    Value(Element<'a>),
    /// The score of a member, which ZSCAN returns as a string.
    Score(f64),
    /// The field has expired. It counts as work, but is left out of the reply.
    Due,
}

/// `HSCAN key cursor [MATCH pattern] [COUNT count] [NOVALUES]`, `SSCAN`, `ZSCAN`: the next cursor and a batch of
/// elements.
pub(crate) fn scan(
    reader: &mut Reader<'_>,
    command: Command,
    args: &[&[u8]],
    reply: &mut ReplyWriter<'_>,
) -> Done {
    let [key, args @ ..] = args else { return Err(CommandError::Arity(command.spec().name)) };
    let rules = reader.rules();
    let knows_flag = command == Command::HScan && rules.has_novalues();
    // Without the corrections, NOVALUES is ignored for a hash with expiring fields.
    let has_timed_flag = rules.has_command_corrections();
    let without_flag = knows_flag.then(|| without_novalues(args)).flatten();
    let (args, has_values) = (without_flag.as_deref().unwrap_or(args), without_flag.is_none());
    // As in Redis, only a bad cursor is reported before the key is looked up.
    if rules.bounds_scans() {
        check_cursor(args)?;
    }
    let has_noscores = || args.iter().skip(1).step_by(2).any(|word| word.eq_ignore_ascii_case(b"noscores"));
    match ScanArgs::parse_of_elements(args) {
        Err(error @ ScanError::Cursor) => return Err(error.into()),
        Err(_) if command == Command::ZScan && rules.names_newer_options() && has_noscores() => {
            return Err(CommandError::newer_option(b"noscores"));
        }
        _ => {}
    }
    // Reads outside the log go by the log's level too, because a client may pass their cursors to a script.
    let format = CursorFormat::of(reader.store().rules);
    reader.walk(&[key], args, reply, async move |inputs, call| {
        let args = ScanArgs::parse_of_elements(call.args)
            .map(|args| ScanArgs { cursor: args.cursor.and_then(|sent| format.decode(sent)), ..args });
        let behind = |value, has_values| if has_values { Behind::Value(value) } else { Behind::Nothing };
        match (command, inputs.first()) {
            (_, Value::Missing) => write(0, &[], call).await,
            (Command::HScan, value @ Value::Large(Body::Hash(hash))) if hash.first_expiry().is_some() => {
                let (args, thresholds) = (args?, inputs.thresholds());
                let entries = hash.by_hash(start(&args)).map(|(field, value, expiry)| {
                    let is_due = is_due(expiry, inputs.now_ms);
                    (field, if is_due { Behind::Due } else { behind(value, has_values || !has_timed_flag) })
                });
                // A hash that is small enough to be compact is returned in one call, as in Redis.
                write_batch(&args, format, !value.hash()?.is_within(&thresholds), entries, call).await
            }
            (Command::HScan, value) => {
                let (hash, args) = (value.hash()?, args?);
                let entries =
                    hash.iter_from(start(&args)).map(|(field, value)| (field, behind(value, has_values)));
                write_batch(&args, format, hash.is_large(), entries, call).await
            }
            (Command::ZScan, value) => {
                let (set, args) = (value.sorted_set()?, args?);
                let entries =
                    set.iter_from(start(&args)).map(|(member, score)| (member, Behind::Score(score)));
                write_batch(&args, format, set.is_large(), entries, call).await
            }
            (_, value) => {
                let (set, args) = (value.set()?, args?);
                let entries = set.iter_from(start(&args)).map(|member| (member, Behind::Nothing));
                write_batch(&args, format, set.is_large(), entries, call).await
            }
        }
    })
}

/// Returns the arguments without NOVALUES, or `None` if that option is absent. The value of another option is kept.
fn without_novalues<'a>(args: &[&'a [u8]]) -> Option<Vec<&'a [u8]>> {
    let is_flag = |word: &[u8]| word.eq_ignore_ascii_case(b"novalues");
    args.iter().find(|word| is_flag(word))?;
    let (mut kept, mut words) = (vec![args[0]], args[1..].iter().copied());
    while let Some(name) = words.find(|word| !is_flag(word)) {
        kept.push(name);
        kept.extend(words.next());
    }
    (kept.len() < args.len()).then_some(kept)
}

/// Returns the lowest hash at which the scan resumes.
fn start(args: &ScanArgs<'_>) -> u64 {
    args.cursor.map_or(u64::MAX, |cursor| cursor.number() << POSITION_SHIFT)
}

/// Examines the next entries and writes those that match. A compact collection is examined whole. In a large one the
/// batch ends after COUNT entries or at the size limit, but never between entries that share a cursor.
async fn write_batch<'a>(
    args: &ScanArgs<'_>,
    format: CursorFormat,
    is_large: bool,
    entries: impl Iterator<Item = Entry<'a>>,
    call: &mut Call<'_>,
) -> Done {
    if is_large && args.cursor.is_none() {
        return write(0, &[], call).await;
    }
    let glob = args.pattern.map(Glob::new);
    call.pace.spend(SEARCH + args.pattern.map_or(0, compile_steps)).await;
    let mut left = args.count.min(COUNT_MAX);
    let (mut found, mut bytes, mut next) = (Vec::new(), 0, 0);
    for (element, value) in entries {
        let behind = format.shared_with(element.hash() >> POSITION_SHIFT).end;
        call.pace.spend_on(3, element).await;
        let value_bytes = match value {
            Behind::Nothing | Behind::Due => 0,
            Behind::Value(value) => value.encoded_len(),
            Behind::Score(_) => score::ENCODED_BYTES_MAX,
        };
        let entry_bytes = element.encoded_len() + value_bytes;
        let is_full = !found.is_empty() && BATCH_BYTES_MAX < bytes + entry_bytes;
        if is_large && next != behind && (left == 0 || is_full) {
            return write(format.encode(next), &found, call).await;
        }
        next = behind;
        left = left.saturating_sub(1);
        let is_wanted = match (value, &glob) {
            (Behind::Due, _) => false,
            (_, Some(glob)) => is_match(glob, element, &mut call.pace).await,
            (_, None) => true,
        };
        if is_wanted {
            bytes += entry_bytes;
            found.push((element, value));
        }
    }
    write(0, &found, call).await
}

/// Matches an element in slices: it may be megabytes long, and the pattern may revisit each byte a thousand times.
async fn is_match(glob: &Glob, element: Element<'_>, pace: &mut Pace) -> bool {
    let (mut digits, mut progress) = (Digits::default(), GlobProgress::default());
    let text = element.text(&mut digits);
    loop {
        let before = progress.comparisons();
        let outcome = glob.resume(text, &mut progress, PIECE_COMPARISONS);
        pace.spend((progress.comparisons() - before).div_ceil(PARSED_BYTES_PER_STEP)).await;
        if let Some(is_match) = outcome {
            return is_match;
        }
    }
}

async fn write(next: u64, found: &[Entry<'_>], call: &mut Call<'_>) -> Done {
    let is_alone = found.iter().all(|(_, behind)| matches!(behind, Behind::Nothing));
    call.reply.array(2);
    call.reply.bulk(next.to_string().as_bytes());
    call.reply.array(if is_alone { found.len() } else { 2 * found.len() });
    call.write_all(found.len(), found.iter(), |(element, behind), reply| {
        write_element(*element, reply);
        match behind {
            Behind::Nothing | Behind::Due => {}
            Behind::Value(value) => write_element(*value, reply),
            Behind::Score(score) => reply.bulk(DoubleText::new(*score).as_bytes()),
        }
    })
    .await
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use ringfort_resp::{Command, Rules, level};

    use super::*;
    use crate::commands::testing::{Session, apply};

    /// Runs one scan command, and returns the next cursor and the elements.
    fn call(session: &Session, line: &str) -> (u64, Vec<String>) {
        let reply = session.read(line).0;
        let mut words = reply.split('|').filter(|word| !word.starts_with(['$', '*'])).map(str::to_owned);
        (words.next().unwrap().parse().unwrap(), words.collect())
    }

    #[test]
    fn a_compact_collection_comes_at_once_whatever_the_cursor() {
        let mut session = Session::new();
        session.script("SADD s b a c -> :3\nHSET h f1 v1 g v2 -> :2\nSADD i 3 1 2 -> :3");
        for cursor in ["0", "5", "18446744073709551615"] {
            assert_eq!(session.run(&format!("SSCAN s {cursor} COUNT 1")), "*2|$1|0|*3|$1|b|$1|a|$1|c");
            assert_eq!(session.run(&format!("HSCAN h {cursor}")), "*2|$1|0|*4|$2|f1|$2|v1|$1|g|$2|v2");
        }
        session.script(
            "SSCAN i 0 MATCH [23] -> *2|$1|0|*2|$1|2|$1|3
             HSCAN h 0 MATCH f* -> *2|$1|0|*2|$2|f1|$2|v1
             HSCAN h 0 NOVALUES MATCH f* -> *2|$1|0|*1|$2|f1
             HSCAN h 0 MATCH novalues -> *2|$1|0|*0
             SSCAN s 0 NOVALUES -> -ERR syntax error
             SSCAN none 0 FOO -> *2|$1|0|*0
             SSCAN none x -> -ERR invalid cursor
             SSCAN s 0 FOO -> -ERR syntax error
             SSCAN s 0 TYPE set -> -ERR syntax error
             SSCAN h 0 FOO -> -WRONGTYPE Operation against a key holding the wrong kind of value",
        );
    }

    /// A hash `h`, a hash `e` with an expiring field, a set `s` and a sorted set `z`, each with `m0` to `m599`.
    fn collections() -> Session {
        let mut session = Session::new();
        for n in 0..600 {
            let member = format!("m{n}");
            let member = member.as_bytes();
            apply(&mut session.store, Command::HSet, &[b"h", member, b"v"]);
            apply(&mut session.store, Command::HSet, &[b"e", member, b"v"]);
            apply(&mut session.store, Command::SAdd, &[b"s", member]);
            apply(&mut session.store, Command::ZAdd, &[b"z", b"1", member]);
        }
        session.run("HEXPIRE e 1000 FIELDS 1 m0");
        session
    }

    /// Runs a whole scan with COUNT 3, each call at the level that `level_of` gives for its number. Returns the members
    /// and the largest cursor.
    fn walk(session: &mut Session, scan: &str, level_of: impl Fn(usize) -> u16) -> (Vec<String>, u64) {
        let (mut cursor, mut largest, mut members) = (0, 0, Vec::new());
        for number in 0.. {
            session.store.set_rules(Rules::at(level_of(number)));
            let (next, found) = call(session, &format!("{scan} {cursor} COUNT 3"));
            members.extend(found.into_iter().filter(|word| word.starts_with('m')));
            (cursor, largest) = (next, largest.max(next));
            if cursor == 0 {
                break;
            }
        }
        (members, largest)
    }

    #[test]
    fn cursors_fit_the_digits_of_lua_and_span_the_rise_of_the_level() {
        const OLD: u16 = level::BOUNDS - 1;
        let mut session = collections();
        for scan in ["HSCAN h", "HSCAN e", "SSCAN s", "ZSCAN z"] {
            let (all, largest) = walk(&mut session, scan, |_| level::BOUNDS);
            assert_eq!((all.len(), BTreeSet::from_iter(&all).len()), (600, 600));
            assert!(largest < 10_u64.pow(14), "{largest}");
            let (old, largest) = walk(&mut session, scan, |_| OLD);
            assert!(old == all && largest > 1 << 52);
            for rise in [1, 100] {
                assert_eq!(walk(&mut session, scan, |n| if n < rise { OLD } else { level::BOUNDS }).0, all);
            }
            // One call goes to a replica that has not applied the level yet.
            let (repeated, _) = walk(&mut session, scan, |n| if n == 20 { OLD } else { level::BOUNDS });
            assert_eq!(BTreeSet::from_iter(repeated), BTreeSet::from_iter(all));
        }
    }

    #[test]
    fn a_negative_or_empty_cursor_is_refused_unless_an_older_level_logs_it() {
        let mut session = Session::new();
        for (level, is_refused) in [(level::BOUNDS - 1, false), (level::BOUNDS, true)] {
            session.store.set_rules(Rules::at(level));
            for line in ["SCAN -1", "HSCAN k -1", "SSCAN k -1", "ZSCAN k -1", "SSCAN k \0"] {
                assert_eq!(session.run(line) == "-ERR invalid cursor", is_refused, "{line} at level {level}");
            }
            assert_eq!(session.read("SSCAN k -1").0, "-ERR invalid cursor");
        }
    }

    #[test]
    fn members_that_share_a_cursor_come_in_one_batch() {
        let format = CursorFormat::SHORT;
        let shared =
            |member: &str| format.shared_with(Element::new(member.as_bytes()).hash() >> POSITION_SHIFT);
        assert_eq!(shared(TWINS[0]), shared(TWINS[1]));
        let mut session = collections();
        session.run(&format!("SADD s {}", TWINS.join(" ")));
        let cursor = format.encode(shared(TWINS[0]).start);
        let (next, found) = call(&session, &format!("SSCAN s {cursor} COUNT 1"));
        assert_eq!((next, found.len()), (cursor + 1, 2));
    }

    /// Two members whose hashes have the same leading 38 bits.
    const TWINS: [&str; 2] = ["t434401", "t527994"];

    #[test]
    fn what_stays_is_found_whatever_happens_to_others() {
        let mut session = Session::new();
        for n in 0..1000 {
            apply(&mut session.store, Command::HSet, &[b"h", format!("stay{n}").as_bytes(), b"v"]);
        }
        for count in [7, 100, 5000] {
            let (mut cursor, mut seen, mut calls) = (0, BTreeSet::new(), 0);
            loop {
                let (next, found) = call(&session, &format!("HSCAN h {cursor} COUNT {count}"));
                assert!(next == 0 || cursor < next, "the cursor moves on");
                seen.extend(found.into_iter().step_by(2));
                calls += 1;
                for n in 0..20 {
                    apply(
                        &mut session.store,
                        Command::HSet,
                        &[b"h", format!("new{calls}.{n}").as_bytes(), b"v"],
                    );
                    apply(
                        &mut session.store,
                        Command::HDel,
                        &[b"h", format!("new{}.{n}", calls / 2).as_bytes()],
                    );
                }
                cursor = next;
                if cursor == 0 {
                    break;
                }
            }
            assert!((0..1000).all(|n| seen.contains(&format!("stay{n}"))));
            assert!(calls <= 1 + 20_000 / count, "{calls} calls of {count}");
        }
        assert_eq!(call(&session, "HSCAN h 18446744073709551615"), (0, vec![]));
    }
}
