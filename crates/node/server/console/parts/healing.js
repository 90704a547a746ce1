// The under-replicated groups and their repair. Groups whose repairs are at the same point share a row.

import { status } from "../app/data.js";
import { h } from "../app/dom.js";
import { bytes, capitalize, count } from "../app/format.js";
import { pagedTable } from "./paging.js";
import { prose } from "./prose.js";
import { badge, bar, card } from "./widgets.js";

/** Absent while no group is under-replicated. */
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
  return repairs.length > 0 && card("Repair", status, draw, { aside });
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
