use std::path::Path;
use std::sync::LazyLock;

use super::*;

/// The errors that nodes and proxies send. They are private to crates above this one, so they are read from the source.
static SENT: LazyLock<Vec<String>> = LazyLock::new(|| {
    let top = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let folders = [
        "crates/resp/src",
        "crates/wire/src",
        "crates/store/src",
        "crates/session/src",
        "crates/net/src",
        "crates/cluster/src",
        "crates/engine/src",
        "proxy/src",
        "src",
    ];
    folders.iter().flat_map(|folder| errors_in(&top.join(folder))).collect()
});

/// Returns the string literals below `path` that start with a word in capitals and a space, without a leading `-`.
fn errors_in(path: &Path) -> Vec<String> {
    if ["tests", "cli", "error_class"].iter().any(|name| path.file_stem().is_some_and(|stem| stem == *name)) {
        return Vec::new();
    }
    if let Ok(entries) = path.read_dir() {
        return entries.flat_map(|entry| errors_in(&entry.unwrap().path())).collect();
    }
    let source = String::from_utf8_lossy(&std::fs::read(path).unwrap()).into_owned();
    let product = source.split("mod tests {").next().unwrap();
    let is_code = |word: &str| word.len() >= 3 && word.bytes().all(|byte| byte.is_ascii_uppercase());
    let texts = product.split('"').map(|text| text.trim_start_matches('-'));
    texts.filter(|text| text.split_once(' ').is_some_and(|(word, _)| is_code(word))).map(Into::into).collect()
}

#[test]
fn every_class_matches_an_error_that_is_sent() {
    use ErrorClass::*;
    let access = [Denied, NoAuth, NoPerm, WrongPass, ReadOnly];
    let outages = [Busy, ClusterDown, Loading, Misconf, Moved, TryAgain, OutcomeUnknown];
    let others = [BusyGroup, CrossSlot, ExecAbort, NoScript, WrongType, OutOfMemory { is_undone: false }];
    let rejections = REJECTIONS.iter().map(|(_, rejection)| Rejected(*rejection));
    for class in access.into_iter().chain(outages).chain(others).chain(rejections) {
        assert!(SENT.iter().any(|text| ErrorClass::of_text(text) == class), "{class:?}");
    }
}

#[test]
fn what_an_error_tells_its_reader_agrees_with_its_class() {
    for text in &*SENT {
        let class = ErrorClass::of_cause(text);
        let is_in_doubt = text.contains("outcome") || text.contains("may or may not");
        assert_eq!(class == ErrorClass::OutcomeUnknown, is_in_doubt, "{text}");
        assert_eq!(matches!(class, ErrorClass::OutOfMemory { .. }), text.contains("OOM"), "{text}");
        assert_eq!(
            class == ErrorClass::Rejected(Rejection::NotFollowing),
            text.contains("is not following"),
            "{text}"
        );
        assert_eq!(text.starts_with(DISCARDED), text.contains("discarded because of:"), "{text}");
    }
}

#[test]
fn only_the_whole_first_word_of_an_error_is_its_code() {
    assert_eq!(ErrorClass::of(b"-CLUSTERDOWN\r\n"), Some(ErrorClass::ClusterDown));
    assert_eq!(ErrorClass::of(b"-BUSYKEY Target key name already exists.\r\n"), Some(ErrorClass::Other));
    assert_eq!(ErrorClass::of(b"-ERR no function OOM\r\n"), Some(ErrorClass::Rejected(Rejection::Other)));
    assert_eq!(ErrorClass::of(b"-"), Some(ErrorClass::Other));
    assert_eq!(ErrorClass::of(b"+TRYAGAIN\r\n"), None);
    assert_eq!(ErrorClass::of(b""), None);
}

#[test]
fn a_discarded_transaction_names_its_cause() {
    let text = format!("{DISCARDED}OOM no room. {NOTHING_CHANGED}.");
    assert_eq!(ErrorClass::of_text(&text), ErrorClass::ExecAbort);
    assert_eq!(ErrorClass::of_cause(&text), ErrorClass::OutOfMemory { is_undone: true });
    assert_eq!(discard_cause(format!("-{DISCARDED}OOM\r\n").as_bytes()), Some(&b"OOM\r\n"[..]));
    assert_eq!(discard_cause(b"-EXECABORT Transaction discarded because of previous errors.\r\n"), None);
}

#[test]
fn moved_names_a_slot_and_an_address() {
    assert_eq!(parse_moved("MOVED 7 ::1:7001"), Some((7, "::1:7001")));
    for text in ["MOVED", "MOVED 7", "MOVED x a:1", "ASK 7 a:1"] {
        assert_eq!(parse_moved(text), None, "{text}");
    }
}
