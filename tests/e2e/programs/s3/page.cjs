// Uses presigned URLs from two pages in Chromium. Only the first page's origin has a CORS rule.

const assert = require("node:assert/strict");
const { once } = require("node:events");
const { createServer } = require("node:http");
const { launch } = require("../../../console/browser.cjs");

const [allowed, other, links] = process.argv.slice(2);
const { get, put, remove } = JSON.parse(links);
const upload = (body) => ({ method: "PUT", body, headers: { "content-type": "image/png" } });

/** Opens an empty page, and returns a function that fetches from it. */
async function open(browser, origin) {
  const server = createServer((_, response) => response.setHeader("content-type", "text/html").end("<p>"));
  await once(server.listen(new URL(origin).port, "127.0.0.1").unref(), "listening");
  const page = await browser.newPage();
  await page.goto(origin, { timeout: 120_000 });
  const inPage = (request) =>
    fetch(...request).then(
      async (response) => ({
        status: response.status,
        etag: response.headers.get("etag"),
        text: await response.text(),
      }),
      () => "blocked",
    );
  return (...request) => page.evaluate(inPage, request);
}

async function main() {
  await using browser = await launch(process.env.CERTIFICATE);
  const [ours, theirs] = [await open(browser, allowed), await open(browser, other)];
  assert.equal((await ours(get)).status, 404);
  const { etag } = await ours(put, upload("allowed"));
  assert.match(etag, /^"\w{32}"$/);
  assert.deepEqual(await ours(get), { status: 200, etag, text: "allowed" });
  assert.equal((await ours(put.split("?")[0], upload("unsigned"))).status, 403);
  assert.equal(await ours(remove, { method: "DELETE" }), "blocked");
  assert.equal(await theirs(get), "blocked");
  assert.equal(await theirs(put, upload("other")), "blocked");
}

main();
