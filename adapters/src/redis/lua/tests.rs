use std::sync::Arc;
use std::time::Duration;

use super::interpreter::Interpreter;
use super::{cjson, cmsgpack, deadline};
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
    let places = Vec::from_iter((0..30).map(|bit| format!("[{}] = 1", 1 << bit)));
    let holes = format!("local holes = {{{}}}", places.join(","));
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
        "local text, all = ('x'):rep(1e3), {} for k = 1, 1e5 do all[k] = text end table.sort(all)",
        "local all = {} for k = 1, 1e5 do all[k] = k end table.sort(all, rawequal)",
        "table.insert({}, -2e9, 1)",
        "table.insert({}, 2 ^ 32 - 2e9, 1)",
        "table.remove(holes, 1)",
        "table.foreachi(holes, coroutine.running)",
        "return ('a'):rep(1e5):gsub('', ('%0'):rep(1e6))",
        "local long = ('x'):rep(1e6) for key = 1, 200 do redis.call('hset', key, 1, 1) end for key = 1, 200 do redis.call('hset', key, 1, long) end",
        "for key = 1, 1e9 do redis.call('set', key, 1) end",
    ] {
        let outcome = run(
            &lua,
            &format!("redis.call('get', 'missed') {holes} {endless}"),
        );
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

#[test]
fn counted_functions_of_the_library_give_their_usual_results() {
    let script = "local all = {'b', 'c'} table.insert(all, 1, 'd') table.insert(all, 'a') table.insert({}, 1.8e9, 1)
        table.remove(all, 2) table.sort(all) local up = table.concat(all) table.sort(all, function(a, b) return a > b end)
        return {(up:gsub('.', string.upper)), table.remove(all), (up:gsub('c', ('%0'):rep(60), 1)):len()}";
    let expected = vec![Reply::bulk("ACD"), Reply::bulk("a"), Reply::Integer(62)];
    assert_eq!(
        run(&Interpreter::new().unwrap(), script),
        Ok(Reply::Array(expected))
    );
}

#[test]
fn libraries_stop_at_the_deadline() {
    let lua = mlua::Lua::new();
    let (json, pack) = (
        cjson::library(&lua).unwrap(),
        cmsgpack::library(&lua).unwrap(),
    );
    for (time, is_in_time) in [(Duration::from_secs(3600), true), (Duration::ZERO, false)] {
        deadline::begin(time);
        for (library, name) in [
            (&json, "encode"),
            (&json, "decode"),
            (&pack, "pack"),
            (&pack, "unpack"),
        ] {
            let function: mlua::Function = library.get(name).unwrap();
            assert_eq!(function.call::<()>("1").is_ok(), is_in_time, "{name}");
        }
    }
}
