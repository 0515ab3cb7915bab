// Libraries for locks, rate limits, caches and sessions, against the gateway at this port.
const assert = require("node:assert/strict");
const KeyvRedis = require("@keyv/redis").default;
const { RedisStore: SessionStore } = require("connect-redis");
const IoRedis = require("ioredis");
const { Keyv } = require("keyv");
const { RedisStore: HitStore } = require("rate-limit-redis");
const { RateLimiterRedis } = require("rate-limiter-flexible");
const { createClient } = require("redis");
const { Mutex, Semaphore } = require("redis-semaphore");
const Redlock = require("redlock");

async function locks(io) {
  const redlock = new Redlock([io], { retryCount: 0 });
  const lock = await redlock.lock("redlock", 60000);
  await assert.rejects(redlock.lock("redlock", 60000));
  await (await lock.extend(90000)).unlock();
  await (await redlock.lock("redlock", 60000)).unlock();

  const once = { acquireAttemptsLimit: 1, lockTimeout: 60000 };
  for (const [permits, make] of [
    [1, () => new Mutex(io, "mutex", once)],
    [2, () => new Semaphore(io, "semaphore", 2, once)],
  ]) {
    const all = [make(), make(), make()];
    const held = await Promise.all(all.map((one) => one.tryAcquire()));
    assert.equal(held.filter(Boolean).length, permits);
    await Promise.all(all.map((one) => one.release()));
    assert.ok(await all[0].tryAcquire());
    await all[0].release();
  }
}

async function limits(io) {
  const limiter = new RateLimiterRedis({ storeClient: io, points: 5, duration: 60 });
  const tries = await Promise.allSettled(Array.from({ length: 20 }, () => limiter.consume("user")));
  assert.equal(tries.filter((one) => one.status === "fulfilled").length, 5);
  assert.equal((await limiter.get("user")).consumedPoints, 20);

  const hits = new HitStore({ sendCommand: (...words) => io.call(...words) });
  await hits.init({ windowMs: 60000 });
  await hits.increment("address");
  assert.equal((await hits.increment("address")).totalHits, 2);
  await hits.resetKey("address");
  assert.equal((await hits.increment("address")).totalHits, 1);
}

async function caches(url) {
  const keyv = new Keyv(new KeyvRedis(url), { namespace: "keyv" });
  await keyv.setMany([{ key: "a", value: { n: 1 }, ttl: 60000 }, { key: "b", value: 2 }]);
  assert.deepEqual(await keyv.get(["a", "b", "c"]), [{ n: 1 }, 2, undefined]);
  await keyv.clear();
  assert.equal(await keyv.has("a"), false);
  await keyv.disconnect();

  const client = await createClient({ url }).connect();
  const [sessions, session] = [new SessionStore({ client }), { cookie: {}, user: "ann" }];
  await sessions.set("id", session);
  await sessions.touch("id", session);
  assert.deepEqual([await sessions.get("id"), await sessions.length()], [session, 1]);
  await sessions.clear();
  assert.equal(await sessions.length(), 0);
  await client.close();
}

async function main(port) {
  const io = new IoRedis(port, "127.0.0.1");
  await locks(io);
  await limits(io);
  await caches(`redis://127.0.0.1:${port}`);
  await io.quit();
}

main(Number(process.argv[2]));
