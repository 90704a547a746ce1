// One object of a served keyspace, or one item of a table: its content and its history.

import { setParameters } from "../app/address.js";
import { current, sourceOf } from "../app/data.js";
import { h } from "../app/dom.js";
import { readable } from "../app/keys.js";
import { isLater, justBefore, keysLink, REFRESH_MS, valueText } from "../app/kv.js";
import { dialogFooter, openDialog } from "../parts/dialog.js";
import { valueBlock } from "../parts/key-editor.js";
import * as objects from "../parts/objects.js";
import { enterable, pastBanner } from "../parts/past.js";
import { cursor, cursorButtons } from "../parts/paging.js";
import { moment } from "../parts/prose.js";
import { badge, card, empty, facts, table } from "../parts/widgets.js";

/** @template T @typedef {import("../app/data.js").Source<T>} Source */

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

/** @param {Place} place @param {Record<string, string>} target */
export function objectPage(place, target) {
  const query = { name: target.key, item: target.item };
  const content = objects.visiblePage("/read", place, query, "entries");
  /** @returns {Source<ObjectHistory>} */
  const historySource = (at = "") =>
    sourceOf(objects.objectPath("/history", place, { ...query, at }), at ? objects.SNAPSHOT_MS : HISTORY_MS);
  const [history, latest] = [historySource(cursor("versions")), historySource()];
  /** @type {ObjectContent | undefined} */
  const page = current(content.source);
  const versions = latest.value?.versions ?? [];
  const isContainer = !target.item && versions.some(({ object }) => CONTAINERS.includes(object?.kind ?? ""));
  const expires = [page, ...(history.value?.versions ?? [])].some((one) => one?.object?.expire_at);
  // Only the cluster's clock tells what has expired.
  const now = expires && sourceOf(objects.objectPath("/read", place, { ...query, limit: "1" }), REFRESH_MS).value?.at;
  const state = {
    newest: isContainer ? "" : versions[0]?.commit_ts,
    isAbsent: !page?.object,
    isExpired: hasExpired(page?.object, now),
  };
  const isKnown = page && (latest.value || latest.error) && (now || !page.object?.expire_at);
  // A version outlives the snapshots of its early days, so its last one can stand in for them.
  const lasting = !isContainer && history.value?.versions.find((version) => covers(version, place.at));
  if (lasting && lasting.at !== place.at && content.source.error?.reason === "SNAPSHOT_TOO_OLD") {
    setParameters({ at: lasting.at }, "replaceState");
  }
  const times = { newest: versions[0]?.commit_ts, shown: page && place.at, now };
  const isDefinition = place.grants.has_items && !target.item;
  return [
    pastBanner(place, target, isKnown ? state : undefined),
    card("Content", content.source, (value) => details(place, target, value), {
      // A single value is cut off within its first page.
      footer: !(page?.object && objects.isSingle(page.object)) && content.buttons,
    }),
    card("History", history, (value) => versionTable(place, target, value.versions, times), {
      aside: h(
        "span.muted",
        {},
        isDefinition ? "Of the definition; each item has its own" : "Kept until garbage collection",
      ),
      footer: cursorButtons("versions", history.value?.next, { labels: ["Newer", "Older"] }),
    }),
  ];
}

/** @param {StoredObject | null | undefined} object @param {string} [now] */
function hasExpired(object, now) {
  return Boolean(now && object?.expire_at && !isLater(object.expire_at, now));
}

/** Whether it was the current version at a time. @param {ObjectVersion} version @param {string} [time] */
function covers({ commit_ts, at }, time) {
  return time !== undefined && !isLater(commit_ts, time) && !isLater(time, at);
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
      ["Actions", view, "action"],
    ]),
  );
}

/** @param {Place} place @param {Record<string, string>} target @param {ObjectVersion[]} versions @param {{newest?: string, shown?: string, now?: string}} times */
function versionTable(place, target, versions, { newest, shown, now }) {
  if (versions.length === 0) return empty("No version is retained.");
  const link = (/** @type {string} */ at, /** @type {string} */ label) =>
    h("a", { key: at, href: keysLink({ ...place, at }, target) }, label);
  const view = (/** @type {ObjectVersion} */ version) => {
    if (!version.object) {
      const [last, earlier] = [justBefore(version.commit_ts), versions[versions.indexOf(version) + 1]];
      return link(enterable(earlier?.commit_ts ?? last, last), "View just before");
    }
    if (covers(version, shown)) return badge("Shown", "warn");
    const at = enterable(version.commit_ts, version.at);
    if (hasExpired(version.object, now)) return [badge("Expired", "warn"), " ", link(at, "View")];
    return version.commit_ts === newest ? badge("Latest") : link(at, "View or revert");
  };
  const kind = target.item ? "item" : null;
  return table(
    versions,
    objects.filled(versions, [
      ["Time", ({ commit_ts }) => moment(commit_ts)],
      ["Type", ({ object }) => (object ? badge(kind ?? object.kind) : badge("Deleted", "bad"))],
      ["Value", preview, "text wide"],
      ["Length", ({ object }) => object?.length != null && objects.length(object), "figure"],
      ...objects.attributeColumns(target.item ? [] : versions, ({ object }) => object?.attributes),
      ["Actions", view, "action"],
    ]),
  );
}
