/** The whole API against one node. */

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after, beforeEach, test } from "node:test";
import { DefiniteError, type Event, FeedAcknowledgedError, type Transaction, UnknownOutcomeError } from "drover-client";
import { Cluster, TIMEOUT_MS, run, waitFor } from "./cluster.ts";
import { show, take } from "./events.ts";
import { Relay } from "./relay.ts";

const ROOT = process.env["DROVER_ROOT"] ?? `${import.meta.dirname}/../../..`;

const cluster = await Cluster.start();
const db = await cluster.connect();
after(async () => {
  await db.close();
  await cluster[Symbol.asyncDispose]();
});
beforeEach(async () => {
  for (const { name } of await db.feeds()) await db.dropFeed(name);
  await db.deleteRange({ prefix: "" });
});

function putAll(keys: Iterable<string>, value: string | Buffer = "1"): Promise<void> {
  return db.transaction((txn) => [...keys].forEach((key) => txn.put(key, value)));
}

test("keys are written, read, compared and deleted", async () => {
  const reused = Buffer.from([0, 255]);
  const putting = db.put("k", reused);
  reused.fill(1);
  const first = await putting;
  const second = await db.put("k", "\ufeffü", { ttlMs: 3_600_000 });
  assert.equal(await db.getText("k"), "\ufeffü");
  assert.deepEqual(await db.getMany(["k", "absent"], { at: first }), [Buffer.from([0, 255]), null]);
  await assert.rejects(db.getText("k", { at: first }), TypeError);
  const entry = (await db.getEntry("k"))!;
  assert.deepEqual([entry.commitTs, (entry.expireAt! >> 16n) - (second >> 16n)], [second, 3_600_000n]);

  assert.equal(await db.compareAndSet("k", "x", { expect: null }), null);
  assert(await db.compareAndSet("k", "", { expect: entry }));
  assert.equal(await db.compareAndSet("k", "y", { expect: entry }), null);
  assert.equal(await db.getText("k"), "");
  assert(await db.compareAndSet("k", null, { expect: "" }));
  assert.deepEqual(
    [await db.swap("k", "a"), await db.append("k", "bc"), await db.swap("k", "")],
    [null, 3, Buffer.from("abc")],
  );
  assert((await db.delete("k")) < (await db.timestamp()));
  assert.equal(await db.get("k"), null);
  await assert.rejects(db.put("", "v"), { name: "DefiniteError", reason: "KEY_EMPTY" });
});

test("concurrent calls of any size get their own results", async () => {
  const large = Buffer.alloc(5 << 20, "large");
  const increments = Array.from({ length: 600 }, () => db.increment("n", 2));
  const [, counts] = await Promise.all([db.put("large", large), Promise.all(increments)]);
  assert.deepEqual(new Set(counts), new Set(counts.map((_, index) => 2n * BigInt(index + 1))));
  assert(large.equals((await db.get("large"))!));
  assert.equal(await db.increment("big", 2n ** 63n - 1n), 2n ** 63n - 1n);
});

test("a mistaken argument is refused before it can widen a range or lose an expiry", async () => {
  await db.put("k", "v");
  const mistakes: [() => Promise<unknown>, RegExp][] = [
    [() => db.deleteRange({ prefix: undefined }), /no key or bound/],
    [() => db.count("k" as never), /expected an object/],
    [() => db.put("k", "w", { ttl: 60 } as never), /unknown option ttl/],
    [() => db.put("k", "w", { ttlMs: 0 }), /ttlMs must be/],
    [() => db.put("k", 5 as never), /string or a Uint8Array/],
    [() => db.put("\ud800", "w"), /lone surrogate/],
    [() => db.getMany("k"), /a list of keys/],
    [() => db.increment("k", 2 ** 53), /safe integer/],
    [() => db.compareAndSet("k", undefined as never, { expect: "v" }), /string or a Uint8Array/],
    [() => db.transaction((txn) => txn.put("k", "w", { expireAt: BigInt(Date.now()) })), /not a timestamp/],
  ];
  for (const [call, message] of mistakes) await assert.rejects(call, message);
  assert.equal(await db.getText("k"), "v");
});

test("a scan reads one snapshot across pages and groups", async () => {
  const keys = "ghijklmnopqr".split("");
  await putAll(keys);
  const seen: string[] = [];
  for await (const row of db.scan()) {
    if (seen.push(show(row)) === 1) await db.put("r", "changed");
  }
  assert.deepEqual(
    seen,
    keys.map((key) => `${key}=1`),
  );
  const last = await Array.fromAsync(db.scan({ end: "r", reverse: true, limit: 7, keysOnly: true }), show);
  assert.equal(last.join(""), "q=p=o=n=m=l=k=");
  assert.deepEqual(
    [await db.count(), await db.deleteRange({ start: "h" }), await db.count({ prefix: "g" })],
    [12, 11, 1],
  );
});

test("a keyspace has its own keys", async () => {
  await cluster.cli("keyspace", "create", "shop");
  const shop = await db.keyspace("shop");
  await using watch = await shop.watch({ prefix: "" });
  await shop.transaction((txn) => txn.put("k", "1"));
  await shop.increment("k");
  assert.deepEqual([await shop.getText("k"), await db.getText("k"), await take(watch, 2)], ["2", null, ["k=1", "k=2"]]);
  await assert.rejects(cluster.connect({ keyspace: "absent" }), { reason: "FAILED_PRECONDITION" });
});

test("a transaction sees its own writes in the order of its calls", async () => {
  await putAll("abc", Buffer.alloc(600_000));
  let ended!: Transaction;
  const seen = await db.transaction(async (txn) => {
    ended = txn;
    const before = txn.getText("n");
    txn.increment("n", 5);
    const scanned = txn.scan();
    txn.delete("a");
    const deleted = txn.deleteRange({ end: "c" });
    txn.increment("n");
    return [await before, (await scanned).map((row) => row.value.length), await deleted, await txn.getText("n")];
  });
  assert.deepEqual(seen, [null, [600_000, 600_000, 600_000, 1], 1, "6"]);
  assert.equal((await db.getEntry("n"))?.commitTs, ended.commitTs);
  assert.equal(await db.count(), 2);
  assert.throws(() => ended.put("late", ""), /has ended/);
});

test("a transaction's increment gives its TTL only to a counter that it creates", async () => {
  await db.increment("old");
  await db.transaction((txn) => ["old", "new"].forEach((key) => txn.increment(key, 2, { ttlMs: 3_600_000 })));
  const created = (await db.getEntry("new"))!;
  assert.deepEqual([show(created), (created.expireAt! >> 16n) - (created.commitTs >> 16n)], ["new=2", 3_600_000n]);
  assert.equal((await db.getEntry("old"))?.expireAt, null);
});

test("a transaction runs again after a conflict, but not after one in a snapshot read", async () => {
  for (const snapshot of [false, true]) {
    let runs = 0;
    await db.transaction(async (txn) => {
      txn.put("z", (await txn.get("a", { snapshot })) ?? "");
      if (++runs === 1) await db.increment("a");
    });
    assert.deepEqual([runs, await db.getText("z")], [snapshot ? 1 : 2, "1"]);
  }
});

test("a transaction that throws, is aborted or ignores a failed read writes nothing", async () => {
  const controller = new AbortController();
  const endings: [(txn: Transaction) => unknown, RegExp][] = [
    [() => assert.fail("mine"), /mine/],
    [(txn) => txn.get("").catch(() => {}), /KEY_EMPTY/],
    [() => controller.abort(new Error("enough")), /enough/],
  ];
  for (const [end, message] of endings) {
    const work = async (txn: Transaction): Promise<void> => {
      txn.put("k", "v");
      await txn.get("k");
      await end(txn);
    };
    await assert.rejects(db.transaction(work, { signal: controller.signal }), message);
  }
  assert.equal(await db.get("k"), null);
});

test("a write whose response is lost applies once, or has an unknown outcome that can be settled", async () => {
  using relay = await Relay.start(cluster.endpoints[0]!);
  await using far = await cluster.connect({ discover: false }, relay.address);
  await far.increment("n");
  relay.isMuted = true;
  const retried = far.increment("n");
  await waitFor(async () => (await db.getText("n")) === "2");
  relay.reset();
  assert.equal(await retried, 2n);

  for (const arrives of [true, false]) {
    const controller = new AbortController();
    const sent = Promise.withResolvers<void>();
    await far.get("n");
    relay.isMuted = true;
    relay.onRequest = (chunk) => (chunk.includes("payload") && sent.resolve(), arrives);
    const failing = far.put(`k${arrives}`, "payload", { signal: controller.signal }).catch((error: unknown) => error);
    await (arrives ? waitFor(() => db.get("ktrue")) : sent.promise);
    controller.abort();
    const error = await failing;
    assert(error instanceof UnknownOutcomeError);
    relay.reset();
    assert.equal(await far.settle(error), (await db.getEntry(`k${arrives}`))?.commitTs ?? null);
  }
  assert.equal(await db.count({ prefix: "k" }), 1);
});

test("a transaction applies once when its stream breaks at the commit", async () => {
  using relay = await Relay.start(cluster.endpoints[0]!);
  await using far = await cluster.connect({ discover: false }, relay.address);
  for (const arrives of [true, false]) {
    const key = `n${arrives}`;
    const sent = Promise.withResolvers<void>();
    let runs = 0;
    const committing = far.transaction(async (txn) => {
      txn.increment(key);
      // The read sends the write, so the next request is the commit.
      await txn.get("other");
      if (++runs > 1) return;
      relay.isMuted = true;
      relay.onRequest = () => (sent.resolve(), arrives);
    });
    await (arrives ? waitFor(() => db.get(key)) : sent.promise);
    relay.reset();
    await committing;
    assert.deepEqual([runs, await db.getText(key)], [arrives ? 1 : 2, "1"]);
  }
});

test("a watch yields whole transactions, and resumes after a broken connection and from its position", async () => {
  using relay = await Relay.start(cluster.endpoints[0]!);
  await using far = await cluster.connect({ discover: false }, relay.address);
  await using watch = await far.watch({ prefix: "", previous: true });
  assert.deepEqual(await watch.poll({ timeoutMs: 0 }), []);
  await putAll("az");
  assert.deepEqual(await take(watch, 1), ["a=1", "z=1"]);
  const { position } = watch;
  relay.cut();
  await db.delete("a");
  for await (const event of watch) {
    assert.deepEqual([show(event), show(event.previous!)], ["a=null", "a=1"]);
    break;
  }
  await assert.rejects(watch.poll(), /closed/);

  const controller = new AbortController();
  const resumed = await db.watch({ prefix: "", after: position, signal: controller.signal });
  assert.deepEqual(await take(resumed, 1), ["a=null"]);
  const waiting = resumed.poll();
  controller.abort();
  await assert.rejects(waiting, { name: "AbortError" });
  const foreign = position.replace(/@.*/, `@${"0".repeat(32)}`);
  await assert.rejects(db.watch({ key: "a", after: foreign }), { name: "SnapshotTooOldError" });
});

test("a feed continues after its last acknowledgement, with one consumer at a time", async () => {
  await assert.rejects(db.feed("copy"), { name: "FeedNotFoundError" });
  await db.put("in/a", "1");
  await using first = await db.feed("copy", { prefix: "in/", initial: true });
  assert.deepEqual([first.isNew, await take(first, 1)], [true, ["in/a=1"]]);
  await first.ack();
  await db.put("in/b", "2");
  assert.deepEqual(await take(first, 1), ["in/b=2"]);
  await using second = await db.feed("copy");
  assert.deepEqual([second.isNew, await take(second, 1)], [false, ["in/b=2"]]);
  await assert.rejects(first.ack(), { name: "FeedTakenOverError" });
  assert.deepEqual(
    (await db.feeds()).map(({ name, start }) => [name, start?.toString()]),
    [["copy", "in/"]],
  );
  assert.deepEqual([await db.dropFeed("copy"), await db.dropFeed("copy")], [true, false]);
});

test("a feed delivers a batch again whenever its handling or its acknowledgement fails", async () => {
  await using feed = await db.feed("outbox", { prefix: "in/" });
  const copy = (events: Event[], end: () => void = () => {}): Promise<void> =>
    db.transaction((txn) => {
      txn.increment("copied", events.length);
      feed.ack(txn);
      end();
    });
  const failures: (() => Promise<unknown>)[] = [
    () => feed.batch(() => assert.fail("the handler")),
    async () => copy(await feed.poll(), () => assert.fail("the transaction")),
    () => feed.poll().then(() => feed.ack({ signal: AbortSignal.abort() })),
  ];
  for (const [index, fail] of failures.entries()) {
    await db.put(`in/${index}`, "");
    await assert.rejects(fail);
    const events = await feed.batch(async (events) => (await copy(events), events), { timeoutMs: TIMEOUT_MS });
    assert.deepEqual(events.map(show), [`in/${index}=`]);
    await assert.rejects(copy(events), FeedAcknowledgedError);
  }
  assert.equal(await db.getText("copied"), "3");
});

test("a transaction that only acknowledges runs again if its read has changed", async () => {
  await using feed = await db.feed("guarded", { prefix: "in/" });
  await db.put("in/a", "");
  await take(feed, 1);
  let runs = 0;
  await db.transaction(async (txn) => {
    feed.ack(txn);
    await txn.get("guard");
    if (++runs === 1) await db.put("guard", "");
  });
  assert.equal(runs, 2);
});

test("acknowledging a quiet feed keeps it current", async () => {
  await using feed = await db.feed("quiet", { prefix: "in/" });
  const now = await db.put("elsewhere", "");
  while (feed.resolvedTs < now) assert.deepEqual(await feed.poll({ timeoutMs: 50 }), []);
  await feed.ack();
  assert((await db.feeds())[0]!.positionTs >= now);
});

test("closing a client ends its watches and refuses its calls", async () => {
  const closing = await cluster.connect();
  const waiting = (await closing.watch({ key: "k" })).poll();
  await closing.close();
  await assert.rejects(waiting, /the client is closed/);
  await assert.rejects(closing.put("k", "v"), DefiniteError);
});

for (const page of ["README.md", "docs/using/typescript.md"]) {
  test(`the examples of ${page} print what their comments show`, async () => {
    const blocks = readFileSync(`${ROOT}/${page}`, "utf8").matchAll(/^```ts\n(.*?)^```/gms);
    const connecting = `connect("${cluster.endpoints.join()}", { timeoutMs: ${TIMEOUT_MS} })`;
    const program = Array.from(blocks, (block) => block[1])
      .join("")
      .replace(/connect\("[^"]*"\)/, connecting);
    assert(program.includes(connecting));
    const shown = Array.from(program.matchAll(/console\.log\(.*\); \/\/ (.*)/g), (match) => `${match[1]}\n`);
    const options = { cwd: import.meta.dirname, env: { NO_COLOR: "1" } };
    const { stdout } = await run(process.execPath, ["--input-type=module-typescript", "--eval", program], options);
    assert.equal(stdout, shown.join(""));
  });
}
