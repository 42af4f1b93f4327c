//! Tests the reading of traces. `loadgen/tests/system/replay.rs` tests their replay.

use std::io::{self, Cursor};

use super::trace::Trace;

/// Returns the key and the size of each request.
fn read(text: impl Into<Vec<u8>>) -> io::Result<Vec<String>> {
    let mut trace = Trace::new(Box::new(Cursor::new(text.into())))?;
    let mut requests = Vec::new();
    while let Some(request) = trace.read()? {
        requests.push(format!("{}={}", request.key.escape_ascii(), request.value_bytes));
    }
    Ok(requests)
}

#[test]
fn a_trace_is_read_however_it_was_saved() {
    for text in [
        "a 1\nb 20",
        "a 1\rb 20\r",
        "\u{feff}a 1\r\n\r\nb 20\r\n\x1a",
        "# of 1 May\nKEY BYTES\n  a    1 \nb\t\t20\n",
        "key,value size\na, 1\n\u{feff}key,value size\nb, 20\n",
        "sep=;\n\"a\";\"1\";;\n;;;\nb;20.0;;\n",
        "0,a,1,1,7,get,0\n0,b,1,20,7,SET,60\n",
        "timestamp;anonymized key;key size;value size;client id;operation;TTL\n0;a;1;1;7;get;0\n0;b;1;20;;get;0",
    ] {
        assert_eq!(read(text).expect(text), ["a=1", "b=20"], "{text:?}");
        for encode in [u16::to_le_bytes, u16::to_be_bytes] {
            let utf16: Vec<u8> = text.encode_utf16().flat_map(encode).collect();
            assert_eq!(read(utf16).expect(text), ["a=1", "b=20"], "{text:?}");
        }
    }
}

#[test]
fn a_key_may_contain_separators_and_any_encoding() {
    for (text, request) in [
        (&b"a,b;c|d 1"[..], "a,b;c|d=1"),
        (b"a b\t1", "a b=1"),
        (b"\"#a, \"\"b\",1", "#a, \\\"b=1"),
        (b"caf\xe9 1", "caf\\xe9=1"),
        (b"# 1\n#note\n#tag 1", "#tag=1"),
        (b"\"page 2\",1", "page 2=1"),
        (b"key 1", "key=1"),
        (b"0,a,,b,9,1,7,get,0", "a,,b=1"),
        (b"0,1,2,3,1,7,get,0", "1,2=1"),
    ] {
        assert_eq!(read(text).expect(request), [request]);
    }
}

#[test]
fn an_error_names_the_line_and_its_fault() {
    for (text, expected) in [
        ("a 1\r\n\r\n# c\r\nb", r#"line 4: "b": expected KEY BYTES,"#),
        ("a 1\nb,2", r#"line 2: "b,2": expected KEY BYTES,"#),
        ("a 1 2", "expected KEY BYTES or TIME,"),
        ("a many", r#"line 1: "a many": expected KEY BYTES or"#),
        ("size,key\n1,2", "expected KEY BYTES or TIME,"),
        ("a 1,500", r#"the size "1,500""#),
        ("a 1.000", r#"the size "1.000""#),
        ("a -1", r#"the size "-1""#),
        ("a 536870913", "from 0 to 536870912"),
        (",1", "the key is empty"),
        ("0,a,1,1,7,put,0", r#""put" is not get,"#),
        ("0,a,1,1,7,set,soon", r#"the TTL "soon""#),
        ("0,a,1,1,7,get,0\n0,1", r#"line 2: "0,1": expected TIME,"#),
        ("1,0,a,1,1,7,get,0", "expected KEY BYTES or TIME,"),
        ("time,client,key size,size,key,op,ttl", "line 1"),
        ("PK\x03\x04\x14\0", "line 1: this is not text"),
        (&"a".repeat(70_000), "line 1: it has over 65536 characters"),
    ] {
        let error = read(text).expect_err(expected).to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_compressed_trace_must_be_complete() {
    let gzip = std::process::Command::new("sh").args(["-c", "echo a 1 | gzip"]).output().unwrap().stdout;
    assert_eq!(read(&gzip[..]).unwrap(), ["a=1"]);
    assert!(read(&gzip[..gzip.len() - 4]).unwrap_err().to_string().contains("damaged or incomplete"));
}
