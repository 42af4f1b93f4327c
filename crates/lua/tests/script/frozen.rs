//! A function may read the variables of its library, but not change them.

use ringfort_lua::{Engine, Exceeded};
use ringfort_resp::Rules;

use crate::{INPUT, LIMITS, finish, map::Map, newest, text};

const STATE: &str = "#!lua name=lib
    local n, unset, list, words = 0, nil, {3, 1, 2}, ('a b'):gmatch('%a')
    n = n + 1
    local config = {limits = {users = {5, {}}}, name = 'a string' .. ' that is built while loading'}
    config.own = config
    local keyed = {[{}] = 1}
    local function counter() local count = 0 return function() count = count + 1 return count end end
    local tools = {next_id = counter()}
    local Class = {} Class.__index = Class
    function Class:bump() self.x = (self.x or 0) + 1 return self.x end
    for i = 1, 50 do local garbage = {} garbage = function() return garbage end end";

/// Calls a function with this body, in an engine that collects garbage rarely and in one that always does.
fn call(body: &str) -> (String, Option<Exceeded>) {
    let mut collecting = newest();
    collecting.collect_always();
    let [outcome, collected] = [newest(), collecting].map(|engine| call_in(engine, body));
    assert_eq!(outcome, collected, "{body}");
    outcome
}

fn call_in(mut engine: Engine, body: &str) -> (String, Option<Exceeded>) {
    let source = format!("{STATE} redis.register_function('f', function(keys, args) {body} end)");
    let library = engine.compile_library(source.as_bytes()).expect("it compiles");
    engine.start_function(&library, b"f", &INPUT, LIMITS).expect("it starts");
    (text(&finish(&mut engine, &mut Map::default())), engine.exceeded())
}

#[test]
fn every_write_ends_the_call_and_is_named() {
    let cases = [
        ("n = n + 1", "n"),
        ("unset = unset or {}", "unset"),
        ("local x x, n = 1, 2", "n"),
        ("tools.next_id()", "count"),
        ("config.name = 1", "config.name"),
        ("config.own.own.added = 1", "config.added"),
        ("local users = config.limits.users users[1] = 6", "config.limits.users[1]"),
        ("config.limits.users[2][args[1]] = 1", "config.limits.users[2].a1"),
        ("next(keyed).x = 1", "keyed.x"),
        ("list['\\r\\n'] = 1", "list[?]"),
        ("list[1] = nil", "list[1]"),
        ("rawset(config, 'x', 1)", "config.x"),
        ("table.insert(list, 1)", "list[4]"),
        ("table.insert(list, 1, 1)", "list[4]"),
        ("table.remove(list, 1)", "list[1]"),
        ("table.sort(list)", "list[1]"),
        ("table.sort(list, function(a, b) return a < b end)", "list[1]"),
        ("setmetatable(list, {})", "list"),
        ("setmetatable({}, {__newindex = config}).x = 1", "config.x"),
        ("Class:bump()", "Class.x"),
        ("words()", "words"),
        ("for word in words do end", "words"),
        ("pcall(function() n = 2 end)", "n"),
        ("xpcall(error, function() n = 2 end)", "n"),
        ("pcall(table.insert, list, 1)", "list[4]"),
        ("coroutine.resume(coroutine.create(function() n = 2 end))", "n"),
        ("loadstring('local t = ... t.x = 1')(list)", "list.x"),
    ];
    for (body, name) in cases {
        let (reply, exceeded) = call(body);
        let start = format!("-ERR function writes to its library's variable '{name}', ");
        assert!(reply.starts_with(&start), "{body}: {reply}");
        assert_eq!(exceeded, Some(Exceeded::LibraryWrite), "{body}");
        assert_eq!(call_in(Engine::new(Rules::at(9)), body).1, None, "{body}");
    }
}

#[test]
fn a_call_reads_the_library_and_changes_what_it_has_created() {
    let bodies = [
        "return n",
        "return (function() return n end)()",
        "for i = 1, 99 do local t = {} end return #config.name - 35",
        "return config.limits.users[1] - #list - list[2]",
        "local own = counter() return own()",
        "return setmetatable({}, Class):bump()",
        "local copy = {unpack(list)} table.sort(copy) return copy[1]",
        "table.remove(keys) args[1] = 1 return args[1]",
        "local own = ('1'):gmatch('.') return own() + 0",
        "local sum = 0 for i = 1, 99 do local t = {} t.f = function() sum = i t = nil end t.f() end return sum - 98",
    ];
    for body in bodies {
        assert_eq!(call(body), (":1\r\n".to_owned(), None), "{body}");
    }
}
