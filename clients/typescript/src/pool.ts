/**
 * Chooses the node for each attempt, and repeats the attempts of a request.
 *
 * Any node serves any request. A request goes to its key's leader if that is known and healthy, and otherwise to the
 * current node, which the pool keeps until it fails. Retries go through the other nodes in turn.
 *
 * A pool talks to one cluster for life. If another replaces that, the pool gets a successor.
 */

import { setTimeout as sleep } from "node:timers/promises";
import { debuglog } from "node:util";
import type { Credentials } from "./credentials.ts";
import { Discovery } from "./discovery.ts";
import { CLOSED, Failure, REPLACED } from "./failure.ts";
import { Node } from "./node.ts";
import { Retry } from "./retry.ts";
import { type Identity, Transport } from "./transport.ts";
import { abortable } from "./waiting.ts";

/** How many nodes a request expects behind an only endpoint that may be a load balancer. */
const BALANCED_NODES = 3;

const debug = debuglog("drover");

export interface PoolSettings {
  credentials: Credentials;
  expectCluster: string | undefined;
  discover: boolean;
}

export interface RunOptions {
  /** On the clock of `performance.now`. */
  deadline: number;
  signal?: AbortSignal | undefined;
  /** The id of the node to try first. */
  leader?: bigint | undefined;
  isWrite?: boolean | undefined;
  /** Gives each attempt all the remaining time. */
  isSlow?: boolean | undefined;
}

export type Attempt<T> = (node: Node, timeoutMs: number) => Promise<T | Failure>;

export class Pool {
  readonly transport: Transport;
  readonly discovery: Discovery | undefined;
  nodes: Node[];
  failedAt = -Infinity;
  successor: Pool | undefined;
  /** This cluster's time when the client followed it from another. */
  followedAt = 0n;
  /** A timestamp of the cluster, and the local time at which it arrived. */
  clock = { timestamp: 0n, sampledAt: -Infinity };
  readonly #settings: PoolSettings;
  /** The pools of all clusters that the client has used. */
  readonly #family: Pool[];
  #current: Node;
  /** Nodes that have left the cluster, for as long as a stream uses them. */
  #removed: Node[] = [];

  constructor(addresses: string[], identity: Identity, settings: PoolSettings, family: Pool[] = []) {
    this.transport = new Transport(settings.credentials, identity, (node, successor) => this.#follow(node, successor));
    this.discovery = settings.discover ? new Discovery(this) : undefined;
    this.nodes = addresses.map((address) => new Node(address, true));
    this.#current = this.nodes[0]!;
    this.#settings = settings;
    this.#family = family;
    family.push(this);
  }

  /** The endpoints, and the learned nodes that have ever responded. */
  usable(): Node[] {
    return this.nodes.filter((node) => node.isEndpoint || node.hasResponded);
  }

  /** Calls `attempt` until it succeeds. After the signal, one in flight still runs, so that a hung node is noticed. */
  async run<T>(attempt: Attempt<T>, options: RunOptions): Promise<T> {
    const { deadline, signal, leader, isWrite = false } = options;
    let node = (leader && this.nodes.find((one) => one.id === leader && one.isHealthy)) || this.#current;
    const choices = this.usable().length;
    const retry = new Retry(isWrite, choices > 1 || node.isDirect ? choices : BALANCED_NODES);
    for (;;) {
      signal?.throwIfAborted();
      const result = await abortable(this.#attempt(node, attempt, retry, options), signal);
      if (!(result instanceof Failure)) return result;
      await abortable(sleep(retry.backoffMs(result, deadline - performance.now(), Math.random())), signal);
      node = this.after(node);
    }
  }

  /** Moves on from a node that another may do better than, so that the next request does not wait for it too. */
  report(node: Node, failure: Failure): void {
    debug("an attempt on %s failed: %s: %s", node.address, failure.reason, failure.message);
    if (!failure.isTransient && !failure.blamesNode) return;
    node.markFailed(failure);
    this.failedAt = performance.now();
    if (this.#current === node) this.#current = this.after(node);
  }

  /** The node to try after this one. */
  after(node: Node): Node {
    const usable = this.usable();
    return usable[(usable.indexOf(node) + 1) % usable.length]!;
  }

  /** Takes the cluster's node ids by address. Endpoints stay, and a node that one leads to is not dialed again. */
  learn(advertised: Map<string, bigint>): void {
    const kept = this.nodes.filter((node) => node.isEndpoint || advertised.has(node.address));
    const removed = this.nodes.filter((node) => !kept.includes(node));
    for (const [address, id] of advertised) {
      if (!kept.some((node) => node.address === address || node.id === id)) kept.push(new Node(address, false));
    }
    for (const node of kept) node.isDirect ||= advertised.has(node.address);
    for (const node of removed) node.disconnect();
    this.nodes = kept;
    this.#removed = [...this.#removed, ...removed].filter((node) => node.isConnected);
    if (!kept.includes(this.#current)) this.#current = kept[0]!;
  }

  close(): void {
    for (const pool of this.#family) {
      pool.transport.stopped = CLOSED;
      for (const node of [...pool.nodes, ...pool.#removed]) node.close();
    }
  }

  async #attempt<T>(node: Node, attempt: Attempt<T>, retry: Retry, options: RunOptions): Promise<T | Failure> {
    let result: T | Failure | undefined;
    if (retry.attempts || !node.isResponsive) {
      result = await this.transport.probe(node, retry.attemptTimeoutMs(options.deadline - performance.now()));
    }
    if (!result) {
      options.signal?.throwIfAborted();
      const remainingMs = options.deadline - performance.now();
      result = await attempt(node, options.isSlow ? remainingMs : retry.attemptTimeoutMs(remainingMs));
    }
    if (result instanceof Failure) this.report(node, result);
    return result;
  }

  #follow(found: Node, identity: Identity): void {
    const { expectCluster = identity.cluster } = this.#settings;
    if (identity.cluster !== expectCluster) return;
    // The endpoints may be among the nodes that a recovery has left out.
    const endpoints = this.nodes.filter((node) => node.isEndpoint).map((node) => node.address);
    this.successor = new Pool([...new Set([found.address, ...endpoints])], identity, this.#settings, this.#family);
    this.transport.stopped = REPLACED;
    for (const node of this.nodes) node.disconnect();
    process.emitWarning(
      `cluster ${identity.cluster} has replaced this client's, which now follows it`,
      "DroverWarning",
    );
  }
}
