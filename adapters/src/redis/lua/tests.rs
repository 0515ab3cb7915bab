use std::sync::Arc;

use super::interpreter::Interpreter;
use crate::redis::commands::Rules;
use crate::redis::reply::Reply;
use crate::redis::view::View;
use crate::redis::work::{Call, Script};

fn run(lua: &Interpreter, text: &str) -> Result<Reply, Reply> {
    let script = Arc::new(Script {
        digest: String::new(),
        text: text.into(),
        is_read_only: false,
    });
    let call = Call {
        script,
        keys: Vec::new(),
        arguments: Vec::new(),
        seed: 1,
        is_read_only: false,
    };
    let rules = Rules {
        value_bytes_max: 1 << 20,
        steps_max: 4096,
        is_second_version: true,
    };
    lua.run(&call, &mut View::new(rules))
}

#[test]
fn no_script_outlasts_its_bounds() {
    let lua = Interpreter::new().unwrap();
    // After a key is missed, few steps are left.
    for endless in [
        "while true do end",
        "while true do pcall(function() while true do end end) end",
        "xpcall(function() while true do end end, function() while true do end end)",
        "while true do coroutine.resume(coroutine.create(function() while true do end end)) end",
        "coroutine.wrap(function() while true do end end)()",
        "return ('a'):rep(99):find(('a*'):rep(20) .. 'b')",
        "return ('a'):rep(1e6):match(('a?'):rep(1e6))",
        "local text = 'a' while true do text = text .. text end",
        "for key = 1, 1e9 do redis.call('set', key, 1) end",
    ] {
        let outcome = run(&lua, &format!("redis.call('get', 'missed') {endless}"));
        assert!(outcome.is_err(), "{endless}: {outcome:?}");
        assert_eq!(run(&lua, "return 7"), Ok(Reply::Integer(7)));
    }
}

#[test]
fn no_script_reaches_the_machine_or_the_next_script() {
    let lua = Interpreter::new().unwrap();
    for refused in [
        "return io",
        "return os",
        "return require",
        "return dofile",
        "return getfenv",
        "return newproxy",
        "return debug",
        "leaked = 1",
        "string.len = nil",
        "rawset(_G, 'leaked', 1)",
        "setmetatable(_G, nil)",
        "getmetatable('').__index = nil",
        "assert(loadstring('\\27Lua'))",
        "loadstring('return dofile')()",
        "local all = {} all[1] = all return all",
        "local all = {('a'):rep(1e6)} for _ = 1, 50 do all = {all, all} end return all",
        "local all = {('a'):rep(1e6)} for _ = 1, 14 do all = {all, all} end return cmsgpack.pack(all)",
    ] {
        assert!(
            matches!(run(&lua, refused), Ok(Reply::Error(_))),
            "{refused}"
        );
    }
    assert_eq!(run(&lua, "return string.len('ab')"), Ok(Reply::Integer(2)));
}
