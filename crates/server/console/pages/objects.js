// The objects of a served keyspace that the user may read: keys, tables or queues.

import { current } from "../app/data.js";
import { h } from "../app/dom.js";
import { readable, typedKey } from "../app/keys.js";
import { keysLink } from "../app/kv.js";
import { attributeColumns, filled, length, timeToLive, visiblePage } from "../parts/objects.js";
import { pastBanner } from "../parts/past.js";
import { historyLink, searchBox, searchText } from "../parts/paging.js";
import { badge, card, empty, table } from "../parts/widgets.js";

/** @param {Place} place @param {string} folder */
export function objectsPage(place, folder) {
  const prefix = folder + typedKey(searchText());
  const { source, buttons } = visiblePage("", place, { prefix }, "objects");
  const none = searchText() ? "No name starts with that." : "There is nothing here.";
  const draw = (/** @type {ObjectList} */ page) => [
    page.objects.length > 0 ? objectTable(place, page) : empty(page.cursor ? "Nothing on this page." : none),
    historyLink(
      place,
      prefix,
      page.objects.map(({ name }) => name),
    ),
  ];
  return [
    pastBanner(place, { prefix }, current(source) && {}),
    card("Objects", source, draw, { aside: searchBox("Name starts with"), footer: buttons }),
  ];
}

/** @param {Place} place @param {ObjectList} page */
function objectTable(place, { objects, at }) {
  const link = (/** @type {StoredObject} */ { name }) =>
    h("a.entry", { key: name, href: keysLink(place, { key: name }) }, readable(name) || "(no name)");
  return table(
    objects,
    filled(objects, [
      ["Name", link, "text wide"],
      ["Type", ({ kind }) => badge(kind)],
      ["Length", (object) => object.length !== null && length(object), "figure"],
      ["TTL", (object) => timeToLive(object, at), "figure"],
      ...attributeColumns(objects, (object) => object.attributes),
    ]),
  );
}
