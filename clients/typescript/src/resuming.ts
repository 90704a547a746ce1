/** The stream of a watch or a feed, which continues on another node when its own fails or stalls. */

import { setTimeout as sleep } from "node:timers/promises";
import type { DescMethod, MessageShape } from "@bufbuild/protobuf";
import type { DefiniteError } from "./errors.ts";
import { Failure } from "./failure.ts";
import { timedOut } from "./grpc/status.ts";
import type { Node } from "./node.ts";
import { Retry } from "./retry.ts";
import type { Session } from "./session.ts";
import { type Call, encode } from "./transport.ts";
import { Condition } from "./waiting.ts";

/** After waiting this long without progress, it tries the next node. It doubles, so that a long catch-up can finish. */
const STALL_TIMEOUT_MS = 5000;
const MAX_STALL_TIMEOUT_MS = 3_600_000;

export interface Received<M extends DescMethod> {
  response: MessageShape<M["output"]>;
  /** Whether a new stream begins with this response. It sends the events of an incomplete transaction again. */
  isFirst: boolean;
}

export class ResumingStream<M extends DescMethod> {
  /** Each new stream starts with it, so its owner keeps it at the position to resume from. */
  readonly request: MessageShape<M["input"]>;
  interruption: DefiniteError | null = null;
  isClosed = false;
  readonly #session: Session;
  readonly #method: M;
  readonly #reopened = new Condition();
  #node!: Node;
  #call: Call<M["output"]> | undefined;
  #isFirst = false;
  #isReopening = false;
  #retry: Retry | undefined;
  #pauseMs = 0;
  #stallTimeoutMs = STALL_TIMEOUT_MS;
  /** The time that reads have waited since the last progress. A caller who reads late sees no stall. */
  #waitedMs = 0;
  /** Ends every read from now on. */
  #error: unknown;

  constructor(session: Session, method: M, request: MessageShape<M["input"]>) {
    this.#session = session;
    this.#method = method;
    this.request = request;
  }

  get hasUnread(): boolean {
    return this.#call?.stream.hasUnread ?? false;
  }

  /** Returns the first response. */
  open(isWrite: boolean, signal: AbortSignal | undefined): Promise<MessageShape<M["output"]>> {
    const attempt = async (node: Node, timeoutMs: number): Promise<MessageShape<M["output"]> | Failure> => {
      const deadline = performance.now() + timeoutMs;
      const call = await this.#start(node, timeoutMs);
      if (call instanceof Failure) return call;
      const first = await this.#session.pool.transport.receive(call, deadline - performance.now());
      if (!first || first instanceof Failure) this.restart();
      return first ?? timedOut(node.address);
    };
    return this.#session.run(attempt, { deadline: performance.now() + this.#session.timeoutMs, signal, isWrite });
  }

  /** Waits once. Returns nothing if no response has arrived by then; the caller checks its deadline and calls again. */
  async receive(timeoutMs: number, signal: AbortSignal | undefined): Promise<Received<M> | undefined> {
    const { transport, discovery } = this.#session.pool;
    if (transport.stopped) this.#interrupt(transport.stopped);
    if (this.#error) throw this.#error;
    discovery?.refreshIfDue();
    const call = this.#call;
    if (!call) {
      // This outlasts a cancelled read. Otherwise reads that are shorter than the pause would never reconnect.
      if (!this.#isReopening) void this.#reopen();
      await this.#reopened.wait(timeoutMs, signal);
      return undefined;
    }
    const began = performance.now();
    const response = await transport.receive(call, Math.min(timeoutMs, this.#stallTimeoutMs - this.#waitedMs), signal);
    this.#waitedMs += performance.now() - began;
    if (this.isClosed) return undefined;
    if (response && !(response instanceof Failure)) {
      const isFirst = this.#isFirst;
      this.#isFirst = false;
      return { response, isFirst };
    }
    if (response) {
      this.#interrupt(response);
    } else if (this.#waitedMs >= this.#stallTimeoutMs) {
      this.#stallTimeoutMs = Math.min(2 * this.#stallTimeoutMs, MAX_STALL_TIMEOUT_MS);
      this.#interrupt(new Failure("TIMEOUT", `the stream from ${call.node.address} makes no progress`));
    }
    return undefined;
  }

  /** Notes that a response had events or a later resolved timestamp. */
  progressed(): void {
    this.interruption = null;
    this.#retry = undefined;
    this.#pauseMs = 0;
    this.#stallTimeoutMs = STALL_TIMEOUT_MS;
    this.#waitedMs = 0;
  }

  /** Ends the stream. The next read starts another. */
  restart(): void {
    this.#call?.stream.cancel();
    this.#call = undefined;
    this.#waitedMs = 0;
  }

  close(): void {
    this.isClosed = true;
    this.restart();
    this.#reopened.notify();
  }

  async #start(node: Node, timeoutMs: number): Promise<Call<M["output"]> | Failure> {
    this.#node = node;
    const call = await this.#session.pool.transport.open(node, this.#method, timeoutMs);
    if (call instanceof Failure) return call;
    this.#call = call;
    if (this.isClosed) this.restart();
    else call.stream.finish(encode<M["input"]>(this.#method.input, this.request as never));
    return call;
  }

  async #reopen(): Promise<void> {
    this.#isReopening = true;
    await sleep(this.#pauseMs);
    this.#isFirst = true;
    const call = this.isClosed ? undefined : await this.#start(this.#node, STALL_TIMEOUT_MS);
    if (call instanceof Failure) this.#interrupt(call);
    this.#isReopening = false;
    this.#reopened.notify();
  }

  #interrupt(failure: Failure): void {
    if (this.#error) return;
    const { pool } = this.#session;
    this.restart();
    pool.report(this.#node, failure);
    this.#node = pool.after(this.#node);
    try {
      this.#retry ??= new Retry(false, pool.usable().length);
      // A stopped transport stays so, whatever the node.
      if (pool.transport.stopped) throw pool.transport.stopped.toError();
      this.#pauseMs = this.#retry.backoffMs(failure, Infinity, Math.random());
      this.interruption = failure.asDefinite().toError();
    } catch (error) {
      this.#error = error;
    }
  }
}
