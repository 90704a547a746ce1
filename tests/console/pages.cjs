// Checks the data on every page, for a cluster that the planner has grown to three nodes. `http::console` sets it up.

const assert = require("node:assert/strict");
const { shows, withPage } = require("./browser.cjs");

const { URL: url, THIRD_NODE } = process.env;
const SIZE = String.raw`[1-9][\d.,]* \w*B`;
const REDIS_ROW = String.raw`\[queues\]jobs\\x00\\\\x00 \(row r\)`;

/** For each page, its cards and their text. White space is collapsed. */
const EXPECTED = {
  Overview: {
    Health: `^Healthy .* Nodes up 3 of 3 Groups 3 Routes 4 Estimated data ${SIZE} Requests [\\d.]*[1-9]`,
    Resilience: "Survives The loss of any one node Last backup None recorded$",
    Throughput: String.raw`Reads [\d.]*[1-9].* Writes [\d.]*[1-9]`,
    Latency: String.raw`Read p99 \d.* Write p99 \d`,
    Nodes: `3 Up ${THIRD_NODE} east`,
  },
  Nodes: {
    Nodes: `3 Up ${THIRD_NODE} east \\d\\S+ .* 3 \\d [\\d.]+ ${SIZE} ${SIZE} ${SIZE}`,
    Groups: `2 Active Node 1.* Node 2.* Node 3( · leader)? 1 [\\d.]+/s ${SIZE}`,
  },
  Activity: { Clients: "anonymous" },
  Keys: { Keys: String.raw`Expires key \d{4}-` },
  Keyspaces: { Keyspaces: "shop Alias shop/.* kube Attached · etcd .*Detach", Adoption: "create an alias" },
  Routes: { Routes: `middle 2 ${SIZE} [\\d.]*[1-9].* middle \\[kube\\]/pods 3 .*${REDIS_ROW} 3 ` },
  Moves: { "Ended moves": "1 Done .*middle.* 2 → 3 olga" },
  Planner: { Plan: "The planner", "Recent actions": "drover-planner add-replica group 2", Policy: "interval 300ms" },
  "Audit log": { "Audit log": String.raw`olga .*shop.* olga move job 1 .* to group 3: done in .*\d+ steps` },
};

withPage(async (page) => {
  await page.goto(url);
  const links = page.getByRole("navigation").getByRole("link");
  for (const [title, cards] of Object.entries(EXPECTED)) {
    await links.getByText(title, { exact: true }).press("Enter");
    for (const [name, pattern] of Object.entries(cards)) {
      await shows(page.getByRole("region", { name, exact: true }), new RegExp(pattern, "i"));
    }
    assert.doesNotMatch(await page.locator("body").innerText(), /undefined|NaN|\[object/);
  }
  assert.deepEqual(await links.allInnerTexts(), Object.keys(EXPECTED));
  await links.getByText("Nodes").press("Enter");
  await page.getByRole("link", { name: "Node 3" }).press("Enter");
  await shows(
    page.getByRole("main"),
    new RegExp(
      `${THIRD_NODE}.* CPU .*[\\d.]+ of [\\d.]+ Memory .*${SIZE} of ${SIZE} Disk .* 1 catalog (Leader|Follower)`,
    ),
  );
});
