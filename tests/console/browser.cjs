// Starts the system's Chromium, and has what the tests share.

const assert = require("node:assert/strict");
const { execSync } = require("node:child_process");
const { X509Certificate, createHash } = require("node:crypto");
const { readFileSync } = require("node:fs");
const { join } = require("node:path");
const { setTimeout: sleep } = require("node:timers/promises");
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
    route.fulfill({ path: join(__dirname, "../../crates/node/server", new URL(route.request().url()).pathname) }),
  );
};

/** Saves the page in the directory `SCREENSHOTS`, if that is set. */
exports.screenshot = async (page, name) => {
  if (SCREENSHOTS) await page.screenshot({ path: join(SCREENSHOTS, `${name}.png`), fullPage: true });
};

/** Repeats `check` until it stops throwing, and returns its result. */
exports.eventually = async (check) => {
  for (const deadline = Date.now() + TIMEOUT_MS; ; await sleep(250)) {
    try {
      return await check();
    } catch (error) {
      if (Date.now() >= deadline) throw error;
    }
  }
};

/** Waits until an element has a text or matches a pattern. White space is collapsed. */
exports.shows = (element, expected) =>
  exports.eventually(async () => {
    const text = (await element.innerText()).replace(/\s+/g, " ").trim();
    assert(
      typeof expected === "string" ? text.includes(expected) : expected.test(text),
      `expected ${expected} in: ${text}`,
    );
  });

/** Finds the parts of a page by their names. */
exports.partsOf = (page) => ({
  button: (name) => page.getByRole("button", { name, exact: true }),
  card: (name) => page.getByRole("region", { name, exact: true }),
  link: (name) => page.getByRole("link", { name, exact: true }),
  dialog: page.getByRole("dialog"),
});

/** Runs a `drover` command in a shell, with the binary `CLI`, and returns its output. */
exports.drover = (line, env = process.env) =>
  execSync(`${line.replace(/^drover/, '"$CLI"')} --timeout 1m`, { encoding: "utf8", env });

/** Runs a command that the console has printed, in a shell that does not know the cluster. */
exports.paste = (line) => {
  assert.match(line, / --endpoints 127\.0\.0\.1:\d+ --expect-cluster [\da-f]{32}\b/);
  return exports.drover(line, { ...process.env, DROVER_ENDPOINTS: undefined });
};

/** Calls the API of a node without TLS as another client would, again after a 503. */
exports.api = (method, path, body) =>
  exports.eventually(async () => {
    const response = await fetch(new URL(path, process.env.URL), { method, body });
    assert.notEqual(response.status, 503);
    return response.json();
  });

/** Lets the node complete the next request with this method and path, and drops its response. */
exports.loseResponse = async (page, method, path) => {
  const matches = (url) => url.pathname === path;
  let isLost = false;
  await page.route(matches, async (route) => {
    if (isLost || route.request().method() !== method) return route.fallback();
    isLost = true;
    await exports.eventually(async () => assert.equal((await route.fetch()).status(), 200));
    await route.abort();
  });
};

/** Runs a test on a new page, which must log no error but those that the test `provokes`. */
exports.withPage = async (run, provokes = /^$/) => {
  await using browser = await exports.launch(process.env.CERTIFICATE);
  const page = await browser.newPage();
  page.setDefaultTimeout(TIMEOUT_MS);
  if (SCREENSHOTS) await exports.useCheckout(page);
  // Violations of the content security policy are console errors too.
  const errors = [];
  page.on("console", (message) => message.type() === "error" && !isExpected(message) && errors.push(message.text()));
  page.on("pageerror", (error) => errors.push(error.stack));
  try {
    await run(page);
    assert.deepEqual(
      errors.filter((error) => !provokes.test(error)),
      [],
    );
  } catch (error) {
    console.error(errors, await page.locator("body").innerText());
    throw error;
  }
};
