import type { MessageInitShape } from "@bufbuild/protobuf";
import {
  type Data,
  type KeyRange,
  RANGE_OPTIONS,
  type Span,
  checkOptions,
  toBytes,
  toExplicitSpan,
  toIncrement,
  toKeys,
  toLimit,
  toSpan,
  toText,
  toTimestamp,
  toTtlMs,
  toValue,
} from "./data.ts";
import type { Dialog, Step } from "./dialog.ts";
import type { Failure } from "./failure.ts";
import type { MutationSchema } from "./generated/drover/v1/kv_pb.ts";
import type { RunResponse } from "./generated/drover/v1/transactions_pb.ts";

type Mutation = MessageInitShape<typeof MutationSchema>;

const MAX_UINT32 = 2 ** 32 - 1;

export interface Row {
  readonly key: Buffer;
  readonly value: Buffer;
}

export interface TransactionReadOptions {
  /** The read sees the same, but causes no conflict if its keys change before the commit. */
  snapshot?: boolean | undefined;
}

export interface TransactionScanOptions extends KeyRange, TransactionReadOptions {
  reverse?: boolean | undefined;
  /** Only the range up to the last row counts as read. */
  limit?: number | undefined;
}

export interface TransactionPutOptions {
  /** Counts from the commit. */
  ttlMs?: number | undefined;
  /** A cluster timestamp, such as an entry's or an event's `expireAt`. */
  expireAt?: bigint | null | undefined;
}

/** One run of a transaction. It reads one snapshot plus its own writes, and its calls take effect in their order. */
export class Transaction {
  /** The timestamp of the snapshot, once a read or a write has needed one. */
  startTs: bigint | null = null;
  /** Set once the run has committed a write or an acknowledgement. */
  commitTs: bigint | null = null;
  readonly #dialog: Dialog;
  /** Ends when the node has answered all calls so far. */
  #queue: Promise<unknown> = Promise.resolve();
  /** The writes since the last read. */
  #unsent: Mutation[] = [];
  /** The token to acknowledge for each feed. */
  readonly #feedAcks = new Map<object, Uint8Array>();
  #hasWrites = false;
  #state: "open" | "committing" | "committed" | "failed" = "open";

  /** @internal */
  constructor(dialog: Dialog) {
    this.#dialog = dialog;
  }

  /** Returns the value, or `null` if the key is absent. */
  get(key: Data, options: TransactionReadOptions = {}): Promise<Buffer | null> {
    return this.#get([toBytes(key)], options, ({ rows }) => toValue(rows[0]?.value));
  }

  /** Like `get`, for a value in UTF-8. */
  getText(key: Data, options: TransactionReadOptions = {}): Promise<string | null> {
    return this.#get([toBytes(key)], options, ({ rows }) => toText(rows[0]?.value));
  }

  /** Returns the values in the order of `keys`. */
  getMany(keys: Iterable<Data>, options: TransactionReadOptions = {}): Promise<(Buffer | null)[]> {
    return this.#get(toKeys(keys), options, ({ rows }) => rows.map((row) => toValue(row.value)));
  }

  /** Returns the rows of a range in key order. */
  scan(options: TransactionScanOptions = {}): Promise<Row[]> {
    checkOptions(options, [...RANGE_OPTIONS, "reverse", "limit", "snapshot"]);
    const { reverse, snapshot } = options;
    const wanted = toLimit(options.limit);
    let rest: Span | undefined = toSpan(options);
    return this.#enqueue(async () => {
      const rows: Row[] = [];
      while (rest && rows.length < wanted) {
        const keys = { case: "range", value: rest } as const;
        const limit = Math.min(wanted - rows.length, MAX_UINT32);
        const page: RunResponse = await this.#send({ case: "scan", value: { keys, reverse, limit, snapshot } });
        for (const { key, value = [] } of page.rows) rows.push({ key: Buffer.from(key), value: Buffer.from(value) });
        rest = page.rest;
      }
      return rows;
    });
  }

  /** Buffers a write. */
  put(key: Data, value: Data, options: TransactionPutOptions = {}): void {
    checkOptions(options, ["ttlMs", "expireAt"]);
    const ttlMs = toTtlMs(options.ttlMs);
    const expireAt = toTimestamp("expireAt", options.expireAt ?? undefined);
    if (ttlMs && expireAt) throw new TypeError("pass either ttlMs or expireAt");
    if (expireAt) this.#write(key, { case: "putUntil", value: { value: toBytes(value), expireAt } });
    else this.#write(key, { case: "put", value: { value: toBytes(value), ttlMs } });
  }

  /** Buffers a delete. */
  delete(key: Data): void {
    this.#write(key, { case: "delete", value: {} });
  }

  /** Buffers an addition to a counter, as in `Client.increment`. It reads nothing, so it causes no conflict. */
  increment(key: Data, by: bigint | number = 1n, options: { ttlMs?: number | undefined } = {}): void {
    checkOptions(options, ["ttlMs"]);
    const ttlMs = toTtlMs(options.ttlMs);
    if (ttlMs) this.#write(key, { case: "incrementTtl", value: { by: toIncrement(by), ttlMs } });
    else this.#write(key, { case: "increment", value: toIncrement(by) });
  }

  /** Reads the keys of a range, buffers a delete of each, and returns their number. */
  deleteRange(range: KeyRange): Promise<number> {
    checkOptions(range, RANGE_OPTIONS);
    const span = toExplicitSpan(range);
    const deleted = this.#enqueue(async () => Number((await this.#send({ case: "deleteRange", value: span })).deleted));
    this.#hasWrites = true;
    return deleted;
  }

  /** @internal */
  get outcome(): "pending" | "committed" | "failed" {
    if (this.#state === "committed" || this.#state === "failed") return this.#state;
    return this.#dialog.isAborted ? "failed" : "pending";
  }

  /** @internal */
  acknowledge(feed: object, token: Uint8Array | undefined): void {
    this.#checkOpen();
    if (token) this.#feedAcks.set(feed, token);
  }

  /** @internal Also waits for the reads that the function has not awaited, so that none goes unvalidated. */
  async commit(): Promise<"committed" | "run again" | Failure> {
    const committing = this.#enqueue(async () => {
      for (const token of this.#feedAcks.values()) await this.#send({ case: "feedAck", value: token });
      // Reads of one snapshot need no validation.
      return this.#hasWrites || this.#feedAcks.size ? this.#send({ case: "commit", value: {} }) : undefined;
    });
    this.#state = "committing";
    try {
      const response = await committing;
      if (response?.runAgain) return "run again";
      this.commitTs = response?.commitTs ?? null;
    } catch (error) {
      if (!this.#dialog.failure) throw error;
    }
    // The function may have caught the error of a read.
    if (this.#dialog.failure) return this.#dialog.failure;
    this.#state = "committed";
    return "committed";
  }

  /** @internal */
  end(): void {
    this.#state = this.#state === "committed" || this.commitTs !== null ? "committed" : "failed";
  }

  #get<T>(keys: Buffer[], options: TransactionReadOptions, convert: (response: RunResponse) => T): Promise<T> {
    checkOptions(options, ["snapshot"]);
    const { snapshot } = options;
    return this.#enqueue(async () => convert(await this.#send({ case: "get", value: { keys, snapshot } })));
  }

  #write(key: Data, update: Mutation["update"]): void {
    this.#checkOpen();
    this.#unsent.push({ key: toBytes(key), update });
    this.#hasWrites = true;
  }

  /** Runs `steps` after the earlier calls, and after sending the writes that were buffered before this one. */
  #enqueue<T>(steps: () => Promise<T>): Promise<T> {
    this.#checkOpen();
    const mutations = this.#unsent;
    this.#unsent = [];
    const result = this.#queue.then(async () => {
      if (mutations.length) await this.#send({ case: "write", value: { mutations } });
      return steps();
    });
    // This also marks a failure as handled. A read that was started early would otherwise end the process with its node.
    this.#queue = result.catch(() => {});
    return result;
  }

  async #send(step: Step): Promise<RunResponse> {
    if (this.#state === "failed") throw new Error("the transaction has ended before this read");
    const response = await this.#dialog.send(step);
    this.startTs = response.startTs || this.startTs;
    return response;
  }

  #checkOpen(): void {
    if (this.#state !== "open") throw new Error("the transaction has ended; use it only inside its function");
  }
}
