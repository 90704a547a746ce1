import type { SecureContext } from "node:tls";
import type { Failure } from "./failure.ts";
import { Connection } from "./grpc/connection.ts";

/** For this long a new connection outlasts failures, so that many of them do not cause as many dials. */
const MIN_CONNECTION_AGE_MS = 1000;
/** For this long after an outage a node is not preferred. One that is cut off or full still responds to probes. */
const AVOID_MS = 5000;
const MAX_PROBE_INTERVAL_MS = 30_000;

/** One address: its health and its connections. */
export class Node {
  readonly address: string;
  /** Whether the caller gave the address. The others were learned from the cluster. */
  readonly isEndpoint: boolean;
  /** The node that responded to the last probe, or zero. */
  id = 0n;
  isResponsive = false;
  hasResponded = false;
  /** Whether a node advertises the address. Any other may lead to several nodes. */
  isDirect = false;
  nextProbeAt = -Infinity;
  #probeIntervalMs = 0;
  #failedAt = -Infinity;
  #connections: Connection[] = [];

  constructor(address: string, isEndpoint: boolean) {
    this.address = address;
    this.isEndpoint = isEndpoint;
  }

  get isHealthy(): boolean {
    return this.isResponsive && performance.now() - this.#failedAt >= AVOID_MS;
  }

  get isConnected(): boolean {
    return this.#connections.some((connection) => !connection.isClosed);
  }

  markResponsive(id: bigint): void {
    this.id = id;
    this.isResponsive = true;
    this.hasResponded = true;
    this.nextProbeAt = -Infinity;
    this.#probeIntervalMs = 0;
  }

  /** Delays the next background probe. */
  markUnreachable(): void {
    this.id = 0n;
    this.isResponsive = false;
    this.#probeIntervalMs = Math.min(2 * this.#probeIntervalMs + 1000, MAX_PROBE_INTERVAL_MS);
    this.nextProbeAt = performance.now() + this.#probeIntervalMs;
  }

  /** Has the next attempt probe first. Behind a load balancer, a new connection may also avoid the failure. */
  markFailed(failure: Failure): void {
    this.isResponsive = false;
    if (!failure.blamesNode) return;
    this.#failedAt = performance.now();
    if (this.isDirect && !failure.traits.badEndpoint) return;
    for (const connection of this.#connections) {
      if (!failure.isOutage || this.#failedAt - connection.dialedAt >= MIN_CONNECTION_AGE_MS) connection.retire();
    }
  }

  /** Returns a connection for one more stream. It may not be ready yet. */
  connection(tls: SecureContext | undefined): Connection {
    for (const connection of this.#connections) {
      if (connection.tls !== tls) connection.retire();
      if (connection.takesStreams) return connection;
    }
    const dialed = new Connection(this.address, tls);
    this.#connections = [...this.#connections.filter((connection) => !connection.isClosed), dialed];
    return dialed;
  }

  /** Closes each connection with its last stream. */
  disconnect(): void {
    for (const connection of this.#connections) connection.retire();
  }

  close(): void {
    for (const connection of this.#connections) connection.close();
  }
}
