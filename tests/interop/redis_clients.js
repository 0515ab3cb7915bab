// ioredis and node-redis against the gateway at this port.
const assert = require("node:assert/strict");
const IoRedis = require("ioredis");
const { createClient } = require("redis");

async function main(port) {
  const io = new IoRedis(port, "127.0.0.1");
  assert.deepEqual(await io.multi().set("io", 1).incr("io").exec(), [[null, "OK"], [null, 2]]);
  await io.quit();
  for (const RESP of [2, 3]) {
    const client = await createClient({ RESP, url: `redis://127.0.0.1:${port}` }).connect();
    await client.set("node", "x", { EX: 100 });
    assert.deepEqual(await client.mGet(["io", "node", "none"]), ["2", "x", null]);
    await client.close();
  }
}

main(Number(process.argv[2]));
