// Uses the live page of `twostep dev` as a person does. Leaves screenshots in the folder $INTEROP.
const assert = require("node:assert/strict");
const {chromium} = require("playwright-core");
const axe = require("axe-core");

const [executablePath, url, story] = process.argv.slice(2);

async function inspect(page, name) {
  await page.waitForTimeout(3000);
  for (const [colorScheme, width] of [["dark", 360], ["light", 1100]]) {
    await page.emulateMedia({colorScheme});
    await page.setViewportSize({width, height: 800});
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
  await page.goto(url);
  await page.evaluate(axe.source);
  await sees("all nodes are healthy");
  await sees(/median \d/);
  await inspect(page, "healthy");
  assert.equal((await fetch(`${url}/keys/k`, {method: "POST"})).status, 400, "another site presses no button");
  const [leader] = (await page.textContent("#leader")).match(/\d+/);
  if (story == "kill") {
    await page.getByRole("button", {name: "Kill the leader"}).click();
    await sees(`node ${leader} is down`);
    await sees(new RegExp(`Node [^${leader}] leads`));
  } else {
    await page.getByRole("button", {name: "Make the leader lie"}).click();
    await sees(/(LIED|ACCUSED): as leader it proposed two values/);
  }
  await inspect(page, story);
  await browser.close();
})();
