//! Large replies and long commands: the proxy keeps waiting while a leader shows that it works.

use super::*;
use ringfort_wire::hello::Channel;
use ringfort_wire::request::ReplyPart;

#[test]
fn reads_behind_a_large_reply_wait_for_it_and_are_not_asked_again() {
    // Parts of another client's reply keep arriving on the link.
    assert_sent_once_while_progress_is_reported("GET k1\r\n", |sim, link| {
        sim.proxy.link_received(link, sim.now_us)
    });
}

#[test]
fn a_leader_that_is_at_a_long_command_is_not_asked_again() {
    for command in ["GET k1\r\n", "APPEND k1 <b>\r\n"] {
        assert_sent_once_while_progress_is_reported(command, |sim, link| {
            let partition = sim.proxy.map().unwrap().partitions.of(slot_of(KEY.as_bytes()));
            sim.proxy.link_working(link, &partition.0.to_le_bytes(), sim.now_us).unwrap();
        });
    }
}

#[test]
fn a_client_waits_as_long_as_its_leader_works_and_others_get_busy() {
    let mut quiet = Quiet::new(2);
    quiet.say(0, "APPEND k1 <a>\r\n");
    assert_eq!(quiet.replies(0, 100_000).len(), 1);
    quiet.group().is_stuck = true;
    quiet.say(0, "APPEND k1 <b>\r\n");
    let leader = quiet.group().leader.unwrap();
    let link = *quiet.0.links.keys().find(|link| link.node == leader).unwrap();
    let partition = quiet.0.proxy.map().unwrap().partitions.of(slot_of(KEY.as_bytes()));
    let work_for = |quiet: &mut Quiet, us: u64, flag: &[u8]| {
        for _ in 0..us / 100_000 {
            let body = [&partition.0.to_le_bytes(), flag].concat();
            quiet.0.proxy.link_working(link, &body, quiet.0.now_us).unwrap();
            assert_eq!(quiet.replies(0, 100_000), [""; 0]);
        }
    };
    work_for(&mut quiet, 4 * DEADLINE_US, &[]);
    work_for(&mut quiet, 100_000, &[1]);
    quiet.say(1, "APPEND k1 <c>\r\n");
    work_for(&mut quiet, 200_000, &[1]);
    assert!(quiet.replies(1, 0)[0].starts_with("-BUSY Redis is busy running a script"));
    // Once the leader stops reporting, the write times out one deadline later.
    assert!(quiet.replies(0, DEADLINE_US + 100_000)[0].starts_with("-ERR outcome unknown"));
}

#[test]
fn a_proxy_that_stops_waits_one_more_deadline_for_a_leader_that_works() {
    let mut quiet = Quiet::new(1);
    quiet.say(0, "APPEND k1 <a>\r\n");
    assert_eq!(quiet.replies(0, 100_000).len(), 1);
    quiet.group().is_stuck = true;
    quiet.say(0, "APPEND k1 <b>\r\n");
    let link = LinkId { node: quiet.group().leader.unwrap(), worker: 0 };
    let partition = quiet.0.proxy.map().unwrap().partitions.of(slot_of(KEY.as_bytes()));
    quiet.0.proxy.begin_stop(quiet.0.now_us);
    let mut replies = Vec::new();
    for _ in 0..=DEADLINE_US / 100_000 {
        quiet.0.proxy.link_working(link, &partition.0.to_le_bytes(), quiet.0.now_us).unwrap();
        replies.extend(quiet.replies(0, 100_000));
    }
    assert!(replies[0].starts_with("-ERR outcome unknown"));
}

fn assert_sent_once_while_progress_is_reported(command: &str, sign: impl Fn(&mut Sim, LinkId)) {
    let mut quiet = Quiet::new(1);
    quiet.say(0, "APPEND k1 <a>\r\n");
    assert_eq!(quiet.replies(0, 100_000).len(), 1);
    quiet.group().is_stuck = true;
    let leader = quiet.group().leader.unwrap();
    quiet.say(0, command);
    assert_eq!(quiet.replies(0, 1_000), [""; 0]);
    let links: Vec<_> = quiet.0.links.keys().copied().filter(|link| link.node == leader).collect();
    let sent = |quiet: &Quiet| links.iter().map(|link| quiet.0.links[link].unanswered).sum::<usize>();
    assert_eq!(sent(&quiet), 1);
    for _ in 0..30 {
        for &link in &links {
            sign(&mut quiet.0, link);
        }
        quiet.0.run_until(quiet.0.now_us + 100_000);
        assert_eq!(sent(&quiet), 1);
    }
    // Without signs of progress, the request is resent.
    quiet.0.run_until(quiet.0.now_us + 1_500_000);
    assert!(1 < sent(&quiet));
}

#[test]
fn a_write_whose_client_is_gone_is_settled_and_acknowledged_at_the_first_part_of_its_reply() {
    let mut quiet = Quiet::new(1);
    quiet.say(0, "APPEND k1 <a>\r\n");
    assert_eq!(quiet.replies(0, 100_000).len(), 1);
    let (proxy, client, now_us) = (&mut quiet.0.proxy, quiet.0.clients[0].id, quiet.0.now_us);
    let last_request = |proxy: &mut Proxy| {
        proxy.turn(now_us);
        let (link, mut bytes) = (proxy.links_with_output()[0], Vec::new());
        proxy.take_link_output(link, &mut bytes);
        let mut rest = &bytes[..];
        while let Some(frame) =
            frame::next(rest, Channel::Requests).unwrap().filter(|frame| frame.kind != FrameKind::Request)
        {
            rest = &rest[frame.consumed..];
        }
        let request = Request::decode(frame::next(rest, Channel::Requests).unwrap().unwrap().body).unwrap();
        (link, request.id, (request.kind, request.seq, request.acked))
    };
    proxy.client_data(client, b"GETDEL k1\r\n");
    let (link, id, _) = last_request(proxy);
    proxy.client_close(client);
    let part = ReplyPart { id, whole_len: 1 << 20, bytes: b"$" };
    assert_eq!(proxy.link_part(link, &part, now_us), Ok(None));
    assert_eq!((proxy.unanswered(), last_request(proxy).2), (0, (RequestKind::Skip, 3, 2)));
}

#[test]
fn the_reads_of_a_new_client_do_not_follow_those_of_one_that_has_left() {
    let mut quiet = Quiet::new(0);
    let (proxy, now_us) = (&mut quiet.0.proxy, quiet.0.now_us);
    let [first, second] = [(); 2].map(|()| {
        let permit = proxy.shared.all().accept(10).unwrap();
        let client = proxy.client_open(permit, &Address::default());
        proxy.client_data(client, b"GET k1\r\n");
        proxy.turn(now_us);
        proxy.client_close(client);
        let (link, mut bytes) = (proxy.links_with_output()[0], Vec::new());
        proxy.take_link_output(link, &mut bytes);
        let request = Request::decode(frame::next(&bytes, Channel::Requests).unwrap().unwrap().body).unwrap();
        ringfort_wire::request::connection_of(request.id).unwrap()
    });
    assert_ne!(first, second);
}

#[test]
fn of_a_large_reply_no_more_is_sent_when_its_client_is_gone() {
    for ask in ["GET k1\r\n", "MGET k1\r\n"] {
        let mut quiet = Quiet::new(2);
        let proxy = &mut quiet.0.proxy;
        quiet.0.clients.iter().for_each(|client| proxy.client_data(client.id, ask.as_bytes()));
        proxy.turn(quiet.0.now_us);
        let [link] = proxy.links_with_output()[..] else { panic!("they have one key") };
        let frames = |proxy: &mut Proxy| {
            let mut bytes = Vec::new();
            proxy.take_link_output(link, &mut bytes);
            let (mut frames, mut rest) = (Vec::new(), &bytes[..]);
            while let Some(frame) = frame::next(rest, Channel::Requests).unwrap() {
                frames.push((frame.kind, frame.body.to_vec()));
                rest = &rest[frame.consumed..];
            }
            proxy.check_invariants();
            frames
        };
        let requests = frames(proxy);
        let ids: Vec<u64> = requests.iter().map(|(_, body)| Request::decode(body).unwrap().id).collect();
        let [gone, stays] = ids[..] else { panic!("{requests:?}") };
        let taken = (FrameKind::PartTaken, Vec::new());
        let text = format!("*1\r\n$200000\r\n{}\r\n", "v".repeat(200_000));
        let whole = if ask.starts_with('M') { text.as_bytes() } else { &text.as_bytes()[4..] };
        let part = |id, bytes| ReplyPart { id, whole_len: whole.len() as u32, bytes };
        let (first, rest) = whole.split_at(100_000);
        assert_eq!(proxy.link_part(link, &part(gone, first), quiet.0.now_us), Ok(None));
        assert_eq!(frames(proxy), core::slice::from_ref(&taken));
        proxy.client_close(quiet.0.clients[0].id);
        let unwanted = (FrameKind::RestUnwanted, gone.to_le_bytes().to_vec());
        for expected in [vec![taken.clone(), unwanted], vec![taken.clone()]] {
            assert_eq!(proxy.link_part(link, &part(gone, &rest[..10]), quiet.0.now_us), Ok(None));
            assert_eq!(frames(proxy), expected);
            assert_eq!(proxy.unanswered(), 1);
        }
        assert_eq!(proxy.link_part(link, &part(stays, first), quiet.0.now_us), Ok(None));
        let pieces = proxy.link_part(link, &part(stays, rest), quiet.0.now_us).unwrap().unwrap();
        assert_eq!(pieces.concat(), whole);
        assert_eq!(frames(proxy), [taken.clone(), taken]);
        assert_eq!(proxy.unanswered(), 0);
        let (client, mut received) = (quiet.0.clients[1].id, Vec::new());
        while let output @ [_, ..] = proxy.client_output(client) {
            let count = output.len();
            received.extend_from_slice(output);
            proxy.client_sent(client, count);
        }
        assert_eq!(received, whole);
    }
}
