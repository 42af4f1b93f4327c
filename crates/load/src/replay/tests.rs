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
        "\"a\", \"1\"\nb ,20\n",
        "sep=;\n\"a\";\"1\";;\n;;;\nb;20.0;;\n",
        "size,key\n1,a\n20,b",
        "Bytes\tFilename\n1\ta\n20\tb",
        ",client id,obj_size,obj_id,note\n0,7,1,a\n1,7,20,b,x",
        "time,client,key size,size,key,op,ttl\n0,7,1,1,a,get,\n0,7,1,20,b,set,60",
        "key,size\na,1\nsize;key\n20;b",
        "size;key\n1;a\nkey,size\nb,20",
        "a 1\nb 20\nTotal 21",
        "a,1\nSubtotal,1\nb,20\nSubtotal,20\n\"Grand Total\",21\nAverage,10.5\nCOUNT:,2\n",
        "a,1\nb,20\nTotal,\"9,999,999,999\"",
        "0,a,1,1,7,get,0\n0,b,1,20,7,get,0\nTotal,,2,21,,,",
        "0,a,1,1,7,get,0\n0,b,1,20,7,SET,60\n",
        "timestamp;anonymized key;key size;value size;client id;operation;TTL\n0;a;1;1;7;get;0\n0;b;1;20;;get;0",
    ] {
        assert_eq!(read(text).expect(text), ["a=1", "b=20"], "{text:?}");
        for encode in [u16::to_le_bytes, u16::to_be_bytes] {
            let utf16: Vec<u8> = format!("\u{feff}{}", text.trim_start_matches('\u{feff}'))
                .encode_utf16()
                .flat_map(encode)
                .collect();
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
fn a_key_may_be_named_like_a_total() {
    let requests = read("a 1\ntotal 5\nb 2\ntotal 5\nTotal 13").unwrap();
    assert_eq!(requests, ["a=1", "total=5", "b=2", "total=5"]);
    assert_eq!(read("a 1\ntotal:1 1").unwrap(), ["a=1", "total:1=1"]);
    assert_eq!(read("sum 1\n".repeat(20) + "a 1").unwrap().len(), 21);
}

#[test]
fn an_error_names_the_line_and_its_fault() {
    for (text, expected) in [
        ("a 1\r\n\r\n# c\r\nb", r#"line 4: "b": expected KEY BYTES,"#),
        ("a 1\nb,2", r#"line 2: "b,2": expected KEY BYTES,"#),
        ("a 1 2", "expected KEY BYTES or TIME,"),
        ("a many", r#"line 1: "a many": expected KEY BYTES or"#),
        ("size,what\n1,2", "expected KEY BYTES or TIME,"),
        ("size,key\n1,500,a", "expected the 2 columns of the header"),
        ("size,op,key\n1,put,a", r#""put" is not get,"#),
        ("a 1,500", r#"the size "1,500""#),
        ("a 1.000", r#"the size "1.000""#),
        ("a -1", r#"the size "-1""#),
        ("a 536870913", "from 0 to 536870912"),
        (",1", "the key is empty"),
        ("0,a,1,1,7,put,0", r#""put" is not get,"#),
        ("0,a,1,1,7,set,soon", r#"the TTL "soon""#),
        ("0,a,1,1,7,get,0\n0,1", r#"line 2: "0,1": expected TIME,"#),
        ("1,0,a,1,1,7,get,0", "expected KEY BYTES or TIME,"),
        ("key,request size,reply size", "line 1"),
        ("PK\x03\x04\x14\0", "line 1: this is not text"),
        ("a\0 \x001\0", "line 1: this is not text: unpack it, or save it as CSV in UTF-8"),
        (&"a".repeat(3 << 20), "line 1: it has over 2097152 bytes"),
    ] {
        let error = read(text).expect_err(expected).to_string();
        assert!(error.contains(expected), "{error}");
    }
}

// The line `a 1`, as `gzip`, `xz` and `zstd` write it.
const GZIP: &[u8] =
    b"\x1f\x8b\x08\x00\x00\x00\x00\x00\x00\x03\x4b\x54\x30\xe4\x02\x00\x36\xe7\x1b\xbc\x04\x00\x00\x00";
const XZ: &[u8] =
    b"\xfd\x37\x7a\x58\x5a\x00\x00\x04\xe6\xd6\xb4\x46\x02\x00\x21\x01\x16\x00\x00\x00\x74\x2f\xe5\xa3\
        \x01\x00\x03\x61\x20\x31\x0a\x00\x1f\xe3\x29\xfb\x8a\xe3\xf5\xdc\x00\x01\x1c\x04\x6f\x2c\x9c\xc1\
        \x1f\xb6\xf3\x7d\x01\x00\x00\x00\x00\x04\x59\x5a";
const ZSTD: &[u8] = b"\x28\xb5\x2f\xfd\x04\x58\x21\x00\x00\x61\x20\x31\x0a\x91\x72\xc4\x35";

#[test]
fn a_compressed_trace_must_be_complete() {
    for file in [GZIP, XZ, ZSTD] {
        assert_eq!(read(file).unwrap(), ["a=1"]);
        assert_eq!(read(file.repeat(2)).unwrap(), ["a=1", "a=1"], "two files that were joined");
        let changed = file.iter().map(|&byte| if byte == b'1' { b'2' } else { byte }).collect::<Vec<u8>>();
        let cut = (4..file.len()).map(|length| file[..length].to_vec());
        for damaged in cut.chain((changed != file).then_some(changed)) {
            let error = read(&damaged[..]).expect_err("a damaged file").to_string();
            assert!(error.contains("damaged or incomplete"), "{damaged:x?}: {error}");
        }
    }
}
