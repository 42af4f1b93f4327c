//! The commands of a monitored script follow its reply.

use super::*;
use ringfort_wire::monitored::List;

fn monitored(mut body: Vec<u8>) -> Vec<u8> {
    CommandBody::mark_monitored(&mut body);
    body
}

fn apply(steps: usize, body: &[u8]) -> Vec<u8> {
    Partition::new(steps).machine.apply_whole(1, 1, steps, OpKind::Command, body).0
}

#[test]
fn the_list_has_the_executed_commands_wherever_the_script_pauses() {
    let script = "redis.call('SET', 'k', 1) redis.pcall('auth', 'secret') for i = 1, 999 do end \
                  redis.call('select', 2) return redis.call('incr', 'k')";
    let [whole, sliced] = [usize::MAX, 1].map(|steps| apply(steps, &monitored(eval(script))));
    assert_eq!(whole, sliced);
    let (list, rest) = List::split(whole.strip_prefix(b":1\r\n").unwrap());
    let lines: Vec<_> =
        list.commands().map(|(db, words)| format!("{db} {}", shown(&words.join(&b' ')))).collect();
    assert_eq!(lines, ["0 SET k 1", "2 select 2", "2 incr k"]);
    assert_eq!((list.omitted(), rest.len()), (0, 0));
    assert_eq!(apply(1, &eval(script)), b":1\r\n");
}

#[test]
fn the_scripts_of_a_transaction_share_the_room_for_their_lists() {
    let script =
        monitored(eval("local v = ('x'):rep(1e5) for i = 1, 20 do redis.call('set', 'k', v) end return 1"));
    let reply = apply(2048, &exec(&[script.clone(), script]));
    let (first, rest) = List::split(reply.strip_prefix(b"*2\r\n:1\r\n").unwrap());
    let (second, rest) = List::split(rest.strip_prefix(b":1\r\n").unwrap());
    assert_eq!([first, second].map(|list| (list.commands().count(), list.omitted())), [(5, 15); 2]);
    assert!(rest.is_empty());
}
