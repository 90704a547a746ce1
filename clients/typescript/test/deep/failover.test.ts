/** The invariants of the Python client's test_failover.py, and those of feeds, while nodes are killed, paused and stopped. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { type Event, type Transaction, UnknownOutcomeError } from "drover-client";
import { Cluster, TIMEOUT_MS, succeeds, waitFor } from "../cluster.ts";
import { show, take } from "../events.ts";
import { Relay } from "../relay.ts";

/** A short gRPC message that starts with the step `commit`, which is the empty field 6. */
const COMMIT = /00000000[0-7].3200/;

type Fault = (cluster: Cluster, node: number) => Promise<() => unknown>;

const kill: Fault = async (cluster, node) => {
  await cluster.kill(node);
  return () => cluster.startNode(node);
};

const stop: Fault = async (cluster, node) => {
  await cluster.kill(node, "SIGTERM");
  return () => cluster.startNode(node);
};

const pause: Fault = async (cluster, node) => {
  cluster.nodes[node]!.kill("SIGSTOP");
  return () => cluster.nodes[node]!.kill("SIGCONT");
};

async function transfer(txn: Transaction): Promise<number> {
  const count = Number(await txn.getText("a")) + 1;
  txn.put("a", String(count));
  txn.put("z", String(-count));
  return count;
}

/** The fault hits the leader, which is also the node that the client, its watch and its feed start with. */
async function checkTransfersDuring(cluster: Cluster, fault: Fault): Promise<void> {
  const leader = await cluster.leader();
  await using db = await cluster.connect({}, [
    ...cluster.endpoints.slice(leader),
    ...cluster.endpoints.slice(0, leader),
  ]);
  await db.dropFeed("audit");
  await db.deleteRange({ prefix: "" });
  await using watch = await db.watch({ start: "a" });
  await using feed = await db.feed("audit", { start: "a" });
  const transfers: number[] = [];
  const increments: number[] = [];
  const consumed: string[] = [];
  let isStopping = false;

  async function work(): Promise<void> {
    while (!isStopping) {
      transfers.push(await db.transaction(transfer));
      increments.push(Number(await db.increment("0")));
    }
  }
  async function consume(events: Event[]): Promise<void> {
    await db.transaction((txn) => {
      if (events.length) txn.increment("1", events.length);
      feed.ack(txn);
    });
    consumed.push(...events.map(show));
  }
  let isWorking = true;
  const working = Promise.all(Array.from({ length: 4 }, work)).finally(() => (isWorking = false));
  const consuming = (async (): Promise<void> => {
    while (isWorking || consumed.length < 2 * transfers.length) await feed.batch(consume, { timeoutMs: 100 });
  })();
  const progress = (goal = transfers.length + 8): Promise<unknown> =>
    Promise.race([working, consuming, waitFor(() => transfers.length >= goal)]);

  await progress();
  const watched = await take(watch, 1);
  const heal = await fault(cluster, leader);
  await progress();
  isStopping = true;
  await Promise.all([working, consuming]);

  const counts = Array.from({ length: Number(await db.getText("a")) }, (_, index) => index + 1);
  const events = counts.flatMap((count) => [`a=${count}`, `z=${-count}`]);
  watched.push(...(await take(watch, events.length - watched.length)));
  for (const results of [transfers, increments])
    assert.deepEqual(
      results.toSorted((a, b) => a - b),
      counts,
    );
  assert.deepEqual(watched, events);
  assert.deepEqual(consumed, events);
  assert.equal(await db.getText("1"), String(events.length));
  heal();
  for (const node of ["1", "2", "3"]) await waitFor(() => succeeds(cluster.cli("node", "can-stop", node)));
}

test("each commit applies, is watched and is consumed once when the leader fails", async () => {
  await using cluster = await Cluster.start({ size: 3, flags: ["--txn-lock-ttl-ms=3s"] });
  for (const fault of [kill, pause, stop]) await checkTransfersDuring(cluster, fault);
});

test("a client that was given one node continues on the others", async () => {
  await using cluster = await Cluster.start({ size: 3 });
  using relay = await Relay.start(cluster.endpoints[0]!);
  await using db = await cluster.connect({}, relay.address);
  // Only a client that has learned the other nodes can read without its endpoint.
  await waitFor(async () => {
    relay.reset();
    await db.get("k");
    relay.isRefusing = true;
    relay.cut();
    return succeeds(db.withTimeout(2000).get("k"));
  });
  await cluster.kill(0);
  assert.equal(await db.increment("k"), 1n);
});

test("a commit that cannot be settled has an unknown outcome, and its feed neither skips nor repeats", async () => {
  await using cluster = await Cluster.start();
  await using db = await cluster.connect();
  using relay = await Relay.start(cluster.endpoints[0]!);
  await using far = await cluster.connect({ discover: false }, relay.address);
  await using feed = await db.feed("outbox", { prefix: "in/" });
  for (const arrives of [true, false]) {
    const key = `out/${arrives}`;
    await db.put(`in/${arrives}`, "");
    await take(feed, 1);
    const controller = new AbortController();
    const failing = far
      .transaction(
        (txn) => {
          txn.put(key, "");
          feed.ack(txn);
          relay.onRequest = (chunk) => {
            if (!COMMIT.test(chunk.toString("hex"))) return true;
            relay.isMuted = true;
            return arrives;
          };
        },
        { signal: controller.signal },
      )
      .catch((error: unknown) => error);
    await waitFor(async () => (arrives ? (await db.get(key)) !== null : relay.isMuted));
    relay.isRefusing = true;
    relay.cut();
    controller.abort();
    const error = await failing;
    assert(error instanceof UnknownOutcomeError);
    await assert.rejects(far.withTimeout(200).settle(error), UnknownOutcomeError);
    relay.reset();

    await db.put("in/next", "");
    const expected = arrives ? ["in/next="] : ["in/false=", "in/next="];
    assert.deepEqual(await take(feed, expected.length), expected);
    await feed.ack();
    assert.equal(await far.settle(error), (await db.getEntry(key))?.commitTs ?? null);
  }
});

test("a transaction that is larger than a response arrives whole, also when its stream breaks", async () => {
  await using cluster = await Cluster.start();
  await using db = await cluster.connect();
  using relay = await Relay.start(cluster.endpoints[0]!);
  await using far = await cluster.connect({ discover: false }, relay.address);
  await using watch = await far.watch({ prefix: "" });
  await using feed = await far.feed("large", { prefix: "" });
  const keys = Array.from({ length: 120 }, (_, index) => `k${String(index).padStart(3, "0")}`);
  await db.transaction((txn) => keys.forEach((key) => txn.put(key, Buffer.alloc(100_000))));
  for (const source of [watch, feed]) {
    // Flow control has held back most of the 12 MB, so this breaks the stream in the middle of the transaction.
    relay.bytesUntilCut = 5 << 20;
    const events = await source.poll({ timeoutMs: TIMEOUT_MS });
    assert.deepEqual(
      events.map((event) => event.key.toString()),
      keys,
    );
    assert.equal(relay.bytesUntilCut, Infinity, "the stream never broke");
  }
});

test("more transactions than one connection has streams commit at once", async () => {
  await using cluster = await Cluster.start();
  await using db = await cluster.connect();
  const all = Promise.withResolvers<void>();
  let started = 0;
  const work = async (txn: Transaction): Promise<void> => {
    await txn.get("k");
    if (++started === 1100) all.resolve();
    await all.promise;
    txn.increment(`n${crypto.randomUUID()}`);
  };
  await Promise.all(Array.from({ length: 1100 }, () => db.transaction(work)));
  assert.equal(await db.count(), 1100);
});
