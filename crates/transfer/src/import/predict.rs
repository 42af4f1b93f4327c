//! For `--check`: finds out what would stop a live import or its cut-over, from what the source has executed so far.

use std::time::Duration;

use ringfort_client::terminal::escape;
use ringfort_ordered::OrderedSet;
use ringfort_resp::reply::Value;
use ringfort_resp::{ErrorClass, commands};
use ringfort_toolkit::access::client::Client;
use ringfort_toolkit::terminal::progress::Progress;

use super::feed::Feed;
use super::members::Members;
use super::source::{REWRITTEN, Source};
use super::{Args, inspect};
use crate::import::core::{DELETIONS, SourceModules};

/// The options that an import can follow, for the writes that reach the stream with all of theirs. A server counts only its
/// commands, so an option that it documents beyond these may or may not be in use.
const OPTIONS: [(&str, &str); 12] = [
    ("bitfield", "get set incrby overflow wrap sat fail"),
    ("bitop", "and or xor not diff diff1 andor one"),
    ("copy restore", "db replace absttl idletime freq"),
    ("geoadd zadd", "nx xx gt lt ch incr"),
    (
        "geosearchstore georadius georadiusbymember",
        "frommember fromlonlat byradius bybox m km ft mi asc desc count any store storedist withcoord withdist withhash",
    ),
    ("linsert lmove lpop rpop lpush rpush lrem", "before after left right"),
    ("set msetex hsetex hset sadd", "ex px exat pxat keepttl nx xx fnx fxx get ifeq ifne ifdeq ifdne fields"),
    ("sort", "by limit get asc desc alpha store"),
    ("xadd xtrim", "* = ~ nomkstream maxlen minid limit keepref delref acked idmp idmpauto"),
    ("xdelex xackdel xnack", "keepref delref acked ids silent fail fatal retrycount force"),
    ("zrangestore", "byscore bylex rev limit"),
    (
        "zunionstore zinterstore zdiffstore sunionstore sinterstore sdiffstore",
        "weights aggregate sum min max count",
    ),
];

/// Warns of all that may go wrong once the import follows.
///
/// # Errors
/// A server does not answer, or does not tell.
pub(super) fn report(source: &Source, args: &Args, progress: &Progress) -> anyhow::Result<()> {
    match commands(source, args) {
        Ok(warnings) => warnings.iter().for_each(|warning| progress.warn(warning)),
        // The commands of the source's clients matter only to a live import.
        Err(error) if args.scan => progress.warn(&format!("{error:#}; --scan works without that")),
        Err(error) => anyhow::bail!("{error:#}; --check --scan checks only the data"),
    }
    if !args.scan {
        cut_over(source, args).iter().for_each(|warning| progress.warn(warning));
    }
    Ok(())
}

/// One sentence for each command that the source has executed, and that would stop or delay a live import with `args`.
fn commands(source: &Source, args: &Args) -> anyhow::Result<OrderedSet<String>> {
    let mut sentences = OrderedSet::new();
    for primary in &source.primaries {
        primary.ask(|mut connection| {
            for (name, _) in
                inspect::info(&mut connection, "commandstats")?.calls().filter(|(_, calls)| *calls != 0)
            {
                let shown = escape(&name.to_uppercase());
                let clauses = [
                    consequence(&mut connection, name)?,
                    conflict(name, args).map(str::to_owned),
                    of_filters(name, &primary.modules).filter(|_| !args.scan).map(str::to_owned),
                ];
                sentences.extend(
                    clauses.iter().flatten().map(|it| format!("the source's clients use {shown}, {it}")),
                );
            }
            Ok(())
        })?;
    }
    Ok(sentences)
}

/// One sentence for each thing that would keep the source from being paused.
fn cut_over(source: &Source, args: &Args) -> Vec<String> {
    let of_primary = |primary| {
        let feed = Feed::new(primary);
        let mut members = Members::connect(&feed)?;
        if let Some(refusal) = members.primary.server.try_pause(Duration::ZERO)? {
            return Ok(vec![format!("{refusal}: you will have to stop its writers to cut over")]);
        }
        feed.servers.set_id(members.primary.info.get("master_replid").unwrap_or_default().to_owned());
        members.find_replicas(true)?;
        let note = "Sentinel watches the source, so the cut-over will pause its replicas too";
        members.warnings.extend(members.has_sentinel.then(|| note.to_owned()));
        anyhow::Ok(members.warnings)
    };
    let outcomes = source.primaries.iter().filter(|_| !args.no_pause).map(of_primary);
    outcomes
        .flat_map(|it| it.unwrap_or_else(|error| vec![format!("`ringfort promote` would refuse: {error:#}")]))
        .collect()
}

/// What a command means for any import, as the end of a sentence.
fn consequence(connection: &mut Client, name: &str) -> anyhow::Result<Option<String>> {
    if commands::lookup(name.as_bytes()).is_none() {
        let is_followed = name.contains('|') || REWRITTEN.contains(&name) || DELETIONS.contains(&name);
        return if is_followed { Ok(None) } else { of_unknown(connection, name) };
    }
    let Some((_, known)) = OPTIONS.iter().find(|(names, _)| has_word(names, name)) else { return Ok(None) };
    // A server before Redis 7.0 lacks this command, and has no option that is unknown here.
    let docs = connection.try_call(&["COMMAND", "DOCS", name])?;
    if ErrorClass::of_value(&docs) == Some(ErrorClass::NoPerm) {
        return Ok(Some("whose options cannot be checked without +command|docs".to_owned()));
    }
    let unknown = unknown_options(&docs, known).join(" or ");
    Ok((!unknown.is_empty())
        .then(|| format!("which would stop a live import, or take a new copy, if they give it {unknown}")))
}

/// What a command means for an import with these arguments, as the end of a sentence.
fn conflict(name: &str, args: &Args) -> Option<&'static str> {
    let crosses_databases = args.load.only.is_some() && has_word("move copy swapdb", name);
    if args.load.merge && (crosses_databases || has_word("flushdb flushall swapdb", name)) {
        return Some("which would stop a live import with --merge if it concerns an imported database");
    }
    crosses_databases.then_some("which takes a new copy each time that it brings keys from another database")
}

/// What a write to a Bloom filter means for an import from this source, as the end of a sentence.
fn of_filters(name: &str, source: &SourceModules) -> Option<&'static str> {
    commands::lookup(name.as_bytes()).filter(|spec| spec.is_write && spec.command.is_bloom())?;
    if source.is_valkey {
        return Some(
            "which would stop a live import, because Ringfort lacks Valkey's Bloom filters ('bloomfltr')",
        );
    }
    source
        .bloom_defaults
        .is_none()
        .then_some("whose new filters get this cluster's default sizes, because CONFIG GET bf-* shows none")
}

/// The options in a reply to COMMAND DOCS that are not among the `known` words.
fn unknown_options(docs: &Value, known: &str) -> Vec<String> {
    let elements = docs.elements().unwrap_or_default();
    let tokens = elements.as_chunks::<2>().0.iter().filter(|[name, _]| name.as_bytes() == Some(b"token"));
    let tokens = tokens.filter_map(|[_, token]| str::from_utf8(token.as_bytes()?).ok());
    let unknown = tokens.filter(|token| !has_word(known, token)).map(escape);
    unknown.chain(elements.iter().flat_map(|inner| unknown_options(inner, known))).collect()
}

fn has_word(words: &str, word: &str) -> bool {
    words.split(' ').any(|known| known.eq_ignore_ascii_case(word))
}

/// What a command that Ringfort lacks means for any import, as the end of a sentence.
fn of_unknown(connection: &mut Client, name: &str) -> anyhow::Result<Option<String>> {
    let reply = connection.try_call(&["COMMAND", "INFO", name])?;
    if reply.as_error().is_some() {
        return Ok(Some("which cannot be checked without +command|info".to_owned()));
    }
    let flags = reply.elements().and_then(|all| all.first()?.elements()?.get(2)?.elements());
    let is_write = flags.unwrap_or_default().iter().any(|flag| flag.as_bytes() == Some(b"write"));
    Ok(is_write.then(|| "which would stop a live import".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_option_is_found_at_any_depth() {
        let token = |word: &str| {
            Value::Array(["name", "token", "token", word].map(|it| Value::Bulk(it.into())).into())
        };
        let docs = Value::Array(vec![token("BYBOX"), Value::Array(vec![token("BYPOLYGON")])]);
        assert_eq!(unknown_options(&docs, "byradius bybox"), ["BYPOLYGON"]);
    }
}
