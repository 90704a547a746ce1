// Changes keyspaces while their dialogs are open. The test `http::console` runs it.

const assert = require("node:assert/strict");
const { api, drover, partsOf, screenshot, shows, withPage } = require("./browser.cjs");

const { URL: url } = process.env;
const FINAL = "An adoption cannot be cancelled or undone";

const stateOf = async (name) => (await api("GET", `/v1/keyspaces/${name}`)).state;

async function open(page, name, action) {
  await partsOf(page).card("Keyspaces").getByRole("row").filter({ hasText: name }).getByText(action).click();
}

async function close(page) {
  await partsOf(page).button("Close").click();
  await partsOf(page).dialog.waitFor({ state: "hidden" });
}

async function dropOfAnAdoptedAlias(page) {
  const { button, card, dialog } = partsOf(page);
  const confirm = async (effect) => {
    await shows(dialog, effect);
    await page.getByLabel("Type the name").fill("shop");
    await button("Drop shop").click();
  };
  drover("drover put shop/cart apples");
  drover("drover keyspace create shop --from-prefix shop/");
  await open(page, "shop", "Drop…");
  drover("drover keyspace adopt shop --wait --max-pause 60s");
  drover("drover keyspace legacy shop refuse");
  await confirm("The keys stay in default");
  await shows(dialog, /has changed: its state is complete, not alias.* nothing was changed/);
  await screenshot(page, "drop-refused");
  assert.equal(drover("drover get cart --keyspace shop").trim(), "apples");
  await close(page);

  await shows(card("Keyspaces"), "shop Complete");
  await open(page, "shop", "Drop…");
  await confirm("This deletes all of its keys");
  await dialog.waitFor({ state: "hidden" });
  await shows(card("Keyspaces"), /^(?!.*shop)/);
}

async function adoptionOfAnotherPrefix(page) {
  const { button, dialog } = partsOf(page);
  drover("drover keyspace create logs --from-prefix logs/");
  await open(page, "logs", "Adopt…");
  await shows(dialog, FINAL);
  drover("drover keyspace drop logs --yes --expect-state alias");
  drover("drover keyspace create logs --from-prefix other/");
  await button("Adopt logs").click();
  await shows(dialog, "has changed: the name belongs to keyspace");
  await close(page);
  for (const query of ["expect_stat=complete", "expect_state=done"]) {
    assert.equal((await api("POST", `/v1/keyspaces/logs/drop?${query}`)).error.reason, "INVALID_ARGUMENT");
  }
  assert.equal(await stateOf("logs"), "alias");
}

async function warningOfCreate(page) {
  const { button, card, dialog } = partsOf(page);
  await button("Create…").click();
  assert(!(await dialog.innerText()).includes(FINAL));
  await page.getByLabel("Keys of the prefix").selectOption("Adopt them now");
  await shows(dialog, FINAL);
  await screenshot(page, "create-adopt");
  await close(page);

  drover("drover keyspace policy --adopt yes");
  await shows(card("Adoption"), "adopt it");
  await button("Create…").click();
  await shows(dialog, FINAL);
  await page.getByLabel("Keys of the prefix").selectOption("Leave them, as an alias");
  await dialog.getByText(FINAL).waitFor({ state: "hidden" });
}

withPage(async (page) => {
  page.on("dialog", (question) => question.accept());
  await page.goto(`${url}#/keyspaces`);
  await dropOfAnAdoptedAlias(page);
  await adoptionOfAnotherPrefix(page);
  await warningOfCreate(page);
}, /status of 409/);
