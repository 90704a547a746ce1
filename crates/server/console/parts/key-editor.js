// The dialogs that change a key. Each write is a compare-and-set against the version that the user has seen. After a
// conflict the dialog shows the newer version and keeps the user's text, so that a second try is a deliberate one.

import { asApiError, put, remove } from "../app/api.js";
import { h, set } from "../app/dom.js";
import { contains, meetsPrefix, readable } from "../app/keys.js";
import { keysLink, kvPath, readKey, unixMs, valueBytes, valueText } from "../app/kv.js";
import { attempt, closeDialog, dialogFooter, openDialog } from "./dialog.js";
import { field, notice } from "./widgets.js";

/** @typedef {import("./dialog.js").Attempt & {key: string, conflict?: Reading & {key: string}}} Edit */

const SHOWN_CHARACTERS = 100_000;

/** @param {Value} version */
export function valueBlock(version) {
  return h("pre.value", { tabindex: 0 }, valueText(version, SHOWN_CHARACTERS) || h("i.muted", {}, "empty"));
}

/** @param {Place} place @param {string} prefix */
export function createButton(place, prefix) {
  const range = place.grants.writable.find((one) => meetsPrefix(one, prefix));
  if (!range || place.grants.protocol) return null;
  const done = (/** @type {string} */ key) => (location.hash = keysLink(place, { key }));
  const onclick = () => openEditor({ place, key: contains(range, prefix) ? prefix : range.start, done });
  return h("button.primary", { onclick }, "New key…");
}

/** @param {EditTarget} target @param {Version} [from] The value to start with. */
export function openEditor(target, from) {
  const { place, reading } = target;
  // A text area would turn a carriage return into a line feed.
  const isHex = from !== undefined && (from.value?.includes("\r") ?? true);
  const initial = isHex
    ? Array.from(valueBytes(from), (byte) => byte.toString(16).padStart(2, "0")).join(" ")
    : (from?.value ?? "");
  const expiry = reading?.version?.expire_at;
  const seconds = expiry ? String(Math.max(Math.ceil((unixMs(expiry) - reading.now) / 1000), 1)) : "";
  /** @type {Edit & {text: string, seconds: string}} */
  const edit = { busy: false, key: readable(target.key), text: initial, seconds };
  const into = (/** @type {string} */ name) => (/** @type {{target: HTMLInputElement}} */ event) =>
    set(edit, { [name]: event.target.value });
  const digits = () => edit.text.replace(/\s/g, "");
  const isMalformed = () => isHex && (digits().length % 2 === 1 || /[^\da-f]/i.test(digits()));
  const onsubmit = (/** @type {Event} */ event) => {
    event.preventDefault();
    if (isMalformed()) return;
    const value = valueBytes(isHex ? { value_hex: digits() } : { value: edit.text });
    const ttl = edit.seconds && { ttl_ms: String(1000 * Number(edit.seconds)) };
    compareAndSet(target, edit, (condition) => put(kvPath("", place, { ...condition, ...ttl }), value));
  };
  const fields = h(
    "div.fields.editor",
    {},
    field("Key", { class: "mono", value: edit.key, required: true, readonly: Boolean(reading), oninput: into("key") }),
    field("Expires in (seconds)", {
      type: "number",
      min: 1,
      value: seconds,
      placeholder: "never",
      oninput: into("seconds"),
    }),
    h(
      "label.whole",
      {},
      isHex ? "Value in hexadecimal" : "Value",
      h(
        "textarea.mono",
        { rows: 12, spellcheck: "false", autofocus: Boolean(reading), oninput: into("text") },
        initial,
      ),
    ),
  );
  const draw = () =>
    h(
      "form",
      { onsubmit },
      fields,
      isMalformed() && notice("bad", "Enter pairs of hexadecimal digits."),
      isBrokenJson(edit.text) && notice("warn", "This is not valid JSON. It is saved as it is."),
      conflictNotice(edit),
      dialogFooter(
        edit,
        h("button.primary", { class: conflictOf(edit) && "bad" }, conflictOf(edit) ? "Save anyway" : "Save"),
      ),
    );
  openDialog(reading ? "Edit key" : "New key", draw, edit);
}

/** @param {EditTarget} target */
export function openDelete(target) {
  /** @type {Edit} */
  const edit = { busy: false, key: readable(target.key) };
  const onclick = () => compareAndSet(target, edit, (condition) => remove(kvPath("", target.place, condition)));
  const draw = () => [
    h("p", {}, h("code.key", {}, edit.key)),
    h("p.muted", {}, "Its history can restore it until garbage collection."),
    conflictNotice(edit),
    dialogFooter(edit, h("button.primary.bad", { onclick }, edit.conflict ? "Delete anyway" : "Delete key")),
  ];
  openDialog("Delete key?", draw, edit);
}

/** @param {EditTarget} target @param {Edit} edit @param {(condition: Record<string, string>) => Promise<unknown>} send */
function compareAndSet({ place, reading, done }, edit, send) {
  const { key } = edit;
  attempt(edit, async () => {
    try {
      await send({ key, expect: (conflictOf(edit) ?? reading)?.version?.commit_ts ?? "absent" });
    } catch (error) {
      if (asApiError(error).reason !== "COMPARE_FAILED") throw error;
      edit.conflict = { key, ...(await readKey(place, key)) };
      return;
    }
    closeDialog();
    done(key);
  });
}

/** A conflict ends when the user chooses another name. @param {Edit} edit */
function conflictOf({ key, conflict }) {
  return conflict?.key === key ? conflict : undefined;
}

/** @param {Edit} edit */
function conflictNotice(edit) {
  const conflict = conflictOf(edit);
  const found = conflict?.version
    ? "Another write came first, and the key now has this value:"
    : "The key was deleted or has expired.";
  return (
    conflict &&
    h(
      "div",
      {},
      notice("bad", `This attempt changed nothing. ${found}`),
      conflict.version && valueBlock(conflict.version),
    )
  );
}

/** @param {string} text */
function isBrokenJson(text) {
  try {
    if (text.startsWith("{")) JSON.parse(text);
    return false;
  } catch {
    return true;
  }
}
