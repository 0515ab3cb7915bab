// Uses the page of `twostep dev --order` as a developer does. Leaves screenshots in the directory $INTEROP.
const assert = require("node:assert/strict");
const {chromium} = require("playwright-core");
const axe = require("axe-core");

const [executablePath, url, gateway] = process.argv.slice(2);
const MARKUP = "<img src=x onerror=alert(1)>";

async function call(method, path, body) {
  const answer = await globalThis.fetch(`${gateway}/order${path}`, {method, body});
  assert.equal(answer.status, 200, await answer.clone().text());
  return answer.json();
}

async function produce(name, operations) {
  const path = `/producers/${encodeURIComponent(name)}`;
  const {generation, next} = await call("POST", path);
  const cursors = [];
  for (const operation of operations) {
    const query = `generation=${generation}&sequence=${next + cursors.length}`;
    cursors.push((await call("POST", `${path}/append?${query}`, operation)).cursor);
  }
  return cursors;
}

const commit = (name, cursor) => call("PUT", `/consumers/${encodeURIComponent(name)}`, JSON.stringify({cursor}));

async function inspect(page, name) {
  for (const [colorScheme, width] of [["dark", 360], ["light", 1100]]) {
    await page.emulateMedia({colorScheme});
    await page.setViewportSize({width, height: 500});
    assert.equal(await page.evaluate("document.documentElement.scrollWidth"), width);
    assert.deepEqual((await page.evaluate("axe.run()")).violations.map(rule => rule.help), []);
    await page.screenshot({path: `${process.env.INTEROP}/${name}-${colorScheme}.png`, fullPage: true});
  }
}

(async () => {
  const browser = await chromium.launch({executablePath});
  const page = await browser.newPage();
  page.on("pageerror", assert.ifError);
  page.on("request", request => assert.ok(request.url().startsWith(url)));
  const sees = text => page.getByText(text).first().waitFor();
  const seesRow = (section, name) => page.locator(section).getByRole("row", {name}).waitFor();
  const press = name => page.getByRole("button", {name}).click();
  await page.goto(url);
  await page.evaluate(axe.source);
  await sees("There are no recent operations");

  await call("POST", "", "hello");
  const sales = await produce("till", ["two teas", "one café crème", '{"refund":3,"to":"ann"}']);
  await commit("search-index", sales[0]);
  await commit("ledger", sales[2]);
  await seesRow("#operations", /^one café crème .* client-0 till #1 16$/);
  await seesRow("#producers", "till client-0 3");
  await seesRow("#consumers", /^search-index .* \d+ decrees, \d+ s$/);
  await seesRow("#consumers", /^ledger .* none$/);
  await inspect(page, "order");

  const odd = await produce(MARKUP, [MARKUP, new Uint8Array([0, 255]), "x".repeat(100000)]);
  await commit(MARKUP, odd[0]);
  for (const section of ["#producers", "#consumers", "#operations"]) await seesRow(section, /^<img src/);
  await sees("\\x00\\xff");
  assert.equal(await page.locator("img").count(), 0);
  await inspect(page, "order-odd");

  const [leader] = (await page.textContent("#nodes")).match(/\d+(?= leads)/);
  await press("Kill the leader");
  await sees(`Node ${leader} is down`);
  const many = Array.from({length: 120}, (_, number) => `sale ${number}`);
  await produce("till", many);
  await sees("sale 119");
  assert.deepEqual(await page.locator("#operations td:first-child").allTextContents(), many.slice(-50).reverse());

  await press("Kill another node");
  await sees("The cluster accepts no appends now");
  await sees("The tables may be out of date");
  await press("Restart killed nodes");
  await sees("The cluster accepts appends");
  await call("POST", "", "open again");
  await sees("open again");
  assert.equal(await page.textContent("#problem"), "");
  await browser.close();
})();
