//! A host for tests, backed by an in-memory map.

use std::collections::BTreeMap;

use ringfort_lua::{Answered, Host};

/// A host that implements a few string commands.
#[derive(Debug, Default)]
pub(crate) struct Map(BTreeMap<Vec<u8>, Vec<u8>>);

impl Map {
    fn answer(&mut self, command: &[&[u8]]) -> Vec<u8> {
        let bulk = |value: &[u8]| [format!("${}\r\n", value.len()).as_bytes(), value, b"\r\n"].concat();
        match (command[0].to_ascii_uppercase().as_slice(), &command[1..]) {
            (b"PING", []) => b"+PONG\r\n".to_vec(),
            (b"GET", [key]) => self.0.get(*key).map_or_else(|| b"$-1\r\n".to_vec(), |value| bulk(value)),
            (b"SET", [key, value]) => {
                self.0.insert(key.to_vec(), value.to_vec());
                b"+OK\r\n".to_vec()
            }
            (b"DEL", keys) => {
                let count = keys.iter().filter(|key| self.0.remove(**key).is_some()).count();
                format!(":{count}\r\n").into_bytes()
            }
            (b"MGET", keys) => {
                let values = keys.iter().map(|key| self.answer(&[b"GET", key]));
                [format!("*{}\r\n", keys.len()).into_bytes(), values.collect::<Vec<_>>().concat()].concat()
            }
            (b"INCR", [key]) => self.answer(&[b"INCRBY", key, b"1"]),
            (b"INCRBY", [key, by]) => {
                let read = |text: &[u8]| str::from_utf8(text).ok()?.parse::<i64>().ok();
                let old = self.0.get(*key).map_or(Some(0), |old| read(old));
                match (old, read(by)) {
                    (Some(old), Some(by)) => {
                        self.0.insert(key.to_vec(), (old + by).to_string().into_bytes());
                        format!(":{}\r\n", old + by).into_bytes()
                    }
                    _ => b"-ERR value is not an integer or out of range\r\n".to_vec(),
                }
            }
            (b"GET" | b"SET" | b"INCR" | b"INCRBY", _) => {
                b"-ERR Wrong number of args calling Redis command from script\r\n".to_vec()
            }
            _ => b"-ERR Unknown Redis command called from script\r\n".to_vec(),
        }
    }
}

impl Host for Map {
    fn may_call(&mut self, command: &[&[u8]]) -> Option<bool> {
        (command[0] != b"nothing").then_some(command[0] != b"flushall")
    }

    fn call(&mut self, command: &[&[u8]], is_resp3: bool, reply: &mut Vec<u8>) -> Answered {
        let answer = self.answer(command);
        reply.extend_from_slice(if is_resp3 && answer == b"$-1\r\n" { b"_\r\n" } else { &answer });
        Answered::Now
    }
}
