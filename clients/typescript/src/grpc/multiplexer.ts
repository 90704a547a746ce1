/**
 * Sends concurrent calls on single keys over one `Kv.Session` stream.
 *
 * The calls of one turn of the event loop share a message, and the node batches its answers likewise. A stream for each
 * call would cost both sides several times the CPU.
 */

import { create, toBinary } from "@bufbuild/protobuf";
import { Failure } from "../failure.ts";
import {
  type SessionAnswer,
  type SessionCall,
  SessionCallSchema,
  SessionRequestSchema,
  type SessionResponseSchema,
} from "../generated/drover/v1/kv_pb.ts";
import { fromStatus, lost, timedOut } from "./status.ts";
import type { Stream } from "./stream.ts";

/** A call with more bytes of keys and values needs its own stream, so that it delays no others. */
export const MAX_CALL_BYTES = 64 << 10;
/** A message takes no more calls once it has this many, or this size. */
const MESSAGE_CALLS = 512;
const MESSAGE_BYTES = 256 << 10;

export type Answer = Exclude<SessionAnswer["answer"]["value"], Uint8Array | undefined>;

interface Waiter {
  resolve(result: Answer | Failure): void;
  timer: NodeJS.Timeout;
}

export class Multiplexer {
  readonly #address: string;
  readonly #stream: Stream<typeof SessionResponseSchema>;
  readonly #waiters = new Map<number, Waiter>();
  #lastId = 0;
  #unsent: SessionCall[] = [];
  #unsentBytes = 0;

  constructor(address: string, stream: Stream<typeof SessionResponseSchema>) {
    this.#address = address;
    this.#stream = stream;
    void this.#receiveAll();
  }

  get hasEnded(): boolean {
    return this.#stream.hasEnded;
  }

  call(call: SessionCall["call"], bytes: number, timeoutMs: number): Promise<Answer | Failure> {
    return new Promise((resolve) => {
      const id = ++this.#lastId;
      const timer = setTimeout(() => this.#resolve(id, timedOut(this.#address)), timeoutMs);
      this.#waiters.set(id, { resolve, timer });
      const message = create(SessionCallSchema);
      message.id = BigInt(id);
      message.call = call;
      const count = this.#unsent.push(message);
      this.#unsentBytes += bytes;
      if (count === MESSAGE_CALLS || this.#unsentBytes >= MESSAGE_BYTES) this.#flush();
      else if (count === 1) setImmediate(() => this.#flush());
    });
  }

  /** Lets the stream end once the node has answered the calls so far. */
  finish(): void {
    this.#flush();
    this.#stream.finish();
  }

  #flush(): void {
    if (!this.#unsent.length) return;
    this.#stream.send(toBinary(SessionRequestSchema, create(SessionRequestSchema, { calls: this.#unsent })));
    this.#unsent = [];
    this.#unsentBytes = 0;
  }

  async #receiveAll(): Promise<void> {
    for (;;) {
      const response = await this.#stream.receive(Infinity);
      if (response instanceof Failure) return this.#fail(response);
      for (const { id, answer } of response?.answers ?? []) {
        const result = answer.case === "error" ? fromStatus(answer.value) : answer.value;
        this.#resolve(Number(id), result ?? lost(this.#address, "an answer cannot be decoded"));
      }
    }
  }

  /** If the stream's failure is definite, the calls without an answer did not run. */
  #fail(failure: Failure): void {
    for (const { id } of this.#unsent.splice(0)) this.#resolve(Number(id), failure.asDefinite());
    for (const id of this.#waiters.keys()) this.#resolve(id, failure);
  }

  #resolve(id: number, result: Answer | Failure): void {
    const waiter = this.#waiters.get(id);
    this.#waiters.delete(id);
    clearTimeout(waiter?.timer);
    waiter?.resolve(result);
  }
}
