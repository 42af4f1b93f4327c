//! Replaces the moves between lists of a batch by pushes and pops, so that a job queue needs no round trip for each job.
//!
//! In a transaction, LMOVE between two slots waits until its element has been read. But only the import changes its lists.
//! So it reads their ends once before the batch, and then knows each element from the batch's own pushes and pops.
//!
//! # Invariants
//! - A list is forgotten at the first change of it that is no push or pop. Its later moves stay as they are.

use std::collections::VecDeque;

use ringfort_ordered::OrderedMap;
use ringfort_resp::Command;
use ringfort_resp::commands::is_option;
use ringfort_ring::ImpliedTags;

use super::{Change, Entry, Write};

/// Fewest moves between slots for which reading the lists saves round trips.
const MOVES_MIN: usize = 4;

/// A list's database and key.
type ListName<'a> = (u64, &'a [u8]);

/// The known elements of some lists. The middle of a list is missing if no pop of the batch can reach it.
#[derive(Debug, Default)]
pub struct ListEnds<'a>(OrderedMap<ListName<'a>, VecDeque<Vec<u8>>>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    Left,
    Right,
}

impl<'a> ListEnds<'a> {
    /// Returns the lists that are worth reading before a batch, each with the number of elements that it needs of both ends.
    pub fn wanted(batch: &[&'a Entry], tags: &ImpliedTags) -> OrderedMap<ListName<'a>, usize> {
        let pops = batch.iter().filter_map(|entry| match &entry.change {
            Change::Write(write) if popped_end(write).is_some() => Some(write),
            _ => None,
        });
        let moves: Vec<&Write> = pops.clone().filter(|write| write.spans_slots(tags)).collect();
        if moves.len() < MOVES_MIN {
            return OrderedMap::new();
        }
        let mut wanted = OrderedMap::new();
        wanted.extend(moves.into_iter().map(|write| (name(write, 1), 0)));
        for write in pops {
            wanted.entry(name(write, 1)).and_modify(|count| *count += 1);
        }
        wanted
    }

    /// Takes the wanted elements of a list that has `len` in all. Its `first` and `last` ones may overlap.
    pub fn insert(&mut self, name: ListName<'a>, len: usize, first: &[&[u8]], last: &[&[u8]]) {
        let overlap = (first.len() + last.len()).saturating_sub(len);
        let elements = first.iter().chain(last.iter().skip(overlap));
        self.0.insert(name, elements.map(|element| element.to_vec()).collect());
    }

    /// Follows the batch's next change. Returns the writes that replace it, if it is a move of a known element.
    pub fn follow(&mut self, change: &'a Change) -> Option<[Write; 2]> {
        let write = match change {
            _ if self.0.is_empty() => return None,
            Change::Write(write) if write.target_at.is_none() => write,
            _ => {
                self.0.clear();
                return None;
            }
        };
        let list = self.0.get_mut(&name(write, 1));
        match (list, popped_end(write), pushed_end(write)) {
            (Some(list), None, Some(end)) => {
                write.args[2..].iter().for_each(|it| push(list, end, it.clone()))
            }
            (Some(list), Some(end), None) => drop(pop(list, end)),
            // A move within one list stays, because popping its only element would drop its expiry.
            (Some(list), Some(from), Some(to)) if write.args[1] != write.args[2] => {
                let element = pop(list, from)?;
                let adds = if to == End::Left { Command::LPush } else { Command::RPush };
                let removes = if from == End::Left { Command::LPop } else { Command::RPop };
                let writes = [
                    write.replaced(adds, &[&write.args[2], &element]),
                    write.replaced(removes, &[&write.args[1]]),
                ];
                if let Some(destination) = self.0.get_mut(&name(write, 2)) {
                    push(destination, to, element);
                }
                return Some(writes);
            }
            _ => write.keys().for_each(|key| drop(self.0.remove(&(write.database, key)))),
        }
        None
    }
}

impl Write {
    /// Whether the keys lie in several slots of the cluster.
    pub(crate) fn spans_slots(&self, tags: &ImpliedTags) -> bool {
        let mut slots = self.keys().map(|key| tags.slot_in(self.database as u8, key));
        slots.next().is_some_and(|first| slots.any(|slot| slot != first))
    }
}

fn name(write: &Write, at: usize) -> ListName<'_> {
    (write.database, &write.args[at])
}

/// The end from which a write takes exactly one element.
fn popped_end(write: &Write) -> Option<End> {
    match (write.spec.command, &write.args[1..]) {
        (Command::LPop, [_]) => Some(End::Left),
        (Command::RPop, [_]) | (Command::RPopLPush, _) => Some(End::Right),
        (Command::LMove, [_, _, from, _]) => Some(end_named(from)),
        _ => None,
    }
}

fn pushed_end(write: &Write) -> Option<End> {
    match (write.spec.command, &write.args[1..]) {
        (Command::LPush | Command::RPopLPush, _) => Some(End::Left),
        (Command::RPush, _) => Some(End::Right),
        (Command::LMove, [_, _, _, to]) => Some(end_named(to)),
        _ => None,
    }
}

fn end_named(word: &[u8]) -> End {
    if is_option(word, "left") { End::Left } else { End::Right }
}

fn push(list: &mut VecDeque<Vec<u8>>, end: End, element: Vec<u8>) {
    if end == End::Left { list.push_front(element) } else { list.push_back(element) }
}

fn pop(list: &mut VecDeque<Vec<u8>>, end: End) -> Option<Vec<u8>> {
    if end == End::Left { list.pop_front() } else { list.pop_back() }
}

#[cfg(test)]
mod tests {
    use super::super::batches::tests::entries;
    use super::*;

    #[test]
    fn a_batch_wants_as_many_elements_as_it_pops() {
        let wanted = |lines: &str| {
            let entries = entries(lines);
            let wanted = ListEnds::wanted(&entries.iter().collect::<Vec<_>>(), &ImpliedTags::default());
            wanted
                .iter()
                .map(|((_, key), count)| format!("{}{count}", key.escape_ascii()))
                .collect::<String>()
        };
        let moves = "RPOPLPUSH a b; LMOVE b c LEFT LEFT; RPOPLPUSH a c; LPOP a; LPOP c; RPOPLPUSH b {b}x";
        assert_eq!(wanted(moves), "");
        assert_eq!(wanted(&format!("{moves}; RPOPLPUSH a d")), "a4b2");
    }

    #[test]
    fn a_move_is_divided_while_its_element_is_known() {
        // The list `a` has 1, 2 and 3, and `b` is empty.
        let table = "
            RPOPLPUSH a x; LMOVE a x left RIGHT; RPOPLPUSH a x; RPOPLPUSH a x -> lpush x 3, rpush x 1, lpush x 2
            LPUSH b 4 5; RPUSH b 6; RPOP b; LMOVE b x LEFT LEFT -> lpush x 5
            RPOPLPUSH a b; RPOPLPUSH a b; RPOPLPUSH b x -> lpush b 3, lpush b 2, lpush x 3
            LPUSH b 4; RPOPLPUSH x b; LMOVE b x LEFT LEFT ->
            LREM a 1 3; RPOPLPUSH a x ->
            RPOPLPUSH a a; RPOPLPUSH a x ->
            FLUSHDB; RPOPLPUSH a x ->
            SELECT 1; COPY a a DB 0 REPLACE; SELECT 0; RPOPLPUSH a x ->
            SELECT 1; RPOPLPUSH a x ->";
        for (sent, expected) in table.trim().lines().map(|line| line.split_once("->").unwrap()) {
            let entries = entries(sent);
            let mut ends = ListEnds::default();
            ends.insert((0, b"a"), 3, &[b"1", b"2"], &[b"2", b"3"]);
            ends.insert((0, b"b"), 0, &[], &[]);
            let pushes = entries.iter().filter_map(|entry| ends.follow(&entry.change));
            let pushes: Vec<_> =
                pushes.map(|[push, _]| String::from_utf8(push.args.join(&b' ')).unwrap()).collect();
            assert_eq!(pushes.join(", "), expected.trim(), "{sent}");
        }
    }
}
