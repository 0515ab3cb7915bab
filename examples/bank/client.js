// A client of bank.py: node client.js http://127.0.0.1:26657 deposit ann 100
const [url, ...words] = process.argv.slice(2);

async function rpc(method, params) {
  const body = JSON.stringify({ jsonrpc: "2.0", id: 1, method, params });
  const { result, error } = await (await fetch(url, { method: "POST", body })).json();
  if (error) throw new Error(error.data);
  return result;
}

async function main() {
  if (words[0] === "balance") {
    const { response } = await rpc("abci_query", { data: Buffer.from(words[1]).toString("hex") });
    return atob(response.value);
  }
  const { check_tx, tx_result } = await rpc("broadcast_tx_commit", { tx: btoa(words.join(" ")) });
  if (check_tx.code || tx_result.code) throw new Error(check_tx.log || tx_result.log);
  return atob(tx_result.data);
}

main().then(console.log, (error) => {
  console.error(error.message);
  process.exitCode = 1;
});
