use super::super::tests::{NoDisk, start};
use super::*;
use crate::log::HardState;
use std::rc::Rc;

fn encoded(message: &Message) -> Vec<u8> {
    let mut bytes = Vec::new();
    message.encode(&mut bytes);
    bytes
}

fn append(term: u64, index: u64, data: &[u8]) -> FastMessage<'_> {
    FastMessage { to: 2, from: 1, term, index, commit: 0, memory_figure: 0, data: Some(data) }
}

/// Runs the rounds of three replicas and delivers their messages, until none is left.
fn settle(replicas: &mut [Raft; 3]) {
    while let Some(from) = replicas.iter().position(Raft::has_ready) {
        let ready = replicas[from].take_ready().unwrap();
        replicas[from].persisted(ready.number);
        ready.committed.last().into_iter().for_each(|last| replicas[from].applied(last.index));
        for message in ready.messages.into_iter().chain(ready.persisted_messages) {
            replicas[message.to() as usize - 1].step(message);
        }
    }
}

/// Three replicas that hold the first entry of term 1, in which replica 1 leads.
fn elected() -> [Raft; 3] {
    let mut replicas = [1, 2, 3].map(|id| Raft::new(start(id, &[1, 2, 3]), Rc::new(NoDisk)).unwrap());
    replicas[0].campaign();
    settle(&mut replicas);
    assert!(replicas[0].can_propose_fast());
    replicas
}

/// Proposes an entry, and returns the encoded appends of the fast path.
fn propose(leader: &mut Raft, data: &[u8]) -> Vec<Vec<u8>> {
    let mut sent = Vec::new();
    leader.propose_fast(data.to_vec());
    leader.replicate(|append| {
        let mut bytes = Vec::new();
        append.encode(&mut bytes);
        sent.push(bytes);
    });
    sent
}

#[test]
fn appends_and_acknowledgements_have_the_bytes_of_the_crate() {
    let ([mut leader, mut follower, _], [mut slow_leader, mut slow_follower, _]) = (elected(), elected());
    for replica in [&mut leader, &mut follower, &mut slow_leader, &mut slow_follower] {
        replica.set_memory_figures(77, 88);
    }
    let sent = propose(&mut leader, b"data");
    slow_leader.propose(b"data".to_vec()).unwrap();
    let expected = slow_leader.take_ready().unwrap().messages;
    assert_eq!(sent, expected.iter().map(encoded).collect::<Vec<_>>());

    let append = sent.iter().filter_map(|bytes| FastMessage::decode(bytes)).find(|m| m.to == 2).unwrap();
    assert!(expected.contains(&append.to_message()));
    assert!(follower.step_fast(&append));
    slow_follower.step(append.to_message());
    let (ready, expected) = (follower.take_ready().unwrap(), slow_follower.take_ready().unwrap());
    assert_eq!((&ready.entries, ready.hard_state), (&expected.entries, expected.hard_state));
    let acknowledgement = follower.persisted(ready.number).unwrap();
    assert_eq!([acknowledgement.to_message()], expected.persisted_messages[..]);
}

#[test]
fn whatever_is_decoded_means_what_it_means_to_the_crate() {
    for message in [append(3, 9, b"data"), FastMessage { data: None, ..append(3, 9, b"") }] {
        let bytes = encoded(&message.to_message());
        assert_eq!(FastMessage::decode(&bytes), Some(message));
        assert_eq!(FastMessage::decode(&[&bytes[..], b"x"].concat()), None);
        for at in 0..bytes.len() {
            assert_eq!(FastMessage::decode(&bytes[..at]), None);
            for flipped in [1, 3, 7, 0x80] {
                let mut changed = bytes.clone();
                changed[at] ^= flipped;
                if let Some(fast) = FastMessage::decode(&changed) {
                    assert_eq!(Message::decode(&changed).ok(), Some(fast.to_message()), "byte {at}");
                }
            }
        }
    }
}

#[test]
fn a_follower_takes_only_the_next_entry_of_its_leader() {
    let [_, mut follower, _] = elected();
    let from_another = FastMessage { from: 3, ..append(1, 1, b"x") };
    for other in [append(1, 0, b"x"), append(1, 2, b"x"), append(2, 1, b"x"), from_another] {
        assert!(!follower.step_fast(&other), "{other:?}");
    }
    // The last entry may not be the new leader's, although its index is the right one.
    let heartbeat = eraftpb::Message {
        msg_type: MessageType::MsgHeartbeat,
        to: 2,
        from: 1,
        term: 2,
        ..Default::default()
    };
    follower.step(Message::new(heartbeat));
    assert!(!follower.step_fast(&append(2, 1, b"x")));
    assert_eq!(follower.last_index(), 1);
}

#[test]
fn only_durable_entries_are_acknowledged() {
    let [_, mut follower, _] = elected();
    let mut rounds = Vec::new();
    for indexes in [1..3, 3..4] {
        for index in indexes {
            assert!(follower.step_fast(&FastMessage { commit: 100, ..append(1, index, b"x") }));
        }
        rounds.push(follower.take_ready().unwrap());
    }
    assert_eq!(rounds[0].hard_state, Some(HardState { term: 1, vote: 1, commit: 3 }));
    assert!(rounds.iter().all(|round| round.messages.is_empty() && round.persisted_messages.is_empty()));
    let acknowledged = rounds.iter().map(|round| follower.persisted(round.number).unwrap().index);
    assert_eq!(acknowledged.collect::<Vec<_>>(), [3, 4]);
}

#[test]
fn a_new_leader_replaces_entries_that_are_not_written_yet() {
    let [_, mut follower, _] = elected();
    assert!(follower.step_fast(&append(1, 1, b"kept")) && follower.step_fast(&append(1, 2, b"replaced")));
    let mut replacing = FastMessage { from: 3, ..append(2, 2, b"new") }.to_message();
    replacing.inner.log_term = 1;
    follower.step(replacing);
    let entries = follower.take_ready().unwrap().entries;
    let written: Vec<_> = entries.iter().map(|entry| (entry.index, entry.term, &entry.data[..])).collect();
    assert_eq!(written, [(2, 1, &b"kept"[..]), (3, 2, b"new")]);
}

#[test]
fn a_leader_keeps_an_entry_in_memory_until_all_followers_have_it() {
    let [mut leader, ..] = elected();
    let commit = |leader: &mut Raft, followers: &[u64]| {
        assert_eq!(propose(leader, b"data").len(), 2);
        let (index, number) = (leader.last_index(), leader.take_ready().unwrap().number);
        leader.persisted(number);
        assert!(leader.commit_index() < index, "the leader alone is no majority");
        for &from in followers {
            assert!(leader.step_fast(&FastMessage { to: 1, from, data: None, ..append(1, index, b"") }));
        }
        assert_eq!(leader.take_ready().unwrap().committed.last().map(|entry| entry.index), Some(index));
        leader.applied(index);
        leader.engine.store().cache_bytes
    };
    assert_eq!(
        [commit(&mut leader, &[2]), commit(&mut leader, &[2]), commit(&mut leader, &[2, 3])],
        [4, 8, 0]
    );
}

#[test]
fn a_follower_that_is_probed_is_left_to_the_crate() {
    let mut replicas = elected();
    replicas[0].report_unreachable(3);
    assert_eq!(propose(&mut replicas[0], b"data").len(), 1);
    settle(&mut replicas);
    assert_eq!((replicas[2].last_index(), replicas[0].commit_index()), (2, 2));
}
