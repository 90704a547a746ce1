// Browses and edits keys as a user who may write `team/a/` and read `shared/`. The test `http::console` runs it.

const assert = require("node:assert/strict");
const { partsOf, withPage } = require("./browser.cjs");

const { URL: url, TOKEN, MARKUP } = process.env;

async function run(page) {
  const { button, card } = partsOf(page);
  const visit = (name) => page.getByRole("link", { name, exact: true }).press("Enter");
  const editor = page.getByRole("textbox", { name: /^Value/ });
  const shows = (text) => card("Value").getByText(text, { exact: true }).waitFor();
  const lists = async (...names) => {
    await card("Keys")
      .getByRole("link", { name: names.at(-1), exact: true })
      .waitFor();
    assert.deepEqual(await card("Keys").getByRole("link").allInnerTexts(), names);
  };
  const submit = async (name) => {
    await button(name).press("Enter");
    await page.getByRole("dialog").waitFor({ state: "hidden" });
  };
  /** Writes as another client would, unknown to the console. */
  const put = async (key, body) => {
    const request = [`/v1/kv?key=${key}`, { method: "PUT", body, headers: { Authorization: `Bearer ${TOKEN}` } }];
    assert.equal(await page.evaluate(async (request) => (await fetch(...request)).status, request), 200);
  };

  await page.goto(`${url}#/nodes`);
  await page.getByLabel("Token").fill(TOKEN);
  await page.keyboard.press("Enter");
  await lists("shared/", "team/");
  assert.deepEqual(await page.getByRole("navigation").getByRole("link").allInnerTexts(), ["Keys"]);
  await visit("shared/");
  await visit("motd");
  await shows(MARKUP);
  await shows("Read-only");
  assert.equal(await page.locator("body script").count(), 0);

  await visit("default");
  await visit("team/");
  await lists("a/");
  await visit("a/");
  await lists("host", "\\xff");
  await visit("\\xff");
  await button("Edit…").press("Enter");
  await editor.fill(`${await editor.inputValue()} 0d`);
  await submit("Save");

  await visit("a/");
  await visit("host");
  await button("Edit…").press("Enter");
  await editor.fill("mine");
  await put("team/a/host", "theirs");
  await page.locator("main pre").getByText("theirs").waitFor();
  await button("Save").press("Enter");
  await page.getByRole("dialog").getByText("theirs").waitFor();
  await submit("Save anyway");
  await shows("mine");
  await button("Delete…").press("Enter");
  await submit("Delete key");
  await card("History").getByText("Deleted").waitFor();
  await card("History").getByRole("row").filter({ hasText: "theirs" }).getByText("Restore…").press("Enter");
  await submit("Save");
  await shows("theirs");

  await visit("a/");
  await button("New key…").press("Enter");
  await page.getByLabel("Key", { exact: true }).fill("team/a/é +&?#");
  await page.getByLabel("Expires in").fill("7000");
  await editor.fill("two\nlines");
  await submit("Save");
  await card("Value")
    .getByText(/, in 1 h/)
    .waitFor();
}

withPage(run);
