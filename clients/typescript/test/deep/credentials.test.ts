import assert from "node:assert/strict";
import { cpSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, test } from "node:test";
import { type ConnectOptions, connect } from "drover-client";
import { Cluster, succeeds, waitFor } from "../cluster.ts";
import { take } from "../events.ts";

const cluster = await Cluster.start({ tls: true });
after(() => cluster[Symbol.asyncDispose]());
const certs = cluster.certsDir!;
const foreign = join(cluster.directory, "foreign");
await cluster.issueCertificates(foreign);
await cluster.cli("role", "create", "orders", "--read=orders/", "--write=orders/");
await cluster.cli("user", "create", "shop", "--role=orders");
await cluster.cli("cert", "client", "shop");

test("a certificate or a token grants its user's keys", async () => {
  for (const identity of [{ user: "shop" }, { token: `${await cluster.cli("token", "create", "shop")}\r\n` }]) {
    await using db = await cluster.connect(identity);
    await using watch = await db.watch({ prefix: "orders/" });
    const count = await db.increment("orders/count");
    assert.deepEqual(await take(watch, 1), [`orders/count=${count}`]);
    const denied = { name: "AccessDeniedError", reason: "PERMISSION_DENIED" };
    await assert.rejects(db.put("salaries/ada", "1"), denied);
    await assert.rejects(
      db.transaction((txn) => txn.put("salaries/ada", "1")),
      denied,
    );
  }
});

test("a feed like another user's is created only on request", async () => {
  await using root = await cluster.connect();
  await using shop = await cluster.connect({ user: "shop" });
  await (await root.feed("orders", { prefix: "orders/" })).close();
  await assert.rejects(shop.feed("orders", { prefix: "orders/" }), { name: "FeedOtherOwnerError" });
  await using feed = await shop.feed("orders", { prefix: "orders/", separate: true });
  assert(feed.isNew);
});

test("bad credentials are reported with their cause", async () => {
  const mismatched = { certFile: join(certs, "client.shop.crt"), keyFile: join(certs, "client.root.key") };
  const table: [ConnectOptions, RegExp][] = [
    [{ token: "wrong" }, /^AccessDeniedError: UNAUTHENTICATED/],
    [{ certsDir: undefined, caFile: join(certs, "ca.crt") }, /^AccessDeniedError: UNAUTHENTICATED/],
    [{ certsDir: undefined }, /^DefiniteError.*requires TLS/],
    [{ caFile: join(foreign, "ca.crt") }, /^DefiniteError: FAILED_PRECONDITION: TLS with/],
    [{ certsDir: foreign, caFile: join(certs, "ca.crt") }, /^DefiniteError: FAILED_PRECONDITION: TLS with/],
    [{ expectCluster: "prod" }, /"prod" is not a cluster id/],
    [{ token: "" }, /one word/],
    [{ tokenFile: join(certs, "secret") }, /tokenFile: ENOENT$/],
    [{ token: "t", user: "shop" }, /only one of/],
    [{ user: "nobody" }, /client.nobody.crt/],
    [{ caFile: join(certs, "ca.key") }, /ca.key is not/],
    [{ certificate: mismatched }, /its unencrypted key/],
  ];
  for (const [options, message] of table) await assert.rejects(cluster.connect(options), message);
});

test("a plaintext node's wrong port or protocol is named as the cause", async () => {
  await using plain = await Cluster.start();
  await assert.rejects(plain.connect({ certsDir: certs }), /TLS with/);
  const message = (): Promise<string> => connect(`${plain.host}:9500`, { timeoutMs: 300 }).then(String, String);
  await waitFor(async () => (await message()).includes("HTTP port"));
});

test("a client follows its token's file, and keeps the last usable token", async (context) => {
  const warnings = context.mock.method(process, "emitWarning", () => {});
  const tokenFile = join(cluster.directory, "token");
  const old = await cluster.cli("token", "create", "shop");
  writeFileSync(tokenFile, old);
  await using db = await cluster.connect({ tokenFile });
  await using watch = await db.watch({ key: "orders/rotated" });

  await cluster.cli("user", "create", "boss", "--role=admin");
  writeFileSync(tokenFile, await cluster.cli("token", "create", "boss"));
  await waitFor(async () => (await db.put("orders/1", "")) && warnings.mock.callCount());
  assert.match(String(warnings.mock.calls[0]!.arguments[0]), /same user/);
  await assert.rejects(db.get("salaries/ada"), { reason: "PERMISSION_DENIED" });

  writeFileSync(tokenFile, await cluster.cli("token", "create", "shop"));
  await cluster.cli("token", "revoke", old.split("_")[1]!);
  await waitFor(async () => !(await succeeds(cluster.connect({ token: old }).then((stale) => stale.close()))));
  await db.put("orders/rotated", "1");
  assert.deepEqual(await take(watch, 1), ["orders/rotated=1"]);
});

test("a client and its watch continue after the CA and all certificates are replaced", async () => {
  await using rotating = await Cluster.start({ tls: true });
  await using db = await rotating.connect();
  await using watch = await db.watch({ key: "n" });
  await db.increment("n");
  const renewed = join(rotating.directory, "renewed");
  await rotating.issueCertificates(renewed);
  await rotating.kill(0);
  rmSync(rotating.certsDir!, { recursive: true });
  cpSync(renewed, rotating.certsDir!, { recursive: true });
  rotating.startNode(0);
  assert.equal(await db.increment("n"), 2n);
  assert.deepEqual(await take(watch, 2), ["n=1", "n=2"]);
});
