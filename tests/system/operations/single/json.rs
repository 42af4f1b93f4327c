//! The JSON writes in an append-only file of Valkey.

use super::Place;
use crate::support::client::encode;

/// An append-only file whose base names Valkey. A `;` separates its commands.
fn file_of_valkey(lines: &str) -> Vec<u8> {
    let mut file = b"REDIS0011\xfa\x0avalkey-ver\x058.1.0\xff".to_vec();
    let mut checksum = ringfort_rdb::payload::Checksum::default();
    checksum.write(&file);
    file.extend(checksum.to_bytes());
    for line in lines.split(';') {
        file.extend(encode(&line.split_whitespace().map(str::as_bytes).collect::<Vec<_>>()));
    }
    file
}

#[test]
fn a_document_of_valkey_is_loaded_with_its_meaning_or_not_at_all() {
    let place = Place::new();
    let translated =
        r#"JSON.SET kept $ [{"n":1},{"n":2},{}]; JSON.DEL kept $[?(@.n!=1)]; JSON.SET kept $[*].@id 7"#;
    let refused = [
        ("JSON.SET long $ 1; JSON.SET long $ 123456789012345678901234", "'long'", "store it as a string"),
        ("JSON.SET url $ {}; JSON.SET url $['a/b'] 1", "'url'", "BGREWRITEAOF"),
    ];
    for (lines, key, cure) in refused {
        place.write("appendonly.aof", &file_of_valkey(lines));
        let refusal = place.start("", "--appendonly yes").refusal().concat();
        assert!([key, cure, "--skip-unsupported"].iter().all(|text| refusal.contains(text)), "{refusal}");
    }
    place.write("appendonly.aof", &file_of_valkey(&[translated, refused[0].0, refused[1].0].join(";")));
    let (_server, mut client) = place.serve("--appendonly yes --skip-unsupported");
    assert!(client.call("JSON.GET kept").contains(r#"[{"n":1,"@id":7},{"@id":7}]"#));
    assert_eq!(client.call("DBSIZE"), ":1\r\n");
}
