// One node: its CPU, memory, disk, ports and replicas.

import { groups, nodes, status } from "../app/data.js";
import { h } from "../app/dom.js";
import { bytes, capitalize, cores, dateTime, duration, number } from "../app/format.js";
import { explainButton } from "../parts/explain.js";
import { repairCard, underReplicatedBadge } from "../parts/healing.js";
import { nodePorts } from "../parts/ports.js";
import { pagedTable } from "../parts/paging.js";
import { badge, bar, card, empty, facts, notice } from "../parts/widgets.js";
import { groupName, nodeLink, nodeState } from "./nodes.js";

/** @param {number} id */
export function nodePage(id) {
  const node = status.value?.nodes.find((one) => one.node_id === id);
  if (!node) return card("Node", status, () => empty("The cluster has no such node."));
  return [
    h("ol.trail", {}, h("li", {}, h("a", { href: "#/nodes" }, "Nodes")), h("li", {}, h("b", {}, `Node ${id}`))),
    card("Status", status, () => summary(node), { aside: explainButton("node", id), also: [nodes] }),
    node.report ? gauges(node.report) : repairCard(),
    nodePorts(node.report?.ports),
    card("Replicas", status, () => replicas(node), { also: [groups] }),
  ];
}

/** @param {NodeStatus} node */
function summary(node) {
  const { report, error } = node;
  return [
    error && notice("bad", `The node does not respond: ${error}`),
    facts({
      State: nodeState(node),
      Address: node.grpc_address,
      "Admin address": report?.admin_address,
      Zone: report?.zone,
      Version: report?.version,
      Uptime: report && duration(report.uptime_ms),
    }),
  ];
}

/** @param {NodeReport} report */
function gauges({ resources, disk_used_bytes, disk_free_bytes, disk_reserve_bytes }) {
  const space = `${bytes(disk_free_bytes)} free, ${bytes(disk_reserve_bytes)} of it reserved`;
  return h(
    "div.gauges",
    {},
    gauge("CPU", resources?.cpu_used_millicores, resources?.cpu_limit_millicores, cores, "Cores in the last seconds"),
    gauge("Memory", resources?.memory_used_bytes, resources?.memory_limit_bytes, bytes, "Resident"),
    gauge("Disk", disk_used_bytes, disk_used_bytes + disk_free_bytes, bytes, space),
  );
}

/** @param {string} title @param {Figure} used @param {Figure} limit @param {(value: Figure) => string} format @param {string} note */
function gauge(title, used, limit, format, note) {
  const draw = () => [
    h("b", {}, format(used)),
    h("span.muted", {}, ` of ${format(limit)}`),
    bar(limit ? (used ?? 0) / limit : 0),
  ];
  return card(title, status, draw, { aside: h("span.muted", {}, note) });
}

/** The replicas that the node reports, and those that the catalog assigns to it. @param {NodeStatus} node */
function replicas({ node_id, report }) {
  const assigned = groups.value?.groups.filter((group) => group.replicas.some((one) => one.node_id === node_id)) ?? [];
  const ids = new Set([...assigned, ...(report?.replicas ?? [])].map((one) => one.group_id));
  const rows = [...ids]
    .sort((a, b) => a - b)
    .map((id) => ({ id, replica: report?.replicas.find((one) => one.group_id === id) }));
  if (rows.length === 0) return empty(groups.value ? "The node has no replicas." : "Its replicas are not known.");
  return pagedTable("page", rows, [
    ["Group", ({ id }) => groupName(id)],
    [
      "Role",
      ({ id, replica }) => [roleBadge(replica?.role), " ", underReplicatedBadge(id), " ", replica?.error],
      "text",
    ],
    ["Leader", ({ replica }) => (replica?.leader ? nodeLink(replica.leader) : "–")],
    ["Term", ({ replica }) => number(replica?.term), "figure"],
    ["Committed", ({ replica }) => number(replica?.committed_index), "figure"],
    ["Applied", ({ replica }) => number(replica?.applied_index), "figure"],
    ["Store size", ({ replica }) => bytes(replica?.state_bytes), "figure"],
    ["Last verified", ({ replica }) => (replica?.verified_unix_ms ? dateTime(replica.verified_unix_ms) : "–")],
  ]);
}

function roleBadge(role = "no report") {
  const tone = { leader: "info", follower: "", stopped: "bad", "no report": "bad" }[role] ?? "warn";
  return badge(role === "unspecified" ? "Starting" : capitalize(role), tone);
}
