/** The parts that do no I/O. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { toSpan } from "../src/data.ts";
import { toAddresses } from "../src/endpoints.ts";
import { DefiniteError, UnknownOutcomeError, unknownOutcome } from "../src/errors.ts";
import { Failure } from "../src/failure.ts";
import { ListRoutesResponseSchema } from "../src/generated/drover/v1/distribution_pb.ts";
import { Keyspace_State } from "../src/generated/drover/v1/keyspaces_pb.ts";
import { FrameReader, toFrame } from "../src/grpc/frames.ts";
import { fromTrailers } from "../src/grpc/status.ts";
import { formatPosition, parsePosition } from "../src/position.ts";
import { Retry } from "../src/retry.ts";
import { Routes } from "../src/routes.ts";

const LOST = new Failure("UNAVAILABLE", "lost", { unknown: true });

/** A seeded source of whole numbers below a bound. */
function random(seed: number): (bound: number) => number {
  return (bound) => (seed = (seed * 48_271) % 2_147_483_647) % bound;
}

/** The error that ends a request at exactly the last of these failures. */
function errorAfter(isWrite: boolean, failures: Failure[], remainingMs: number = 10_000): unknown {
  const retry = new Retry(isWrite, 3);
  for (const failure of failures.slice(0, -1)) retry.backoffMs(failure, 10_000, 0);
  try {
    return retry.backoffMs(failures.at(-1)!, remainingMs, 0);
  } catch (error) {
    return error;
  }
}

test("a write stays unknown after one unknown attempt, unless a refusal covers all attempts", () => {
  const full = new Failure("DISK_FULL", "full");
  const elsewhere = new Failure("WRONG_CLUSTER", "another", { badEndpoint: true });
  const table: [boolean, Failure[], number, typeof DefiniteError, string][] = [
    [true, [LOST, new Failure("PERMISSION_DENIED", "")], 10_000, UnknownOutcomeError, "PERMISSION_DENIED"],
    [true, [LOST, new Failure("OVERLOADED", "")], 0, UnknownOutcomeError, "TIMEOUT_INDEFINITE"],
    [true, [LOST, new Failure("IDEMPOTENCY_EXPIRED", "")], 10_000, UnknownOutcomeError, "IDEMPOTENCY_EXPIRED"],
    [true, [new Failure("IDEMPOTENCY_EXPIRED", "", { unknown: true })], 10_000, DefiniteError, "IDEMPOTENCY_EXPIRED"],
    [true, [LOST, new Failure("IDEMPOTENCY_SETTLED", "")], 10_000, DefiniteError, "IDEMPOTENCY_SETTLED"],
    [true, [new Failure("LOCKED", ""), new Failure("TIMEOUT", "")], 0, DefiniteError, "LOCKED"],
    [true, [full, full, full], 10_000, DefiniteError, "DISK_FULL"],
    [true, [new Failure("DISK_FULL", "", { detail: "OVER_QUOTA" })], 10_000, DefiniteError, "DISK_FULL"],
    [true, [elsewhere, elsewhere, elsewhere], 10_000, DefiniteError, "WRONG_CLUSTER"],
    [false, [LOST, LOST], 0, DefiniteError, "TIMEOUT"],
  ];
  for (const [isWrite, failures, remainingMs, kind, reason] of table) {
    const error = errorAfter(isWrite, failures, remainingMs);
    assert(error instanceof kind, reason);
    assert.equal(error.reason, reason);
  }
});

test("a failure to learn the outcome of a write does not say that nothing applied", () => {
  const failed = errorAfter(false, [new Failure("UNAVAILABLE", "refused")], 0);
  assert.match(String(failed), /of which none applied$/);
  assert.match(
    unknownOutcome(failed).message,
    /: could not learn the outcome \(refused; ran out of time after \d+ attempt\(s\)\); the write may have applied/,
  );
});

test("messages survive any division into chunks", () => {
  const next = random(1);
  for (let round = 0; round < 200; round++) {
    const messages = Array.from({ length: next(6) }, () => Buffer.alloc(next(3) * next(40), next(256)));
    const reader = new FrameReader();
    const read: Buffer[] = [];
    for (let rest = Buffer.concat(messages.map(toFrame)); rest.length;) {
      const size = 1 + next(30);
      read.push(...reader.push(rest.subarray(0, size)));
      rest = rest.subarray(size);
    }
    assert.deepEqual(read, messages);
  }
  assert.throws(() => new FrameReader().push(Buffer.from("<html>")), /not a gRPC message/);
});

test("a status without Drover's details has an unknown outcome", () => {
  const next = random(2);
  for (let round = 0; round < 2000; round++) {
    const details = Buffer.from(Array.from({ length: next(20) }, () => next(32))).toString("base64");
    const trailers = { "grpc-status": String(next(12)), "grpc-message": "%zz", "grpc-status-details-bin": details };
    assert(fromTrailers("node", trailers).traits.unknown);
  }
});

test("endpoints are normalized, and a token never leaves loopback in plaintext", () => {
  const security = { hasTls: false, hasToken: true };
  assert.deepEqual(toAddresses(" http://localhost:1/, localhost:1,[::1]:2,", security), ["localhost:1", "[::1]:2"]);
  const table = {
    "": /no endpoint/,
    localhost: /use host:port/,
    "localhost:65536": /use host:port/,
    "https://localhost:1": /needs TLS/,
    "localhost.invalid:1": /in plaintext/,
    "127.0.0.1.invalid:1": /in plaintext/,
  };
  for (const [endpoint, message] of Object.entries(table))
    assert.throws(() => toAddresses(endpoint, security), message);
});

test("a prefix ends at the next shorter key, or nowhere", () => {
  const end = (...prefix: number[]): string | undefined => toSpan({ prefix: Uint8Array.from(prefix) }).end?.toHex();
  assert.deepEqual([end(1, 2), end(1, 255), end(255, 255), end()], ["0103", "02", undefined, undefined]);
});

test("a position has the text of the other clients", () => {
  const history = "51d2a6f0c8b34e7d9f10a2b3c4d5e6f7";
  const position = { timestamp: (1_798_444_805_120n << 16n) + 7n, history };
  assert.equal(formatPosition(position), `1798444805120.7@${history}`);
  assert.deepEqual(parsePosition(formatPosition(position)), position);
  for (const text of ["1798444805120.7", `1798444805120.65536@${history}`, `0.0@${history}`]) {
    assert.throws(() => parsePosition(text), /nothing was sent/);
  }
});

test("a key's leader follows its keyspace, and an adopted prefix", () => {
  const bytes = (text: string): Buffer => Buffer.from(text);
  const page = create(ListRoutesResponseSchema, {
    routes: ["", "m", "~"].map((start, index) => ({
      start: bytes(start),
      groupId: BigInt(index),
      leader: BigInt(index + 1),
    })),
    keyspaces: [
      { id: 7, state: Keyspace_State.COMPLETE, prefix: bytes("app/"), routePrefix: bytes("~7") },
      { id: 8, state: Keyspace_State.ALIAS, prefix: bytes("n/"), routePrefix: bytes("~8") },
    ],
  });
  const routes = new Routes([page]);
  const leaders = (keyspaceId: number, ...keys: string[]): bigint[] =>
    keys.map((key) => routes.leader(keyspaceId, bytes(key)));
  assert.deepEqual(leaders(0, "app", "m", "app/k"), [1n, 2n, 3n]);
  assert.deepEqual(
    [7, 8, 9].flatMap((keyspaceId) => leaders(keyspaceId, "a")),
    [3n, 2n, 0n],
  );
});
