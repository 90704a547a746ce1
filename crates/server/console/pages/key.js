// One key: its value, expiry and history.

import { sourceOf } from "../app/data.js";
import { h } from "../app/dom.js";
import { bytes, countdown, dateTime, exactTime } from "../app/format.js";
import { kvPath, mayEdit, readKey, REFRESH_MS, unixMs, valueSize, valueText } from "../app/kv.js";
import { dialogFooter, openDialog } from "../parts/dialog.js";
import { openDelete, openEditor, valueBlock } from "../parts/key-editor.js";
import { cursor, cursorButtons } from "../parts/paging.js";
import { moment } from "../parts/prose.js";
import { badge, card, empty, facts, table } from "../parts/widgets.js";

/** @template T @typedef {import("../app/data.js").Source<T>} Source */

/** The history is also read whenever the value changes. */
const HISTORY_MS = 30_000;
const PREVIEW_CHARACTERS = 80;

/** @param {Place} place @param {string} key */
export function keyPage(place, key) {
  /** @type {Source<Reading>} */
  const current = sourceOf(kvPath("", place, { key }), REFRESH_MS, (previous) => readChange(place, key, previous));
  const [reading, history] = [current.value, historySource(place, key, cursor("versions"))];
  const target = reading && mayEdit(place, key) ? { place, key, reading, done: () => current.expire() } : undefined;
  const drawHistory = (/** @type {KeyHistory} */ { versions }) =>
    versions.length > 0 ? versionTable(versions, reading, target) : empty("No version is retained.");
  return [
    card("Value", current, details, { aside: target ? editButtons(target) : reading && badge("Read-only") }),
    card("History", history, drawHistory, {
      aside: h("span.muted", {}, "Kept until garbage collection"),
      footer: cursorButtons("versions", history.value?.next, { labels: ["Newer", "Older"] }),
    }),
  ];
}

/** @param {Place} place @param {string} key @returns {Source<KeyHistory>} */
function historySource(place, key, at = "") {
  return sourceOf(kvPath("/history", place, { key, ...(at && { at }) }), HISTORY_MS);
}

/** Fetches a large value only when it has changed. @param {Place} place @param {string} key @param {Reading} [previous] */
async function readChange(place, key, previous) {
  if (previous) {
    const reading = await readKey(place, key, true);
    if (reading.version?.commit_ts === previous.version?.commit_ts) return { ...reading, version: previous.version };
  }
  const reading = await readKey(place, key);
  historySource(place, key).expire();
  return reading;
}

/** @param {EditTarget} target */
function editButtons(target) {
  const version = target.reading?.version;
  return h(
    "div.row",
    {},
    version && h("button", { onclick: () => openDelete(target) }, "Delete…"),
    h("button.primary", { onclick: () => openEditor(target, version) }, version ? "Edit…" : "Create…"),
  );
}

/** @param {Pick<Reading, "version" | "now">} reading */
function details({ version, now }) {
  if (!version) return empty("The key has no value.");
  const expiry = version.expire_at && unixMs(version.expire_at);
  return [
    valueBlock(version),
    facts({
      Size: `${bytes(valueSize(version))} of ${version.value === undefined ? "binary data" : "text"}`,
      Modified: moment(version.commit_ts),
      Expires: expiry ? dateTime(expiry) + (expiry > now ? `, in ${countdown(expiry - now)}` : "") : "never",
      "Commit timestamp": version.commit_ts,
    }),
  ];
}

/** @param {Version[]} versions @param {Reading} [reading] @param {EditTarget} [target] */
function versionTable(versions, reading, target) {
  const isCurrent = (/** @type {Version} */ version) => version.commit_ts === reading?.version?.commit_ts;
  const state = (/** @type {Version} */ version) => {
    if (version.deleted) return badge("Deleted", "bad");
    if (isCurrent(version)) return badge("Current", "good");
    return reading && version.expire_at && unixMs(version.expire_at) <= reading.now
      ? badge("Expired", "warn")
      : badge("Earlier");
  };
  const actions = (/** @type {Version} */ version) => {
    const view = () =>
      openDialog(`Version of ${exactTime(unixMs(version.commit_ts))}`, () => [
        details({ version, now: Infinity }),
        dialogFooter({ busy: false }),
      ]);
    return h(
      "span",
      { key: version.commit_ts },
      target && !isCurrent(version) && h("button.quiet", { onclick: () => openEditor(target, version) }, "Restore…"),
      h("button.quiet", { onclick: view }, "View"),
    );
  };
  return table(versions, [
    ["Time", ({ commit_ts }) => moment(commit_ts)],
    ["State", state],
    ["Value", (version) => h("code", {}, valueText(version, PREVIEW_CHARACTERS)), "text wide"],
    ["Size", (version) => !version.deleted && bytes(valueSize(version)), "figure"],
    ["Actions", (version) => !version.deleted && actions(version), "action"],
  ]);
}
