// The under-replicated groups and their repair. Groups whose repairs are at the same point share a row.

import { current, groups, status } from "../app/data.js";
import { h } from "../app/dom.js";
import { bytes, capitalize, count } from "../app/format.js";
import { pagedTable } from "./paging.js";
import { prose } from "./prose.js";
import { badge, bar, card, notice } from "./widgets.js";

/** Absent while no group is under-replicated, and no repair has left a node behind. */
export function repairCard() {
  const repairs = status.value?.healing.under_replicated ?? [];
  const alike = Map.groupBy(repairs, (one) => `${one.live_voters} ${one.voters} ${one.total_bytes} ${one.detail}`);
  const draw = () =>
    pagedTable(
      "repairs",
      [...alike.values()],
      [
        ["Groups", (all) => h("b", {}, all.map((one) => one.group_id).join(", ")), "list"],
        ["Live voters", ([one]) => `${one.live_voters} of ${one.voters}`],
        ["State", ([{ state }]) => badge(capitalize(state), { waiting: "warn", blocked: "bad" }[state] ?? "info")],
        [
          "Progress",
          ([one]) => h("div.row", {}, h("span", {}, prose(capitalize(one.detail))), copied(one)),
          "text wide",
        ],
      ],
    );
  const aside = h("span.muted", {}, count(repairs.length, "under-replicated group"));
  const ended = emptiedNodes().map((id) =>
    notice(
      "good",
      `Node ${id} is down and holds no replicas, so no repair is left for it. If it is gone for good, run \`drover node remove ${id}\`.`,
    ),
  );
  const content = () => [h("div", {}, ended), repairs.length > 0 && draw()];
  return repairs.length + ended.length > 0 && card("Repair", status, content, { aside });
}

/** The nodes that are down, and that no group counts on any more. */
function emptiedNodes() {
  const down = status.value?.healing.down_nodes.map((node) => node.node_id) ?? [];
  // Only a node that is down makes a page poll the groups for this.
  const replicas = down.length > 0 ? current(groups)?.groups.flatMap((group) => group.replicas) : undefined;
  return down.filter((id) => replicas?.every((replica) => replica.node_id !== id));
}

/** @param {Repair} repair */
function copied({ copied_bytes, total_bytes }) {
  if (copied_bytes === null || total_bytes === null) return null;
  return [bar(copied_bytes / total_bytes), h("span.muted", {}, `${bytes(copied_bytes)} of ${bytes(total_bytes)}`)];
}

/** @param {number} group */
export function underReplicatedBadge(group) {
  const repair = status.value?.healing.under_replicated.find((one) => one.group_id === group);
  if (!repair) return undefined;
  const voters = `${repair.live_voters} of ${repair.voters}`;
  const isLost = repair.state === "blocked" && 2 * repair.live_voters <= repair.voters;
  return isLost ? badge(`No majority · ${voters}`, "bad") : badge(`Under-replicated · ${voters}`, "warn");
}
