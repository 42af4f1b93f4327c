//! A panic in the engine becomes an error reply of the script. Any other panic aborts the process.

use ringfort_resp::Rules;
use std::os::unix::process::ExitStatusExt;
use std::process::Command;

use ringfort_lua::{Answered, Engine, Host};

use crate::{LIMITS, eval, finish, start, text};

struct Broken;

impl Host for Broken {
    fn call(&mut self, _: &[&[u8]], _: bool, _: &mut Vec<u8>) -> Answered {
        panic!("the host is broken")
    }
}

fn survive_the_engine_then_panic(place: &str) {
    ringfort_lua::abort_on_other_panics();
    let mut engine = Engine::open(Rules::at(ringfort_resp::level::SCRIPTS));
    let reply = eval(&mut engine, "left = 1 pcall(_G['\\0panic']) return 1", LIMITS);
    assert_eq!(reply, "-ERR internal error in the script engine; please report it\r\n");
    assert_eq!((engine.units_used(), engine.bytes_used()), (LIMITS.units, 0));
    assert_eq!(eval(&mut engine, "return left or 2", LIMITS), ":2\r\n");
    if place == "host" {
        start(&mut engine, "pcall(redis.call, 'ping')", LIMITS);
        finish(&mut engine, &mut Broken);
    } else {
        drop(std::thread::spawn(|| panic!("the thread is broken")).join());
    }
}

#[test]
fn only_panics_of_the_engine_are_survived() {
    const SIGABRT: i32 = 6;
    if let Ok(place) = std::env::var("PANIC_IN") {
        return survive_the_engine_then_panic(&place);
    }
    for place in ["host", "thread"] {
        // Run this test again in a child process that writes no core file.
        let output = Command::new("sh")
            .args(["-c", "ulimit -c 0; exec \"$0\" --nocapture panics::"])
            .arg(std::env::current_exe().unwrap())
            .env("PANIC_IN", place)
            .output()
            .unwrap();
        let said = text(&output.stderr);
        assert!(said.contains(&format!("the {place} is broken")), "{said}");
        assert_eq!(output.status.signal(), Some(SIGABRT), "{said}");
    }
}
