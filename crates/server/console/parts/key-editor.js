// The dialogs that change a key. Each write is a compare-and-set against the version that the user has seen. After a
// conflict the dialog shows the newer version and keeps the user's text, so that a second try is a deliberate one.

import { asApiError, put, remove } from "../app/api.js";
import { h, set } from "../app/dom.js";
import { dateTime } from "../app/format.js";
import { contains, hasEscapes, meetsPrefix, readable, typedKey } from "../app/keys.js";
import { keysLink, kvPath, readKey, unixMs, valueBytes, valueText } from "../app/kv.js";
import { attempt, closeDialog, dialogFooter, openDialog } from "./dialog.js";
import { draftBytes, draftOf, formatChooser, valueField, valueNotices } from "./value-field.js";
import { field, notice } from "./widgets.js";

/** @typedef {{key: string, value?: Uint8Array<ArrayBuffer>, ttlMs?: number, form?: string}} Write Without a value, it deletes the key. `form` is what the user had entered. */
/** @typedef {import("./dialog.js").Attempt & {sent: Write[], conflict?: Reading & {key: string}}} Edit */

const SHOWN_CHARACTERS = 100_000;

/** @param {Value} version */
export function valueBlock(version) {
  return h("pre.value", { tabindex: 0 }, valueText(version, SHOWN_CHARACTERS) || h("i.muted", {}, "empty"));
}

/** @param {Place} place @param {string} prefix */
export function createButton(place, prefix) {
  const range = place.grants.writable.find((one) => meetsPrefix(one, prefix));
  if (!range || place.grants.protocol) return null;
  const onclick = () => openEditor({ place, key: contains(range, prefix) ? prefix : range.start });
  return h("button.primary", { onclick }, "New key…");
}

/** @param {EditTarget} target @param {Version} [from] The version to start with: the current one, or one to restore. */
export function openEditor(target, from) {
  const { reading } = target;
  const isRestore = from?.commit_ts !== reading?.version?.commit_ts;
  const draft = draftOf(from);
  const name = readable(target.key);
  /** `seconds` stays undefined until the user changes the expiry. @type {{name: string, isEscaped: boolean, seconds?: string}} */
  const form = { name, isEscaped: hasEscapes(name) };
  /** @type {Edit} */
  const edit = { busy: false, sent: [] };

  const key = () => (reading ? target.key : typedKey(form.name, !(form.isEscaped && hasEscapes(form.name))));
  const conflict = () => conflictOf(edit, key());
  // A restore keeps the expiry of its version, and an edit that of the version that it replaces.
  const keptTtlMs = (/** @type {(seen: Reading) => number} */ clock) => {
    const seen = conflict() ?? reading;
    return seen && timeToLive((!isRestore && seen.version) || from, clock(seen));
  };
  const onsubmit = (/** @type {Event} */ event) => {
    event.preventDefault();
    const value = draftBytes(draft);
    if (!value) return;
    const ttlMs =
      form.seconds === undefined ? keptTtlMs((seen) => Date.now() + seen.aheadMs) : 1000 * Number(form.seconds);
    compareAndSet(target, edit, { key: key(), value, ttlMs, form: JSON.stringify([form, value.join()]) });
  };

  const into =
    (/** @type {string} */ name) =>
    (/** @type {{target: HTMLInputElement}} */ { target }) =>
      set(form, { [name]: target.type === "checkbox" ? target.checked : target.value });
  const fields = () =>
    h(
      "div.fields.editor",
      {},
      field("Key", {
        name: "key",
        class: "mono",
        value: name,
        required: true,
        readonly: Boolean(reading),
        oninput: into("name"),
      }),
      field("Expires in (seconds)", {
        name: "ttl_ms",
        type: "number",
        min: 1,
        max: 1e10,
        value: form.seconds ?? String(Math.ceil((keptTtlMs((seen) => seen.now) ?? 0) / 1000) || ""),
        placeholder: "never",
        oninput: into("seconds"),
      }),
      formatChooser(draft),
      !reading &&
        hasEscapes(form.name) &&
        h(
          "label.whole.check",
          {},
          h("input", { type: "checkbox", checked: form.isEscaped, oninput: into("isEscaped") }),
          "Read \\xNN in the name as a byte, and \\\\ as a backslash",
        ),
      valueField(draft, Boolean(reading)),
    );
  const draw = () =>
    h(
      "form",
      { onsubmit },
      fields(),
      valueNotices(draft),
      conflictNotice(edit, key(), !reading),
      dialogFooter(edit, h("button.primary", { class: conflict() && "bad" }, conflict() ? "Save anyway" : "Save")),
    );
  openDialog(!from ? "New key" : isRestore ? "Restore version" : "Edit key", draw, edit);
}

/** The time that a version has left. One that has expired gets its whole time again. @param {Version | undefined} version @param {number} now */
function timeToLive(version, now) {
  if (!version?.expire_at) return 0;
  const expiry = unixMs(version.expire_at);
  return expiry - (expiry > now ? now : unixMs(version.commit_ts));
}

/** @param {EditTarget} target */
export function openDelete(target) {
  /** @type {Edit} */
  const edit = { busy: false, sent: [] };
  const onclick = () => compareAndSet(target, edit, { key: target.key });
  const draw = () => [
    h("p", {}, h("code.key", {}, readable(target.key))),
    h("p.muted", {}, "Its history can restore it until garbage collection."),
    conflictNotice(edit, target.key),
    dialogFooter(edit, h("button.primary.bad", { onclick }, edit.conflict ? "Delete anyway" : "Delete key")),
  ];
  openDialog("Delete key?", draw, edit);
}

/** @param {EditTarget} target @param {Edit} edit @param {Write} write */
function compareAndSet({ place, reading, done }, edit, write) {
  const { key, value, ttlMs } = write;
  const send = (/** @type {Reading | undefined} */ seen) => {
    const query = { key, expect: seen?.version?.commit_ts ?? "absent", ...(ttlMs && { ttl_ms: String(ttlMs) }) };
    return value ? put(kvPath("", place, query), value) : remove(kvPath("", place, query));
  };
  attempt(edit, async () => {
    edit.sent.push(write);
    try {
      await send(conflictOf(edit, key) ?? reading);
    } catch (error) {
      if (asApiError(error).reason !== "COMPARE_FAILED") throw error;
      // After a lost response, the write that came first is the user's own. Browsers also resend requests by themselves.
      const found = await readKey(place, key);
      const own = edit.sent.findLast((sent) => sent.key === key && isResultOf(found.version, sent));
      if (!own) return void (edit.conflict = { key, ...found });
      if (own.form !== write.form) await send(found);
    }
    closeDialog(reading ? undefined : keysLink(place, { key }));
    done?.();
  });
}

/** @param {Version | undefined} version @param {Write} write */
function isResultOf(version, { value, ttlMs = 0 }) {
  if (!version || !value) return !version && !value;
  return timeToLive(version, Infinity) === ttlMs && valueBytes(version).join() === value.join();
}

/** A conflict ends when the user chooses another name. @param {Edit} edit @param {string} key */
function conflictOf({ conflict }, key) {
  return conflict?.key === key ? conflict : undefined;
}

/** @param {Edit} edit @param {string} key */
function conflictNotice(edit, key, isNew = false) {
  const conflict = conflictOf(edit, key);
  if (!conflict) return null;
  const { version } = conflict;
  const expiry = version?.expire_at ? `, until it expires at ${dateTime(unixMs(version.expire_at))}` : "";
  const cause = isNew ? "This key already exists, and has" : "Another write came first, and the key now has";
  const found = version ? `${cause} the value below${expiry}.` : "The key was deleted or has expired.";
  return h("div", {}, notice("bad", `This attempt changed nothing. ${found}`), version && valueBlock(version));
}
