/** The API. It checks the arguments and delegates. */

import type { MessageInitShape } from "@bufbuild/protobuf";
import {
  type CallOptions,
  DAY_MS,
  type Data,
  type Entry,
  type KeyRange,
  RANGE_OPTIONS,
  checkNumber,
  checkOptions,
  toBytes,
  toEntry,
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
import { DefiniteError, UnknownOutcomeError, unknownOutcome } from "./errors.ts";
import { Feed, type FeedInfo, type FeedOptions, dropFeed, listFeeds } from "./feed.ts";
import { type ExpectationSchema, type GetResponse, Kv } from "./generated/drover/v1/kv_pb.ts";
import { runTransaction } from "./run.ts";
import { type ReadOptions, type ScanOptions, count, deleteRange, scan } from "./scan.ts";
import type { Session } from "./session.ts";
import type { Transaction } from "./transaction.ts";
import { Watch, type WatchOptions } from "./watch.ts";

export interface PutOptions extends CallOptions {
  ttlMs?: number | undefined;
}

export interface CompareAndSetOptions extends PutOptions {
  /** A value, an `Entry` for its version, or `null` for an absent key. */
  expect: Data | Entry | null;
}

/**
 * A connection to a cluster, from `connect`. Any number of calls may be in flight.
 *
 * A failed request throws `DefiniteError` or, if it is a write that may have applied, `UnknownOutcomeError`. An aborted
 * one throws the signal's reason, unless it is such a write.
 */
export class Client implements AsyncDisposable {
  #session: Session;

  /** @internal */
  constructor(session: Session) {
    this.#session = session;
  }

  /** Returns a client for an existing keyspace, with the same connections. */
  async keyspace(name: string, options: CallOptions = {}): Promise<Client> {
    const signal = signalOf(options);
    return new Client(await this.#single(signal, (session) => session.inKeyspace(name, signal)));
  }

  /** Returns a client with another timeout and the same connections. */
  withTimeout(timeoutMs: number): Client {
    return new Client(this.#session.withTimeout(checkNumber("timeoutMs", timeoutMs, 1, DAY_MS)));
  }

  /** Closes the connections, for all clients that share them. Requests in flight, watches and feeds fail. */
  async close(): Promise<void> {
    this.#session.pool.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /** Returns a new timestamp, whose snapshot includes every acknowledged write. */
  async timestamp(options: CallOptions = {}): Promise<bigint> {
    const signal = signalOf(options);
    return (await this.#current(signal)).timestamp({ signal });
  }

  /** Returns the value, or `null` if the key is absent. */
  async get(key: Data, options: ReadOptions = {}): Promise<Buffer | null> {
    return toValue((await this.#get(toBytes(key), options)).version?.value);
  }

  /** Like `get`, for a value in UTF-8. */
  async getText(key: Data, options: ReadOptions = {}): Promise<string | null> {
    return toText((await this.#get(toBytes(key), options)).version?.value);
  }

  /** Like `get`, with the timestamps. */
  async getEntry(key: Data, options: ReadOptions = {}): Promise<Entry | null> {
    const bytes = toBytes(key);
    const { version } = await this.#get(bytes, options);
    return version ? toEntry(bytes, version) : null;
  }

  /** Returns the values from one snapshot, in the order of `keys`. */
  async getMany(keys: Iterable<Data>, options: ReadOptions = {}): Promise<(Buffer | null)[]> {
    checkOptions(options, ["at", "signal"]);
    const { signal } = options;
    const at = toTimestamp("at", options.at);
    const wanted = toKeys(keys);
    const { versions } = await this.#single(signal, (session) =>
      session.call(Kv.method.batchGet, { keys: wanted, options: session.readOptions(at) }, { signal, key: wanted[0] }),
    );
    return versions.map(({ version }) => toValue(version?.value));
  }

  /** Iterates over one snapshot of a range in key order, and fetches each page when it is needed. */
  async *scan(options: ScanOptions = {}): AsyncGenerator<Entry, void, undefined> {
    checkOptions(options, [...RANGE_OPTIONS, "reverse", "limit", "keysOnly", "at", "signal"]);
    const { reverse, keysOnly, signal } = options;
    const checked = { range: toSpan(options), at: toTimestamp("at", options.at), limit: toLimit(options.limit) };
    yield* scan(await this.#current(signal), { ...checked, reverse, keysOnly, signal });
  }

  /** Counts the keys in one snapshot of a range. */
  async count(options: KeyRange & ReadOptions = {}): Promise<number> {
    checkOptions(options, [...RANGE_OPTIONS, "at", "signal"]);
    const { at, signal } = options;
    const range = toSpan(options);
    return count(await this.#current(signal), range, toTimestamp("at", at), signal);
  }

  /** Writes a key, and returns the commit timestamp. */
  async put(key: Data, value: Data, options: PutOptions = {}): Promise<bigint> {
    const { request, sending } = toValueWrite(key, value, options);
    return (await this.#single(sending.signal, (session) => session.write(Kv.method.put, request, sending))).commitTs;
  }

  /** Deletes a key, which may be absent, and returns the commit timestamp. */
  async delete(key: Data, options: CallOptions = {}): Promise<bigint> {
    const signal = signalOf(options);
    const request = { key: toBytes(key) };
    const sending = { signal, key: request.key, bytes: request.key.length };
    return (await this.#single(signal, (session) => session.write(Kv.method.delete, request, sending))).commitTs;
  }

  /** Deletes a range, and returns the number of keys. Each batch is atomic, and an error concerns the last. */
  async deleteRange(options: KeyRange & CallOptions): Promise<number> {
    checkOptions(options, [...RANGE_OPTIONS, "signal"]);
    const range = toExplicitSpan(options);
    return deleteRange(await this.#current(options.signal), range, options.signal);
  }

  /** Writes `value`, or with `null` deletes the key. Returns the commit timestamp, or `null` if `expect` did not hold. */
  async compareAndSet(key: Data, value: Data | null, options: CompareAndSetOptions): Promise<bigint | null> {
    checkOptions(options, ["expect", "ttlMs", "signal"]);
    const { signal } = options;
    const put = value === null ? undefined : { value: toBytes(value), ttlMs: toTtlMs(options.ttlMs) };
    const expect = toExpectation(options.expect);
    const update = put ? ({ case: "put", value: put } as const) : ({ case: "delete", value: {} } as const);
    const request = { key: toBytes(key), expect: { expect }, update };
    const bytes = request.key.length + (put?.value.length ?? 0) + (expect.case === "value" ? expect.value.length : 0);
    const { succeeded, commitTs } = await this.#single(signal, (session) =>
      session.write(Kv.method.compareAndSet, request, { signal, key: request.key, bytes }),
    );
    return succeeded ? commitTs : null;
  }

  /** Adds to a decimal 64-bit counter, and returns the sum. `ttlMs` applies only if this call creates the key. */
  async increment(key: Data, by: bigint | number = 1n, options: PutOptions = {}): Promise<bigint> {
    checkOptions(options, ["ttlMs", "signal"]);
    const { signal } = options;
    const request = { key: toBytes(key), by: toIncrement(by), ttlMs: toTtlMs(options.ttlMs) };
    const sending = { signal, key: request.key, bytes: request.key.length };
    return (await (await this.#current(signal)).write(Kv.method.increment, request, sending)).count;
  }

  /** Adds to the end of a value, and returns its new size. `ttlMs` applies only if this call creates the key. */
  async append(key: Data, value: Data, options: PutOptions = {}): Promise<number> {
    const { request, sending } = toValueWrite(key, value, options);
    const session = await this.#current(sending.signal);
    return Number((await session.write(Kv.method.append, request, sending)).length);
  }

  /** Like `put`, but returns the value that it replaced, or `null` if the key was absent. */
  async swap(key: Data, value: Data, options: PutOptions = {}): Promise<Buffer | null> {
    const { request, sending } = toValueWrite(key, value, options);
    const session = await this.#current(sending.signal);
    return toValue((await session.write(Kv.method.swap, request, sending)).previous?.value);
  }

  /**
   * Returns the write's commit timestamp, or `null` if it wrote nothing and never will.
   *
   * Call it within two minutes, as the user that sent the write. If it fails, it throws `UnknownOutcomeError`.
   */
  async settle(error: UnknownOutcomeError, options: CallOptions = {}): Promise<bigint | null> {
    if (!(error instanceof UnknownOutcomeError)) throw new TypeError("only an UnknownOutcomeError can be settled");
    const { settlement } = error;
    if (!settlement) throw new TypeError("this call of a feed cannot be settled; repeat it instead");
    const signal = signalOf(options);
    try {
      return await (await this.#current(signal)).settle(settlement, signal);
    } catch (cause) {
      throw unknownOutcome(cause, settlement);
    }
  }

  /**
   * Calls `work`, commits, and returns its result. If `work` throws, nothing is written.
   *
   * After a conflict or the loss of a node `work` runs again, so it must have no other effects. The client's timeout
   * covers all runs.
   */
  async transaction<T>(work: (txn: Transaction) => T | PromiseLike<T>, options: CallOptions = {}): Promise<T> {
    const signal = signalOf(options);
    return runTransaction(await this.#current(signal), work, signal);
  }

  /** Watches a key or a range for all writes after this call returns, or after `after`. */
  async watch(options: WatchOptions): Promise<Watch> {
    return Watch.open(await this.#current(options.signal), options);
  }

  /** Becomes the only consumer of a feed, a watch whose position the cluster keeps. */
  async feed(name: string, options: FeedOptions = {}): Promise<Feed> {
    return Feed.open(await this.#current(options.signal), name, options);
  }

  /** Lists the user's feeds in all keyspaces. For a monitor, operator or admin, it lists those of all users. */
  async feeds(options: CallOptions = {}): Promise<FeedInfo[]> {
    const signal = signalOf(options);
    return this.#single(signal, (session) => listFeeds(session, signal));
  }

  /** Deletes a feed, and returns whether it existed. Another `owner` needs the role operator or admin. */
  async dropFeed(name: string, options: CallOptions & { owner?: string | undefined } = {}): Promise<boolean> {
    checkOptions(options, ["owner", "signal"]);
    const { owner, signal } = options;
    return this.#single(signal, (session) => dropFeed(session, name, owner, signal));
  }

  #get(key: Buffer, options: ReadOptions): Promise<GetResponse> {
    checkOptions(options, ["at", "signal"]);
    const { signal } = options;
    const at = toTimestamp("at", options.at);
    return this.#single(signal, (session) =>
      session.call(Kv.method.get, { key, options: session.readOptions(at) }, { signal, key, bytes: key.length }),
    );
  }

  /** The session on the cluster that the client follows now. */
  async #current(signal: AbortSignal | undefined): Promise<Session> {
    while (this.#session.pool.successor) this.#session = await this.#session.followed(signal);
    return this.#session;
  }

  /** Repeats a request on the new cluster if a failover has certainly kept it from applying. */
  async #single<T>(signal: AbortSignal | undefined, request: (session: Session) => Promise<T>): Promise<T> {
    for (let session = this.#session; ; session = await this.#current(signal)) {
      try {
        return await request(session);
      } catch (error) {
        if (!(error instanceof DefiniteError && error.reason === "WRONG_CLUSTER" && session.pool.successor))
          throw error;
      }
    }
  }
}

function signalOf(options: CallOptions): AbortSignal | undefined {
  checkOptions(options, ["signal"]);
  return options.signal;
}

interface ValueWrite {
  request: { key: Buffer; value: Buffer; ttlMs: bigint };
  sending: { signal: AbortSignal | undefined; key: Buffer; bytes: number };
}

function toValueWrite(key: Data, value: Data, options: PutOptions): ValueWrite {
  checkOptions(options, ["ttlMs", "signal"]);
  const request = { key: toBytes(key), value: toBytes(value), ttlMs: toTtlMs(options.ttlMs) };
  const bytes = request.key.length + request.value.length;
  return { request, sending: { signal: options.signal, key: request.key, bytes } };
}

function toExpectation(expect: Data | Entry | null): NonNullable<MessageInitShape<typeof ExpectationSchema>["expect"]> {
  if (expect === null) return { case: "absent", value: {} };
  if (typeof expect === "object" && "commitTs" in expect) {
    return { case: "commitTs", value: toTimestamp("expect.commitTs", expect.commitTs ?? 0n) };
  }
  return { case: "value", value: toBytes(expect) };
}
