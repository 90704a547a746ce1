/** The errors of requests. Each is either definite or has an unknown outcome. */

import type { SettleRequest } from "./generated/drover/v1/kv_pb.ts";

export interface DroverErrorOptions extends ErrorOptions {
  detail?: string | undefined;
}

/** A request failed. */
export class DroverError extends Error {
  /** One of the stable names in docs/reference/errors.md, such as `KEY_EMPTY`. */
  readonly reason: string;
  /** Narrows the reason, such as `OVER_QUOTA`. */
  readonly detail: string | undefined;

  constructor(reason: string, message: string, options: DroverErrorOptions = {}) {
    super(`${reason}: ${message}`, options);
    this.name = new.target.name;
    this.reason = reason;
    this.detail = options.detail;
  }
}

/** Names a write to the cluster that it was sent to: by its idempotency key, or by the token of its run. */
export type Settlement = { history: string } & ({ write: SettleRequest } | { run: Uint8Array });

/** The write may have applied, or may still apply. Pass this error to `Client.settle` to find out. */
export class UnknownOutcomeError extends DroverError {
  /** @internal Absent for the calls of feeds, which are safe to repeat instead. */
  settlement: Settlement | undefined;
}

/** The request did not apply and never will. */
export class DefiniteError extends DroverError {}

/** The transaction did not commit. It may succeed with a newer snapshot. */
export class ConflictError extends DefiniteError {}

/** The history that a read or watch needs has been collected, or is another cluster's. */
export class SnapshotTooOldError extends DefiniteError {}

/** The credentials are missing or invalid, or do not cover the request. */
export class AccessDeniedError extends DefiniteError {}

/** The state of a feed forbids the request. */
export class FeedError extends DefiniteError {}

/** The feed does not exist, or was dropped. */
export class FeedNotFoundError extends FeedError {}

/** The feed cannot deliver its next change. Drop it, and rebuild what was derived from it. */
export class FeedBrokenError extends FeedError {}

/** Another consumer has opened the feed. */
export class FeedTakenOverError extends FeedError {}

/** The transaction did not commit, because its events are already acknowledged. Go on to the next ones. */
export class FeedAcknowledgedError extends FeedError {}

/** Another user has a feed with this name, keyspace and range. Pass `separate` to create one all the same. */
export class FeedOtherOwnerError extends FeedError {}

/** By detail or by reason. */
const CLASSES = new Map<string | undefined, typeof DefiniteError>([
  ["TXN_CONFLICT", ConflictError],
  ["TXN_ABORTED", ConflictError],
  ["TXN_TOO_OLD", ConflictError],
  ["SNAPSHOT_TOO_OLD", SnapshotTooOldError],
  ["UNAUTHENTICATED", AccessDeniedError],
  ["PERMISSION_DENIED", AccessDeniedError],
  ["FEED_NOT_FOUND", FeedNotFoundError],
  ["FEED_BROKEN", FeedBrokenError],
  ["FEED_TAKEN_OVER", FeedTakenOverError],
  ["FEED_ACKNOWLEDGED", FeedAcknowledgedError],
  ["FEED_OTHER_OWNER", FeedOtherOwnerError],
]);

export function definite(reason: string, message: string, detail?: string): DefiniteError {
  const kind = CLASSES.get(detail) ?? CLASSES.get(reason) ?? DefiniteError;
  return new kind(reason, message, { detail });
}

/** Ends the message of a request that ran out of time without any effect. */
export const NONE_APPLIED = ", of which none applied";

/** Makes an error the unknown outcome of a write. Any other than a `DroverError` is the reason of an `AbortSignal`. */
export function unknownOutcome(cause: unknown, settlement?: Settlement): UnknownOutcomeError {
  const failed = cause instanceof DroverError ? cause : cancelled(cause);
  // A definite failure is that of the request that asked for the outcome. It must not read as a verdict on the write.
  const message =
    failed instanceof DefiniteError
      ? `could not learn the outcome (${messageOf(failed).replace(NONE_APPLIED, "")})`
      : messageOf(failed);
  const advice = `the write may have applied: ${settlement ? "pass this error to Client.settle" : "repeat the call"}`;
  const options = { detail: failed.detail, ...("cause" in failed && { cause: failed.cause }) };
  const error = new UnknownOutcomeError(failed.reason, `${message}; ${advice}`, options);
  // It has the write's key, which a logger should not print.
  return Object.defineProperty(error, "settlement", { value: settlement, enumerable: false });
}

/** The error of a write that an `AbortSignal` has interrupted. */
export function cancelled(cause: unknown): UnknownOutcomeError {
  return new UnknownOutcomeError("CANCELLED", "the signal was aborted", { cause });
}

/** The message without its reason. */
export function messageOf({ reason, message }: DroverError): string {
  return message.slice(`${reason}: `.length);
}
