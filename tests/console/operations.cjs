// What the console says about keyspaces, moves, the planner and the audit log. The test `http::console` runs it.

const assert = require("node:assert/strict");
const { api, drover, loseResponse, partsOf, paste, screenshot, shows, withPage } = require("./browser.cjs");

const { URL: url } = process.env;

async function keyspaces(page) {
  const { button, card, dialog } = partsOf(page);
  drover("drover keyspace create gone");
  await page.goto(`${url}#/keyspaces`);
  await button("Create…").click();
  await page.getByLabel("Name").fill("gone");
  await button("Create keyspace").click();
  await shows(dialog, "Keyspace gone already exists");
  await page.getByLabel("Name").fill("shop");
  await loseResponse(page, "POST", "/v1/keyspaces");
  await button("Create keyspace").click();
  await shows(dialog, "may have taken effect");
  await button("Create keyspace").click();
  await dialog.waitFor({ state: "hidden" });

  await page.goto(`${url}#/keys?keyspace=gone`);
  await shows(card("Keys"), "There are no keys here");
  drover("drover keyspace drop gone --yes");
  await shows(card("Keys"), "There is no keyspace gone");
}

async function moves(page) {
  const { button, card, dialog } = partsOf(page);
  const dryRun = async (fields, expected) => {
    for (const [label, text] of Object.entries(fields)) await page.getByLabel(label).fill(text);
    await button("Dry run").click();
    await shows(dialog, expected);
  };

  // A copy that takes 8 s only because of its limit.
  for (let at = 0; at < 32; at++)
    await api("PUT", `/v1/kv?key=big/${at}`, crypto.getRandomValues(new Uint8Array(65_536)));
  drover("drover route move 1 --to-group 3 --max-rate 256KiB --max-pause 10s --wait");
  await page.goto(`${url}#/routes`);
  await button("Move route 1").click();
  await dryRun({}, /Estimated size [12]\S* MiB Copy time at least \S+ ms/);
  await button("Close").click();

  await button("Move route 2").click();
  await dryRun({ "From key": "[nope]a" }, "From key: there is no keyspace nope");
  await dryRun({ "From key": "[shop]cart/€", "Up to key": "a" }, "Up to key (excluded): this key must be after");
  await dryRun({ "Up to key": "[end of shop]", "Maximum write pause": "5" }, "refused: the maximum pause is 5 ms");
  await screenshot(page, "move-refused");
  await dryRun({ "Maximum write pause": "10000" }, "Nothing has changed yet");
  await loseResponse(page, "POST", "/v1/jobs");
  await button("Start move").click();
  await shows(dialog, "may have taken effect");
  assert.doesNotMatch(await dialog.innerText(), /nothing has changed/i);
  await button("Start move").click();
  await shows(card("Ended moves"), /pauses 2 Done \[shop\]cart\/€ to \[end of shop\] 3 → 2 .* 1 Done/);

  await page.goto(`${url}#/routes?search=[shop]cart/€5`);
  await shows(card("Routes"), /Actions \d+ \[shop\]cart\/€ \[end of shop\] 2 [^[]*$/);
  await page.getByRole("button", { name: /^Move route/ }).click();
  assert.equal(await page.getByLabel("From key").inputValue(), "[shop]cart/€");
  await dryRun({}, "The dry run passed");
  await button("Close").click();
  await dialog.waitFor({ state: "hidden" });
  await page.getByRole("searchbox").fill("[nope]a");
  await shows(card("Routes"), "There is no keyspace nope");
}

async function auditedKeys(page) {
  const log = partsOf(page).card("Audit log");
  drover(String.raw`drover route move 1 --from 'C:\\temp\\new' --to-key 'a "€5' --to-group 2 --max-pause 10s --wait`);
  drover(String.raw`drover keyspace create euro --from-prefix 'z€\\'`);
  for (const [search, expected] of [
    ["€5", String.raw`"C:\temp\new" to "a \x22€5" of route 1`],
    [String.raw`c:\temp`, "€5"],
    ["z€", String.raw`with prefix "z€\"`],
  ]) {
    await page.goto(`${url}#/audit?${new URLSearchParams({ search })}`);
    await shows(log, expected);
  }
}

async function planner(page) {
  const { button, card, dialog } = partsOf(page);
  const explains = async (expected) => {
    await page.goto(`${url}#/nodes`);
    await button("Explain group 4").click();
    await shows(dialog, expected);
    assert.doesNotMatch(await dialog.innerText(), /next \(/i);
    await button("Close").click();
    await dialog.waitFor({ state: "hidden" });
  };

  for (const line of ["balance set mode off", "balance set interval 300ms", "group create --nodes 1"])
    drover(`drover ${line}`);
  await explains(/Group 4 is active.*The planner is off/);
  for (const line of ["balance pause", "group remove 4 --no-wait"]) drover(`drover ${line}`);
  await explains(/The planner is paused .* Once resumed \(/);
  await page.goto(`${url}#/planner`);
  await shows(card("Plan"), /paused.* Once resumed/);
  await screenshot(page, "planner-paused");
  paste(await card("Plan").locator(".command").first().innerText());
  await shows(card("Recent actions"), "remove-group group 4");

  drover(`drover backup create ${process.env.REPOSITORY}`);
  for (let round = 0; round < 22; round++) {
    await Promise.all(Array.from({ length: 50 }, () => api("GET", "/_cluster_compat_version")));
  }
  await page.reload();
  await shows(card("Recent actions"), "remove-group group 4");
  await page.goto(`${url}#/audit?search=set-hold`);
  await shows(card("Audit log"), /set-hold .* at \d{4}-\d\d-\d\d \d\d:/);
  await screenshot(page, "audit-filter");
}

withPage(async (page) => {
  await keyspaces(page);
  await moves(page);
  await auditedKeys(page);
  await planner(page);
}, /ERR_FAILED|status of 40[049]/);
