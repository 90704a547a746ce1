// The verdict, its reasons, and what the cluster is doing now.

import { current, groups, hotRanges, liveJobs, routes, status, traffic } from "../app/data.js";
import { h } from "../app/dom.js";
import { bytes, capitalize, duration, number, rate, total } from "../app/format.js";
import { chart } from "../parts/chart.js";
import { feedsCard } from "../parts/feeds.js";
import { repairCard } from "../parts/healing.js";
import { liveJob } from "../parts/job.js";
import { keyMap } from "../parts/key-map.js";
import { clusterPorts, errorRate, errors, portSeries, protocols, requestRate } from "../parts/ports.js";
import { resilienceCard, standbyCard } from "../parts/resilience.js";
import { prose } from "../parts/prose.js";
import { badge, card, facts, headline, notice, staleness } from "../parts/widgets.js";
import { nodeTable } from "./nodes.js";

/** @typedef {import("../parts/chart.js").Series} Series */

/** @type {Record<string, string>} */
const MEANINGS = {
  healthy: "Every group serves, and nothing has failed.",
  degraded: "Something has failed, but every group serves.",
  unavailable: "At least one group cannot serve.",
  unknown: "There is no current report from this node.",
};
/** @type {Series[]} */
const THROUGHPUT = [
  { name: "Reads", style: "reads", of: (point) => point.reads.per_second },
  { name: "Writes", style: "writes", of: (point) => point.writes.per_second },
];
const ERRORS = { name: "Errors", style: "errors", of: errorRate };
/** @type {Series[]} */
const LATENCY = [
  { name: "Read p99", style: "reads", of: (point) => point.reads.p99_ms },
  { name: "p50", style: "reads dashed", of: (point) => point.reads.p50_ms },
  { name: "Write p99", style: "writes", of: (point) => point.writes.p99_ms },
  { name: "p50", style: "writes dashed", of: (point) => point.writes.p50_ms },
];
const MOVES_SHOWN = 3;
const PROBLEMS_SHOWN = 3;

export function overviewPage() {
  const moves = liveJobs.value?.jobs.length ?? 0;
  const aside = h("a", { href: "#/moves" }, moves > MOVES_SHOWN ? `All ${moves} moves` : "All moves");
  return [
    health(),
    standbyCard(),
    repairCard(),
    resilienceCard(),
    h("div.pair", {}, charts()),
    clusterPorts(),
    feedsCard(),
    keyMap(),
    moves > 0 && card("Live moves", liveJobs, ({ jobs }) => jobs.slice(-MOVES_SHOWN).map(liveJob), { aside }),
    nodeTable(),
  ];
}

/** With ports, the charts show the clients' commands instead of the reads and writes that those cause. */
function charts() {
  const hasPorts = protocols().length > 0;
  const requests = hasPorts ? portSeries("per_second") : THROUGHPUT;
  // The first line is on top, and the errors equal the requests if all fail.
  const throughput = traffic.value?.points.some(errorRate) ? [ERRORS, ...requests] : [...requests, ERRORS];
  return [
    trafficCard("Throughput", throughput, rate),
    hasPorts ? trafficCard("Latency (p99)", portSeries("p99_ms"), duration) : trafficCard("Latency", LATENCY, duration),
  ];
}

function health() {
  const report = status.value;
  const { title, tone } = headline(current(status));
  const fixes = Map.groupBy(report?.problems ?? [], (problem) => problem.fix);
  return h(
    "section.card.health",
    { class: tone, "aria-label": "Health" },
    h("div.summary", {}, h("div", {}, h("h2", {}, title), h("span.muted", {}, meaning(current(status)))), totals()),
    status.problem && staleness(status),
    h(
      "ul.findings",
      { class: status.problem && "stale" },
      [...fixes].map(([fix, problems]) =>
        finding(
          badge("Problem", "bad"),
          problems.map((one) => one.message),
          fix,
        ),
      ),
      report?.warnings.map((warning) => finding(badge("Warning", "warn"), [warning])),
    ),
  );
}

/** @param {Status | undefined} report */
function meaning(report) {
  if (!report?.refusals.length) return MEANINGS[report?.verdict ?? "unknown"];
  const causes = `${report.refusals.join("; ")}.`;
  return report.verdict === "healthy" ? capitalize(causes) : `${MEANINGS[report.verdict]} Refusing writes: ${causes}`;
}

/** @param {View} label @param {string[]} messages Problems that share the fix. */
function finding(label, messages, fix = "") {
  const lines = messages.map((message) => h("div", {}, prose(capitalize(message))));
  const more = lines.splice(PROBLEMS_SHOWN);
  const folded = more.length > 0 && h("details", {}, h("summary", {}, `${more.length} more`), more);
  return h("li", {}, label, h("div", {}, lines, folded, fix && h("div.muted", {}, "Fix: ", prose(fix))));
}

function totals() {
  const nodes = current(status)?.nodes;
  const sizes = current(hotRanges)?.groups.map((group) => group.bytes) ?? [];
  const latest = current(traffic)?.points.at(-1);
  return facts({
    "Nodes up": nodes ? `${nodes.filter((node) => node.report).length} of ${nodes.length}` : number(null),
    Groups: number(current(groups)?.groups.length),
    Routes: number(current(routes)?.routes.length),
    "Estimated data": bytes(sizes.includes(null) ? null : total(sizes)),
    Requests: rate(latest && requestRate(latest)),
    Errors: errors(latest && errorRate(latest), rate),
  });
}

/** @param {string} title @param {Series[]} series @param {(value: number | null) => string} format */
function trafficCard(title, series, format) {
  const draw = (/** @type {Traffic} */ value) => [
    value.silent_nodes.length > 0 &&
      notice("warn", `Excludes node ${value.silent_nodes.join(", node ")}, which did not report.`),
    chart(value, series, format),
  ];
  const isPartial = new Set(traffic.value?.points.map((point) => point.nodes)).size > 1;
  return card(title, traffic, draw, {
    aside: h("span.muted", {}, isPartial ? "Cluster-wide, each node since its start" : "Cluster-wide"),
  });
}
