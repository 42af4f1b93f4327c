//! Replaces the workload's keys by keys without a hash tag that lie in the same slots. Only those are held by key.

use ringfort_ring::SLOTS;
use ringfort_testing::slot_of;
use ringfort_wire::distributed::HoldName;
use std::sync::LazyLock;

/// The kinds of keys that are replaced. Pools keep their tags, because KEYS shows their names.
const KINDS: [&str; 5] = ["list:", "account:", "stamp:", "expiring:", "any:"];

/// Pairs of keys whose replacements share their hash too.
const COLLISIONS: [[(&str, &str); 2]; 3] = [
    [("{hot}:account:0", "same:30837:002397"), ("{hot}:list:0:0", "same:167796:013594")],
    [("{hot}:account:6", "same:35946:005898"), ("{hot}:stamp:0", "same:173440:008225")],
    [("{hot}:list:0:1", "same:29995:001328"), ("{hot}:list:6:1", "same:181580:029363")],
];

/// For each slot, a number whose six digits lie in it.
static SUFFIXES: LazyLock<Vec<u32>> = LazyLock::new(|| {
    let mut suffixes = vec![0; SLOTS.into()];
    let (mut number, mut missing) = (0, SLOTS);
    while missing != 0 {
        number += 1;
        let suffix = &mut suffixes[usize::from(slot_of(format!("{number:06}").as_bytes()).0)];
        missing -= u16::from(std::mem::replace(suffix, number) == 0);
    }
    suffixes
});

/// Replaces the keys of an inline command.
pub(super) fn command(text: &str) -> String {
    let words = text.split(' ').map(|word| replacement(word).unwrap_or_else(|| word.to_owned()));
    words.collect::<Vec<_>>().join(" ")
}

fn replacement(key: &str) -> Option<String> {
    if let Some((_, fixed)) = COLLISIONS.as_flattened().iter().find(|(tagged, _)| *tagged == key) {
        return Some((*fixed).to_owned());
    }
    let (_, name) = key.strip_prefix('{')?.split_once("}:")?;
    KINDS.iter().any(|kind| name.starts_with(kind)).then(|| {
        // CRC16 is linear, so the suffix can make up the difference between two slots.
        let difference =
            slot_of(format!("untagged:{name}:\0\0\0\0\0\0").as_bytes()).0 ^ slot_of(key.as_bytes()).0;
        format!("untagged:{name}:{:06}", SUFFIXES[usize::from(difference)])
    })
}

#[test]
fn replacements_keep_their_slots_and_some_share_a_hash() {
    let name_of = |key: &str| {
        let (slot, replaced) = (slot_of(key.as_bytes()), replacement(key).unwrap());
        assert_eq!(slot_of(replaced.as_bytes()), slot);
        HoldName::of_key(slot, replaced.as_bytes())
    };
    assert_ne!(name_of("{q0}:list:1:0"), name_of("{q0}:list:7:0"));
    for [(one, _), (other, _)] in COLLISIONS {
        assert_eq!(name_of(one), name_of(other));
    }
}
