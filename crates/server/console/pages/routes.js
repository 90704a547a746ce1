// The map of the key space, and its routes as a table.

import { hotRanges, measuredRoutes, routes } from "../app/data.js";
import { h } from "../app/dom.js";
import { bytes, rate } from "../app/format.js";
import { contains, keyLabel, routeKey } from "../app/keys.js";
import { explainButton } from "../parts/explain.js";
import { keyMap } from "../parts/key-map.js";
import { moveButton } from "../parts/route.js";
import { chosenOrder, orderBox, pagedTable, searchBox, searchText } from "../parts/paging.js";
import { bar, card, key } from "../parts/widgets.js";

/** @type {Record<string, (range: HotRange) => number>} */
const ORDERS = {
  "Key order": () => 0,
  "Busiest first": (range) => range.recent_load ?? -1,
  "Largest first": (range) => range.bytes ?? -1,
};

export function routesPage() {
  const aside = h("div.row", {}, searchBox("Find a key or prefix"), orderBox(ORDERS));
  return [keyMap(), card("Routes", routes, routeTable, { aside, also: [hotRanges] })];
}

function routeTable() {
  const [all, rank] = [measuredRoutes(), chosenOrder(ORDERS)];
  const peak = all.reduce((most, range) => Math.max(most, range.recent_load ?? 0), 0);
  const [label, wanted] = [searchText(), routeKey(searchText())];
  const found = all.filter(
    ({ route }) => keyLabel(route.start).startsWith(label) || route.start.startsWith(wanted) || contains(route, wanted),
  );
  return pagedTable(
    "page",
    found.sort((a, b) => rank(b) - rank(a)),
    [
      ["Route", ({ route }) => h("b", {}, route.route_id)],
      ["From", ({ route }) => key(route.start)],
      ["Up to", ({ route }) => key(route.end)],
      ["Group", ({ route }) => route.group_id, "figure"],
      ["Size", (range) => bytes(range.bytes), "figure"],
      ["Load", ({ recent_load }) => [rate(recent_load), bar((recent_load ?? 0) / peak)], "figure"],
      ["Pattern", pattern],
      ["Actions", ({ route }) => [explainButton("route", route.route_id), moveButton(route, "quiet")], "action"],
    ],
  );
}

/** @param {HotRange} range */
function pattern({ hot_key, split_key }) {
  if (hot_key) return ["hot key ", key(hot_key)];
  return split_key ? ["divides at ", key(split_key)] : "–";
}
