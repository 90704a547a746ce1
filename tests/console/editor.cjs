// Names, expiries, printable text and lost responses in the key editor. The test `http::console` runs it.

const assert = require("node:assert/strict");
const { api, drover, loseResponse, partsOf, screenshot, shows, withPage } = require("./browser.cjs");

const { URL: url } = process.env;
const read = (key) => api("GET", `/v1/kv?key=${encodeURIComponent(key)}`);
const history = async (key) => (await api("GET", `/v1/kv/history?key=${key}`)).versions.map(({ value }) => value);
const text = (page) => page.getByRole("textbox", { name: /^Value/ });

async function submit(page, name) {
  const { button, dialog } = partsOf(page);
  await button(name).click();
  await dialog.waitFor({ state: "hidden" });
}

async function expiries(page) {
  const { button, card, dialog } = partsOf(page);
  const restore = async (value) => {
    await card("History").getByRole("row").filter({ hasText: value }).last().getByText("Restore…").click();
    await shows(dialog, /^Restore version/);
    await submit(page, "Save");
    await shows(card("Value"), value);
    return read("k");
  };
  const assertSameExpiry = (one, other) =>
    assert(Math.abs(parseInt(one.expire_at) - parseInt(other.expire_at)) < 60_000);

  drover("drover put k permanent");
  drover("drover put k temp --ttl 2h");
  const temporary = await read("k");
  await page.goto(`${url}#/keys?key=k`);
  await shows(card("Value"), "temp");
  assert.equal((await restore("permanent")).expire_at, null);
  assertSameExpiry(await restore("temp"), temporary);
  await restore("permanent");

  await button("Edit…").click();
  await text(page).fill("mine");
  drover("drover put k theirs --ttl 5h");
  const theirs = await read("k");
  await button("Save").click();
  await shows(dialog, /the value below, until it expires at \d{4}-.* theirs/);
  assert(Number(await page.getByLabel("Expires in").inputValue()) > 17_000);
  await screenshot(page, "editor-conflict");
  await submit(page, "Save anyway");
  assertSameExpiry(await read("k"), theirs);
}

async function names(page) {
  const { button, card, dialog, link } = partsOf(page);
  const create = async (folder, typed, prepare) => {
    await page.goto(`${url}#/keys?prefix=${encodeURIComponent(folder)}`);
    await shows(card("Keys"), /Modified|no keys/);
    await button("New key…").click();
    await page.keyboard.type(typed);
    await text(page).fill("new");
    await prepare?.();
    await submit(page, "Save");
    await shows(card("Value"), "new");
  };

  for (const [folder, typed, key] of [
    ["users/", "bob", "users/bob"],
    ["", String.raw`C:\temp\new`, String.raw`C:\\temp\\new`],
    ["", String.raw`C:\x86`, String.raw`C:\\x86`],
    [String.raw`\xff/`, "a", String.raw`\xff/a`],
  ]) {
    await create(folder, typed);
    assert.equal((await read(key)).value, "new", key);
  }
  await create("", String.raw`zero\x00`, () => page.getByLabel("as a byte").check());
  assert.equal((await read(String.raw`zero\x00`)).value, "new");

  await page.goto(`${url}#/keys?prefix=users/`);
  await link("bob").waitFor();
  await button("New key…").click();
  await page.keyboard.type("bob");
  await button("Save").click();
  await shows(dialog, "This key already exists, and has the value below. new");
  await submit(page, "Save anyway");

  const printable = ["price €5", "हिन्दी", "น้ำ", "🐑", String.raw`C:\temp\new`];
  for (const name of [...printable, "right\u202eleft", "no\u00a0break"]) drover(`drover put 'text/${name}' v`);
  await page.goto(`${url}#/keys?prefix=text/`);
  for (const name of [...printable, String.raw`right\xe2\x80\xaeleft`, String.raw`no\xc2\xa0break`]) {
    await link(name).waitFor();
  }
  await page.getByRole("searchbox").fill(String.raw`C:\temp`);
  await shows(card("Keys"), /Expires C:\\temp\\new \S+ \S+ – Was/);
  await api("PUT", "/v1/kv?key=mixed", "\0price €5");
  await page.goto(`${url}#/keys?key=mixed`);
  await shows(card("Value"), String.raw`\x00price €5`);

  for (const line of ["put user/1 old", "put user/10 v", "del user/1"]) drover(`drover ${line}`);
  await page.goto(`${url}#/keys`);
  await page.getByRole("searchbox").fill("user/1");
  await link("user/10").waitFor();
  await screenshot(page, "editor-deleted");
  await link("See its history").click();
  await shows(card("History"), /Deleted .* old/);
}

async function lostResponses(page) {
  const { button, card, dialog } = partsOf(page);
  const lose = async (method, name) => {
    await loseResponse(page, method, "/v1/kv");
    await button(name).click();
    await shows(dialog, "may have taken effect");
  };
  const edit = async (value) => {
    await button("Edit…").click();
    await text(page).fill(value);
    await lose("PUT", "Save");
  };

  drover("drover put lost first --ttl 2h");
  await page.goto(`${url}#/keys?key=lost`);
  await edit("second");
  await submit(page, "Save");
  await shows(card("Value"), "second");
  await edit("third");
  await text(page).fill("fourth");
  await submit(page, "Save");
  assert.deepEqual(await history("lost"), ["fourth", "third", "second", "first"]);

  await shows(card("Value"), "fourth");
  await edit("fifth");
  drover("drover put lost theirs");
  await button("Save").click();
  await shows(dialog, /Another write came first.* theirs An earlier attempt may have taken effect/);
  await submit(page, "Save anyway");
  await shows(card("Value"), "fifth");
  await button("Delete…").click();
  await lose("DELETE", "Delete key");
  await submit(page, "Delete key");
}

async function namesInMessages(page) {
  const { button, card, dialog } = partsOf(page);
  const name = "a `drover status` 1795178560529.0";
  drover(`drover route split 1 '${name}'`);
  await page.goto(`${url}#/routes`);
  await button("Explain route 1").click();
  await shows(dialog, `covers [, ${name})`);
  await button("Close").click();
  await dialog.waitFor({ state: "hidden" });
  await page.goto(`${url}#/keys?keyspace=${encodeURIComponent(name)}`);
  await shows(card("Keys"), `There is no keyspace ${name}.`);
}

withPage(async (page) => {
  await expiries(page);
  await names(page);
  await lostResponses(page);
  await namesInMessages(page);
}, /ERR_FAILED|status of 404/);
