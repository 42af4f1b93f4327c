//! The expected lines, errors and verdicts are those of Redis 8.8, except where a comment says otherwise.

use super::*;
use ringfort_resp::{Rules, commands};

const X: &str = "2d711642b726b04401627ca9fbac32f5c8530fb1903cc4db02258717921a4881";

fn rights(line: &str) -> Rights {
    let rights = User::from_line(line).unwrap().restrictions("u").unwrap();
    let mut encoded = Vec::new();
    rights.encode(&mut encoded);
    assert_eq!(Rights::decode(&encoded).as_ref(), Ok(&rights));
    rights
}

/// The reason and the object of a denial, or `OK`.
fn verdict(rights: &Rights, command: &str) -> String {
    let words: Vec<&[u8]> = command.split(' ').map(str::as_bytes).collect();
    let spec = commands::lookup(words[0]).unwrap().validate(words[1..].iter().copied()).unwrap();
    match rights.judge(spec, words.len(), &|i| words[i], &mut 0) {
        Ok(()) => "OK".to_owned(),
        Err(denial) => format!("{:?} {}", denial.reason, denial.object.escape_ascii()),
    }
}

#[test]
fn rules_lead_to_a_canonical_line() {
    for (rules, line) in [
        ("", "off sanitize-payload resetchannels -@all"),
        ("ON nopass allkeys allchannels allcommands alldbs", OPEN_LINE),
        (
            "on >y >x >x <y skip-sanitize-payload",
            &format!("on skip-sanitize-payload #{X} resetchannels -@all"),
        ),
        (">x nopass on reset", "off sanitize-payload resetchannels -@all"),
        ("%R~r* %W~w* %w~r* &a &a", "off sanitize-payload ~r* %W~w* resetchannels &a -@all"),
        (
            "+get|x -get +GET|Y +config|get +@read -@read",
            "off sanitize-payload resetchannels -@all -get +get|y +config|get -@read",
        ),
        (
            "+@all -config|set +config -debug +cluster|meet",
            "off sanitize-payload resetchannels +@all +config -debug +cluster|meet",
        ),
        (
            "(+set ~s*) () ( &* )",
            "off sanitize-payload resetchannels -@all (~s* resetchannels -@all +set) (resetchannels -@all) (&* -@all)",
        ),
        ("(+set) clearselectors ~x)", "off sanitize-payload ~x) resetchannels -@all"),
        // Redis prints `~* ~a` here, which it cannot load again.
        ("%R~* %W~* ~a", "off sanitize-payload ~* resetchannels -@all"),
    ] {
        let user = User::from_line(rules).unwrap();
        assert_eq!(user.to_string(), line);
        assert_eq!(User::from_line(line), Ok(user));
    }
}

#[test]
fn wrong_rules_are_refused_with_a_reason() {
    for (rules, why) in [
        (&["allkeys", "~x"][..], "after the * pattern (or the 'allkeys' flag)"),
        (&["&*", "&x"], "after the * pattern (or the 'allchannels' flag)"),
        (&["<x"], "does not exist"),
        (&["#abc"], "exactly 64 characters"),
        (&[&format!("#{}", X.to_uppercase())], "exactly 64 characters"),
        (&["+foo"], "Unknown command"),
        (&["+@foo"], "Unknown command"),
        (&["-get|x"], "Unknown command"),
        (&["+config|foo"], "Unknown command"),
        (&["+config|get|x"], "first-arg of a subcommand"),
        (&["+get|"], "Syntax error"),
        (&["%RR~x"], "Syntax error"),
        (&["%~x"], "Syntax error"),
        (&["~a b"], "Syntax error"),
        (&["é"], "Syntax error"),
        (&["(on)"], "Syntax error"),
        (&["((+get))"], "Syntax error"),
        (&["(+get", "~a"], "Unmatched parenthesis in acl selector starting at '(+get'."),
        // Redis accepts these two, and then prints a line that means something else.
        (&["(~a) +get)"], "Syntax error"),
        (&["+get|a +@all"], "Syntax error"),
        (&["db=1"], "not supported"),
        (&[&format!("~{}", "x".repeat(LINE_BYTES_MAX))], "at most 16 KiB"),
    ] {
        let error = User::default().with_rules(rules.iter().copied()).unwrap_err().to_string();
        assert!(error.contains(why), "{rules:?}: {error}");
    }
    assert!(!User::from_line("(>sesame +get) <sesame").unwrap_err().to_string().contains("<sesame"));
}

#[test]
fn a_user_accepts_its_passwords_while_it_is_on() {
    let (x, y) = (PasswordHash::of(b"x"), PasswordHash::of(b"y"));
    for (line, expected) in [
        ("on >x", [true, false, false]),
        ("on nopass", [true; 3]),
        ("nopass", [false; 3]),
        ("on", [false; 3]),
    ] {
        assert_eq!(
            [Some(&x), Some(&y), None].map(|given| User::from_line(line).unwrap().accepts(given)),
            expected
        );
    }
}

#[test]
fn one_selector_must_allow_all_that_a_command_uses() {
    let rights = rights(
        "+@all -@admin +config|get -select +select|1 -command ~b* %R~r* %W~w* ~a-long-prefix:* ~g?[0-9] &ok:* (+mget ~z*)",
    );
    for (command, expected) in [
        ("GET b", "OK"),
        ("GET w", "Key w"),
        ("STRLEN w", "OK"),
        ("SET w v", "OK"),
        ("SET w v GET", "Key w"),
        ("GET a-long-prefix:", "OK"),
        ("GET a-long-prefi", "Key a-long-prefi"),
        ("GET gx7", "OK"),
        ("GET gx77", "Key gx77"),
        ("COPY r w", "OK"),
        ("COPY w r", "Key w"),
        ("MGET z z2", "OK"),
        ("MGET b z", "Key z"),
        ("EVAL script 1 r", "Key r"),
        ("EVAL_RO script 1 r", "OK"),
        ("CONFIG GET x", "OK"),
        ("CONFIG SET x y", "Command config|set"),
        ("COMMAND", "Command command"),
        ("SELECT 1", "OK"),
        ("SELECT 2", "Command select"),
        ("RINGFORT NODE", "Command ringfort|node"),
        ("PUBLISH ok:1 no", "OK"),
        ("SSUBSCRIBE ok:1 no", "Channel no"),
        ("SUNSUBSCRIBE no", "OK"),
        ("PSUBSCRIBE ok:*", "OK"),
        ("PSUBSCRIBE ok:a*", "Channel ok:a*"),
        ("SORT r BY nosort STORE w", "OK"),
        ("SORT r LIMIT 0 1 BY b*", "SortPattern BY"),
        ("SORT_RO r BY get GET #", "SortPattern GET"),
        ("LOCK.ACQUIRE r me 10", "Key r"),
    ] {
        assert_eq!(verdict(&rights, command), expected, "{command}");
    }
}

#[test]
fn reading_unnamed_keys_needs_the_right_to_read_all() {
    for command in ["SORT k BY x*", "RINGFORT BACKUP READ 1 7 0 100"] {
        assert_ne!(verdict(&rights("+@all ~?*"), command), "OK");
        assert_eq!(verdict(&rights("+@all %R~*"), command), "OK");
    }
    assert_eq!(verdict(&rights("+@all %R~*"), "GET "), "Key ");
    assert_eq!(verdict(&rights("+@all ~app:*"), "RINGFORT BACKUP PROBE 1"), "OK");
}

#[test]
fn the_work_for_one_command_is_bounded() {
    let rights = rights(&format!("+@all ~*{}b", "a".repeat(8000)));
    assert_eq!(verdict(&rights, &format!("GET {}b", "a".repeat(8001))), "OK");
    assert!(verdict(&rights, &format!("GET {}b", "a".repeat(16_000))).starts_with("Key aaa"));
}

#[test]
fn the_category_blocking_grants_wait_and_does_not_take_it_away() {
    for line in ["WAIT 1 0", "WAITAOF 0 1 0"] {
        let is_allowed = |rules| verdict(&rights(rules), line) == "OK";
        assert_eq!(
            ["+@blocking", "+@all -@blocking", "+@all -@connection"].map(is_allowed),
            [true, true, false]
        );
    }
}

#[test]
fn every_command_has_its_own_bit() {
    assert!(commands::all().iter().all(|spec| (spec.command as usize) < 32 * 64));
    assert!(commands::acl_categories().len() <= 32);
}

#[test]
fn names_of_newer_servers_are_kept_and_grant_nothing() {
    let rules =
        "+arcount +@array -@topk +ts.get +vsim +commandlog|get +cluster|slot-stats +script|show +arget|k";
    let user = User::from_line(rules).unwrap();
    assert_eq!(user.root().command_rules(), format!("-@all {rules}"));
    assert_eq!(rights(rules), rights("-@all"));
    for rule in ["+arcont", "+ar", "-@arrays", "+json.gett", "+commandlog|got", "+client|capo", "+@json|x"] {
        assert!(User::from_line(rule).unwrap_err().to_string().contains("Unknown command"), "{rule}");
    }
}

#[test]
fn a_replica_needs_its_command_and_all_keys_in_one_selector() {
    let may = |line| may_replicate(&User::from_line(line).unwrap());
    for line in ["~* +@all", "%R~* +psync", "~* +sync", "~* +@all -@admin +psync", "(%R~* +@admin)"] {
        assert!(may(line), "{line}");
    }
    for line in ["~a* +@all", "%W~* +psync", "~* +@read", "~* +psync -@dangerous", "~* (+psync)"] {
        assert!(!may(line), "{line}");
    }
}

#[test]
fn rules_that_level_8_has_stored_bind_documents_and_filters() {
    for (line, allowed, denied) in [
        ("~* +@all -json.del", "JSON.GET k", "JSON.DEL k"),
        ("~* +@all -@bloom", "JSON.GET k", "BF.EXISTS k x"),
        ("~* +@all -@json", "BF.CARD k", "JSON.DEBUG MEMORY k"),
        ("~* +@all -@write", "BF.CARD k", "BF.ADD k x"),
        ("~* +@json -@read", "JSON.DEL k", "JSON.GET k"),
        (
            "~* +@all -json.debug|memory -json.debug|other -bf.debug|k",
            "JSON.DEBUG HELP",
            "JSON.DEBUG MEMORY k",
        ),
        ("~* +@all -json.get|k", "JSON.TYPE k", "JSON.GET k"),
        ("~* +json.get|k +json.debug|other", "JSON.GET k", "JSON.GET other"),
        ("~k +@all", "JSON.MGET k k $", "JSON.MGET k other $"),
        ("~k +@all", "JSON.MSET k $ 1", "JSON.MSET k $ 1 other $ 1"),
        ("~k +@all", "JSON.DEBUG MEMORY k", "JSON.DEBUG MEMORY other"),
        ("%R~k +@all", "BF.SCANDUMP k 0", "BF.ADD k x"),
        ("%R~k +@all", "JSON.GET k", "JSON.CLEAR k"),
        ("%W~k +@all", "BF.ADD k x", "JSON.ARRPOP k"),
    ] {
        assert!(User::from_line(line).unwrap().check_names(Rules::at(8)).is_ok(), "{line}");
        assert_eq!(verdict(&rights(line), allowed), "OK", "{line}");
        assert_ne!(verdict(&rights(line), denied), "OK", "{line}");
    }
    for rule in ["+@json", "-bf.add", "-bf.debug"] {
        assert!(User::from_line(rule).unwrap().check_names(Rules::at(7)).is_err(), "{rule}");
    }
}
