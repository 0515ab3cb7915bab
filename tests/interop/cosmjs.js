// CosmJS against the gateway at this port. The application is the bank.
const assert = require("node:assert/strict");
const { Comet38Client } = require("@cosmjs/tendermint-rpc");

const first = (stream) => new Promise((next, error) => stream.take(1).addListener({ next, error }));
const deposit = (amount) => ({ tx: Buffer.from(`deposit eve ${amount}`) });

async function main(port) {
  const client = await Comet38Client.connect(`ws://127.0.0.1:${port}`);
  const [block, event] = [first(client.subscribeNewBlock()), first(client.subscribeTx("credit.to='eve'"))];
  await new Promise((done) => setTimeout(done, 500));
  await client.health();
  const before = (await client.status()).syncInfo.latestBlockHeight;
  const { height, hash } = await client.broadcastTxCommit(deposit(5));
  assert.equal(height, before + 1);
  assert.equal((await block).header.height, height);
  assert.deepEqual((await event).hash, hash);
  assert.equal((await client.tx({ hash })).result.events[0].type, "credit");
  assert.equal((await client.block(height)).block.txs.length, 1);
  assert.equal((await client.blockResults(height)).results.length, 1);
  assert.equal((await client.abciInfo()).lastBlockHeight, height);
  const answer = await client.abciQuery({ path: "/balance", data: Buffer.from("eve") });
  assert.equal(Buffer.from(answer.value).toString(), "5");
  assert.equal((await client.broadcastTxSync(deposit("much"))).code, 1);
  await client.broadcastTxSync(deposit(10));
  await client.broadcastTxAsync(deposit(20));
  // After `disconnect`, this version would connect again.
  process.exit(0);
}

main(Number(process.argv[2]));
