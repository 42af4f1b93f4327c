//! Decoding allocates at most a small multiple of the payload's size and of the caller's limit on expansion.

use allocation_counter::measure;
use ringfort_rdb::{restore, write};

const LEN: usize = 100_000;

fn payload(body: &[&[u8]]) -> Vec<u8> {
    let mut payload = body.concat();
    write::seal(11, &mut payload);
    payload
}

fn len(len: usize) -> Vec<u8> {
    let mut out = Vec::new();
    write::len(len as u64, &mut out);
    out
}

fn listpack(elements: &[u8], elements_len: usize) -> Vec<u8> {
    let mut out = (elements.len() as u32 + 7).to_le_bytes().to_vec();
    out.extend_from_slice(&u16::try_from(elements_len).unwrap_or(u16::MAX).to_le_bytes());
    out.extend_from_slice(elements);
    out.push(0xff);
    out
}

/// Builds an LZF string that expands to about `bytes`: `head`, repetitions of its last two bytes, and `end`.
fn compressed(head: &[u8], bytes: usize, end: &[u8]) -> Vec<u8> {
    let runs = bytes / 264;
    let body =
        [&[head.len() as u8 - 1], head, &[0xe0, 255, 1].repeat(runs), &[end.len() as u8 - 1], end].concat();
    [&[0xc3][..], &len(body.len()), &len(head.len() + 264 * runs + end.len()), &body].concat()
}

#[test]
fn reading_takes_a_small_multiple_of_the_bytes() {
    let words: Vec<u8> = (0..LEN as u32).flat_map(|n| [&[3][..], &n.to_le_bytes()[..3]].concat()).collect();
    let small = listpack(&[0x01, 0x01].repeat(LEN), LEN);
    let groups: Vec<u8> =
        (0..LEN as u32 / 10).flat_map(|n| [&[3][..], &n.to_le_bytes()[..3], &[0; 5]].concat()).collect();
    // A listpack of 1, 1, 1 and so on.
    let ones = (LEN / 264 - 1) * 264 + 9;
    let head = [&(ones as u32).to_le_bytes()[..], &[0xff, 0xff, 1, 1]].concat();
    let ones = compressed(&head, ones, &[0xff]);
    let cases = [
        ("a list of empty texts", payload(&[&[1], &len(LEN), &vec![0; LEN]])),
        ("a set of short texts", payload(&[&[2], &len(LEN), &words])),
        ("a set of empty texts", payload(&[&[2], &len(LEN), &vec![0; LEN]])),
        ("a sorted set of empty texts", payload(&[&[3], &len(LEN / 2), &[0, 254].repeat(LEN / 2)])),
        ("a hash with expiries", payload(&[&[22], &len(LEN / 3), &[1, 0, 0].repeat(LEN / 3)])),
        ("a set of small integers", payload(&[&[20], &len(small.len()), &small])),
        ("a length without elements", payload(&[&[2], &len(usize::MAX), b"\x01a"])),
        ("a text that is not there", payload(&[&[0], &len(1 << 40)])),
        ("a compressed text that is not there", payload(&[&[0, 0xc3], &len(10), &len(1 << 40), &[0; 10]])),
        ("groups of a stream", payload(&[&[21, 0, 0, 0, 0, 0, 0, 0, 0, 0], &len(LEN / 10), &groups])),
        ("a compressed text", payload(&[&[0], &compressed(b"ab", LEN - 300, b"c")])),
        ("a compressed text that is too long", payload(&[&[0], &compressed(b"ab", 80 * LEN, b"c")])),
        ("a compressed list of small integers", payload(&[&[18, 1, 2], &ones])),
        ("a compressed set of small integers", payload(&[&[20], &ones])),
    ];
    for (what, payload) in &cases {
        let taken = measure(|| drop(restore(payload, LEN))).bytes_max as usize;
        assert!(taken <= 30 * payload.len() + 6 * LEN, "{what}: {} bytes take {taken}", payload.len());
    }
}
