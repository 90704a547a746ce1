// Enters values as text, in hexadecimal and from a file. The test `http::console` runs it.

const assert = require("node:assert/strict");
const { api, partsOf, screenshot, shows, withPage } = require("./browser.cjs");

withPage(async (page) => {
  const { button, card, dialog } = partsOf(page);
  const editor = page.getByRole("textbox", { name: /^Value/ });
  const choose = async (format, label) => {
    await page.getByLabel("Format").selectOption(format);
    await dialog.locator("label", { hasText: label }).waitFor();
  };
  const saves = async (size, expected) => {
    await button("Save").click();
    await dialog.waitFor({ state: "hidden" });
    await shows(card("Value"), `Size ${size}`);
    const { value, value_hex } = await api("GET", "/v1/kv?key=blob");
    assert.equal(value_hex ?? Buffer.from(value).toString("hex"), expected);
  };

  await page.goto(`${process.env.URL}#/keys`);
  await button("New key…").click();
  await page.getByLabel("Key", { exact: true }).fill("blob");
  await editor.fill(String.raw`\x00\xff`);
  await shows(dialog, "is saved as four characters");
  await screenshot(page, "value-text");
  await choose("Hexadecimal", "Value in hexadecimal");
  assert.equal(await editor.inputValue(), "5c 78 30 30 5c 78 66 66");
  await editor.fill("00 f");
  await shows(dialog, "Enter pairs of hexadecimal digits");
  await editor.fill("00 ff");
  await saves("2 B of binary data", "00ff");

  await button("Edit…").click();
  await page.getByLabel("Format").selectOption("Text");
  await shows(dialog, "These bytes are not text");
  assert.equal(await page.getByLabel("Format").inputValue(), "hex");
  await editor.fill("e2 82 ac");
  await choose("Text", /^Value€$/);
  await editor.fill("€5");
  await saves("4 B of text", "e282ac35");

  await button("Edit…").click();
  await choose("File", "Value from a file");
  await choose("Text", /^Value€5$/);
  await choose("File", "Value from a file");
  const file = { name: "image", mimeType: "image/png", buffer: Buffer.from("890d0a", "hex") };
  await page.getByLabel("Value from a file").setInputFiles(file);
  await shows(dialog, "Value from a file (3 B)");
  await screenshot(page, "value-file");
  await saves("3 B of binary data", "890d0a");
}, /status of 404/);
