/**
 * Feeds: named watches whose position the cluster keeps.
 *
 * Each batch ends with a token. The last one received resumes the stream, and the last one that the caller's reads have
 * covered is the one to acknowledge. An acknowledgement covers all earlier batches too, so a read never continues past
 * one that has failed. It rewinds instead: the node starts again after the last acknowledgement that took effect.
 */

import { create } from "@bufbuild/protobuf";
import {
  type CallOptions,
  type KeyRange,
  RANGE_OPTIONS,
  checkOptions,
  hasRange,
  toExplicitSpan,
  toValue,
} from "./data.ts";
import { FeedError, UnknownOutcomeError, definite, messageOf, unknownOutcome } from "./errors.ts";
import { type FeedBatch, Feeds, ReadFeedRequestSchema } from "./generated/drover/v1/feed_pb.ts";
import { ResumingStream } from "./resuming.ts";
import { type Session, newId } from "./session.ts";
import { type Event, type PollOptions, Subscription } from "./subscription.ts";
import { Transaction } from "./transaction.ts";
import { abortable } from "./waiting.ts";

type FeedStream = ResumingStream<typeof Feeds.method.read>;

/** A read joins queued batches until it has this many bytes. */
const JOIN_BYTES = 256 << 10;
/** What a node counts for an event besides its key and values. */
const EVENT_BYTES = 96;

/** With a range, a missing feed is created. The `signal` closes the feed, also after it has opened. */
export interface FeedOptions extends KeyRange, CallOptions {
  /** A new feed begins with the current rows, instead of at the present. */
  initial?: boolean | undefined;
  /** Adds the replaced version to each event. */
  previous?: boolean | undefined;
  /** Creates the feed even if another user has one with this name, keyspace and range. */
  separate?: boolean | undefined;
}

/** A feed, as `Client.feeds` lists it. */
export interface FeedInfo {
  readonly name: string;
  readonly owner: string;
  readonly keyspace: string;
  /** `null`, like `end`, if the caller may not read the feed's keys. */
  readonly start: Buffer | null;
  readonly end: Buffer | null;
  /** Every change up to this timestamp is acknowledged. */
  readonly positionTs: bigint;
  /** The age of `positionTs`. */
  readonly lagMs: number;
  /** Whether initial rows remain to be acknowledged. */
  readonly initial: boolean;
  /** Why the feed is broken, if it is. */
  readonly broken: string | null;
}

/** The tokens of some responses. */
interface Tokens {
  last?: Uint8Array | undefined;
  /** That of the last response with events. Only it tells the node that a transaction must not apply twice. */
  withEvents?: Uint8Array | undefined;
}

/** Yields the events after the last acknowledgement, as a `Watch` does. Closing it acknowledges nothing. */
export class Feed extends Subscription {
  /** Whether nothing had been acknowledged since the feed was created, when it was opened. */
  isNew = false;
  readonly #session: Session;
  readonly #stream: FeedStream;
  #firstToken: Uint8Array | undefined;
  /** Of the responses that no read has returned in full. */
  #received: Tokens = {};
  /** Of the responses that the caller has taken. */
  #taken: Tokens = {};
  #acknowledgedToken: Uint8Array | undefined;
  #receivedTs = 0n;
  #returnedTs = 0n;
  #isIterated = false;
  /** What has become of the taken events since the last read: a call of `ack` in flight, a transaction, or the result. */
  #ack: Promise<void> | Transaction | "committed" | "failed" | undefined;

  private constructor(session: Session, stream: FeedStream, signal: AbortSignal | undefined) {
    super(stream, signal);
    this.#session = session;
    this.#stream = stream;
  }

  /** @internal Returns once this is the feed's consumer. */
  static async open(session: Session, name: string, options: FeedOptions): Promise<Feed> {
    checkOptions(options, [...RANGE_OPTIONS, "initial", "previous", "separate", "signal"]);
    const { initial, previous, separate, signal } = options;
    const keys = hasRange(options) ? ({ case: "range", value: toExplicitSpan(options) } as const) : undefined;
    const { keyspaceId } = session;
    const request = create(ReadFeedRequestSchema, {
      name: checkName(name),
      keys,
      keyspaceId,
      initial,
      previous,
      separate,
    });
    const stream = new ResumingStream(session, Feeds.method.read, request);
    const feed = new Feed(session, stream, signal);
    try {
      feed.#accept(await repeatable(stream.open(true, signal)));
      return feed;
    } catch (error) {
      await feed.close();
      throw error;
    }
  }

  /** Every change up to this timestamp has been returned. Zero until all initial rows have been. */
  get resolvedTs(): bigint {
    return this.next ? this.#returnedTs : this.#receivedTs;
  }

  /**
   * Polls, calls `handle` with the events, which may be none, and returns its result. If `handle` throws, they come again.
   * Otherwise they are acknowledged, unless it has left that to a transaction.
   */
  async batch<T>(handle: (events: Event[]) => T | PromiseLike<T>, options: PollOptions = {}): Promise<T> {
    const events = await this.poll(options);
    let result: T;
    try {
      result = await handle(events);
    } catch (error) {
      this.#ack = "failed";
      throw error;
    }
    // A transaction acknowledges only events, so without any this keeps the feed current.
    if (!this.#ack || !this.#taken.withEvents) await this.ack({ signal: options.signal });
    return result;
  }

  /** Acknowledges the events returned so far. While iterating, that covers only the batches that were taken whole. */
  ack(options?: CallOptions): Promise<void>;
  /** Acknowledges the events returned so far if and only if `txn` commits. */
  ack(txn: Transaction): void;
  ack(argument: Transaction | CallOptions = {}): Promise<void> | void {
    if (argument instanceof Transaction) {
      if (this.#isIterated) throw new Error("a transaction acknowledges whole batches; read with batch or poll");
      argument.acknowledge(this, this.#taken.withEvents);
      this.#ack = argument;
      return;
    }
    checkOptions(argument, ["signal"]);
    const sent = this.#acknowledge(this.#taken.last, argument.signal);
    const record = (result: "committed" | "failed"): void => {
      if (this.#ack === pending) this.#ack = result;
    };
    const pending: Promise<void> = sent.then(
      () => record("committed"),
      () => record("failed"),
    );
    this.#ack = pending;
    return sent;
  }

  /** @internal */
  protected override prepare(signal: AbortSignal | undefined): Promise<void> | undefined {
    if (this.#ack instanceof Promise) return abortable(this.#ack, signal);
    const outcome = this.#ack instanceof Transaction ? this.#ack.outcome : this.#ack;
    if (outcome === "pending") throw new Error("the transaction that acknowledges the last events has not ended yet");
    if (outcome === "failed") this.#rewind();
    // If this read returns no events, the next transaction has nothing to acknowledge, and would be refused.
    if (outcome === "committed") this.#taken.withEvents = undefined;
    this.#ack = undefined;
    return undefined;
  }

  /** @internal Joins queued batches. A consumer that paid one acknowledgement for each would fall further behind. */
  protected override async receive(timeoutMs: number, signal: AbortSignal | undefined): Promise<void> {
    let bytes = 0;
    do {
      const received = await this.#stream.receive(timeoutMs, signal);
      if (!received) return;
      if (received.isFirst) this.held = [];
      this.#accept(received.response);
      for (const { key, version, previous } of received.response.events) {
        bytes += key.length + (version?.value.length ?? 0) + (previous?.value.length ?? 0) + EVENT_BYTES;
      }
    } while (this.#stream.hasUnread && bytes < JOIN_BYTES);
  }

  /** @internal */
  protected override taken(isIterating: boolean): void {
    this.#isIterated = isIterating;
    if (this.next) return;
    this.#taken = { ...this.#taken, ...this.#received };
    this.#received = {};
  }

  async #acknowledge(token: Uint8Array | undefined, signal: AbortSignal | undefined): Promise<void> {
    if (!token || token === this.#acknowledgedToken) return;
    await repeatable(this.#session.call(Feeds.method.ack, { token }, { signal, isWrite: true }));
    this.#acknowledgedToken = token;
  }

  #accept({ events, token, resolvedTs, fragment, created }: FeedBatch): void {
    if (events.length || resolvedTs > this.#receivedTs) this.#stream.progressed();
    this.isNew ||= created;
    this.hold(events);
    if (fragment) return;
    // The copy does not keep the response in memory.
    const kept = Uint8Array.from(token);
    this.#firstToken ??= kept;
    this.#received.last = kept;
    if (this.held.length) this.#received.withEvents = kept;
    this.#returnedTs = this.resolvedTs;
    this.#receivedTs = resolvedTs;
    this.release(this.held.length);
    this.#stream.request.resume = kept;
    this.#stream.request.rewind = false;
  }

  #rewind(): void {
    this.discard();
    this.#received = {};
    this.#taken = {};
    this.#receivedTs = 0n;
    // A node of release 0.8 ignores the flag. It continues after the later of the token and the acknowledgement.
    this.#stream.request.resume = this.#firstToken!;
    this.#stream.request.rewind = true;
    this.#stream.restart();
  }
}

export async function listFeeds(session: Session, signal: AbortSignal | undefined): Promise<FeedInfo[]> {
  const { feeds } = await session.call(Feeds.method.list, {}, { signal });
  return feeds.map(({ name, owner, keyspace, range, positionTs, lagMs, initial, broken }) => ({
    name,
    owner,
    keyspace,
    start: toValue(range?.start),
    end: toValue(range?.end),
    positionTs,
    lagMs: Number(lagMs),
    initial,
    broken: broken || null,
  }));
}

export async function dropFeed(
  session: Session,
  name: string,
  owner: string | undefined,
  signal: AbortSignal | undefined,
): Promise<boolean> {
  const request = { name: checkName(name), owner, requestId: newId() };
  return (await repeatable(session.call(Feeds.method.drop, request, { signal, isWrite: true }))).dropped;
}

/** The encoder would name a feed `undefined`. */
function checkName(name: string): string {
  if (typeof name !== "string") throw new TypeError("the name of a feed must be a string");
  return name;
}

/** For a call that is repeated instead of settled. A feed's refusal is final, whatever an earlier attempt did. */
async function repeatable<T>(call: Promise<T>): Promise<T> {
  try {
    return await call;
  } catch (error) {
    if (!(error instanceof UnknownOutcomeError)) throw error;
    const refusal = definite(error.reason, messageOf(error), error.detail);
    throw refusal instanceof FeedError ? refusal : unknownOutcome(error);
  }
}
