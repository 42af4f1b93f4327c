//! The commands and categories that newer servers have and feature level 8 lacks.
//!
//! Their ACL files must load, so a rule may name these, and then grants nothing. Any other unknown name is refused,
//! because a misspelt `-flushall` would leave the right that it should take away.
//!
//! A name stays here when Ringfort gains it, as it has those of JSON and Bloom filters: stored rules must still parse.

/// Each row has a prefix, and the rest of the names that start with it.
const NAMES: &[(&str, &str)] = &[
    ("@", "array bloom cms cuckoo json pathhash search tdigest timeseries topk"),
    // Redis 8.0 to 8.12.
    ("", "backup bless blmovem himport lmovem sdiffcard sflush sunioncard trimslots xcfgset xidmprecord"),
    (
        "ar",
        "count del delrange get getrange grep info insert lastitems len mget mset next op ring scan seek set",
    ),
    ("backup|", "abort cleanup help list seal start status"),
    ("bless|", "clear get help scan set"),
    ("cluster|", "migration slot-stats syncslots"),
    ("himport|", "discard discardall help prepare set"),
    ("v", "add card dim emb getattr info ismember links randmember range rem setattr sim"),
    // Valkey 8.0 to 9.2.
    ("", "client|import-source clusterscan commandlog script|show"),
    ("cluster|", "cancelslotmigrations flushslot getslotmigrations migrateslots"),
    ("commandlog|", "get help len reset"),
    ("ph", "card del delprefix exists get getall longest mget mset prefixes scan set"),
    // The modules that come with Redis 8, and their counterparts for Valkey.
    ("bf.", "add card debug exists info insert load loadchunk madd mexists reserve scandump"),
    (
        "cf.",
        "add addnx compact count debug del exists info insert insertnx loadchunk mexists reserve scandump",
    ),
    ("cms.", "incrby info initbydim initbyprob merge query"),
    (
        "ft.",
        "_list add aggregate aliasadd aliasdel aliaslist aliasupdate alter config create cursor del dictadd \
         dictdel dictdump drop dropindex explain explaincli get hybrid info mget profile search spellcheck \
         sugadd sugdel sugget suglen synadd syndump synupdate tagvals",
    ),
    (
        "json.",
        "arrappend arrindex arrinsert arrlen arrpop arrtrim clear debug del forget get merge mget mset \
         numincrby nummultby numpowby objkeys objlen resp set strappend strlen toggle type",
    ),
    (
        "tdigest.",
        "add byrank byrevrank cdf create info max merge min quantile rank reset revrank trimmed_mean",
    ),
    ("topk.", "add count incrby info list query reserve"),
    (
        "ts.",
        "add alter create createrule decrby del deleterule get incrby info madd mget mrange mrevrange nrange \
         nrevrange queryindex querylabels range read revrange",
    ),
];

/// Whether the list has this category (`@array`), command, subcommand, or command with a first argument.
pub(super) fn contains(name: &str) -> bool {
    let is_listed = |name: &str| {
        NAMES.iter().any(|(prefix, rests)| {
            name.strip_prefix(prefix).is_some_and(|rest| rests.split(' ').any(|known| known == rest))
        })
    };
    let has_subcommands = |name| NAMES.iter().any(|(prefix, _)| prefix.strip_suffix('|') == Some(name));
    match name.split_once('|') {
        Some((command, argument)) if is_listed(command) && !has_subcommands(command) => {
            !command.starts_with('@') && !argument.is_empty() && !argument.contains('|')
        }
        _ => is_listed(name),
    }
}
