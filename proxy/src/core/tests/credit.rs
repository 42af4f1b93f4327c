//! Limits on the requests in flight: one stuck partition or node must not hold up the others.

use super::*;

#[test]
fn a_lane_without_a_leader_holds_up_only_its_own_clients() {
    use ringfort_session::PIPELINE_MAX;
    let crowd = LANE_REQUESTS_MAX / PIPELINE_MAX + 2;
    let mut quiet = Quiet::new(crowd + 1);
    let leader = quiet.group().leader.take();
    for client in 0..crowd {
        quiet.say(client, &"APPEND k1 <x>\r\n".repeat(PIPELINE_MAX));
    }
    assert_eq!(quiet.replies(0, 100_000), [""; 0]);
    let held_up = (0..crowd).filter(|c| !quiet.0.proxy.client_wants_input(quiet.0.clients[*c].id)).count();
    assert_eq!(held_up, crowd);
    assert!(quiet.0.proxy.unanswered() <= LANE_REQUESTS_MAX + crowd, "{}", quiet.0.proxy.unanswered());
    // A client of another partition is not delayed.
    quiet.say(crowd, "APPEND k2 <y>\r\n");
    assert_eq!(quiet.replies(crowd, 5_000), [":6\r\n"]);
    quiet.group().leader = leader;
    for client in 0..crowd {
        let replies = quiet.replies(client, if client == 0 { 2_000_000 } else { 0 });
        assert_eq!(replies.len(), PIPELINE_MAX);
        assert!(replies.iter().all(|reply| reply.starts_with(':')), "{replies:?}");
    }
    assert_eq!(quiet.0.executed["<x>"].0 as usize, crowd * PIPELINE_MAX);
}

#[test]
fn a_stuck_partition_leaves_the_credit_of_its_link_to_others() {
    use ringfort_session::PIPELINE_MAX;
    // First exhaust the credit for requests with reads, then the credit for bytes with large writes.
    let long = "x".repeat(60_000);
    for (command, count) in [
        ("GET k1\r\n".to_owned(), PIPELINE_MAX),
        (format!("APPEND k1 {long}\r\n"), 2 * CREDIT_BYTES / 9 / 60_000),
    ] {
        let crowd = CREDIT_REQUESTS / PIPELINE_MAX + 1;
        let mut quiet = Quiet::new(crowd + 1);
        // Find another partition on the same link.
        let partitions = quiet.0.proxy.map().unwrap().partitions;
        let stuck = usize::from(partitions.of(slot_of(KEY.as_bytes())).0);
        let leader = quiet.group().leader.unwrap();
        let workers = usize::from(quiet.0.workers[leader]);
        let other = (0..1000).map(|n| format!("other{n}")).find(|key| {
            let p = usize::from(partitions.of(slot_of(key.as_bytes())).0);
            p != stuck && p % workers == stuck % workers && quiet.0.groups[p].leader == Some(leader)
        });
        let get = format!("GET {}\r\n", other.unwrap());
        quiet.say(crowd, &get);
        assert_eq!(quiet.replies(crowd, 100_000), ["$-1\r\n"]);
        // Warm up the sessions: once they have seen short replies, they submit many commands at a time.
        for client in 0..crowd {
            quiet.say(client, &"APPEND k1 a\r\n".repeat(PIPELINE_MAX));
            assert_eq!(quiet.replies(client, 1_000_000).len(), PIPELINE_MAX);
        }

        quiet.group().is_stuck = true;
        for client in 0..crowd {
            quiet.say(client, &command.repeat(count));
        }
        for _ in 0..100 {
            quiet.say(crowd, &get);
            assert_eq!(quiet.replies(crowd, 10_000), ["$-1\r\n"], "beside {count} commands");
        }
        let held = quiet.0.proxy.unanswered();
        assert!(held <= LANE_REQUESTS_MAX + CREDIT_REQUESTS, "{held}");
        // Every command for the stuck partition gets an error in the end.
        for client in 0..crowd {
            let replies = quiet.replies(client, if client == 0 { 12 * DEADLINE_US } else { 0 });
            assert_eq!(replies.len(), count);
            assert!(replies.iter().all(|reply| reply.starts_with('-') && reply.contains(" in time")));
        }
        quiet.0.proxy.check_invariants();
    }
}

/// A proxy with every queue at capacity 1.
fn narrow(clients: usize) -> Quiet {
    let mut sim = Sim::new(1, Chaos::default(), 0);
    sim.proxy.set_limits(Limits {
        pipeline: 1,
        lane_requests: 1,
        lane_bytes: 1,
        write_window: 1,
        credit_requests: 1,
        credit_bytes: 1,
        has_tiny_pieces: false,
    });
    // The lanes adopt new limits only with the next map.
    let map = sim.proxy.map().unwrap().clone();
    assert!(sim.proxy.update_map(ClusterMap { epoch: map.epoch + 1, ..map }));
    (0..clients).for_each(|_| sim.add_client());
    sim.connect();
    sim.run_until(100_000);
    Quiet(sim)
}

#[test]
fn with_every_queue_at_capacity_one_all_is_answered_in_turn() {
    let mut quiet = narrow(8);
    for client in 0..8 {
        quiet.say(client, &"APPEND k1 <x>\r\nMGET k1 k2 k3 k4\r\nGET k1\r\nDBSIZE\r\n".repeat(20));
    }
    for client in 0..8 {
        let replies = quiet.replies(client, if client == 0 { 4_000_000 } else { 0 });
        assert_eq!(replies.len(), 80);
        assert!(replies.iter().all(|reply| !reply.starts_with('-')), "{replies:?}");
    }
    quiet.0.proxy.check_invariants();
}

#[test]
fn a_lane_waiting_for_credit_of_a_silent_node_tries_another_node() {
    let mut quiet = narrow(8);
    quiet.0.groups.iter_mut().for_each(|group| group.leader = Some(0));
    let ask_all = |quiet: &mut Quiet| {
        for client in 0..8 {
            quiet.say(client, &format!("GET k{client}\r\nAPPEND k{client} <x>\r\n"));
        }
        for client in 0..8 {
            let replies = quiet.replies(client, if client == 0 { DEADLINE_US } else { 0 });
            assert!(
                replies.len() == 2 && replies.iter().all(|r| !r.starts_with('-')),
                "{client}: {replies:?}"
            );
        }
    };
    ask_all(&mut quiet);
    quiet.0.paused_until_us[0] = 1_000_000_000;
    quiet.0.groups.iter_mut().for_each(|group| group.leader = Some(1));
    ask_all(&mut quiet);
    quiet.0.proxy.check_invariants();
}

#[test]
fn more_reads_than_credit_are_answered_in_turn() {
    use ringfort_session::PIPELINE_MAX;
    let clients = CREDIT_REQUESTS / PIPELINE_MAX + 3;
    let mut quiet = Quiet::new(clients);
    quiet.0.paused_until_us = vec![400_000; 3];
    for client in 0..clients {
        quiet.say(client, &"GET k1\r\n".repeat(PIPELINE_MAX));
    }
    // The model asserts that no link has more than its credit.
    for client in 0..clients {
        let replies = quiet.replies(client, if client == 0 { 1_000_000 } else { 0 });
        assert_eq!(replies, vec!["$-1\r\n"; PIPELINE_MAX]);
    }
}

#[test]
fn pipelines_of_split_reads_do_not_fill_the_lanes() {
    let (crowd, depth) = (50, 32);
    let mut quiet = Quiet::new(crowd);
    let keys: Vec<_> = (0..40).map(|n| format!("key{n}")).collect();
    let pipeline = format!("MGET {}\r\n", keys.join(" ")).repeat(depth);
    (0..crowd).for_each(|client| quiet.say(client, &pipeline));
    quiet.0.turn();
    let (calls, most) = (quiet.0.proxy.unanswered(), CREDIT_REQUESTS + crowd * usize::from(PARTITIONS));
    assert!((CREDIT_REQUESTS..=most).contains(&calls), "{calls}");
    for client in 0..crowd {
        assert_eq!(quiet.replies(client, 100_000).len(), depth);
    }
}

/// A proxy whose lane for [`KEY`] has used up its share of credit, for reads that its leader never answers. The leader answers
/// all further requests. Clients 0 and 1 have sent nothing.
fn without_share() -> Quiet {
    use ringfort_session::PIPELINE_MAX;
    let crowd = 2..2 + CREDIT_REQUESTS / PIPELINE_MAX / 2;
    let (mut quiet, pipeline) = (Quiet::new(crowd.end), "GET k1\r\n".repeat(PIPELINE_MAX));
    // The first pipeline shows each session that its replies are short, so that it submits the second one at once.
    for is_stuck in [false, true] {
        quiet.group().is_stuck = is_stuck;
        crowd.clone().for_each(|client| quiet.say(client, &pipeline));
        quiet.0.run_until(quiet.0.now_us + 100_000);
    }
    quiet.group().is_stuck = false;
    quiet
}

#[test]
fn a_lone_command_does_not_wait_behind_the_reads_of_others() {
    let mut quiet = without_share();
    for (command, reply) in [("GET k1", "$-1"), ("APPEND k1 a", ":4"), ("GET k1", "$4\r\nk1=a")] {
        quiet.say(0, &format!("{command}\r\n"));
        assert_eq!(quiet.replies(0, 10_000), [format!("{reply}\r\n")]);
    }
}

#[test]
fn a_read_does_not_overtake_a_queued_one_of_its_client() {
    let mut quiet = without_share();
    quiet.say(0, "MGET k1 k2\r\nGET k1\r\n");
    assert_eq!(quiet.replies(0, 10_000), [""; 0]);
    quiet.say(1, "APPEND k1 a\r\n");
    assert_eq!(quiet.replies(1, 10_000), [":4\r\n"]);
    // A lost link returns the credit.
    quiet.0.links.keys().copied().collect::<Vec<_>>().into_iter().for_each(|link| quiet.0.cut(link));
    assert_eq!(quiet.replies(0, 1_000_000), ["*2\r\n$4\r\nk1=a\r\n$-1\r\n", "$4\r\nk1=a\r\n"]);
}
