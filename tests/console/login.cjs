// Ends a token while the editor is open. The browser trusts only the cluster's CA. The test `http::console` sets it up.

const assert = require("node:assert/strict");
const { drover, launch, partsOf, screenshot, shows, withPage } = require("./browser.cjs");

const { URL: url } = process.env;

const createToken = (user) => JSON.parse(drover(`drover token create ${user} --json`));

async function isRefusedWithoutTheAuthority() {
  await using browser = await launch();
  const page = await browser.newPage();
  await assert.rejects(page.goto(url, { timeout: 120_000 }), /ERR_CERT_AUTHORITY_INVALID/);
}

withPage(async (page) => {
  const { button, card, dialog } = partsOf(page);
  const editor = page.getByRole("textbox", { name: /^Value/ });
  const logIn = async (token) => {
    await page.getByLabel("Token").fill(token);
    await button("Log in").click();
  };
  const typeUntilRevoked = async (text, { id }) => {
    await button("Edit…").click();
    await editor.fill(text);
    drover(`drover token revoke ${id}`);
    await shows(page.getByRole("main"), "Log in as ada to return to your dialog");
    assert(await dialog.isHidden());
  };

  await isRefusedWithoutTheAuthority();
  for (const user of ["ada", "bob"]) drover(`drover user create ${user} --role admin`);
  drover("drover put note old");
  const first = createToken("ada");
  await page.goto(`${url}#/keys?keyspace=default&key=note`);
  await logIn(first.token);
  await typeUntilRevoked("a long text", first);
  await screenshot(page, "login-again");

  await Promise.all([
    page.waitForRequest((request) => request.headers().authorization === "Bearer wrong"),
    logIn("wrong"),
  ]);
  const second = createToken("ada");
  await logIn(second.token);
  assert.equal(await editor.inputValue(), "a long text");
  await button("Save").click();
  await dialog.waitFor({ state: "hidden" });
  await shows(card("Value"), "a long text");

  await typeUntilRevoked("only for ada", second);
  await logIn(createToken("bob").token);
  await shows(page.getByRole("banner"), "bob");
  await shows(card("Value"), "a long text");
  assert.equal(await page.locator("textarea").count(), 0);
}, /status of 401/);
