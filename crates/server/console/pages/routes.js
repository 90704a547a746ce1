// The map of the key space, and its routes as a table.

import { hotRanges, measuredRoutes, routes } from "../app/data.js";
import { h } from "../app/dom.js";
import { bytes, capitalize, rate } from "../app/format.js";
import { contains, hiddenAfter, keyLabel, routeKey, unknownKeyspace } from "../app/keys.js";
import { explainButton } from "../parts/explain.js";
import { keyMap } from "../parts/key-map.js";
import { moveButton } from "../parts/route.js";
import { chosenOrder, orderBox, pagedTable, searchBox, searchText } from "../parts/paging.js";
import { bar, card, key, notice } from "../parts/widgets.js";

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
  // A key sorts after all the stand-ins around it, so it may as well be in a route that ends at one of them.
  const gap = hiddenAfter(all.find(({ route }) => contains(route, wanted))?.route.start);
  const mayHold = (/** @type {Route} */ route) =>
    contains(route, wanted) || (gap !== undefined && hiddenAfter(route.end) === gap);
  const found = all.filter(
    ({ route }) => keyLabel(route.start).startsWith(label) || route.start.startsWith(wanted) || mayHold(route),
  );
  const table = pagedTable(
    "page",
    found.sort((a, b) => rank(b) - rank(a)),
    [
      ["Route", ({ route }) => h("b", {}, route.route_id)],
      ["From", ({ route }) => key(route.start)],
      ["Up to", ({ route }) => key(route.end)],
      ["Group", ({ route }) => route.group_id, "figure"],
      ["Estimated size", (range) => bytes(range.bytes), "figure"],
      ["Load", ({ recent_load }) => [rate(recent_load), bar((recent_load ?? 0) / peak)], "figure"],
      ["Pattern", pattern],
      ["Actions", ({ route }) => [explainButton("route", route.route_id), moveButton(route, "quiet")], "action"],
    ],
  );
  const unknown = unknownKeyspace(label);
  return [
    unknown && notice("warn", `${capitalize(unknown)}.`),
    gap !== undefined && notice("info", "Some bounds are hidden from you. Any of these routes may hold the key."),
    table,
  ];
}

/** @param {HotRange} range */
function pattern({ hot_key, split_key }) {
  if (hot_key) return ["hot key ", key(hot_key)];
  return split_key ? ["divides at ", key(split_key)] : "–";
}
