// Saves a key while its group loses its leader, and then watches the overview lose the majority. The test
// `http::console` kills a node for each line of output, and answers with its id.

const assert = require("node:assert/strict");
const { createInterface } = require("node:readline");
const { drover, eventually, partsOf, screenshot, shows, withPage } = require("./browser.cjs");

const { URL: url, TOKEN, REPOSITORY } = process.env;
const input = createInterface(process.stdin);
const replies = input[Symbol.asyncIterator]();

async function kill() {
  console.log("kill");
  return (await replies.next()).value;
}

withPage(async (page) => {
  const { button, card, dialog, link } = partsOf(page);
  drover("drover put k old");
  drover(`drover backup create ${REPOSITORY} --label nightly`);
  drover("drover feed read indexer --prefix k --drain");
  await page.goto(url);
  await page.getByLabel("Token").fill(TOKEN);
  await page.keyboard.press("Enter");
  await shows(card("Health"), "Nodes up 3 of 3");
  await shows(card("Feeds"), /Breaks in State indexer .* [67] d \d+ h OK/);
  await link("Keys").click();
  await link("k").click();
  await button("Edit…").click();
  await page.getByRole("textbox", { name: /^Value/ }).fill("new");

  const leader = await kill();
  await eventually(async () => {
    await button("Save").click();
    await page.getByText("Waiting for the cluster").waitFor({ state: "hidden" });
    await dialog.waitFor({ state: "hidden", timeout: 3000 });
  });
  await shows(card("History"), /Actions \S+ \S+ Current new 3 B View \S+ \S+ Earlier old 3 B Restore… ?View$/);

  await link("Overview").click();
  await shows(card("Resilience"), new RegExp(`ago nightly Next .*node ${leader}[^.]* Stale since`));
  await shows(card("Feeds"), /^Feeds Feed /);
  const second = await kill();
  await shows(card("Resilience"), /Survives Nothing: it is already without a majority.* ago nightly Stale since/);
  await shows(card("Feeds"), /Stale since .* indexer/);
  // The node still answers with what it knows, which must not make the values look newer.
  const marks = () =>
    Promise.all(["Resilience", "Feeds"].map((name) => card(name).getByText("Stale since").first().innerText()));
  const before = await marks();
  for (let round = 0; round < 2; round++) await page.waitForResponse(/backups\?stale=true/);
  assert.deepEqual(await marks(), before);
  await screenshot(page, "outage");

  // A page that opens during the outage has seen nothing itself.
  await page.reload();
  await shows(
    card("Resilience"),
    new RegExp(`ago nightly Stale Next .*Excludes node ${second}, which does not respond`),
  );
  assert.doesNotMatch(await page.locator("body").innerText(), /undefined|NaN|\[object/);
}).finally(() => input.close());
