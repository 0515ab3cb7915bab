// A wallet sends 7 stake with CosmJS: node stargate.js URL MNEMONIC_FILE RECEIVER.
const assert = require("node:assert/strict");
const fs = require("node:fs");
const { DirectSecp256k1HdWallet } = require("@cosmjs/proto-signing");
const { SigningStargateClient, coins } = require("@cosmjs/stargate");

async function main(url, file, toAddress) {
  const wallet = await DirectSecp256k1HdWallet.fromMnemonic(fs.readFileSync(file, "utf8"));
  const [{ address }] = await wallet.getAccounts();
  const client = await SigningStargateClient.connectWithSigner(url, wallet, { broadcastPollIntervalMs: 100 });
  const value = { fromAddress: address, toAddress, amount: coins(7, "stake") };
  const send = { typeUrl: "/cosmos.bank.v1beta1.MsgSend", value };
  const gas = String(2 * (await client.simulate(address, [send])));
  const done = await client.signAndBroadcast(address, [send], { amount: [], gas });
  assert.equal(done.code, 0);
  assert.equal((await client.getBlock(done.height)).txs.length, 1);
  assert.ok((await client.searchTx(`transfer.recipient='${toAddress}'`)).some((tx) => tx.hash === done.transactionHash));
}

main(...process.argv.slice(2));
