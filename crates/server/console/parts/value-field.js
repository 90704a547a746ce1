// The field for a key's value: text, hexadecimal digits or a file. Switching between text and digits keeps the bytes.

import { h, set } from "../app/dom.js";
import { bytes } from "../app/format.js";
import { hasEscapes } from "../app/keys.js";
import { valueBytes } from "../app/kv.js";
import { notice } from "./widgets.js";

/**
 * @typedef {object} Draft
 * @property {string} text What the text area has. It outlasts the choice of a file.
 * @property {string} initial What the text area started with.
 * @property {boolean} isHex
 * @property {boolean} isFile
 * @property {Uint8Array<ArrayBuffer>} [content] Of the chosen file, once it is read.
 * @property {string} [refusal] Why the last choice had no effect.
 */

const FORMATS = { text: "Text", hex: "Hexadecimal", file: "File" };

/** @param {Value} [from] @returns {Draft} */
export function draftOf(from = { value: "" }) {
  const value = valueBytes(from);
  const text = asText(value);
  const initial = text ?? asDigits(value);
  return { text: initial, initial, isHex: text === undefined, isFile: false };
}

/** Undefined while the digits are malformed, or the file is not read. @param {Draft} draft */
export function draftBytes(draft) {
  return draft.isFile ? draft.content : typedBytes(draft);
}

/** @param {Draft} draft */
function typedBytes({ text, isHex }) {
  if (!isHex) return valueBytes({ value: text });
  const digits = text.replace(/\s/g, "");
  return digits.length % 2 === 1 || /[^\da-f]/i.test(digits) ? undefined : valueBytes({ value_hex: digits });
}

/** Undefined unless a text area keeps these bytes. It would turn a carriage return into a line feed. @param {Uint8Array} value */
function asText(value) {
  try {
    const text = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(value);
    return /(?![\t\n])\p{Cc}/u.test(text) ? undefined : text;
  } catch {
    return undefined;
  }
}

/** @param {Uint8Array} value */
function asDigits(value) {
  return Array.from(value, (byte) => byte.toString(16).padStart(2, "0")).join(" ");
}

/** @param {Draft} draft */
function formatOf({ isFile, isHex }) {
  if (isFile) return "file";
  return isHex ? "hex" : "text";
}

/** @param {Draft} draft @param {string} format */
function convert(draft, format) {
  if (format === "file") return set(draft, { isFile: true, content: undefined, refusal: undefined });
  const isHex = format === "hex";
  const value = typedBytes(draft);
  const text = isHex === draft.isHex ? draft.text : value && (isHex ? asDigits(value) : asText(value));
  if (text === undefined)
    return set(draft, { isFile: false, refusal: "These bytes are not text, so they stay in hexadecimal." });
  set(draft, { text, initial: text, isHex, isFile: false, refusal: undefined });
}

/** @param {Draft} draft */
export function formatChooser(draft) {
  const onchange = (/** @type {{target: HTMLSelectElement}} */ { target }) => {
    convert(draft, target.value);
    target.value = formatOf(draft);
  };
  const option = (/** @type {string[]} */ [value, label]) =>
    h("option", { value, selected: value === formatOf(draft) }, label);
  return h("label", {}, "Format", h("select", { onchange }, Object.entries(FORMATS).map(option)));
}

/** @param {Draft} draft @param {HTMLInputElement} input */
async function readFile(draft, input) {
  const file = input.files?.[0];
  set(draft, { content: undefined, refusal: undefined });
  const content = await file?.arrayBuffer().catch(() => undefined);
  // The user may have chosen another file meanwhile.
  if (!file || !input.isConnected || input.files?.[0] !== file) return;
  set(draft, content ? { content: new Uint8Array(content) } : { refusal: "The file cannot be read. Choose it again." });
}

/** @param {Draft} draft @param {boolean} autofocus */
export function valueField(draft, autofocus) {
  if (draft.isFile) {
    const onchange = (/** @type {{target: HTMLInputElement}} */ { target }) => readFile(draft, target);
    const size = draft.content && ` (${bytes(draft.content.length)})`;
    return h(
      "label.whole",
      {},
      `Value from a file${size || ""}`,
      h("input", { type: "file", required: true, onchange }),
    );
  }
  const oninput = (/** @type {{target: HTMLTextAreaElement}} */ { target }) =>
    set(draft, { text: target.value, refusal: undefined });
  return h(
    "label.whole",
    {},
    draft.isHex ? "Value in hexadecimal" : "Value",
    h("textarea.mono", { key: formatOf(draft), rows: 12, spellcheck: "false", autofocus, oninput }, draft.initial),
  );
}

/** @param {Draft} draft */
export function valueNotices(draft) {
  const isText = formatOf(draft) === "text";
  return [
    draft.refusal && notice("bad", draft.refusal),
    formatOf(draft) === "hex" && !typedBytes(draft) && notice("bad", "Enter pairs of hexadecimal digits."),
    isText && isBrokenJson(draft.text) && notice("warn", "This is not valid JSON. It is saved as it is."),
    isText &&
      hasEscapes(draft.text) &&
      notice(
        "warn",
        "Text has no escapes, so \\xNN is saved as four characters. For bytes, choose Hexadecimal or File.",
      ),
  ];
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
