// Polls what the visible page shows. A source keeps its last value when a request fails, and says that it is stale.

import { asApiError, get } from "./api.js";
import { redraw } from "./dom.js";

/** A request that takes longer than this makes its source stale. */
const SLOW_MS = 4000;
/** A value gets this old only while its page or tab is hidden. */
const OLD_MS = 60_000;
/** A failed request is repeated after this time at the latest. */
const RETRY_MS = 3000;

/** The sources that the last drawing read. @type {Set<Source<any>>} */
const inUse = new Set();
/** The sources that depend on the address. @type {Map<string, Source<any>>} */
const onDemand = new Map();

/** @template T */
export class Source {
  /** @type {T | undefined} */
  #value;
  /** @type {import("./api.js").ApiError | undefined} */
  error;
  updatedAt = 0;
  #dueAt = 0;
  #requestedAt = 0;

  /** @param {string | ((previous?: T) => Promise<T>)} from A path or a loader. */
  constructor(from, intervalMs = 3000) {
    this.load = typeof from === "string" ? () => get(from) : from;
    this.intervalMs = intervalMs;
  }

  /** Reading the value keeps the source polled. */
  get value() {
    inUse.add(this);
    return this.#value;
  }

  /** Why the value is stale or missing, if it is. */
  get problem() {
    const isSlow = this.#requestedAt > 0 && Date.now() - this.#requestedAt > SLOW_MS;
    const isOld = this.updatedAt > 0 && Date.now() - this.updatedAt > OLD_MS;
    return this.error?.message ?? (isSlow || isOld ? "waiting for the node" : undefined);
  }

  expire() {
    this.#dueAt = 0;
    redraw();
  }

  async poll() {
    if (this.#requestedAt > 0 || Date.now() < this.#dueAt) return;
    this.#requestedAt = Date.now();
    this.#dueAt = Date.now() + this.intervalMs;
    try {
      this.#value = await this.load(this.#value);
      this.error = undefined;
      this.updatedAt = Date.now();
    } catch (error) {
      this.error = asApiError(error);
      this.#dueAt = Math.min(this.#dueAt, Date.now() + RETRY_MS);
    } finally {
      this.#requestedAt = 0;
      redraw();
    }
  }
}

/**
 * The source of a path. It lasts for as long as each drawing asks for it.
 * @param {string} path With a loader, any text that identifies what it loads.
 * @param {number} intervalMs
 * @param {(previous?: any) => Promise<any>} [load]
 * @returns {Source<any>}
 */
export function sourceOf(path, intervalMs, load) {
  const source = onDemand.get(path) ?? new Source(load ?? path, intervalMs);
  onDemand.set(path, source);
  inUse.add(source);
  return source;
}

/** Call this after each drawing. */
export function pollSources() {
  for (const [path, source] of onDemand) if (!inUse.has(source)) onDemand.delete(path);
  for (const source of inUse) source.poll();
  inUse.clear();
}

/** Keeps the feeds while they cannot be read, and the certificate of a node that has stopped reporting. @param {Status} [previous] */
async function loadStatus(previous) {
  /** @type {Status} */
  const status = await get("/v1/status");
  status.lastFeeds = status.feeds ? { feeds: status.feeds, seenAt: Date.now() } : previous?.lastFeeds;
  for (const node of status.nodes) {
    const reported = node.report?.next_certificate;
    const known = previous?.nodes.find((one) => one.node_id === node.node_id)?.lastCertificate;
    node.lastCertificate = reported ? { ...reported, seenAt: Date.now() } : known;
  }
  return status;
}

/** Without a majority, asks for what the node itself knows. @param {Backups} [previous] @returns {Promise<Backups>} */
async function loadBackups(previous) {
  try {
    return { ...(await get("/v1/backups")), seenAt: Date.now() };
  } catch {
    return { ...(await get("/v1/backups?stale=true")), seenAt: previous?.seenAt, isStale: true };
  }
}

/** Reads all events that the catalog keeps, unless none is new. @param {AuditLog} [previous] @returns {Promise<AuditLog>} */
async function loadAudit(previous) {
  const newest = (await get("/v1/audit?limit=1")).events[0]?.seq;
  return previous && previous.newest === newest
    ? previous
    : { ...(await get("/v1/audit?limit=10000&fold=true")), newest };
}

/** Reads all pages of one version of the route map, unless it is unchanged. @param {Routes} [previous] */
async function loadRoutes(previous) {
  if (previous && (await get("/v1/routes?limit=1")).version === previous.version) return previous;
  /** @type {Routes} */
  const map = await get("/v1/routes");
  while (map.next !== null) {
    const page = await get(`/v1/routes?version=${map.version}&start=${encodeURIComponent(map.next)}`);
    map.routes.push(...page.routes);
    map.next = page.next;
  }
  return map;
}

/** @type {Source<Session>} */
export const session = new Source("/v1/session");
export const status = new Source(loadStatus);
/** @type {Source<Traffic>} */
export const traffic = new Source("/v1/traffic", 5000);
/** @type {Source<{nodes: RegisteredNode[]}>} */
export const nodes = new Source("/v1/nodes", 5000);
/** @type {Source<{groups: Group[]}>} */
export const groups = new Source("/v1/groups", 5000);
/** @type {Source<Keyspaces>} */
export const keyspaces = new Source("/v1/keyspaces");
export const routes = new Source(loadRoutes);
/** @type {Source<HotRanges>} */
export const hotRanges = new Source("/v1/hot-ranges?limit=10000", 5000);
/** @type {Source<Jobs>} */
export const liveJobs = new Source("/v1/jobs?state=live", 900);
/** @type {Source<Jobs>} */
export const endedJobs = new Source("/v1/jobs?state=ended", 1900);
/** @type {Source<Policy>} */
export const policy = new Source("/v1/balance", 5000);
/** @type {Source<Plan>} */
export const plan = new Source("/v1/balance/plan", 5000);
export const audit = new Source(loadAudit, 5000);
export const backups = new Source(loadBackups, 5000);
/** @type {Source<{standby: Standby | null}>} */
export const standby = new Source("/v1/standby", 5000);
/** @type {Source<Clients>} */
export const clients = new Source("/v1/clients", 5000);
/** @type {Record<string, Source<SlowLog>>} */
export const slowLog = {
  "Newest first": new Source("/v1/slow?limit=250", 5000),
  "Slowest first": new Source("/v1/slow?limit=250&slowest=true", 5000),
};
/** @type {Source<{keyspaces: Grants[]}>} */
export const grants = new Source("/v1/kv/grants", 10_000);

/** Every route in key order, with the statistics that were measured for its current bounds. @returns {HotRange[]} */
export function measuredRoutes() {
  const measured = new Map(hotRanges.value?.ranges.map((range) => [range.route.start, range]));
  return (routes.value?.routes ?? []).map((route) => {
    const found = measured.get(route.start);
    if (found?.route.end === route.end) return { ...found, route };
    return { route, recent_load: null, bytes: null, hot_key: null, split_key: null };
  });
}

/** A source's value, unless it is stale. @template T @param {Source<T>} source */
export function current({ value, problem }) {
  return problem ? undefined : value;
}
