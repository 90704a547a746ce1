/**
 * Learns the cluster's nodes, routes and leaders.
 *
 * A request starts a refresh when one is due, and never waits for it, so an idle client makes no calls. An advertised
 * address gets requests only after it has responded to a probe, because it may be unreachable from here.
 */

import { debuglog } from "node:util";
import { toAddress } from "./endpoints.ts";
import { Failure } from "./failure.ts";
import { Cluster, type Topology } from "./generated/drover/v1/cluster_pb.ts";
import { Distribution, type ListRoutesResponse } from "./generated/drover/v1/distribution_pb.ts";
import type { Node } from "./node.ts";
import type { Pool } from "./pool.ts";
import { Routes } from "./routes.ts";
import { encode } from "./transport.ts";

/** The time between refreshes, for each page of routes. The shorter one applies after a failure. */
const INTERVAL_MS = 5000;
const MIN_INTERVAL_MS = 500;
const CALL_TIMEOUT_MS = 3000;

const debug = debuglog("drover");

export class Discovery {
  routes = new Routes();
  readonly #pool: Pool;
  #beganAt = -Infinity;
  /** Infinite during a refresh. */
  #endedAt = -Infinity;
  #pages = 1;
  #revision = 0n;

  constructor(pool: Pool) {
    this.#pool = pool;
  }

  refreshIfDue(): void {
    const intervalMs = this.#pool.failedAt >= this.#beganAt ? MIN_INTERVAL_MS : INTERVAL_MS;
    if (performance.now() - this.#endedAt < intervalMs * this.#pages) return;
    this.#beganAt = performance.now();
    this.#endedAt = Infinity;
    void this.#refresh().finally(() => (this.#endedAt = performance.now()));
  }

  async #refresh(): Promise<void> {
    const pool = this.#pool;
    // The source varies, because each node is certain only of the leaders of its own groups.
    const healthy = pool.nodes.filter((node) => node.isHealthy);
    const sources = healthy.length ? healthy : pool.usable();
    const source = sources[Math.floor(Math.random() * sources.length)]!;
    const topology = (await this.#loadRoutes(source)) ?? (await this.#topology(source));
    if (topology instanceof Failure) return pool.report(source, topology);
    // A load balancer may lead to another node than before.
    await this.#probe(pool.nodes.filter((node) => node.isEndpoint && !(node.isResponsive && node.isDirect)));
    if (topology.revision >= this.#revision) {
      this.#revision = topology.revision;
      pool.learn(this.#dialable(topology));
    }
    await this.#probe(pool.nodes.filter((node) => !node.isEndpoint && !node.isResponsive));
  }

  async #loadRoutes(source: Node): Promise<Failure | undefined> {
    const method = Distribution.method.listRoutes;
    const pages: ListRoutesResponse[] = [];
    for (let start: Uint8Array | undefined = new Uint8Array(); start; start = pages.at(-1)?.next) {
      const page = await this.#pool.transport.unary(source, method, encode(method.input, { start }), CALL_TIMEOUT_MS);
      if (page instanceof Failure) return page;
      pages.push(page);
    }
    this.routes = new Routes(pages, this.routes);
    this.#pages = pages.length;
    return undefined;
  }

  #topology(source: Node): Promise<Topology | Failure> {
    const method = Cluster.method.watchTopology;
    return this.#pool.transport.unary(source, method, encode(method.input, { onlyNodes: true }), CALL_TIMEOUT_MS);
  }

  async #probe(nodes: Node[]): Promise<void> {
    const due = nodes.filter((node) => performance.now() >= node.nextProbeAt);
    await Promise.all(
      due.map(async (node) => {
        if (await this.#pool.transport.probe(node, CALL_TIMEOUT_MS)) node.markUnreachable();
      }),
    );
  }

  /** The node ids by address. The rules for endpoints apply, so a token never leaves loopback in plaintext. */
  #dialable(topology: Topology): Map<string, bigint> {
    const { tls, token } = this.#pool.transport.credentials.current();
    const found = new Map<string, bigint>();
    for (const { grpcAddress, nodeId } of topology.nodes) {
      try {
        found.set(toAddress(grpcAddress, { hasTls: Boolean(tls), hasToken: Boolean(token) }), nodeId);
      } catch (error) {
        debug("the address of node %d is not used: %s", nodeId, (error as Error).message);
      }
    }
    return found;
  }
}
