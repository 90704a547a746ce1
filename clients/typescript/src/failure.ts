import { type DefiniteError, definite } from "./errors.ts";

const TIMEOUTS = new Set(["TIMEOUT", "TIMEOUT_INDEFINITE"]);
const OUTAGES = TIMEOUTS.union(new Set(["SHUTTING_DOWN", "UNAVAILABLE"]));
const TRANSIENT = OUTAGES.union(
  new Set([
    "CUTOVER_PENDING",
    "LOCKED",
    "NOT_LEADER",
    "OVERLOADED",
    "REPLICA_STOPPED",
    "ROUTE_FENCED",
    "ROUTE_MOVED",
    "STALE_ROUTE",
    "TIMESTAMP_TOO_LOW",
  ]),
);

export interface FailureTraits {
  /** The attempt may have applied. */
  unknown?: boolean;
  /** Another attempt may succeed, although the reason does not say so. */
  transient?: boolean;
  /** Waiting will not help, but another endpoint may. */
  badEndpoint?: boolean;
  retryAfterMs?: number;
  /** One of the details in docs/reference/errors.md. */
  detail?: string | undefined;
  /** `CLUSTER/HISTORY` of the node's cluster, if that has replaced the client's. */
  successor?: string | undefined;
}

/** Why one attempt failed. Attempts return it, and only `Retry` turns it into the error of a request. */
export class Failure {
  readonly reason: string;
  readonly message: string;
  readonly traits: FailureTraits;

  constructor(reason: string, message: string, traits: FailureTraits = {}) {
    this.reason = reason;
    this.message = message;
    this.traits = traits;
  }

  get isTransient(): boolean {
    return Boolean(this.traits.unknown || this.traits.transient) || TRANSIENT.has(this.reason);
  }

  get isTimeout(): boolean {
    return TIMEOUTS.has(this.reason);
  }

  /** Whether the node may be down or cut off from its peers. */
  get isOutage(): boolean {
    return OUTAGES.has(this.reason);
  }

  /** Whether the node lacks space. A quota, which has the same reason, holds on every node. */
  get isDiskFull(): boolean {
    return this.reason === "DISK_FULL" && this.traits.detail !== "OVER_QUOTA";
  }

  /** Whether other nodes probably do better for a while. */
  get blamesNode(): boolean {
    return this.isOutage || this.isDiskFull || Boolean(this.traits.badEndpoint);
  }

  /** The same failure, for an attempt that is known to have changed nothing. */
  asDefinite(): Failure {
    return new Failure(this.isTimeout ? "TIMEOUT" : this.reason, this.message, { ...this.traits, unknown: false });
  }

  toError(): DefiniteError {
    return definite(this.reason, this.message, this.traits.detail);
  }
}

export const CLOSED = new Failure("FAILED_PRECONDITION", "the client is closed");
export const REPLACED = new Failure(
  "WRONG_CLUSTER",
  "another cluster has replaced the one on which this began; start again",
);
