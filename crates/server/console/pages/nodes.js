// Nodes, and the groups that they replicate.

import { groups, hotRanges, nodes, routes, status } from "../app/data.js";
import { h } from "../app/dom.js";
import { bytes, capitalize, cores, countdown, duration, number, rate } from "../app/format.js";
import { explainButton } from "../parts/explain.js";
import { repairCard, underReplicatedBadge } from "../parts/healing.js";
import { portBadge } from "../parts/ports.js";
import { pagedTable } from "../parts/paging.js";
import { badge, card } from "../parts/widgets.js";

export function nodesPage() {
  return [repairCard(), nodeTable(), card("Groups", groups, groupTable, { also: [status, hotRanges, routes] })];
}

export function nodeTable() {
  const draw = (/** @type {Status} */ value) =>
    pagedTable("nodes", value.nodes, [
      ["Node", (node) => nodeLink(node.node_id)],
      ["State", nodeState],
      ["Address", (node) => [h("code", {}, node.grpc_address), h("div.ports", {}, node.report?.ports.map(portBadge))]],
      ["Zone", ({ report }) => report?.zone ?? "–"],
      ["Version", ({ report }) => report?.version ?? "–"],
      ["Uptime", ({ report }) => duration(report?.uptime_ms), "figure"],
      ["Replicas", ({ report }) => number(report?.replicas.length), "figure"],
      ["Leaders", ({ report }) => number(report?.replicas.filter(({ role }) => role === "leader").length), "figure"],
      ["CPU cores", ({ report }) => cores(report?.resources?.cpu_used_millicores), "figure"],
      ["Memory", ({ report }) => bytes(report?.resources?.memory_used_bytes), "figure"],
      ["Disk used", ({ report }) => bytes(report?.disk_used_bytes), "figure"],
      ["Disk free", ({ report }) => bytes(report?.disk_free_bytes), "figure"],
      ["Planner", (node) => explainButton("node", node.node_id), "action"],
    ]);
  return card("Nodes", status, draw, { also: [nodes] });
}

/** @param {number} id */
export function nodeLink(id) {
  return h("a.name", { href: `#/nodes?id=${id}` }, `Node ${id}`);
}

/** @param {number} id */
export function groupName(id) {
  return [h("b", {}, id), id === 1 && h("span.muted", {}, " catalog")];
}

/** @param {NodeStatus} node */
export function nodeState({ node_id, report, error }) {
  const registered = nodes.value?.nodes.find((node) => node.node_id === node_id);
  if (!report) {
    const left = status.value?.healing.down_nodes.find((node) => node.node_id === node_id)?.replace_in_ms;
    const due = left != null && h("div.muted", {}, left > 0 ? `replaced in ${countdown(left)}` : "replacement due");
    return h("div", { title: error ?? "" }, badge("Down", "bad"), due);
  }
  if (report.disk_stalled) return badge("Disk stalled", "bad");
  if (report.disk_full) return badge("Disk full", "bad");
  if (report.stopping) return badge("Stopping", "warn");
  if (registered?.decommissioning) return badge("Decommissioning", "warn");
  return registered?.draining ? badge("Draining", "warn") : badge("Up", "good");
}

/** @param {{groups: Group[]}} value */
function groupTable(value) {
  const measured = new Map(hotRanges.value?.groups.map((group) => [group.group_id, group]));
  const owned = routes.value && Map.groupBy(routes.value.routes, (route) => route.group_id);
  return pagedTable("groups", value.groups, [
    ["Group", ({ group_id }) => groupName(group_id)],
    [
      "State",
      (group) =>
        h("div.row", {}, groupState(group), underReplicatedBadge(group.group_id), group.pinned && badge("Pinned")),
    ],
    [
      "Replicas",
      (group) =>
        h(
          "div.row",
          {},
          group.replicas.map((replica) => replicaBadge(group, replica)),
        ),
    ],
    ["Routes", ({ group_id }) => number(owned && (owned.get(group_id)?.length ?? 0)), "figure"],
    ["Average load", ({ group_id }) => rate(measured.get(group_id)?.load), "figure"],
    ["Estimated size", ({ group_id }) => bytes(measured.get(group_id)?.bytes), "figure"],
    ["Planner", ({ group_id }) => explainButton("group", group_id), "action"],
  ]);
}

/** @param {Group} group */
function groupState({ group_id, state, leader }) {
  if (state !== "active") return badge(capitalize(state), "warn");
  return leader === null ? badge("No leader", "bad") : !underReplicatedBadge(group_id) && badge("Active", "good");
}

/** @param {Group} group @param {Group["replicas"][number]} replica */
function replicaBadge(group, { node_id, state }) {
  const node = status.value?.nodes.find((one) => one.node_id === node_id);
  const role = node?.report?.replicas.find((one) => one.group_id === group.group_id)?.role;
  if (node?.error || role === "stopped") return badge(`Node ${node_id} · ${role ?? "down"}`, "bad");
  if (state !== "active") return badge(`Node ${node_id} · ${state}`, "warn");
  return group.leader === node_id ? badge(`Node ${node_id} · leader`, "info") : badge(`Node ${node_id}`);
}
