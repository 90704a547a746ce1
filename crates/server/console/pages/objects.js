// The objects of a served keyspace that the user may read: keys, tables or queues.

import { h } from "../app/dom.js";
import { canonical, readable } from "../app/keys.js";
import { keysLink } from "../app/kv.js";
import { attributeColumns, filled, length, Pages, pastBanner, timeToLive } from "../parts/objects.js";
import { badge, card, empty, search, table } from "../parts/widgets.js";

/** Returns the function that draws the page. @param {Place} place @param {string} folder */
export function objectsPage(place, folder) {
  const state = { query: "", page: 0 };
  /** @type {{prefix: string, pages: Pages<ObjectList>} | undefined} */
  let shown;
  return () => {
    const prefix = folder + canonical(state.query);
    if (shown?.prefix !== prefix) shown = { prefix, pages: new Pages("", place, { prefix }, (page) => page.objects) };
    const draw = (/** @type {ObjectList} */ page) => {
      if (page.objects.length > 0) return objectTable(place, page);
      if (page.cursor) return empty("Nothing on this page.");
      const history = h("a", { href: keysLink(place, { key: prefix }) }, "See its history");
      return empty(state.query ? ["No name starts with that. ", history] : "There is nothing here.");
    };
    const aside = h("div.row", {}, shown.pages.buttons(), search("Name starts with", state));
    return [pastBanner(place, { prefix }), card("Objects", shown.pages.source, draw, { aside })];
  };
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
