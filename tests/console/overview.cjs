// Checks what the first page says of backups, certificates, failures and a standby, and where Keys opens. The user is a
// monitor who may read `default`, `empty` and `stock`, of which only the last has keys. `http::console` sets it up.

const assert = require("node:assert/strict");
const { drover, partsOf, screenshot, shows, withPage } = require("./browser.cjs");

const { URL: url, TOKEN, REPOSITORY } = process.env;

async function run(page) {
  const { card } = partsOf(page);
  const answer = (path, json) => page.route(`**/v1/${path}`, (route) => route.fulfill({ json }));

  await page.goto(url);
  await page.getByLabel("Token").fill(TOKEN);
  const ordinary = page.waitForResponse("**/v1/standby");
  await page.keyboard.press("Enter");
  await shows(
    card("Resilience"),
    /Survives No further loss of a node Last backup None recorded .* In 36\d d \d+ h (node|ca)\.crt on node 1$/,
  );
  assert.deepEqual(await (await ordinary).json(), { standby: null });
  drover(`drover backup create ${REPOSITORY} --label nightly`);
  await page.reload();
  await shows(card("Resilience"), /Last backup \d.* ago nightly Next/);
  assert.equal(await card("Standby").count(), 0);

  assert.equal(await card("Feeds").count(), 0);
  drover("drover feed read indexer --prefix files/ --drain");
  await page.reload();
  await shows(card("Feeds"), /indexer root default \d.* OK$/);

  // The states below take a second cluster or hours to reach, so the test supplies the responses.
  const at = "1795178560529.0";
  await answer("standby", {
    standby: { state: "following", backup: "b7", backup_time: at, consistent_at: at, lag_seconds: 75, overdue: true },
  });
  await answer("backups", { repositories: [{ label: "few", age_seconds: 300_000, overdue: false, partial: true }] });
  await page.reload();
  await shows(card("Resilience"), /Last backup None of the whole cluster Only some keys: 3 d 11 h ago, few Next/);
  await answer("backups", { repositories: [{ label: "nightly", age_seconds: 300_000, overdue: true }] });
  await page.reload();
  await shows(
    card("Standby"),
    /State Following Lag 1 min 15 s Overdue Backup 2026-11-\S+ \S+ b7 .* 2026-11-\S+ \S+\.529$/,
  );
  await shows(card("Resilience"), "3 d 11 h ago nightly Overdue");
  await screenshot(page, "overview-standby");

  await page.route("**/v1/backups*", (route) => route.fulfill({ status: 503, json: {} }));
  await shows(card("Resilience"), /Last backup 3 d 11 h ago nightly Overdue Stale since \S+ Next/);
  assert.doesNotMatch(await page.locator("body").innerText(), /undefined|NaN|\[object|not available/i);

  await page.getByRole("link", { name: "Keys", exact: true }).press("Enter");
  await shows(card("Keys"), "pears");
  assert.equal(await page.getByLabel("Keyspace").inputValue(), "stock");
  await page.getByLabel("Keyspace").selectOption("empty");
  await shows(card("Keys"), "There are no keys here.");
}

withPage(run);
