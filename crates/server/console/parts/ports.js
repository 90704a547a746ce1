// The ports for etcd, Redis, AWS and S3 clients: their states on the nodes, and their commands.

import { status, traffic } from "../app/data.js";
import { h } from "../app/dom.js";
import { capitalize, duration, number, rate, total } from "../app/format.js";
import { badge, card, table } from "./widgets.js";

/** @type {Record<string, string>} */
const TONES = { ready: "good", waiting: "warn", importing: "warn", missing: "warn" };
const COLOURS = 6;

function allPorts() {
  return status.value?.nodes.flatMap(({ report }) => report?.ports ?? []) ?? [];
}

/** Earlier releases count only reads and writes. */
function countsCommands() {
  return !status.value?.nodes.some(({ report }) => /^0\.[0-4]\b/.test(report?.version ?? ""));
}

/** Empty unless the cluster has a port, and all nodes count its commands. */
export function protocols() {
  const served = new Set(allPorts().map((port) => port.protocol));
  return served.size > 0 && countsCommands() ? ["native", ...served] : [];
}

/** A protocol is absent until its first command. @param {TrafficPoint} point @param {string} protocol @returns {PortTraffic} */
function commands(point, protocol) {
  const idle = { per_second: 0, p50_ms: null, p99_ms: null, client_errors_per_second: 0, server_errors_per_second: 0 };
  return point.ports.find((port) => port.protocol === protocol) ?? { protocol, ...idle };
}

/** @param {TrafficPoint} point */
export function requestRate({ ports, reads, writes }) {
  return total((protocols().length > 0 ? ports : [reads, writes]).map((part) => part.per_second)) ?? 0;
}

/** The failures that are not a client's own mistake. @param {TrafficPoint} point */
export function errorRate({ ports, errors_per_second }) {
  return countsCommands() ? (total(ports.map((port) => port.server_errors_per_second)) ?? 0) : errors_per_second;
}

/** @param {keyof Requests} figure @returns {import("./chart.js").Series[]} */
export function portSeries(figure) {
  return protocols().map((name, index) => ({
    name,
    style: `series-${index % COLOURS}`,
    of: (point) => commands(point, name)[figure],
  }));
}

/** Stands out unless it is zero. @param {Figure} value @param {(value: Figure) => string} format */
export function errors(value, format) {
  return h("span", { class: Boolean(value) && "failing" }, format(value));
}

/** @param {PortStatus} port */
export function portBadge({ protocol, state }) {
  return state === "ready" ? badge(protocol) : badge(`${protocol} · ${state}`, TONES[state] ?? "bad");
}

/** @param {string} protocol */
function states(protocol) {
  const nodes = status.value?.nodes ?? [];
  if (protocol === "native") return "–";
  const ports = allPorts().filter((port) => port.protocol === protocol);
  const badges = [...Map.groupBy(ports, (port) => port.state)].map(([state, { length }]) =>
    badge(`${capitalize(state)} on ${length} of ${nodes.length}`, TONES[state] ?? "bad"),
  );
  return h("div.row", {}, badges);
}

export function clusterPorts() {
  const draw = (/** @type {Traffic} */ { points }) => {
    const point = points.at(-1);
    const rows = protocols().map((protocol) => ({ protocol, ...(point && commands(point, protocol)) }));
    return table(rows, [
      ["Protocol", ({ protocol }) => h("b", {}, protocol)],
      ["Nodes", ({ protocol }) => states(protocol)],
      ["Requests", (row) => rate(row.per_second), "figure"],
      ["Server errors", (row) => errors(row.server_errors_per_second, rate), "figure"],
      ["Client errors", (row) => rate(row.client_errors_per_second), "figure"],
      ["p50", (row) => duration(row.p50_ms), "figure"],
      ["p99", (row) => duration(row.p99_ms), "figure"],
    ]);
  };
  const aside = h("a", { href: "#/activity" }, "Clients and slow log");
  return protocols().length > 0 && card("Ports", traffic, draw, { aside, also: [status] });
}

/** @param {PortStatus[]} ports */
export function nodePorts(ports = []) {
  const draw = () =>
    table(ports, [
      ["Protocol", ({ protocol }) => h("b", {}, protocol)],
      ["State", ({ state }) => badge(capitalize(state), TONES[state] ?? "bad")],
      ["Address", ({ url }) => h("code", {}, url ?? "–")],
      ["Keyspace", ({ keyspace }) => keyspace],
      ["Requests", (port) => number(port.recent_requests), "figure"],
      ["Server errors", (port) => errors(port.recent_server_errors, number), "figure"],
      ["Over 0.8 s", (port) => number(port.recent_slow_requests), "figure"],
    ]);
  return ports.length > 0 && card("Ports", status, draw, { aside: h("span.muted", {}, "The last 30 seconds") });
}
