//! Texts, paths and differences. The store's tests of the commands cover the changes of documents.

use crate::*;

fn parsed(text: &str) -> Result<Document, Error> {
    at_once(async |budget| parse(text.as_bytes(), budget).await)
}

fn printed(stored: &[u8]) -> String {
    let mut text = Vec::new();
    at_once(async |budget| print(stored, &mut text, budget).await).unwrap();
    String::from_utf8(text).unwrap()
}

fn reprinted(text: &str) -> String {
    let stored = parsed(text).unwrap().into_bytes();
    let result = printed(&stored);
    assert!(check(&stored), "{text}");
    assert!(result.len() < stored.len() && stored.len() <= stored_len_max(text.as_bytes()), "{text}");
    result
}

fn selected(document: &str, path: &[u8]) -> Result<String, Error> {
    let document = parsed(document)?;
    let path = Path::parse(path, Syntax::Extended)?;
    let matches = at_once(async |budget| Matcher::new(document.root()).select(&path, budget).await)?;
    Ok(matches.iter().map(|node| printed(node.as_bytes())).collect::<Vec<_>>().join(" "))
}

/// Splits lines of `input -> output`.
fn cases(lines: &str) -> impl Iterator<Item = (&str, &str)> {
    lines
        .lines()
        .map(|line| line.split_once(" ->").unwrap())
        .map(|(input, output)| (input.trim(), output.trim()))
}

/// Documents hold these texts, so another result needs a feature level.
#[test]
fn values_have_one_printed_form() {
    let lines = r#"2.50 -> 2.5
        -0 -> -0.0
        1E15 -> 1000000000000000.0
        1e+16 -> 1e16
        0.00002 -> 0.00002
        0.000002 -> 2e-6
        4.9e-324 -> 5e-324
        1e-999 -> 0.0
        0.10000000000000001 -> 0.1
        9007199254740993.0 -> 9007199254740992.0
        2.2250738585072011e-308 -> 2.225073858507201e-308
        18446744073709551614 -> 18446744073709551614
        28446744073709551614 -> 2.844674407370955e19
        "\u0041\/\u000A\u001B\uD834\uDD1E" -> "A/\n\u001b𝄞"
        { "a" : 1, "b" : [ ], "\u0061" : {"c":1,"c":2} } -> {"a":{"c":2},"b":[]}"#;
    for (text, wanted) in cases(lines) {
        assert_eq!(reprinted(text), wanted);
    }
}

#[test]
fn short_decimals_print_as_if_they_were_parsed() {
    for n in 0..5000_u64 {
        let digits = n.wrapping_mul(0x9e37_79b9_7f4a_7c15) % 10_u64.pow(n as u32 % 19);
        let width = n as usize % 17 + 1;
        let unit = 10_u64.pow(width as u32);
        let text = format!("{}.{:0width$}", digits / unit, digits % unit);
        assert_eq!(reprinted(&text), reprinted(&format!("{text}e0")));
    }
}

#[test]
fn values_cross_the_sizes_of_headers_and_pieces() {
    for len in (110..135).chain(4085..4100) {
        let text = format!(r#"[["{0}é"],{{"{0}\t":1}}]"#, "x".repeat(len));
        assert_eq!(reprinted(&text), text);
    }
}

#[test]
fn invalid_texts_and_paths_are_refused() {
    for text in
        r#" [ [} {] [,] [2,] {"a"} {"a":} {"a":1,} {1:2} ["a":1] 1,2 - 00 2.e1 1e999 tru "\ud800" "\q" ""#
            .split(' ')
    {
        assert!(matches!(parsed(text), Err(Error::Syntax { .. })), "{text}");
    }
    assert!(at_once(async |budget| parse(b"\"\xc3\"", budget).await).is_err());
    for path in
        " a. $...a $[] $[1.5] $[-0] $['a $[?1] $[?!@==1] $[?length(@.*)==1] $[?count(1)==1]".split(' ')
    {
        assert!(matches!(Path::parse(path.as_bytes(), Syntax::Extended), Err(Error::Path { .. })), "{path}");
    }
}

#[test]
fn a_damaged_document_fails_the_check_or_prints_as_json() {
    let stored = parsed(r#"{"a":[1.5,"é\n",null],"b":{}}"#).unwrap().into_bytes();
    for offset in 0..stored.len() {
        assert!(!check(&stored[..offset]));
        let mut damaged = stored.clone();
        for byte in 0..=u8::MAX {
            damaged[offset] = byte;
            assert!(!check(&damaged) || parsed(&printed(&damaged)).is_ok());
        }
    }
}

#[test]
fn paths_find_their_matches() {
    let document =
        r#"{"n":[5,6,7.0],"2-x":"né","r":[{"i":1,"t":["a","b"]},{"t":[],"i":2}],"c":{"i":2.0,"t":[]}}"#;
    let lines = r#"$.n[::-2, 1, -9] -> 7.0 5 6
        $.n[1::9223372036854775807] -> 6
        $.n[::0] ->
        n.[-1] -> 7.0
        2-x -> "né"
        $..i -> 1 2 2.0
        $.n[?@ >= 7 || !(@ > 5)] -> 5 7.0
        $.r[?@ == $.c].i -> 2
        $.r[?@.t[*] == 'b'].i -> 1
        $.r[?@.t[*] != 'b'].i -> 2
        $.r[?count(@.t.*) == 2 && value(@..i) == 1].i -> 1
        $[?length(@) == 2 && @ > 'n\n'] -> "né"
        $[?match(@, 'n')] ->
        $[?search(@, 'n')] -> "né""#;
    for (path, wanted) in cases(lines) {
        assert_eq!(selected(document, path.as_bytes()).unwrap(), wanted, "{path}");
    }
}

#[test]
fn an_import_gets_the_meaning_of_redis() {
    let document = r#"{"a":[false]}"#;
    let options = PathOptions { meaning: Meaning::Redis, keeps_empty_root: false };
    for path in ["a[-2]", "a[?@.x != @.y]", "a[?@ < true]", "[' a'][0]"].map(str::as_bytes) {
        assert_eq!(selected(document, path).unwrap(), "");
        assert_eq!(selected(document, &options.mark(path)).unwrap(), "false");
    }
}

#[test]
fn the_operators_of_redis_8_10_need_the_extended_syntax() {
    let document = r#"{"a":[1,2.0,"né",[1,2],{"x":1}],"b":[2,[1,2],{"x":1.0}]}"#;
    let lines = r#"a[?@ in [2, 'né']] -> 2.0 "né"
        a[?(@ nin [1,2] && @.x nin [1])] -> "né" [1,2]
        a[?@ in $.b] -> 2.0 [1,2]
        a[?@ in [] || @ in $.a[0] || @.y in $.y] ->
        a[?@ size 2] -> "né" [1,2]
        a[?@ sizeof 1] -> {"x":1}"#;
    for (path, wanted) in cases(lines) {
        assert_eq!(selected(document, path.as_bytes()).unwrap(), wanted, "{path}");
        assert!(Path::parse(path.as_bytes(), Syntax::Basic).is_err(), "{path}");
    }
    for path in ["a[?@ in $.*]", "a[?@.* size 1]", "a[?@ anyof [1]]", "a[?@ + 1 == 2]", "a.length()"] {
        assert!(selected(document, path.as_bytes()).is_err(), "{path}");
    }
}

#[test]
fn a_number_is_long_unless_it_is_a_printed_integer_or_double() {
    let long_numbers = |text: &str| {
        let mut found = Vec::new();
        let take = |number: &[u8]| {
            found.push(String::from_utf8(number.to_vec()).unwrap());
            Ok(())
        };
        at_once(async |budget| for_long_numbers(text.as_bytes(), budget, take).await).unwrap();
        found.join(",")
    };
    let ordinary = "0.1,1.10,1e3,-0,0e999,0.10000000000000001,3.1415926535897931,5.684341886080802e-14,5e-324,\
        4.9406564584124654e-324,1.7976931348623157E+308,18446744073709551615,1.500000000000000000000,1000000000000000000000";
    assert_eq!(long_numbers(&format!(r#"[{ordinary},"\\","\"1e999",true]"#)), "");
    let long = "18446744073709551616,-9223372036854775809,12345678901234567000001,0.100000000000000005,\
        99999999999999.99,9007199254740993.0,1e-400,1e999";
    assert_eq!(long_numbers(&format!(r#"{{"\\":[{long}]}}"#)), long);
}

fn is_match(pattern: &str, text: &str) -> Result<bool, Error> {
    let quoted = |raw: &str| String::from_utf8(string::quoted(raw.as_bytes())).unwrap();
    selected(&format!("[{}]", quoted(text)), format!("$[?@=~{}]", quoted(pattern)).as_bytes())
        .map(|found| !found.is_empty())
}

#[test]
fn patterns_match_texts_of_any_length() {
    let words = (0..800).map(|n| format!("word{n}")).collect::<Vec<_>>().join("|");
    let long = "aé".repeat(10_000);
    for (pattern, fitting, other) in [
        ("^(ab|c|){2,3}d$", "abcd", "ccccd"),
        (r"(?i)^\p{Greek}+É", "αβé", "aé"),
        (r"\bcat\b", "a cat.", "écat"),
        ("(?m)^b$", "a\nb\n", "ab"),
        (r"^[\w.]{1,64}@\w+$", "a.b@c", "@c"),
        ("^(a?b){0,2}c{0}d{2,}$", "babddd", "bbbdd"),
        (r"(?i)\w+@[^ ]+", "É@b", "a@ "),
        (r"(?i)^[\w.+-]+@[\w-]+\.[\pL.]+$", "a@b.C", "a@b.1"),
        (r"(?i)^[^/]+/[^/]+/[^/]+/[^\s]+/[а-я]$", "a/b/c/d/Я", "a/b/c/Я"),
        (r"(?i)a[\s\S]*b[\s\S]*c", "A\nBC", "acb"),
        (r"(?<name>é).*?<é>", "é<é>", "<é>"),
        (&format!("(?i)^({words})$"), "Word799", "word800"),
        ("(a*é*)*z", &format!("{long}z"), &long),
    ] {
        assert_eq!(
            (is_match(pattern, fitting), is_match(pattern, other)),
            (Ok(true), Ok(false)),
            "{pattern}"
        );
    }
    assert_eq!(is_match("(", "("), Ok(false));
}

#[test]
fn patterns_that_would_stall_a_worker_are_refused() {
    for pattern in [
        "a".repeat(9000),
        r"\w".repeat(700),
        "(".repeat(200) + &")".repeat(200),
        r"(?i)\p{Any}".repeat(3),
        r"(?i:\P{Any})".repeat(3),
        r"(?i)[\S]".repeat(3),
        "(?i)[[[[^a]b]c]d]".to_owned(),
        "(?i)[ -\u{ffff}]".repeat(10),
        r"\p{Age=16.0}".repeat(100),
        format!(r"[\w{}]", "[a]".repeat(2000)),
        format!(r"\w{}", "|[ab]".repeat(1500)),
        format!(r"[\w{}]", "~~a".repeat(90)).repeat(20),
        "(?:".repeat(45) + &".a".repeat(3000) + &")b".repeat(45),
    ] {
        assert_eq!(is_match(&pattern, ""), Err(Error::PatternTooLarge), "{pattern}");
    }
}

/// Matches are replicated, so another version of Unicode needs a feature level.
#[test]
fn patterns_follow_unicode_16_under_every_compiler() {
    assert_eq!(is_match(r"\pL", "\u{1c89}"), Ok(true), "a letter since version 16");
    assert_eq!(is_match(r"\pL", "\u{11db0}"), Ok(false), "a letter since version 17");
    for pattern in ["(?<\u{11db0}>a)", "(?P<aé>a)", "(?x)( #\n?<é>a)"] {
        assert_eq!(is_match(pattern, "a"), Err(Error::GroupName), "{pattern}");
    }
}

#[test]
fn work_ends_with_its_budget() {
    let result = at_once(async |budget| {
        budget.limit(3);
        parse(b"[1,2,3,4]", budget).await
    });
    assert_eq!(result, Err(Error::TooMuchWork));
}

#[test]
fn a_difference_is_the_smallest_node_with_all_changes() {
    let document = parsed(r#"{"a":[1,{"b\"":2," c":3}],"d":{"\n":4},"/":{"x":1}}"#).unwrap();
    let lines = r#"a[0] = 9 -> $["a"][0] = 9
        a[0] = 1 -> $["a"][0] = 1
        a.* = 9 -> $["a"] = [9,9]
        a[1] = {"b\"":9} -> $["a"][1] = {"b\"":9," c":3}
        a[1][' c'] = 9 -> $["a"][1] = {"b\"":2," c":9}
        d.* = 9 -> $["d"] = {"\n":9}
        $ = {"d":{"e":[9]}} -> $["d"]["e"] = [9]
        d = {"it's é":9} -> $["d"]["it's é"] = 9
        d = {"http://x":9} -> $["d"] = {"\n":4,"http://x":9}
        d = {"~0":9} -> $["d"] = {"\n":4,"~0":9}
        d = {"A\\B":9} -> $["d"] = {"\n":4,"A\\B":9}
        ['/'] = {"x":9} ->
        $ = {"a":null} ->
        * = 9 ->"#;
    for (change, wanted) in cases(lines) {
        let (path, patch) = change.split_once(" = ").unwrap();
        let found = at_once(async |budget| {
            let patch = parsed(patch)?;
            let mut edits = Edits::new(document.root());
            for node in Matcher::new(document.root())
                .select(&Path::parse(path.as_bytes(), Syntax::Extended)?, budget)
                .await?
            {
                edits.push(node, Change::Merge(&patch), budget).await?;
            }
            let edited = edits.apply(budget).await?.unwrap();
            let describe = |found: Difference| {
                format!("{} = {}", String::from_utf8_lossy(&found.path), printed(&edited.bytes[found.node]))
            };
            Ok::<_, Error>(edited.difference(document.root(), budget).await?.map(describe))
        });
        assert_eq!(found.unwrap().unwrap_or_default(), wanted, "{change}");
    }
}
