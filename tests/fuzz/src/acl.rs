//! Fuzzes the parser of ACL rules, and the rights that it compiles.
//!
//! - A user's line gives back the same user, so that no rule means something else once it is stored.
//! - Rights survive their encoding, and any bytes decode without a panic.
//! - The fast path allows only what the general path allows.

use ringfort_resp::{Command, commands};
use ringfort_wire::acl::{LINE_BYTES_MAX, Rights, User};

/// Runs the target. Layout: a command with blanks between its words, and then one rule on each further line.
pub fn run(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let mut lines = text.split('\n');
    let words: Vec<&[u8]> = lines.next().unwrap_or_default().split(' ').map(str::as_bytes).collect();
    if let Ok(rights) = Rights::decode(data) {
        judge(&rights, &words);
    }
    let Ok(user) = User::default().with_rules(lines) else { return };
    let line = user.to_string();
    assert!(line.len() <= LINE_BYTES_MAX);
    assert_eq!(User::from_line(&line).as_ref(), Ok(&user), "{line}");
    let Some(rights) = user.restrictions("u") else { return };
    let mut encoded = Vec::new();
    rights.encode(&mut encoded);
    assert_eq!(Rights::decode(&encoded).as_ref(), Ok(&rights));
    judge(&rights, &words);
    for (command, argc) in [(Command::Get, 2), (Command::Append, 3)] {
        let key = words[words.len() - 1];
        let is_allowed = rights.judge(command.spec(), argc, &|_| key, &mut 0).is_ok();
        assert!(is_allowed || !rights.allow_at_once(command.spec(), key));
    }
}

fn judge(rights: &Rights, words: &[&[u8]]) {
    let spec = commands::lookup(words[0]).and_then(|spec| spec.validate(words[1..].iter().copied()).ok());
    if let Some(Err(denial)) = spec.map(|spec| rights.judge(spec, words.len(), &|i| words[i], &mut 0)) {
        assert!(denial.error(rights.user()).to_ascii_lowercase().contains("permissions"));
    }
}
