// Back, reloads, dialogs, the focus and narrow screens. The test `http::console` runs it.

const assert = require("node:assert/strict");
const { api, drover, eventually, partsOf, screenshot, shows, withPage } = require("./browser.cjs");

const { URL: url } = process.env;

async function address(page) {
  const { button, card, link } = partsOf(page);
  const search = page.getByRole("searchbox");
  const isAt = async (title, text, expected) => {
    await shows(card(title), expected);
    assert.equal(await search.inputValue(), text);
  };

  await page.goto(`${url}#/keys`);
  await search.pressSequentially("item-");
  await isAt("Keys", "item-", /Expires item-100 .* Page 1/);
  await button("Next").press("Enter");
  await shows(card("Keys"), /Expires item-150 .* Page 2/);
  assert.equal(await page.locator(":focus").innerText(), "Next");
  await link("item-155").click();
  await card("Value").waitFor();
  await page.goBack();
  await isAt("Keys", "item-", /Expires item-150 .* Page 2/);
  await page.reload();
  await isAt("Keys", "item-", /Expires item-150 .* Page 2/);
  await button("Previous").click();
  await shows(card("Keys"), /Expires item-100 .* Page 1/);
  await search.fill("item-12");
  await page.goBack();
  await isAt("Keys", "item-", /Expires item-150 .* Page 2/);

  await link("Audit log").click();
  await card("Audit log").waitFor();
  await search.fill("read-compat");
  await shows(card("Audit log"), /1 to 25 of \d+/);
  await button("Next").click();
  await page.reload();
  await isAt("Audit log", "read-compat", /26 to \d+ of/);
  await link("Routes").click();
  await page.getByLabel("Order").selectOption("Largest first");
  await page.reload();
  assert.equal(await page.getByLabel("Order").inputValue(), "Largest first");
  await page.goBack();
  await eventually(async () => assert.equal(await page.getByLabel("Order").inputValue(), "Key order"));
}

async function focus(page) {
  const { card, link } = partsOf(page);
  const top = () => page.evaluate(() => scrollY);
  await page.goto(`${url}#/keys?keyspace=default`);
  await link("item-145").focus();
  const left = await top();
  assert(left > 0);
  await page.keyboard.press("Enter");
  await card("Value").waitFor();
  await page.goBack();
  await shows(page.locator("a:focus"), "item-145");
  assert.equal(await top(), left);

  for (const [label, value] of [
    ["Folders", ":"],
    ["Keyspace", "other"],
  ]) {
    const select = page.getByLabel(label, { exact: true });
    await select.focus();
    const old = await select.elementHandle();
    await select.selectOption(value);
    await old.waitForElementState("hidden");
    await select.and(page.locator(":focus")).waitFor();
  }
}

async function dialogs(page) {
  const { button, card, dialog, link } = partsOf(page);
  const editor = page.getByRole("textbox", { name: /^Value/ });
  const escape = () => page.keyboard.press("Escape");
  const back = () => page.evaluate(() => history.back());
  const answers = (choice, leave) =>
    Promise.all([page.waitForEvent("dialog").then((asked) => asked[choice]()), leave()]);
  const hasFocus = (selector) => page.locator(`${selector}:focus`).waitFor();

  await page.goto(`${url}#/keys`);
  await link("item-100").press("Enter");
  await hasFocus("main");
  const place = page.url();
  for (const leave of [back, escape]) {
    await button("Edit…").press("Enter");
    await leave();
    await dialog.waitFor({ state: "hidden" });
    await hasFocus("button");

    await button("Edit…").press("Enter");
    await editor.fill("a long text");
    for (let times = 0; times < 3; times++) {
      await answers("dismiss", leave);
      await page.waitForFunction(() => history.state === "dialog");
    }
    await answers("dismiss", () => page.evaluate(() => location.reload()));
    assert.equal(await editor.inputValue(), "a long text");
    await answers("accept", leave);
    await dialog.waitFor({ state: "hidden" });
    assert.equal(page.url(), place);
  }

  // The button that had the focus goes with the key's value.
  await button("Delete…").press("Enter");
  await button("Delete key").press("Enter");
  await shows(card("Value"), "The key has no value");
  await hasFocus("section");
  await page.goBack();
  await card("Keys").waitFor();
  await hasFocus("main");
}

/** The text of a table that lies outside the screen or its cell, or under another cell. Runs in the page. */
function hiddenText(table) {
  const cells = [...table.querySelectorAll("td")].map((cell) => ({ cell, box: cell.getBoundingClientRect() }));
  const overlap = (one, other) =>
    Math.min(one.right, other.right) - Math.max(one.left, other.left) > 1 &&
    Math.min(one.bottom, other.bottom) - Math.max(one.top, other.top) > 1;
  const isHidden = ({ cell, box }) =>
    box.right > innerWidth ||
    [cell, ...cell.querySelectorAll("*")].some(
      (part) => part.clientWidth > 0 && part.scrollWidth > part.clientWidth + 1,
    ) ||
    cells.some((other) => other.cell !== cell && overlap(box, other.box));
  return cells.filter(isHidden).map(({ cell }) => cell.textContent);
}

async function narrow(page) {
  const { card } = partsOf(page);
  await page.setViewportSize({ width: 390, height: 800 });
  for (const [hash, title, text] of [
    ["nodes", "Nodes", "Explain"],
    ["nodes", "Groups", "Explain"],
    ["routes", "Routes", "Move…"],
    ["keyspaces", "Keyspaces", "Drop…"],
    ["keys?keyspace=default", "Keys", "item-101"],
    ["keys?keyspace=default&key=item-100", "History", "Restore…"],
    ["planner", "Policy", "group_bytes"],
    ["audit", "Audit log", "create-keyspace"],
  ]) {
    await page.goto(`${url}#/${hash}`);
    await card(title).getByRole("row").filter({ hasText: text }).first().waitFor();
    await screenshot(page, `narrow-${title}`);
    assert.deepEqual(await card(title).getByRole("table").evaluate(hiddenText), [], title);
    assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 390);
  }
}

withPage(async (page) => {
  const times = (length, call) => Promise.all(Array.from({ length }, (_, at) => call(at)));
  await times(60, (at) => api("PUT", `/v1/kv?key=item-${100 + at}`, "a value that is too wide for a telephone"));
  await times(30, () => api("GET", "/_cluster_compat_version"));
  await address(page);
  await dialogs(page);
  drover("drover keyspace create shop --from-prefix shop/");
  drover("drover keyspace create other");
  await focus(page);
  await narrow(page);
});
