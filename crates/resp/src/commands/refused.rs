//! Redis commands that Ringfort deliberately does not support, with the reason that clients and the manual are given.

/// Pairs of a command's full name and the reason or alternative, ordered by name.
const REFUSED: &[(&str, &str)] = &[
    ("bf.debug", "use BF.INFO"),
    ("bgrewriteaof", "the logs are compacted automatically"),
    ("bgsave", BACKUP),
    ("cluster|addslots", PLACEMENT),
    ("cluster|addslotsrange", PLACEMENT),
    ("cluster|bumpepoch", "the meta group raises the epoch with each change of the map"),
    ("cluster|delslots", PLACEMENT),
    ("cluster|delslotsrange", PLACEMENT),
    ("cluster|failover", TRANSFER),
    ("cluster|flushslots", PLACEMENT),
    ("cluster|forget", MEMBERS),
    ("cluster|meet", MEMBERS),
    (
        "cluster|replicate",
        "each partition has its own replicas, as many as `replicas` in the config file says",
    ),
    ("cluster|reset", MEMBERS),
    ("cluster|saveconfig", "the meta group keeps the map on the disks of its nodes"),
    ("cluster|set-config-epoch", "the meta group raises the epoch with each change of the map"),
    ("cluster|setslot", PLACEMENT),
    ("debug", "it could stop or spoil a replica"),
    ("failover", TRANSFER),
    ("migrate", "use DUMP and RESTORE, or `ringfort backup`"),
    ("module|load", MODULES),
    ("module|loadex", MODULES),
    ("module|unload", MODULES),
    ("pfdebug", SELF_TEST),
    ("pfselftest", SELF_TEST),
    ("psync", REPLICATION),
    ("replconf", REPLICATION),
    ("replicaof", IMPORT),
    ("restore-asking", "slots do not migrate one by one; use RESTORE"),
    ("save", BACKUP),
    (
        "shutdown",
        "end the process by SIGTERM, or `ringfort up` by Ctrl-C: it hands its leaderships over first",
    ),
    ("slaveof", IMPORT),
    ("sync", REPLICATION),
];

const IMPORT: &str = "use `ringfort import` to follow another server, and `ringfort promote` to stop";
const SELF_TEST: &str = "it serves the tests of Redis itself";
const BACKUP: &str = "every write is in the logs already; `ringfort backup FILE` writes an RDB file";
const PLACEMENT: &str = "the meta group decides which nodes hold which slots; `ringfort status` shows it";
const MEMBERS: &str = "the nodes are those of the cluster's config file; `ringfort apply` changes them";
const TRANSFER: &str = "use `ringfort transfer` to hand leaderships over";
const MODULES: &str = "every replica must compute the same result; JSON and Bloom filters are built in";
const REPLICATION: &str = "`ringfort feed` serves replicas, on a port of its own";

/// Returns why a command or subcommand (`cluster|meet`) is not supported, or `None` if it is not listed as refused.
pub fn refusal(name: &str) -> Option<&'static str> {
    REFUSED.iter().find(|(refused, _)| refused.eq_ignore_ascii_case(name)).map(|(_, why)| *why)
}

/// Returns the error reply for a deliberately unsupported command, or `None` for any other name.
pub(super) fn refused_error(name: &str) -> Option<String> {
    let why = refusal(name)?;
    Some(format!("ERR {} is not supported: {why}", name.replace('|', " ").to_ascii_uppercase()))
}

#[cfg(test)]
mod tests {
    use super::super::find;
    use super::*;

    #[test]
    fn what_is_refused_is_not_there() {
        for (name, _) in REFUSED {
            assert_eq!(find(name.as_bytes()), None, "{name}");
        }
        assert!(REFUSED.is_sorted_by_key(|(name, _)| name));
    }
}
