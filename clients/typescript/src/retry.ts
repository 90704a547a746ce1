/**
 * Decides whether a request is sent again, and which error ends it. Does no I/O.
 *
 * Once one attempt of a write has an unknown outcome, so has the write, until a result comes from the group's log.
 */

import { type DroverError, NONE_APPLIED, UnknownOutcomeError, definite } from "./errors.ts";
import type { Failure } from "./failure.ts";

/** If definite, these hold for all earlier attempts too. */
const FINAL = new Set(["IDEMPOTENCY_REUSED", "IDEMPOTENCY_SETTLED"]);
/** A shorter attempt would probably end with an unknown outcome. */
const SHORTEST_ATTEMPT_MS = 50;

/** The failed attempts of one request. */
export class Retry {
  attempts = 0;
  readonly #isWrite: boolean;
  readonly #endpoints: number;
  #timeouts = 0;
  #badEndpoints = 0;
  #fullDisks = 0;
  #isUnknown = false;
  /** The last definite failure other than a timeout. It explains more than an attempt that the deadline cut short. */
  #refusal: Failure | undefined;
  /** The last report of a lost majority, if only outages have followed it. */
  #lostMajority: Failure | undefined;

  constructor(isWrite: boolean, endpoints: number) {
    this.#isWrite = isWrite;
    this.#endpoints = endpoints;
  }

  /** Leaves time for another endpoint, in case this one is cut off. Doubles, in case the request is just slow. */
  attemptTimeoutMs(remainingMs: number): number {
    const timeoutMs = Math.min(Math.max(remainingMs / 3, 500), 2000) * 2 ** this.#timeouts;
    return this.#endpoints === 1 || remainingMs < 2 * timeoutMs ? remainingMs : timeoutMs;
  }

  /** Returns the pause before the next attempt, or throws the request's error. `jitter` is from 0 to 1. */
  backoffMs(failure: Failure, remainingMs: number, jitter: number): number {
    this.#record(failure);
    if (FINAL.has(failure.reason) && !failure.traits.unknown) throw failure.toError();
    const mayHaveSpace = failure.isDiskFull && this.#fullDisks < this.#endpoints;
    const mayHaveGoodEndpoint = this.#badEndpoints > 0 && this.#badEndpoints < this.#endpoints;
    if (failure.reason === "IDEMPOTENCY_EXPIRED" || !(failure.isTransient || mayHaveSpace || mayHaveGoodEndpoint)) {
      throw this.#error(failure.reason, failure.message, failure.traits.detail);
    }
    const exponentialMs = Math.min(5 * 2 ** (this.attempts - 1), 500);
    const pauseMs = Math.max(failure.traits.retryAfterMs ?? 0, (exponentialMs * (1 + jitter)) / 2);
    if (pauseMs + SHORTEST_ATTEMPT_MS >= remainingMs) throw this.#outOfTime(failure);
    return pauseMs;
  }

  #record(failure: Failure): void {
    const { unknown, badEndpoint, detail } = failure.traits;
    this.attempts += 1;
    this.#badEndpoints = badEndpoint ? this.#badEndpoints + 1 : 0;
    if (failure.isTimeout) this.#timeouts += 1;
    if (failure.isDiskFull) this.#fullDisks += 1;
    // After an expired key, the node cannot rule out earlier attempts, but the client knows them all.
    if (unknown && this.#isWrite && failure.reason !== "IDEMPOTENCY_EXPIRED") this.#isUnknown = true;
    if (!unknown && !failure.isTimeout) this.#refusal = failure;
    if (detail === "NO_MAJORITY") this.#lostMajority = failure;
    else if (!failure.isOutage) this.#lostMajority = undefined;
  }

  #outOfTime(last: Failure): DroverError {
    const cause = this.#lostMajority ?? (this.#isUnknown ? last : (this.#refusal ?? last));
    const message = `${cause.message}; ran out of time after ${this.attempts} attempt(s)`;
    if (this.#isUnknown) return this.#error("TIMEOUT_INDEFINITE", message, cause.traits.detail);
    return definite(this.#refusal?.reason ?? "TIMEOUT", message + NONE_APPLIED, cause.traits.detail);
  }

  #error(reason: string, message: string, detail: string | undefined): DroverError {
    return this.#isUnknown ? new UnknownOutcomeError(reason, message, { detail }) : definite(reason, message, detail);
  }
}
