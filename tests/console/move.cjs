// Logs in, moves the keys from KEY onwards to group 3, and checks what a monitor sees. The test `http::console` runs it.

const assert = require("node:assert/strict");
const { partsOf, withPage } = require("./browser.cjs");

const { URL: url, OPERATOR_TOKEN, MONITOR_TOKEN, KEY } = process.env;

async function run(page) {
  const { button, card } = partsOf(page);
  const visit = (name) => page.getByRole("link", { name, exact: true }).press("Enter");
  const logIn = async (token) => {
    await page.getByLabel("Token").fill(token);
    await page.keyboard.press("Enter");
  };
  /** Repeats a request that the cluster did not complete, as an operator would. */
  const submit = async (name) => {
    for (let tries = 0; tries < 10; tries++) {
      const answered = page.waitForResponse((response) => response.request().method() === "POST");
      await button(name).click();
      if ((await answered).status() !== 503) return;
      await page.getByRole("alert").waitFor();
    }
  };

  assert.match((await page.goto(url)).headers()["content-security-policy"], /^default-src 'none'/);
  await logIn(OPERATOR_TOKEN);
  await page.getByRole("button", { name: /^Route 1 in group 2/ }).press("Enter");
  await button("Move route 1").press("Enter");
  await page.getByLabel("From key").fill(KEY);
  assert(await button("Start move").isDisabled(), "a move can start without a dry run");
  await submit("Dry run");
  await page.getByText("The dry run passed").waitFor();
  await page.getByLabel("Maximum write pause").fill("5000");
  await page.getByRole("button", { name: "Start move", disabled: true }).waitFor();
  await submit("Dry run");
  await submit("Start move");
  await card("Ended moves").getByRole("row").filter({ hasText: "Done" }).getByText(KEY, { exact: true }).waitFor();

  // The operator may not read the key at which route 2 starts.
  await visit("Routes");
  await page.getByRole("searchbox").fill("f");
  await card("Routes").getByText("Any of these routes may hold the key").waitFor();
  await card("Routes").getByText(KEY, { exact: true }).waitFor();
  await button("Move route 2").press("Enter");
  assert.equal(await page.getByLabel("From key").inputValue(), "(hidden)");
  await page.getByLabel("Up to key").fill("p");
  await submit("Dry run");
  await page.getByText("The dry run passed").waitFor();
  page.once("dialog", (question) => question.accept());
  await button("Close").click();
  await page.getByRole("dialog").waitFor({ state: "hidden" });

  await visit("Keyspaces");
  await button("Create…").press("Enter");
  await page.getByLabel("Name").fill("app");
  await page.getByLabel("From prefix").fill(KEY);
  await submit("Create keyspace");
  await button("Adopt…").waitFor();
  assert.equal(await button("Drop…").count(), 0, "an operator is offered a drop");

  await button("Log out").press("Enter");
  await logIn(MONITOR_TOKEN);
  for (const [link, title, text] of [
    ["Nodes", "Groups", "Node 1 · leader"],
    ["Keys", "Keys", "You may read no keys"],
    ["Planner", "Policy", "mode"],
    ["Audit log", "Audit log", KEY],
    ["Keyspaces", "Keyspaces", KEY],
    ["Routes", "Routes", "(hidden)"],
  ]) {
    await visit(link);
    await card(title).getByText(text).first().waitFor();
    assert.equal(await page.locator("body script").count(), 0);
  }
  assert.equal(await page.getByRole("button", { name: /^Move/ }).count(), 0, "a monitor is offered a move");
}

withPage(run);
