//! Random commands on documents and filters. There is no Redis to compare with, so the store is compared with itself:
//! [`Ours::run`] repeats each write in the smallest slices and after an undo.

use std::collections::BTreeSet;

use ringfort_resp::{Protocol, commands, reply};

use super::{
    Ours,
    generator::{Generator, is_of_a_module, shown},
    number,
};

#[test]
fn documents_and_filters_are_equal_after_slices_undo_snapshots_and_dumps() {
    let mut generator = Generator::alone(number("SEED").unwrap_or(1));
    let mut ours = Ours::new(Protocol::Resp3);
    let mut succeeded = BTreeSet::new();
    for n in 0..number("COMMANDS").unwrap_or(2000_u64) {
        let words = generator.module_command();
        if !ours.run(&words, true).starts_with(b"-") {
            succeeded.insert(words[0].to_ascii_lowercase());
        }
        assert_eq!(ours.store.digest(), ours.replica.digest(), "{}", shown(&words));
        if let Some(key) = words.get(1).filter(|_| n.is_multiple_of(20)) {
            ours.store.check_invariants();
            ours.restore_replica();
            let dump = ours.run(&vec!["DUMP".into(), key.clone()], true);
            let (payload, _) = reply::parse(&dump).unwrap().unwrap();
            if let Some(payload) = payload.as_bytes() {
                let restore =
                    vec!["RESTORE".into(), "copy".into(), "0".into(), payload.into(), "REPLACE".into()];
                assert_eq!(ours.run(&restore, true), b"+OK\r\n");
                assert_eq!(ours.run(&vec!["DUMP".into(), "copy".into()], true), dump);
            }
        }
    }
    for spec in commands::all().iter().filter(|spec| is_of_a_module(spec.name)) {
        assert!(succeeded.contains(spec.name.as_bytes()), "{} has never succeeded", spec.name);
    }
}
