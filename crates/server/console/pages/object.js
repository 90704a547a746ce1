// One object of a served keyspace, or one item of a table: its content and its history.

import { Source } from "../app/data.js";
import { h, set } from "../app/dom.js";
import { dateTime } from "../app/format.js";
import { readable } from "../app/keys.js";
import { justBefore, keysLink, unixMs, valueText } from "../app/kv.js";
import { dialogFooter, openDialog } from "../parts/dialog.js";
import { valueBlock } from "../parts/key-editor.js";
import * as objects from "../parts/objects.js";
import { badge, card, empty, facts, table } from "../parts/widgets.js";

const PREVIEW_CHARACTERS = 160;
const HISTORY_MS = 5000;
/** The kinds whose entries a revert decides one by one. */
const CONTAINERS = ["table", "queue"];
/** The titles of an entry's key and value. @type {Record<string, string[]>} */
const TITLES = {
  hash: ["Field", "Value"],
  list: ["Index", "Element"],
  set: ["Member", "Value"],
  zset: ["Member", "Score"],
  stream: ["Id", "Fields"],
  table: ["Key", "Item"],
  queue: ["Message id", "Body"],
};

/** Returns the function that draws the page. @param {Place} place @param {Record<string, string>} target */
export function objectPage(place, target) {
  const query = { name: target.key, item: target.item };
  /** @type {objects.Pages<ObjectContent>} */
  const content = new objects.Pages("/read", place, query, (page) => page.entries);
  /** @returns {Source<ObjectHistory>} */
  const historyPage = (at = "") =>
    new Source(objects.objectPath("/history", place, { ...query, at }), at ? objects.SNAPSHOT_MS : HISTORY_MS);
  /** The visible page comes first, and the newest last. */
  const history = { pages: [historyPage()] };

  return () => {
    const { pages } = history;
    const next = pages[0].value?.next;
    const newer = { disabled: pages.length === 1, onclick: () => set(history, { pages: pages.slice(1) }) };
    const older = { disabled: !next, onclick: () => set(history, { pages: [historyPage(next ?? ""), ...pages] }) };
    const latest = pages.at(-1)?.value?.versions ?? [];
    const isDefinition = place.grants.has_items && !target.item;
    const isContainer = !target.item && latest.some(({ object }) => CONTAINERS.includes(object?.kind ?? ""));
    const aside = h(
      "div.row",
      {},
      h("span.muted", {}, isDefinition ? "Of the definition; each item has its own" : "Kept until garbage collection"),
      (pages.length > 1 || next) && [h("button", newer, "Newer"), h("button", older, "Older")],
    );
    const object = content.source.value?.object;
    // A single value is cut off within its first page.
    const buttons = !(object && objects.isSingle(object)) && content.buttons();
    return [
      objects.pastBanner(place, target, isContainer ? "" : latest[0]?.commit_ts),
      card("Content", content.source, (page) => details(place, target, page), { aside: buttons }),
      card("History", pages[0], ({ versions }) => versionTable(place, target, versions), { aside }),
    ];
  };
}

/** @param {Place} place @param {Record<string, string>} target @param {ObjectContent} page */
function details(place, target, { object, entries, at }) {
  if (!object) return empty(place.at ? "It did not exist at that time." : "It does not exist now.");
  if (target.item) return entries.map(valueBlock);
  return [
    facts({
      Type: badge(object.kind),
      Length: object.length !== null && objects.length(object),
      TTL: objects.timeToLive(object, at),
      ...objects.titled(object.attributes),
    }),
    objects.isSingle(object) ? entries.map(valueBlock) : entryTable(place, object, entries),
  ];
}

/** @param {Value} value */
function preview(value) {
  const text = valueText(value, PREVIEW_CHARACTERS);
  return text && h("code", {}, text);
}

/** @param {Place} place @param {StoredObject} object @param {ObjectEntry[]} entries */
function entryTable(place, { name, kind }, entries) {
  if (entries.length === 0) return empty("No entries on this page.");
  const [keyTitle, valueTitle] = TITLES[kind] ?? ["Key", "Value"];
  const label = (/** @type {ObjectEntry} */ { key }) =>
    place.grants.has_items
      ? h("a.mono", { key, href: keysLink(place, { key: name, item: key }) }, readable(key))
      : h("code", {}, readable(key) || h("i.muted", {}, "empty"));
  const view = (/** @type {ObjectEntry} */ entry) => {
    const onclick = () => openDialog(readable(entry.key), () => [valueBlock(entry), dialogFooter({ busy: false })]);
    return /…$|\n/.test(valueText(entry, PREVIEW_CHARACTERS)) && h("button.quiet", { onclick }, "View");
  };
  return table(
    entries,
    objects.filled(entries, [
      [keyTitle, label, "label"],
      [valueTitle, preview, "text wide"],
      ...objects.attributeColumns(entries, (entry) => entry.attributes),
      ["Actions", view, "figure"],
    ]),
  );
}

/** @param {Place} place @param {Record<string, string>} target @param {ObjectVersion[]} versions */
function versionTable(place, target, versions) {
  if (versions.length === 0) return empty("No version is retained.");
  const view = (/** @type {ObjectVersion} */ version) => {
    // The previous version of a deleted table dates from before most of its items.
    const [at, label] = version.object ? [version.at, "View or revert"] : [justBefore(version.at), "View just before"];
    return at === place.at
      ? badge("Shown", "warn")
      : h("a", { key: at, href: keysLink({ ...place, at }, target) }, label);
  };
  const kind = target.item ? "item" : null;
  return table(
    versions,
    objects.filled(versions, [
      ["Time", ({ commit_ts }) => h("span", { title: commit_ts }, dateTime(unixMs(commit_ts)))],
      ["Type", ({ object }) => (object ? badge(kind ?? object.kind) : badge("Deleted", "bad"))],
      ["Value", preview, "text wide"],
      ["Length", ({ object }) => object?.length != null && objects.length(object), "figure"],
      ...objects.attributeColumns(target.item ? [] : versions, ({ object }) => object?.attributes),
      ["Actions", view, "figure"],
    ]),
  );
}
