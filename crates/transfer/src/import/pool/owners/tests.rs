use super::*;
use crate::import::core::{Action, Rewriter};

/// Takes lines of `SERVER COMMAND -> RESULT`, each as one batch. The result has the writes that the cluster executes,
/// with `_` for an absent key, and then the dropped keys behind `!`. Only DEL removes a key.
#[track_caller]
fn run(table: &str) -> Owners {
    let mut owners = Owners::new(7, None);
    for (sent, expected) in table.trim().lines().map(|line| line.split_once("->").unwrap()) {
        let (server, command) = sent.trim().split_once(' ').unwrap();
        let (server, mut changes, mut shown) = (server.parse().unwrap(), Changes::default(), Vec::new());
        for mut write in writes(command) {
            if owners.admit(server, &mut write, &mut changes) {
                shown.push(String::from_utf8(write.args.join(&b' ')).unwrap());
            }
        }
        changes.removed.retain(|_, removal| *removal == Removal::Certain);
        changes.removed.keys().for_each(|key| owners.remove(server, owners.id_of(key)));
        for Dropped { key, .. } in changes.dropped {
            owners.confirm_deletion(owners.id_of(&key));
            shown.push(format!("!{}", key.name.escape_ascii()));
        }
        let shown = shown.join("; ").replace("ringfort-import:absent:0000000000000007", "_");
        assert_eq!(shown, expected.trim(), "{sent}");
        assert_eq!(owners.dropped_copies(), owners.count_dropped_copies(), "{sent}");
    }
    owners
}

fn writes(command: &str) -> Vec<Write> {
    let mut rewriter = Rewriter::default();
    rewriter.push(format!("{command}\n").as_bytes());
    let write = |action| match action {
        Action::Write(write) => write,
        other => panic!("{other:?}"),
    };
    rewriter.next_command(0).unwrap().unwrap().into_iter().map(write).collect()
}

#[test]
fn a_server_neither_deletes_nor_reads_the_keys_of_another() {
    run("
        0 SADD a x -> sadd a x
        1 MSET b 1 c 1 -> set b 1; set c 1
        1 DEL a b -> del b
        0 BITOP OR d c a -> bitop OR d _ a
        0 ZUNIONSTORE e 2 a c -> zunionstore e 2 a _
        0 SORT c STORE f -> sort _ STORE f
        0 SET b 2 -> set b 2
        1 COPY c a DB 1 -> copy c a DB 1
        0 MOVE a 1 -> !a; !a");
}

#[test]
fn a_key_on_two_servers_stays_dropped_until_its_value_is_known() {
    let owners = run("
        0 SET k old -> set k old
        1 SET k new -> !k
        1 APPEND k er ->
        1 SET k newest ->
        1 DEL k ->
        0 APPEND k er ->
        0 SET k 1 KEEPTTL ->
        0 SET other 1 -> set other 1
        0 BITOP OR result k other -> !result
        0 SET k 1 -> set k 1
        1 INCR result ->
        0 DEL result ->
        1 DEL result ->
        1 INCR result -> incr result");
    assert_eq!((owners.len(), owners.dropped_copies()), (3, 0));
}

#[test]
fn a_key_stays_dropped_until_the_cluster_has_deleted_it() {
    let (mut owners, mut changes) = (run("0 SET k 1 -> set k 1"), Changes::default());
    let (key, mut write) = (owners.id(0, b"k"), writes("SET k 2").remove(0));
    assert!(owners.conflicts(1, &write) && !owners.admit(1, &mut write, &mut changes));
    owners.remove(0, key);
    assert!(!owners.admit(1, &mut write, &mut changes));
    owners.confirm_deletion(key);
    assert!(owners.admit(1, &mut write, &mut changes));
}
