/** A running client follows a promotion, and nothing else. A relay stands for the load balancer. */

import assert from "node:assert/strict";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { test } from "node:test";
import { type Transaction, UnknownOutcomeError } from "drover-client";
import { Cluster, succeeds, waitFor } from "../cluster.ts";
import { Relay } from "../relay.ts";

const REPLACED = { name: "DefiniteError", reason: "WRONG_CLUSTER" };

async function promote(old: Cluster, standby: Cluster): Promise<void> {
  const repository = join(old.directory, "repository");
  await old.cli("backup", "create", repository);
  await old.cli("standby", "stop-writes", repository);
  const follower = standby.spawn("standby", "follow", repository);
  const ended = succeeds(follower);
  for await (const line of createInterface(follower.child.stdout!)) {
    if (line.includes("applied backup")) break;
  }
  follower.child.kill("SIGKILL");
  await ended;
  await old.kill(0);
  await standby.cli("standby", "promote", repository, "--yes");
}

test("a client follows a promotion, and ends what it had begun", async () => {
  await using old = await Cluster.start();
  await using standby = await Cluster.start();
  using balancer = await Relay.start(old.endpoints[0]!);
  // The keyspace `app` has another id in the copy.
  for (const line of ["create gone", "create app", "drop gone --yes"]) await old.cli("keyspace", ...line.split(" "));
  await waitFor(async () => JSON.parse(await old.cli("keyspace", "list", "--json")).keyspaces.length === 2);
  await using db = await old.connect({ keyspace: "app", discover: false }, balancer.address);
  await using idle = await old.connect({ keyspace: "app" }, balancer.address);
  await using strict = await old.connect({ keyspace: "app", expectCluster: old.id }, balancer.address);
  for (let index = 0; index < 8; index++) await db.put(`k${index}`, "1");
  const watch = await db.watch({ key: "k0" });
  const scan = db.scan({ prefix: "k" });
  await scan.next();

  const controller = new AbortController();
  balancer.onRequest = (chunk) => (chunk.includes("payload") && controller.abort(), !controller.signal.aborted);
  const unknown = await db.put("lost", "payload", { signal: controller.signal }).catch((error: unknown) => error);
  assert(unknown instanceof UnknownOutcomeError);
  balancer.reset();

  let promotedAt = 0n;
  const spanTheSwitch = async (txn: Transaction): Promise<void> => {
    txn.put("lost", (await txn.get("k0"))!);
    await promote(old, standby);
    await using direct = await standby.connect();
    promotedAt = await direct.put("marker", "");
    balancer.target = standby.endpoints[0]!;
    await db.put("k0", "2");
  };
  await assert.rejects(db.withTimeout(300_000).transaction(spanTheSwitch), REPLACED);
  assert.deepEqual((await db.getMany(["k0", "k1", "lost"])).map(String), ["2", "1", "null"]);
  assert.equal(await standby.cli("get", "k0", "--keyspace=app"), "2");
  assert.equal(await idle.getText("k0"), "2");
  await assert.rejects(watch.poll(), REPLACED);
  await assert.rejects(Array.fromAsync(scan), REPLACED);
  await assert.rejects(strict.get("k0"), REPLACED);
  await assert.rejects(db.settle(unknown), { name: "UnknownOutcomeError", reason: "WRONG_CLUSTER" });
  // The client cannot tell this timestamp from one that the old cluster issued after the promotion.
  await assert.rejects(db.get("k0", { at: promotedAt }), { name: "SnapshotTooOldError" });
  await using restarted = await standby.connect({ keyspace: "app" });
  await assert.rejects(restarted.watch({ key: "k0", after: watch.position }), { name: "SnapshotTooOldError" });

  await standby.kill(0);
  old.startNode(0);
  await waitFor(() => succeeds(old.cli("standby", "resume-writes")));
  balancer.target = old.endpoints[0]!;
  await assert.rejects(db.get("k0"), REPLACED);
});

test("a client never moves to an unrelated cluster", async () => {
  await using one = await Cluster.start();
  await using other = await Cluster.start();
  await assert.rejects(one.connect({ expectCluster: other.id }), REPLACED);
  await using db = await one.connect({ expectCluster: other.id }, [...one.endpoints, ...other.endpoints]);
  await db.put("k", "other");
  await other.kill(0);
  await assert.rejects(db.withTimeout(1000).put("k", "one"));
  await using direct = await one.connect();
  assert.equal(await direct.get("k"), null);
});
