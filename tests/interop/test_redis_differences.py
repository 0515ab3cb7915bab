"""Random commands and scripts go to the gateway and to a real Redis. All replies must be equal."""

import hashlib
import os
import random

from redis_support import Connection, Error, WithGateway
from support import eventually, free_port, listens

COMMANDS = """get K|GET K|set K V|set K V|set K V O|set K V O O|set K V E O|set K V E E|set K V ex X|setnx K V|setex K T V
|psetex K 9000000 V|getset K V|mget K K K|mset K V K V|mset K V K|msetnx K V K V|msetnx K V K|del K|del K K|unlink K
|exists K K|incr K|decr K|incrby K V|decrby K V|incrbyfloat f D|incrbyfloat K text|incrbyfloat h 1|append K x|strlen K
|getrange K N N|getdel K|getex K|getex K persist|getex K E|getex K px X|getex K nx|expire K T|expire K X|pexpire K -1
|expireat K A C|expireat K A C C|pexpireat K A000|pexpireat K A000 C|expiretime a|pexpiretime none|expireat a A C|set a V
|persist K|type K|ttl none|pttl none|rename K K|renamenx K K|dbsize|ping|echo V|select 0|get|nothing V
|hset H F V|hset H F V F V|hset H F V F|hmset H F V|hsetnx H F V|hget H F|hmget H F F|hgetall H|hdel H F F|hlen H|hkeys H
|hvals H|hexists H F|hstrlen H F|hincrby H F V|hincrbyfloat h float D|hscan H 0 match x*|hscan H 0 count N
|zadd Z S F|zadd Z S F S F|zadd Z P S F|zadd Z P P S F|zincrby Z S F|zrem Z F F|zcard Z|zscore Z F|zrank Z F|zcount Z B B
|zrange Z N N|zrange Z N N withscores|zrevrange Z N N|zrangebyscore Z B B withscores|zrangebyscore Z B B limit N N
|zrevrangebyscore Z B B|zrange Z B B byscore rev|zrange Z N N limit N N|zremrangebyscore Z B B"""
CHOICES = {
    "K": "b c d h z",
    "H": "h h h b z",
    "Z": "z z z c h",
    "F": "x y xy",
    "V": "7000 -3 text 9223372036854775807 -9223372036854775808 +5 007 -0 0 1.5 _",
    "O": "nx XX get keepttl other",
    "E": "ex_9000 px_9000000 exat_4000000000 pxat_4000000000001",
    "X": "0 -1 +5 text 9223372036854775807 -9223372036854775808",
    "T": "9000 0",
    "A": "4000000000 4000000001 1",
    "A000": "4000000000000 4000000000700 -5",
    "C": "nx xx GT lt other",
    "N": "0 1 2 -1 -2 -9 9 x",
    "D": "0.5 -0.25 1e2 +3 .125 inf nan x",
    "S": "1 2 -1.5 0.1 1e30 inf -inf x",
    "B": "-inf +inf 1 (1 2 (0.1 x",
    "P": "nx xx gt lt ch incr",
}
CALL = "return redis.pcall(unpack(ARGV))"
SCRIPTS = r"""return {1, 2.9, -2.9, 'a', true, false, {ok='fine'}, {err='MY error'}, {{}}, nil, 'lost'}
return {double=0.1}
return {map={a=1}}
return redis.error_reply('MY own')
return redis.error_reply('word')
return redis.status_reply('GOOD')
return {KEYS[1], ARGV[1], #KEYS, #ARGV, _VERSION, redis.sha1hex('a')}
redis.call('set', KEYS[1], 1.5e20) return redis.call('get', KEYS[1])
redis.call('set', 'named-late', 'x') return {redis.call('get', 'named-late'), type(redis.call('get', 'none'))}
redis.call('set', KEYS[1], 'x') redis.call('incr', KEYS[1]) redis.call('del', KEYS[1])
return redis.call('get', KEYS[1])
return {pcall(redis.call, 'incr', KEYS[1])}
return {pcall(error, 'text'), xpcall(function() error('a', 0) end, function(why) return why .. 'b' end)}
return redis.call('set', KEYS[1], {})
return redis.call()
return redis.call('multi')
return missing
leaked = 1
return 1 +
error('plain')
error({err='MY table'})
redis.setresp(3) redis.call('hset', 'map', 'a', 1) return {redis.call('hgetall', 'map').map.a, type(redis.call('get', 'none'))}
redis.call('set', KEYS[1], 1, 'px', 5000) return redis.call('pttl', KEYS[1]) > 4000
return #redis.call('time')
math.randomseed(42) return {math.random(100000), math.random(5, 9), math.random() < 1}
local now = redis.call('time') return redis.call('incr', now[2] .. math.random(1e9))
return {cjson.encode({1, 'a/"\n\1\255', {}, {x=0.1}, true, cjson.null, 1e100}), cjson.encode({[1]=1, [3]=3})}
local all = cjson.decode('{"a":[1,2.5,null,"\\u00e9"]}').a return {all[1], tostring(all[2]), all[3] == cjson.null, all[4]}
return {(pcall(cjson.decode, '{')), (pcall(cjson.encode, {[99]=1})), (pcall(cjson.encode, 0/0))}
return cmsgpack.pack(1, -200, 2^40, 0.5, 0.1, 'a', ('b'):rep(40), {1, {}}, {a=true}, nil)
return {cmsgpack.unpack(cmsgpack.pack(7, {'a', -70000}))}
return {cmsgpack.unpack_one(cmsgpack.pack(300, 2), 0)}
return {struct.pack('>I2<i3bsc2x!4fd', 258, -2, -1, 'a', 'bcd', 0.5, 0.1), struct.size('!bi8')}
return {struct.unpack('>hBc0sI', '\255\254\2abc\0\0\0\1\0')}
return {bit.band(-1, 255, 15), bit.bxor(5, 3), bit.bor(2^32, 1), bit.lshift(1, 31), bit.arshift(-8, 1), bit.rshift(-8, 1)}
return {bit.tohex(255, -4), bit.rol(1, 33), bit.bswap(1), bit.bnot(0), bit.tobit(2^31)}
return {('a-b'):find('-', 1, true), ('a b'):gsub('%w', '%0%0'), ('k=v'):match('(%w)=(%w)'), ('%5.2f'):format(1/3)}
local all = {} for word in ('c a b'):gmatch('%a') do all[#all + 1] = word end table.sort(all) return table.concat(all)
return {loadstring('return ARGV[1]')(), coroutine.wrap(function(a) coroutine.yield(a + 1) end)(1), math.floor(-0.5)}"""


def comparable(reply):
    """An error of a script names no line here."""
    if isinstance(reply, Error):
        return "error", reply.split(b", on @user_script")[0]
    return [comparable(one) for one in reply] if isinstance(reply, list) else reply


def draw_command(draw):
    words = draw.choice(COMMANDS.split("|")).split()
    drawn = [draw.choice(CHOICES.get(word, word).split()) for word in words]
    return [part for word in drawn for part in word.split("_", word != "_")]


def draw_pipeline(draw):
    for _ in range(draw.choice([1, 5, 30])):
        command, kind = draw_command(draw), draw.random()
        if kind < 0.2 and command[0] not in ("dbsize", "get", "nothing"):
            yield ["eval", CALL, 0, *command]
        elif kind < 0.3:
            yield draw.choice([["multi"], ["exec"], ["exec"], ["discard"], ["unwatch"], ["watch", draw.choice("bch")]])
        else:
            yield command


class Differences(WithGateway):
    maxDiff = None

    def setUp(self):
        super().setUp()
        port = free_port()
        self.cluster.start("redis", f"redis-server --port {port} --bind 127.0.0.1")
        eventually("Redis listens", lambda: listens(port))
        self.both = [self.enterContext(Connection(one)) for one in (self.port, port)]

    def compare(self, commands):
        ours, theirs = (one.pipeline(commands) for one in self.both)
        for place, pair in enumerate(zip(ours, theirs, strict=True)):
            self.assertEqual(*map(comparable, pair), commands[: place + 1])

    def test_random_commands(self):
        draw, left = random.Random(os.environ.get("SEED", "1")), int(os.environ.get("COMMANDS", 20_000))
        while left > 0:
            version = draw.choice([2, 3])
            for one in self.both:
                one.pipeline([["reset"], ["hello", version]])
            commands = list(draw_pipeline(draw))
            self.compare(commands + [["exec"]] + [["flushdb"]] * (draw.random() < 0.02))
            left -= len(commands)

    def test_scripts_and_their_libraries(self):
        for script in SCRIPTS.splitlines():
            with self.subTest(script):
                self.compare([["eval", script, 1, "key", "argument"]])
        digest = hashlib.sha1(b"return 1").hexdigest()
        for command in [
            ["evalsha", digest, 0],
            ["script", "load", "return 1"],
            ["evalsha", digest.upper(), 0],
            ["script", "exists", digest, "other"],
            ["eval", "return 1", 2, "key"],
            ["eval", "return 1", -1],
            ["eval_ro", "return redis.call('del', 'key')", 0],
            ["script", "flush"],
            ["evalsha", digest, 0],
        ]:
            self.compare([command])

    def test_deadlines_that_have_passed(self):
        for option in ["pxat", 1], ["exat", 1], ["px", 0]:
            self.compare([["set", "key", 1], ["set", "key", 2, *option], ["get", "key"], ["ttl", "key"]])

    def test_inline_commands(self):
        for line in [rb'"a\nb"', rb'"\xc3\xa9"', rb"C:\dir\new", b"#ff0000", rb"'a\n\''", b'a"b c"', b'""', b'{"a":1}']:
            replies = []
            for one in self.both:
                one.socket.sendall(b"echo " + line + b"\r\n")
                replies.append(one.read())
            self.assertEqual(*replies)
