// Starts the system's Chromium, and has what the tests share.

const assert = require("node:assert/strict");
const { execSync } = require("node:child_process");
const { X509Certificate, createHash } = require("node:crypto");
const { readFileSync } = require("node:fs");
const { join } = require("node:path");
const { chromium } = require("playwright-core");

const TIMEOUT_MS = 120_000;
const { SCREENSHOTS } = process.env;

/** Chromium logs every failed request. A 401 asks for the login, a 409 is a lost edit, and load causes the rest. */
function isExpected(message) {
  const asksForLogin = message.location().url.endsWith("/v1/session") && message.text().includes("status of 401");
  const isConflict = message.location().url.includes("/v1/kv?") && message.text().includes("status of 409");
  return asksForLogin || isConflict || /status of 503|ERR_NETWORK_CHANGED/.test(message.text());
}

/** The browser resolves no names, and trusts the node's `certificate` file, if there is one. */
exports.launch = (certificate) => {
  const args = [
    "--disable-gpu",
    "--disable-quic",
    "--no-proxy-server",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
  ];
  if (certificate) {
    const key = new X509Certificate(readFileSync(certificate)).publicKey.export({ type: "spki", format: "der" });
    args.push(`--ignore-certificate-errors-spki-list=${createHash("sha256").update(key).digest("base64")}`);
  }
  return chromium.launch({ executablePath: execSync("command -v chromium").toString().trim(), args });
};

/** Serves the console's files from this checkout instead of the node. */
exports.useCheckout = async (page) => {
  await page.route("**/console/**", (route) =>
    route.fulfill({ path: join(__dirname, "../../crates/server", new URL(route.request().url()).pathname) }),
  );
};

/** Saves the page in the directory `SCREENSHOTS`, if that is set. */
exports.screenshot = async (page, name) => {
  if (SCREENSHOTS) await page.screenshot({ path: join(SCREENSHOTS, `${name}.png`), fullPage: true });
};

/** Waits until an element has a text or matches a pattern. White space is collapsed. */
exports.shows = async (element, expected) => {
  for (const deadline = Date.now() + TIMEOUT_MS; ;) {
    const text = (await element.innerText()).replace(/\s+/g, " ").trim();
    if (typeof expected === "string" ? text.includes(expected) : expected.test(text)) return;
    assert(Date.now() < deadline, `expected ${expected} in: ${text}`);
    await element.page().waitForTimeout(250);
  }
};

/** Runs a `drover` command in a shell, with the binary `CLI`. */
exports.drover = (line) => execSync(`${line.replace(/^drover/, '"$CLI"')} --timeout 1m`, { stdio: "inherit" });

/** Runs a test on a new page, which must log no error. */
exports.withPage = async (run, certificate) => {
  const browser = await exports.launch(certificate);
  const page = await browser.newPage();
  page.setDefaultTimeout(TIMEOUT_MS);
  if (SCREENSHOTS) await exports.useCheckout(page);
  // Violations of the content security policy are console errors too.
  const errors = [];
  page.on("console", (message) => message.type() === "error" && !isExpected(message) && errors.push(message.text()));
  page.on("pageerror", (error) => errors.push(error.stack));
  try {
    await run(page);
    assert.deepEqual(errors, []);
  } catch (error) {
    console.error(errors, await page.locator("body").innerText());
    throw error;
  } finally {
    await browser.close();
  }
};
