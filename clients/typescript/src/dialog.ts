/** One `Transactions.Run` stream, on which a node runs a transaction until it commits (docs/using/grpc.md). */

import type { MessageInitShape } from "@bufbuild/protobuf";
import { Failure } from "./failure.ts";
import { RunRequestSchema, type RunResponse, type RunResponseSchema } from "./generated/drover/v1/transactions_pb.ts";
import { timedOut } from "./grpc/status.ts";
import { LARGE_BYTES, type Session } from "./session.ts";
import { type Call, encode } from "./transport.ts";

export type Step = NonNullable<MessageInitShape<typeof RunRequestSchema>["step"]>;

/** If a read fails with one of these, a newer snapshot may help. The node itself runs again only after a commit. */
const STALE_SNAPSHOT = new Set(["SNAPSHOT_TOO_OLD", "TXN_ABORTED", "TXN_CONFLICT", "TXN_TOO_OLD"]);
const OUT_OF_TIME = new Failure("TIMEOUT", "the timeout, which covers all runs of a transaction, has passed");

export interface DialogLimits {
  deadline: number;
  /** After this long without a response, another node gets the transaction. */
  stepTimeoutMs: number;
  signal: AbortSignal | undefined;
}

export class Dialog {
  /** Names the current run to `Settle`. */
  token: Uint8Array = new Uint8Array();
  /** Why the stream has ended. */
  failure: Failure | undefined;
  /** Set while a commit has been sent and is not known to have failed. */
  mayHaveCommitted = false;
  readonly #session: Session;
  readonly #call: Call<typeof RunResponseSchema>;
  readonly #limits: DialogLimits;
  #isWaiting = false;
  /** Whether the run's size alone may make its steps slow. */
  #isLarge = false;
  #sentBytes = 0;

  constructor(session: Session, call: Call<typeof RunResponseSchema>, limits: DialogLimits) {
    this.#session = session;
    this.#call = call;
    this.#limits = limits;
  }

  get isAborted(): boolean {
    return this.#limits.signal?.aborted ?? false;
  }

  /** Sends one request, and returns its response. The previous one must have returned. */
  async send(step: Step): Promise<RunResponse> {
    const { deadline, signal } = this.#limits;
    const { transport } = this.#session.pool;
    signal?.throwIfAborted();
    const remainingMs = Math.ceil(deadline - performance.now());
    this.failure ??= transport.stopped ?? (remainingMs > 0 ? undefined : OUT_OF_TIME);
    if (this.failure) throw this.failure.toError();

    const { keyspaceId } = this.#session;
    const request = encode(RunRequestSchema, { step, keyspaceId, timeoutMs: remainingMs, token: this.token });
    this.#sentBytes += request.length;
    this.#isLarge ||= this.#sentBytes > LARGE_BYTES || step.case === "deleteRange";
    this.mayHaveCommitted = step.case === "commit";
    this.#call.stream.send(request);
    this.#isWaiting = true;
    const response = await transport.receive(this.#call, this.#timeoutMs(step, remainingMs), signal);
    if (!response || response instanceof Failure) {
      signal?.throwIfAborted();
      throw this.#fail(response ?? timedOut(this.#call.node.address)).toError();
    }
    this.#isWaiting = false;
    this.token = response.token;
    if (response.runAgain) this.mayHaveCommitted = false;
    return response;
  }

  /** Aborts the run, unless its commit was sent. */
  close(): void {
    if (this.#isWaiting) this.#call.stream.cancel();
    else this.#call.stream.finish();
  }

  #timeoutMs(step: Step, remainingMs: number): number {
    if (this.#isLarge) return remainingMs;
    const timeoutMs = Math.min(this.#limits.stepTimeoutMs, remainingMs);
    // A commit may wait for other transactions, and a new stream would lose the reservation that its conflicts have earned.
    return step.case === "commit" ? Math.max(timeoutMs, remainingMs / 2) : timeoutMs;
  }

  #fail(failure: Failure): Failure {
    const isStale = !this.mayHaveCommitted && STALE_SNAPSHOT.has(failure.reason);
    this.mayHaveCommitted &&= Boolean(failure.traits.unknown);
    this.failure = isStale ? new Failure(failure.reason, failure.message, { transient: true }) : failure.asDefinite();
    return this.failure;
  }
}
