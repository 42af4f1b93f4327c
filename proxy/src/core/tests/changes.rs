//! Clients that leave, nodes that come back, and changes of the cluster map.

use super::*;

#[test]
fn what_a_client_asked_is_done_although_it_left() {
    let mut quiet = Quiet::new(2);
    quiet.say(0, "APPEND k1 <a>\r\nAPPEND k1 <b>\r\nMGET k1 k2 k3\r\n");
    quiet.0.proxy.turn(quiet.0.now_us);
    let id = quiet.0.clients[0].id;
    quiet.0.proxy.client_close(id);
    assert_eq!(quiet.replies(1, 100_000), [""; 0]);
    quiet.say(1, "GET k1\r\n");
    assert_eq!(quiet.replies(1, 100_000), ["$9\r\nk1=<a><b>\r\n"]);
    assert_eq!((quiet.0.proxy.unanswered(), quiet.0.proxy.clients()), (0, 1));
    assert!(quiet.0.proxy.client_is_over(id));
}

#[test]
fn node_that_returns_with_other_workers_is_found() {
    let mut quiet = Quiet::new(1);
    quiet.group().leader = Some(0);
    quiet.say(0, "APPEND k1 <a>\r\n");
    assert_eq!(quiet.replies(0, 100_000), [":6\r\n"]);
    let links: Vec<LinkId> = quiet.0.links.keys().filter(|link| link.node == 0).copied().collect();
    for workers in [5, 1, 3] {
        quiet.0.workers[0] = workers;
        links.iter().for_each(|link| quiet.0.cut(*link));
        quiet.say(0, "GET k1\r\n");
        assert_eq!(quiet.replies(0, 1_500_000), ["$6\r\nk1=<a>\r\n"], "{workers} workers");
        assert_eq!(
            quiet.0.proxy.wanted_links().iter().filter(|w| w.link.node == 0).count(),
            usize::from(workers)
        );
    }
}

/// Found by the simulator: a node has a lost replica and its replacement, and both are leaving.
#[test]
fn a_node_that_several_replicas_leave_is_not_all_that_is_asked() {
    let mut quiet = Quiet::new(1);
    quiet.group().leader = Some(2);
    quiet.say(0, "APPEND k1 <a>\r\n");
    assert_eq!(quiet.replies(0, 100_000), [":6\r\n"]);
    let mut map = quiet.0.proxy.map().unwrap().clone();
    let group = &mut map.groups[usize::from(map.partitions.of(slot_of(KEY.as_bytes())).0)];
    let [_, n2, n3] = &group.replicas[..] else { panic!("a replica on each node") };
    group.leaving = vec![n3.clone(), MapReplica { id: 1000, ..n2.clone() }, n3.clone()];
    group.replicas.retain(|mapped| mapped.node.0 != "n3");
    group.leaving[2].id = 1001;
    group.leader = group.replicas[0].node.clone();
    map.epoch += 1;
    assert!(quiet.0.proxy.update_map(map));
    (quiet.group().leader, quiet.group().is_hidden) = (None, true);
    quiet.say(0, "GET k1\r\n");
    // The leader must be found whichever node the proxy asked last.
    for leader in [1, 0, 2, 1, 2, 0] {
        quiet.group().leader = None;
        assert_eq!(quiet.replies(0, 330_000), [""; 0]);
        quiet.group().leader = Some(leader);
        assert_eq!(quiet.replies(0, 600_000), ["$6\r\nk1=<a>\r\n"]);
        quiet.group().leader = None;
        quiet.say(0, "GET k1\r\n");
    }
}

#[test]
fn maps_only_grow() {
    let mut proxy = Proxy::new(1, DEADLINE_US, Clients::new(1, Default::default()).worker(0));
    assert!(proxy.take_map_wanted() && !proxy.take_map_wanted());
    let mut map = testing::map(3, PARTITIONS);
    map.epoch = 5;
    assert!(proxy.update_map(map.clone()));
    assert!(!proxy.update_map(map.clone()), "the same again");
    map.epoch = 6;
    let other = ClusterMap { cluster_id: 8, ..map.clone() };
    assert!(!proxy.update_map(other), "another cluster");
    map.nodes.retain(|node| node.id.0 != "n3");
    map.groups.iter_mut().for_each(|group| {
        group.replicas.retain(|replica| replica.node.0 != "n3");
        group.leader = group.replicas[0].node.clone();
    });
    assert!(proxy.update_map(map));
    let nodes: Vec<_> = proxy.wanted_links().into_iter().map(|wanted| wanted.node.0).collect();
    assert_eq!(nodes, ["n1", "n2"]);
}

#[test]
fn a_meta_request_is_answered_when_it_completes() {
    let clients = Clients::new(1, Default::default());
    let permit = || clients.accept(u64::MAX).unwrap();
    let mut proxy = Proxy::new(1, DEADLINE_US, clients.worker(0));
    proxy.update_map(testing::map(3, PARTITIONS));
    let ask = |proxy: &mut Proxy, id| {
        proxy.client_data(id, b"CONFIG SET timeout 7\r\nCONFIG GET timeout\r\n");
        proxy.turn(1);
    };
    let first = proxy.client_open(permit(), &Address::default());
    ask(&mut proxy, first);
    let meta_requests = proxy.take_meta_requests();
    assert_eq!(meta_requests.len(), 1);
    assert!(proxy.take_meta_requests().is_empty() && proxy.client_output(first).is_empty());

    // Requests up to the limit wait, and the next one gets an error.
    let others: Vec<ClientId> =
        (0..META_REQUESTS_MAX).map(|_| proxy.client_open(permit(), &Address::default())).collect();
    others.iter().for_each(|id| ask(&mut proxy, *id));
    assert_eq!(proxy.take_meta_requests().len(), META_REQUESTS_MAX - 1);
    proxy.turn(2);
    let refused = String::from_utf8_lossy(proxy.client_output(others[META_REQUESTS_MAX - 1])).into_owned();
    assert!(refused.contains("TRYAGAIN too many") && refused.ends_with("$1\r\n0\r\n"), "{refused}");

    // The client whose change is made sees it. A disconnected client and a second outcome do no harm.
    let mut map = testing::map(3, PARTITIONS);
    map.epoch += 1;
    map.settings.insert("timeout".to_owned(), "7".to_owned());
    assert!(proxy.update_map(map));
    proxy.client_close(others[0]);
    proxy.meta_request_done(meta_requests[0].0, &Ok(()));
    proxy.meta_request_done(meta_requests[0].0, &Err("ERR twice".to_owned()));
    proxy.turn(3);
    assert_eq!(proxy.client_output(first), b"+OK\r\n*2\r\n$7\r\ntimeout\r\n$1\r\n7\r\n");
}
