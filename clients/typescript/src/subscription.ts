/** What a watch and a feed share: events are held back until their transaction is complete, and then read in order. */

import { type CallOptions, DAY_MS, type Entry, checkNumber, checkOptions, toEntry, toValue } from "./data.ts";
import type { DefiniteError } from "./errors.ts";
import type { WatchEvent } from "./generated/drover/v1/watch_pb.ts";

/** A write. */
export interface Event {
  readonly key: Buffer;
  /** `null` for a delete. */
  readonly value: Buffer | null;
  readonly commitTs: bigint;
  readonly expireAt: bigint | null;
  /** The version that it replaced, if there was one and `previous` was requested. */
  readonly previous: Entry | null;
}

export interface PollOptions extends CallOptions {
  /** By default, it waits until there are events. */
  timeoutMs?: number | undefined;
}

/** @internal */
export interface Source {
  readonly interruption: DefiniteError | null;
  readonly isClosed: boolean;
  close(): void;
}

/** Read it from one task at a time; any task may close it. A read that times out or is aborted loses no event. */
export abstract class Subscription implements AsyncIterable<Event>, AsyncDisposable {
  /** @internal The events of an incomplete transaction. */
  protected held: Event[] = [];
  /** In reverse order, so that taking the next one is cheap. */
  #ready: Event[] = [];
  readonly #source: Source;
  readonly #signal: AbortSignal | undefined;
  readonly #onAbort = (): void => this.#close();
  #isReading = false;

  /** @internal */
  protected constructor(source: Source, signal: AbortSignal | undefined) {
    this.#source = source;
    this.#signal = signal;
    signal?.addEventListener("abort", this.#onAbort);
  }

  /** Why it is reconnecting, or `null` once it makes progress again. Only a read updates this. */
  get interruption(): DefiniteError | null {
    return this.#source.interruption;
  }

  /** Returns the events of one or more whole transactions, or none after the timeout. Throws once it is closed. */
  async poll(options: PollOptions = {}): Promise<Event[]> {
    checkOptions(options, ["timeoutMs", "signal"]);
    const { timeoutMs, signal } = options;
    const limitMs = timeoutMs === undefined ? Infinity : checkNumber("timeoutMs", timeoutMs, 0, DAY_MS);
    const events = await this.#read(performance.now() + limitMs, signal, false);
    if (!events) throw new Error("the watch or feed is closed");
    return events;
  }

  /** Leaving the loop closes it. */
  async *[Symbol.asyncIterator](): AsyncGenerator<Event, void, undefined> {
    try {
      for (let events; (events = await this.#read(Infinity, undefined, true));) yield* events;
    } finally {
      this.#close();
    }
  }

  /** Cancels the stream and ends the iteration. */
  async close(): Promise<void> {
    this.#close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /** @internal The next event that a read would return. */
  protected get next(): Event | undefined {
    return this.#ready.at(-1);
  }

  /** @internal Moves the first held events behind the ready ones. */
  protected release(count: number): void {
    if (count) this.#ready = this.held.splice(0, count).reverse().concat(this.#ready);
  }

  /** @internal */
  protected hold(events: WatchEvent[]): void {
    for (const { key, version, commitTs, previous } of events) {
      this.held.push({
        key: Buffer.from(key),
        value: toValue(version?.value),
        commitTs,
        expireAt: version?.expireAt || null,
        previous: previous ? toEntry(key, previous) : null,
      });
    }
  }

  /** @internal */
  protected discard(): void {
    this.held = [];
    this.#ready = [];
  }

  /** @internal Waits once for responses, and releases the events of complete transactions. */
  protected abstract receive(timeoutMs: number, signal: AbortSignal | undefined): Promise<void>;

  /** @internal Runs whenever a read is about to look at the ready events. */
  protected prepare(_signal: AbortSignal | undefined): Promise<void> | undefined {
    return undefined;
  }

  /** @internal The caller's read is about to return. */
  protected taken(_isIterating: boolean): void {}

  /** Returns nothing once it is closed. */
  async #read(deadline: number, signal: AbortSignal | undefined, isIterating: boolean): Promise<Event[] | undefined> {
    if (this.#isReading) throw new Error("another read of this watch or feed is in progress");
    this.#isReading = true;
    try {
      for (let hasWaited = false; ; hasWaited = true) {
        for (let pending; (pending = this.prepare(signal));) await pending;
        this.#signal?.throwIfAborted();
        signal?.throwIfAborted();
        if (this.#source.isClosed) return undefined;
        const remainingMs = deadline - performance.now();
        if (this.#ready.length || (hasWaited && remainingMs <= 0)) break;
        await this.receive(remainingMs, signal);
      }
      const events = isIterating ? this.#ready.splice(-1) : this.#ready.splice(0).reverse();
      this.taken(isIterating);
      return events;
    } finally {
      this.#isReading = false;
    }
  }

  #close(): void {
    this.#signal?.removeEventListener("abort", this.#onAbort);
    this.#source.close();
  }
}
