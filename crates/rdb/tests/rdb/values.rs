//! Generators of values of every type, with sizes around the thresholds at which servers change the encoding.

use proptest::{
    collection::{btree_map, vec},
    prelude::*,
};
use ringfort_rdb::{
    Hash, SortedSet, Stream, StreamConsumer, StreamEntries, StreamGroup, StreamId, StreamPending, Value,
};

/// The latest field expiry that every server accepts.
const EXPIRY_MAX: u64 = (1 << 46) - 1;
const FAR: u64 = 4_102_444_800_000;

fn int() -> impl Strategy<Value = i64> {
    // Make every bit width equally likely.
    (any::<i64>(), 0_u32..64).prop_map(|(n, shift)| n >> shift)
}

fn text() -> BoxedStrategy<Vec<u8>> {
    prop_oneof![
        4 => int().prop_map(|n| n.to_string().into_bytes()),
        4 => vec(any::<u8>(), 0..8),
        2 => vec(any::<u8>(), 60..68),
        // Repetitive strings, which LZF compresses.
        1 => (vec(any::<u8>(), 1..20), 1_usize..900).prop_map(|(part, times)| part.repeat(times)),
        1 => prop::sample::select(&["-0", "+1", "01", "1.0", " 1", "9223372036854775808"][..])
            .prop_map(|text| text.as_bytes().to_vec()),
    ]
    .boxed()
}

/// Generates distinct strings, each paired with a value from `with`.
fn elements<T: core::fmt::Debug + Clone + 'static>(
    with: impl Strategy<Value = T> + Clone + 'static,
) -> BoxedStrategy<Vec<(Vec<u8>, T)>> {
    let ints = int().prop_map(|n| n.to_string().into_bytes());
    let short = vec(any::<u8>(), 1..6);
    prop_oneof![
        6 => btree_map(text(), with.clone(), 1..12),
        1 => btree_map(ints, with.clone(), 1..600),
        1 => btree_map(short, with, 100..600),
    ]
    .prop_map(|elements| elements.into_iter().collect())
    .boxed()
}

fn score() -> BoxedStrategy<f64> {
    prop_oneof![
        int().prop_map(|n| n as f64),
        any::<f64>().prop_filter("no score is NaN", |score| !score.is_nan()),
        prop::sample::select(&[f64::INFINITY, f64::NEG_INFINITY, 0.1, 1e300][..]),
    ]
    .boxed()
}

/// Generates a value of any type but stream. Hash fields expire only if `with_expiries` is set.
pub(crate) fn value(with_expiries: bool) -> BoxedStrategy<Value> {
    let expiry = if with_expiries { prop::option::of(FAR..EXPIRY_MAX).boxed() } else { Just(None).boxed() };
    let fields = prop_oneof![elements((text(), Just(None))), elements((text(), expiry))];
    prop_oneof![
        text().prop_map(Value::String),
        vec(text(), 1..600).prop_map(|texts| Value::List(texts.iter().collect())),
        elements(Just(())).prop_map(|texts| Value::Set(texts.into_iter().map(|(text, ())| text).collect())),
        fields.prop_map(|fields| {
            let mut hash = Hash::default();
            fields.iter().for_each(|(field, (value, expiry))| hash.push(field, value, *expiry));
            Value::Hash(hash)
        }),
        elements(score()).prop_map(|members| {
            let mut set = SortedSet::default();
            members.iter().for_each(|(member, score)| set.push(member, *score));
            Value::SortedSet(set)
        }),
    ]
    .boxed()
}

fn stream_id() -> impl Strategy<Value = StreamId> {
    (int(), int()).prop_map(|(ms, seq)| StreamId { ms: ms.unsigned_abs(), seq: 1 + seq.unsigned_abs() })
}

/// Generates a stream with consumer groups.
pub(crate) fn stream() -> impl Strategy<Value = Value> {
    let pairs = prop_oneof![
        vec((text(), text()), 1..5),
        // Mostly the same fields, as in real streams.
        vec(text(), 2)
            .prop_map(|values| vec![b"a".to_vec(), b"b".to_vec()].into_iter().zip(values).collect()),
    ];
    let entries = btree_map(stream_id(), pairs, 0..250);
    (entries, vec(group(), 0..3), stream_id(), any::<u64>()).prop_map(
        |(by_id, mut groups, max_deleted_id, entries_added)| {
            let mut entries = StreamEntries::default();
            for (id, pairs) in by_id {
                entries.push(id, pairs.into_iter().flat_map(|(field, value)| [field, value]));
            }
            let last_id = entries.last_id().unwrap_or_default().max(max_deleted_id);
            groups.sort_by(|a: &StreamGroup, b| a.name.cmp(&b.name));
            groups.dedup_by(|a, b| a.name == b.name);
            Value::Stream(Box::new(Stream { entries, last_id, max_deleted_id, entries_added, groups }))
        },
    )
}

fn group() -> impl Strategy<Value = StreamGroup> {
    let consumers = btree_map(text(), (0..FAR, prop::option::of(0..FAR)), 1..4);
    let pending = btree_map(stream_id(), (any::<usize>(), 0..FAR, any::<u64>()), 0..20);
    let read = prop::option::of(0..u64::MAX);
    (text(), stream_id(), read, pending, consumers).prop_map(
        |(name, last_delivered_id, entries_read, pending, consumers)| StreamGroup {
            name,
            last_delivered_id,
            entries_read,
            pending: pending
                .into_iter()
                .map(|(id, (consumer, delivered_ms, deliveries))| {
                    let consumer = consumer % consumers.len();
                    StreamPending { id, consumer, delivered_ms, deliveries }
                })
                .collect(),
            consumers: consumers
                .into_iter()
                .map(|(name, (seen_ms, active_ms))| StreamConsumer { name, seen_ms, active_ms })
                .collect(),
        },
    )
}
