// Starts the system's Chromium, and has what the tests share.

const assert = require("node:assert/strict");
const { execFileSync, execSync } = require("node:child_process");
const { X509Certificate, createHash } = require("node:crypto");
const { once } = require("node:events");
const { mkdirSync, mkdtempDisposableSync, readFileSync } = require("node:fs");
const { tmpdir } = require("node:os");
const { connect } = require("node:net");
const { join } = require("node:path");
const { setTimeout: sleep } = require("node:timers/promises");
const { chromium } = require("playwright-core");

const TIMEOUT_MS = 120_000;
const { AUTHORITY, AWS, CERTIFICATE, REDIS, SCREENSHOTS } = process.env;

/** Chromium logs every failed request. A 401 asks for the login, a 409 is a lost edit, and load causes the rest. */
function isExpected(message) {
  const asksForLogin = message.location().url.endsWith("/v1/session") && message.text().includes("status of 401");
  const isConflict = message.location().url.includes("/v1/kv?") && message.text().includes("status of 409");
  return asksForLogin || isConflict || /status of 503|ERR_NETWORK_CHANGED/.test(message.text());
}

/** Imports `authority` into the certificate store of a user's `home`, as the manual says. Returns that user's environment. */
function trust(authority, home) {
  const store = join(home, ".pki/nssdb");
  mkdirSync(store, { recursive: true });
  execFileSync("certutil", ["-d", `sql:${store}`, "-N", "--empty-password"]);
  execFileSync("certutil", ["-d", `sql:${store}`, "-A", "-t", "C,,", "-n", "drover", "-i", authority]);
  return { ...process.env, HOME: home };
}

/** The browser resolves no names, and ignores errors of the node's `certificate` file, if there is one. */
exports.launch = (certificate, env = process.env) => {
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
  return chromium.launch({ executablePath: execSync("command -v chromium").toString().trim(), args, env });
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

/** Sends an inline command to the Redis port. */
exports.redis = async (line) => {
  const socket = connect(...REDIS.split(":").reverse());
  // eslint-disable-next-line no-restricted-properties -- This is a socket, not a document.
  socket.write(`${line}\r\n`);
  assert.doesNotMatch(String(await once(socket, "data")), /^-/);
  socket.destroy();
};

/** Sends a request to another port, and returns the text of its successful response. */
exports.send = async (address, request) => {
  const response = await fetch(`http://${address}`, request);
  const text = await response.text();
  assert(response.ok, text);
  return text;
};

/** Calls an operation of DynamoDB or SQS. */
exports.aws = async (target, input) => {
  const headers = { "X-Amz-Target": target, "Content-Type": "application/x-amz-json-1.0" };
  return JSON.parse(await exports.send(AWS, { method: "POST", headers, body: JSON.stringify(input) }));
};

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
  using home = mkdtempDisposableSync(join(tmpdir(), "drover-browser-"));
  await using browser = await exports.launch(CERTIFICATE, AUTHORITY && trust(AUTHORITY, home.path));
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
