// One key: its value, expiry and history.

import { Source } from "../app/data.js";
import { h, set } from "../app/dom.js";
import { bytes, countdown, dateTime } from "../app/format.js";
import { kvPath, mayEdit, readKey, REFRESH_MS, unixMs, valueSize, valueText } from "../app/kv.js";
import { dialogFooter, openDialog } from "../parts/dialog.js";
import { openDelete, openEditor, valueBlock } from "../parts/key-editor.js";
import { badge, card, empty, facts, table } from "../parts/widgets.js";

/** The history is also read whenever the value changes. */
const HISTORY_MS = 30_000;
const PREVIEW_CHARACTERS = 80;

/** Returns the function that draws the page. @param {Place} opened @param {string} key */
export function keyPage(opened, key) {
  /** @param {Record<string, string>} from @returns {Source<KeyHistory>} */
  const historyPage = (from) => new Source(kvPath("/history", opened, { key, ...from }), HISTORY_MS);
  /** The visible page comes first, and the newest last. */
  const history = { pages: [historyPage({})] };
  /** @type {Source<Reading>} */
  const current = new Source(async (previous) => {
    // A large value is fetched only when it has changed.
    if (previous) {
      const { version, now } = await readKey(opened, key, true);
      if (version?.commit_ts === previous.version?.commit_ts) return { ...previous, now };
    }
    const reading = await readKey(opened, key);
    history.pages.at(-1)?.expire();
    return reading;
  }, REFRESH_MS);

  return (/** @type {Place} */ place) => {
    const [reading, { pages }] = [current.value, history];
    const target = reading && mayEdit(place, key) ? { place, key, reading, done: () => current.expire() } : undefined;
    const aside = target
      ? h(
          "div.row",
          {},
          reading?.version && h("button", { onclick: () => openDelete(target) }, "Delete…"),
          h(
            "button.primary",
            { onclick: () => openEditor(target, reading?.version) },
            reading?.version ? "Edit…" : "Create…",
          ),
        )
      : reading && badge("Read-only");
    const drawHistory = (/** @type {KeyHistory} */ { versions, next }) => [
      versions.length > 0 ? versionTable(versions, reading, target) : empty("No version is retained."),
      (pages.length > 1 || next) &&
        h(
          "div.row.actions",
          {},
          h(
            "button",
            { disabled: pages.length === 1, onclick: () => set(history, { pages: pages.slice(1) }) },
            "Newer",
          ),
          h(
            "button",
            { disabled: !next, onclick: () => set(history, { pages: [historyPage({ at: next ?? "" }), ...pages] }) },
            "Older",
          ),
        ),
    ];
    return [
      card("Value", current, details, { aside }),
      card("History", pages[0], drawHistory, { aside: h("span.muted", {}, "Kept until garbage collection") }),
    ];
  };
}

/** @param {Reading} reading */
function details({ version, now }) {
  if (!version) return empty("The key has no value.");
  const expiry = version.expire_at && unixMs(version.expire_at);
  return [
    valueBlock(version),
    facts({
      Size: `${bytes(valueSize(version))} of ${version.value === undefined ? "binary data" : "text"}`,
      Modified: dateTime(unixMs(version.commit_ts)),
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
      openDialog(`Version ${version.commit_ts}`, () => [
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
    ["Time", ({ commit_ts }) => h("span", { title: commit_ts }, dateTime(unixMs(commit_ts)))],
    ["State", state],
    ["Value", (version) => h("code", {}, valueText(version, PREVIEW_CHARACTERS)), "text wide"],
    ["Size", (version) => !version.deleted && bytes(valueSize(version)), "figure"],
    ["Actions", (version) => !version.deleted && actions(version), "figure"],
  ]);
}
