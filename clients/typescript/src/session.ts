/** Requests in one keyspace. Writes carry an idempotency key, so retries apply them at most once. */

import { randomFillSync } from "node:crypto";
import { type DescMethod, type MessageInitShape, type MessageShape, create, toBinary } from "@bufbuild/protobuf";
import { COUNTER_BITS } from "./data.ts";
import {
  DefiniteError,
  type Settlement,
  SnapshotTooOldError,
  UnknownOutcomeError,
  cancelled,
  definite,
  unknownOutcome,
} from "./errors.ts";
import { Keyspaces } from "./generated/drover/v1/keyspaces_pb.ts";
import {
  Kv,
  OptionsSchema,
  type SessionCall,
  SettleRequestSchema,
  SettleResponse_Verdict,
} from "./generated/drover/v1/kv_pb.ts";
import { Transactions } from "./generated/drover/v1/transactions_pb.ts";
import { Txn } from "./generated/drover/v1/txn_pb.ts";
import { MAX_MESSAGE_BYTES } from "./grpc/frames.ts";
import { MAX_CALL_BYTES } from "./grpc/multiplexer.ts";
import type { Attempt, Pool, RunOptions } from "./pool.ts";

/** For this long after its timeout, a write can be settled. */
const SETTLE_WINDOW_MS = 120_000;
/** For this long the cluster time is extrapolated. */
const CLOCK_MAX_AGE_MS = 60_000;
const ID_BYTES = 16;
/** A larger request may be slow only because of its size. */
export const LARGE_BYTES = 256 << 10;

type WriteMethod = (typeof Kv.method)[
  "put" | "delete" | "compareAndSet" | "increment" | "append" | "swap" | "deleteRange"];

export interface RequestOptions {
  signal?: AbortSignal | undefined;
  /** The key whose leader does the request's first work. */
  key?: Uint8Array | undefined;
  /** For a call of `Kv` on one key, the size of that and its values. A small one shares a stream with others. */
  bytes?: number | undefined;
}

export interface WriteOptions extends RequestOptions {
  key: Uint8Array;
  /** The cursor of a range delete, which names it to `Settle` instead of the key. */
  cursor?: Uint8Array | undefined;
}

interface SendOptions extends RequestOptions {
  deadline?: number | undefined;
  isWrite?: boolean | undefined;
}

/** It stays with one cluster, so work of several requests never spans two. */
export class Session {
  readonly pool: Pool;
  readonly timeoutMs: number;
  readonly keyspaceId: number;
  readonly #keyspace: string;

  constructor(pool: Pool, timeoutMs: number, keyspace: string = "default", keyspaceId: number = 0) {
    this.pool = pool;
    this.timeoutMs = timeoutMs;
    this.keyspaceId = keyspaceId;
    this.#keyspace = keyspace;
  }

  withTimeout(timeoutMs: number): Session {
    return new Session(this.pool, timeoutMs, this.#keyspace, this.keyspaceId);
  }

  async inKeyspace(name: string, signal?: AbortSignal): Promise<Session> {
    const id = name === "default" ? 0 : (await this.call(Keyspaces.method.get, { name }, { signal })).id;
    return new Session(this.pool, this.timeoutMs, name, id);
  }

  /** This session on the cluster that has replaced its own, where the keyspace has another id. */
  async followed(signal?: AbortSignal): Promise<Session> {
    let pool = this.pool;
    while (pool.successor) pool = pool.successor;
    const session = new Session(pool, this.timeoutMs);
    const now = await session.timestamp({ signal });
    pool.followedAt ||= now;
    return session.inKeyspace(this.#keyspace, signal);
  }

  /** The old cluster may have run on, and its successor cannot recognize the timestamps from then. */
  checkSnapshot(at: bigint): bigint {
    if (at && at < this.pool.followedAt) {
      const message = `the timestamp ${at} may be of the cluster that this client has left; nothing was sent`;
      throw new SnapshotTooOldError("SNAPSHOT_TOO_OLD", `${message}; start again without a timestamp`);
    }
    return at;
  }

  readOptions(at: bigint): MessageInitShape<typeof OptionsSchema> {
    return { readTs: this.checkSnapshot(at), keyspaceId: this.keyspaceId };
  }

  async timestamp(options: SendOptions): Promise<bigint> {
    const { startTs } = await this.call(Txn.method.begin, {}, options);
    this.pool.clock = { timestamp: startTs, sampledAt: performance.now() };
    return startTs;
  }

  /** Sends a request until it succeeds, is refused or runs out of time. */
  call<M extends DescMethod>(
    method: M,
    init: MessageInitShape<M["input"]>,
    { signal, key, bytes = Infinity, deadline = performance.now() + this.timeoutMs, isWrite }: SendOptions,
  ): Promise<MessageShape<M["output"]>> {
    const { transport, discovery } = this.pool;
    discovery?.refreshIfDue();
    const leader = key && discovery?.routes.leader(this.keyspaceId, key);
    const request = create(method.input, init);
    if (bytes <= MAX_CALL_BYTES) {
      // A call and its answer have the name of their method.
      const call = { case: method.localName, value: request } as SessionCall["call"];
      const attempt: Attempt<unknown> = (node, timeoutMs) => transport.multiplexed(node, call, bytes, timeoutMs);
      return this.run(attempt as Attempt<MessageShape<M["output"]>>, { deadline, signal, leader, isWrite });
    }
    const encoded = toBinary(method.input, request);
    if (encoded.length > MAX_MESSAGE_BYTES) {
      const message = `the request has ${encoded.length} bytes, the limit is ${MAX_MESSAGE_BYTES}; nothing was sent`;
      throw definite("BATCH_TOO_LARGE", message);
    }
    const options = { deadline, signal, leader, isWrite, isSlow: encoded.length > LARGE_BYTES };
    return this.run((node, timeoutMs) => transport.unary(node, method, encoded, timeoutMs), options);
  }

  /** Like `Pool.run`, but a write that the signal interrupts has an unknown outcome. */
  run<T>(attempt: Attempt<T>, options: RunOptions): Promise<T> {
    const { signal, isWrite } = options;
    if (!signal || !isWrite) return this.pool.run(attempt, options);
    let hasBegun = false;
    const noted: Attempt<T> = (node, timeoutMs) => {
      hasBegun = true;
      return attempt(node, timeoutMs);
    };
    return this.pool.run(noted, options).catch((cause: unknown) => {
      throw hasBegun && signal.aborted && cause === signal.reason ? cancelled(cause) : cause;
    });
  }

  async write<M extends WriteMethod>(
    method: M,
    init: MessageInitShape<M["input"]>,
    { signal, key, bytes, cursor }: WriteOptions,
  ): Promise<MessageShape<M["output"]>> {
    const deadline = performance.now() + this.timeoutMs;
    for (let hasExpired = false; ; hasExpired = true) {
      if (hasExpired || performance.now() - this.pool.clock.sampledAt > CLOCK_MAX_AGE_MS) {
        await this.timestamp({ signal, deadline });
      }
      // The nodes compare `notAfter` with the cluster time, so the local wall clock plays no part.
      const { timestamp, sampledAt } = this.pool.clock;
      const notAfter = timestamp + (BigInt(Math.ceil(deadline + SETTLE_WINDOW_MS - sampledAt)) << COUNTER_BITS);
      const options = { idempotencyKey: newId(), notAfter, keyspaceId: this.keyspaceId };
      try {
        return await this.call(method, { ...init, options }, { signal, key, bytes, deadline, isWrite: true });
      } catch (error) {
        if (error instanceof UnknownOutcomeError) {
          const write = create(SettleRequestSchema, { ...(cursor?.length ? { cursor } : { key }), options });
          throw unknownOutcome(error, { history: this.pool.transport.history, write });
        }
        // The cluster time may have jumped, or this machine was suspended.
        if (hasExpired || !(error instanceof DefiniteError && error.reason === "IDEMPOTENCY_EXPIRED")) throw error;
      }
    }
  }

  /** Returns the commit timestamp, or `null` if the write never applies. Any error leaves its outcome unknown. */
  async settle(settlement: Settlement, signal?: AbortSignal): Promise<bigint | null> {
    if (settlement.history !== this.pool.transport.history) {
      throw definite("WRONG_CLUSTER", "the write went to another cluster than this client's; read its keys instead");
    }
    if ("run" in settlement) {
      const { committed, commitTs } = await this.call(
        Transactions.method.settle,
        { token: settlement.run },
        { signal },
      );
      return committed ? commitTs : null;
    }
    const outcome = await this.call(Kv.method.settle, { ...settlement.write, sentHere: true }, { signal });
    if (outcome.verdict === SettleResponse_Verdict.NEVER) return null;
    if (outcome.verdict === SettleResponse_Verdict.APPLIED) return outcome.succeeded ? outcome.commitTs : null;
    throw definite("INTERNAL", "the node returned no final outcome");
  }
}

let randomBytes = new Uint8Array();

/** Draws many ids at once, because each call into OpenSSL costs more than the rest of a write. */
export function newId(): Uint8Array {
  if (!randomBytes.length) randomBytes = randomFillSync(new Uint8Array(256 * ID_BYTES));
  const id = randomBytes.subarray(0, ID_BYTES);
  randomBytes = randomBytes.subarray(ID_BYTES);
  return id;
}
