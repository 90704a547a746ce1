// Starts the system's Chromium.

const assert = require("node:assert/strict");
const { execSync } = require("node:child_process");
const { X509Certificate, createHash } = require("node:crypto");
const { readFileSync } = require("node:fs");
const { chromium } = require("playwright-core");

const TIMEOUT_MS = 120_000;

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

/** Runs a test on a new page, which must log no error. */
exports.withPage = async (run, certificate) => {
  const browser = await exports.launch(certificate);
  const page = await browser.newPage();
  page.setDefaultTimeout(TIMEOUT_MS);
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
