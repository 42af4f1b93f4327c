//! Runs calls of SCAN against a model of 64 partitions, whose keys are named by their cursors.

use super::*;
use crate::testing;
use ringfort_ordered::OrderedSet;
use ringfort_testing::Rng;
use ringfort_wire::request::CommandBody;

#[derive(Default)]
struct Model {
    keys: OrderedSet<u64>,
    /// A partition that answers every read with an error.
    failed: Option<u16>,
    /// Whether keys are added to each partition between its DBSIZE and its SCAN.
    is_growing: bool,
    /// The round trips of the last call, and the keys that it examined.
    round_trips: usize,
    examined: usize,
}

impl Model {
    fn with_keys(count: usize, seed: u64) -> Self {
        let mut random = Rng::new(seed);
        Self { keys: (0..count).map(|_| random.below(1 << 38) << 15).collect(), ..Self::default() }
    }

    fn read(&mut self, partition: PartitionId, body: &[u8]) -> Vec<u8> {
        if self.failed == Some(partition.0) {
            return b"-CLUSTERDOWN\r\n".to_vec();
        }
        let (start, end) = (u64::from(partition.0) << 47, u64::from(partition.0 + 1) << 47);
        let body = CommandBody::decode(body).unwrap();
        if body.command == Command::DbSize as u16 {
            let size = self.keys.range(start..end).count();
            if self.is_growing && size != 0 {
                self.keys.extend((1..30).map(|n| start + (n << 15)));
            }
            return format!(":{size}\r\n").into_bytes();
        }
        let args = body.args().unwrap();
        let args = ScanArgs::parse(&args).unwrap();
        let cursor = args.cursor.unwrap().number();
        assert!((start..end).contains(&cursor), "a cursor goes to its own partition");
        let mut keys: Vec<_> = self.keys.range(cursor..end).take(args.count as usize).collect();
        let is_full = keys.len() as u64 == args.count;
        let next = if is_full { keys[keys.len() - 1] + (1 << 15) } else { end } % (1 << 53);
        self.examined += keys.len();
        keys.retain(|_| args.pattern.is_none());
        let bulk = |number: &u64| format!("${}\r\n{number}\r\n", number.to_string().len());
        let listed: String = keys.iter().copied().map(bulk).collect();
        format!("*2\r\n{}*{}\r\n{listed}", bulk(&next), keys.len()).into_bytes()
    }

    /// Runs one call. Returns its cursor and keys, or `None` for an error.
    fn call(&mut self, line: &str) -> Option<(u64, Vec<u64>)> {
        let map = testing::map(3, 64);
        let args: Vec<_> = line.split(' ').map(str::as_bytes).collect();
        let mut scan = Scan::new(&ScanArgs::parse(&args).unwrap(), &map, |_| true);
        let mut step = scan.first_step();
        (self.round_trips, self.examined) = (0, 0);
        loop {
            let reads = match step {
                ScanStep::Read(reads) => reads,
                ScanStep::Reply(reply) => {
                    let number =
                        |key: &&[u8]| str::from_utf8(key).unwrap().lines().nth(1).unwrap().parse().unwrap();
                    let (next, ..) = parse_batch(&reply)?;
                    let keys = reply::array_elements(reply::array_elements(&reply)?[1])?;
                    return Some((next, keys.iter().map(number).collect()));
                }
            };
            self.round_trips += 1;
            // Replies arrive in any order.
            let mut reads = reads.iter().enumerate().rev();
            step = reads.find_map(|(i, (p, body))| scan.answer(i, &self.read(*p, body))).unwrap();
        }
    }

    /// Runs a whole scan. Returns the keys of each call.
    fn scan(&mut self, options: &str) -> Vec<Vec<u64>> {
        let (mut cursor, mut batches) = (0, Vec::new());
        while cursor != 0 || batches.is_empty() {
            let (next, keys) = self.call(&format!("{cursor} {options}")).unwrap();
            assert!(next < 10_u64.pow(14), "{next}");
            cursor = next;
            batches.push(keys);
        }
        batches
    }
}

#[test]
fn an_empty_database_takes_one_call_of_three_round_trips() {
    let mut model = Model::default();
    assert_eq!((model.call("0"), model.round_trips), (Some((0, vec![])), 3));
    assert_eq!((model.call("-1"), model.round_trips), (Some((0, vec![])), 0));
}

#[test]
fn every_call_but_the_last_has_count_keys() {
    for (seed, keys) in (1..).zip([1, 9, 10, 35, 500]) {
        let mut model = Model::with_keys(keys, seed);
        let batches = model.scan("COUNT 10");
        assert_eq!(batches.concat(), Vec::from_iter(model.keys));
        assert!(batches.iter().rev().skip(1).all(|batch| batch.len() == 10), "{batches:?}");
    }
}

#[test]
fn a_pattern_that_matches_nothing_does_not_make_a_call_examine_everything() {
    let (mut model, mut cursor) = (Model::with_keys(300, 1), 0);
    for _ in 0..10 {
        (cursor, _) = model.call(&format!("{cursor} MATCH none COUNT 10")).unwrap();
        assert!(cursor != 0 && (10..20).contains(&model.examined), "{}", model.examined);
    }
}

#[test]
fn a_partition_that_has_grown_since_it_was_counted_loses_no_key() {
    let mut model = Model { is_growing: true, ..Model::with_keys(40, 1) };
    let before = model.keys.clone();
    let found = model.scan("COUNT 10").concat();
    assert!(found.is_sorted_by(|a, b| a < b) && before.is_subset(&found.into_iter().collect()));
}

#[test]
fn a_scan_stops_before_a_failed_partition_and_then_reports_its_error() {
    for keys in [0, 5, 300] {
        let mut model = Model { failed: Some(20), ..Model::with_keys(keys, 1) };
        let (cursor, mut found) = model.call("0 COUNT 1000").unwrap();
        assert_eq!(model.call(&format!("{cursor} COUNT 1000")).map(|_| ()), None);
        model.failed = None;
        found.extend(model.call(&format!("{cursor} COUNT 1000")).unwrap().1);
        assert_eq!(found, Vec::from_iter(model.keys));
    }
}
