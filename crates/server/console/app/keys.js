// Compares, shows and parses keys. The API escapes them, and escaped text does not sort like its bytes.
//
// The user sees and types a printable key as it is. Only a text that contains `\xNN` has escapes, and then `\\` is a
// backslash.

import { keyspaces } from "./data.js";

/** @type {Record<string, string>} */
const ESCAPES = { "\\": "\\", n: "\n", r: "\r", t: "\t", 0: "\0" };
/** Characters that would make different keys look the same. Scripts and emoji need the joiners and the selector. */
const INVISIBLE = /(?!\u200c|\u200d|\ufe0f)[\p{C}\p{Z}\p{DI}\ufffd]/u;
const LABEL = /^\[(end of )?([\w-]+)\](.*)$/;
const encoder = new TextEncoder();

/** One character for each byte of the key. @param {string} key */
function raw(key) {
  return key.replace(/\\x([0-9a-fA-F]{2})|\\([\\nrt0])|[^ -~]/gu, (text, hex, letter) => {
    if (letter) return ESCAPES[letter];
    return String.fromCharCode(...(hex ? [parseInt(hex, 16)] : encoder.encode(text)));
  });
}

/** The inverse of `raw`. @param {string} bytes */
function escaped(bytes) {
  const hex = (/** @type {string} */ byte) => byte.charCodeAt(0).toString(16).padStart(2, "0");
  return bytes.replace(/\\|[^ -~]/g, (byte) => (byte === "\\" ? "\\\\" : `\\x${hex(byte)}`));
}

/** Escapes a key as the API does, whichever escapes it has. @param {string} key */
export function canonical(key) {
  return escaped(raw(key));
}

/** @param {string} text */
export function hasEscapes(text) {
  return /\\x[\da-fA-F]{2}/.test(text);
}

/** The key that the user means by a text. The inverse of `readable`. @param {string} text */
export function typedKey(text, isLiteral = !hasEscapes(text)) {
  return canonical(isLiteral ? text.replaceAll("\\", "\\\\") : text);
}

/** The bytes of a key as UTF-8. @param {string} key */
export function decoded(key) {
  return new TextDecoder().decode(Uint8Array.from(raw(key), (byte) => byte.charCodeAt(0)));
}

/** Replaces the escapes of visible characters with those characters, as the CLI does. @param {string} text */
export function visible(text) {
  return text.replace(/\\\\|\\x[c-f][\da-f](?:\\x[89ab][\da-f])+/g, (bytes) => {
    const character = decoded(bytes);
    return /^[^\\]$/u.test(character) && !INVISIBLE.test(character) ? character : bytes;
  });
}

/** A key as the user sees it. @param {string} key */
export function readable(key) {
  const text = visible(key);
  return hasEscapes(text) ? text : text.replaceAll("\\\\", "\\");
}

/** Whether any key of the range starts with `prefix`. @param {KeyRange} range @param {string} prefix */
export function meetsPrefix(range, prefix) {
  return contains(range, prefix) || raw(range.start).startsWith(raw(prefix));
}

/** @param {string} key @param {KeyRange} range */
function isBelowEnd(key, range) {
  return range.end === null || raw(key) < raw(range.end);
}

/** @param {KeyRange} range @param {string} key */
export function contains(range, key) {
  return raw(range.start) <= raw(key) && isBelowEnd(key, range);
}

/** @param {KeyRange} one @param {KeyRange} other */
export function overlap(one, other) {
  return isBelowEnd(one.start, other) && isBelowEnd(other.start, one);
}

/** The lowest raw key above all that have a prefix. @param {string} prefix */
function successor(prefix) {
  return raw(prefix).replace(/([^\xff])\xff*$/, (_, last) => String.fromCharCode(last.charCodeAt(0) + 1));
}

/** The Redis key, table or queue that a row belongs to, as the CLI prints it. @param {string} row */
function rowLabel(row) {
  const [, name, rest] = /^((?:\\x00\\xff|(?!\\x00)\\.|[^\\])*)\\x00(?:\\x01(.*)|\\x02)$/.exec(row) ?? [];
  if (name === undefined) return row.startsWith("\\x00\\x00") ? `${row} (internal)` : row;
  return name.replace(/(\\\\)|(\\x00)\\xff/g, "$1$2") + (rest === undefined ? " (end)" : rest && ` (row ${rest})`);
}

/** The inverse of `rowLabel`. @param {string} label */
function labelledRow(label) {
  const [, name, kind, rest = ""] = /^(.*?)(?: \((end|internal|row (.*))\))?$/.exec(label) ?? [];
  if (kind === "internal" || label === "") return name;
  const encoded = name.replace(/\\\\|\\x00/g, (byte) => (byte === "\\\\" ? byte : "\\x00\\xff"));
  return encoded + (kind === "end" ? "\\x00\\x02" : `\\x00\\x01${rest}`);
}

/** Whether the API has put a stand-in in place of a key that the user may not read. @param {string | null} key */
export function isHidden(key) {
  return hiddenAfter(key) !== undefined;
}

/** The known key that a stand-in extends. Undefined for any other key. @param {string | null | undefined} key */
export function hiddenAfter(key) {
  return key?.match(/^(.*)\\x00hidden\/\d+\/\d+\+?$/)?.[1];
}

/** A route key as the CLI prints it: `[shop]cart/1` in a named keyspace. @param {string} key */
export function keyLabel(key) {
  // Only such keys make a page poll the keyspaces.
  const all = (key.startsWith("\\xff") && keyspaces.value?.keyspaces) || [];
  const owner = all.find(({ route_prefix }) => route_prefix && key.startsWith(route_prefix));
  const stored = key.slice(owner?.route_prefix?.length);
  if (isHidden(key)) return owner ? `[${owner.name}](hidden)` : "(hidden)";
  if (owner) return `[${owner.name}]${readable(owner.served?.encodes_names ? rowLabel(stored) : stored)}`;
  const ended = all.find(({ route_prefix }) => route_prefix && raw(key) === successor(route_prefix));
  return ended ? `[end of ${ended.name}]` : readable(key);
}

/** Explains a label whose brackets name no keyspace. @param {string} label */
export function unknownKeyspace(label) {
  const name = LABEL.exec(label)?.[2];
  if (!name || keyspaces.value?.keyspaces.some((one) => one.name === name) !== false) return;
  return `there is no keyspace ${name}; if the brackets are part of the key, put [default] before them`;
}

/** The inverse of `keyLabel`. Brackets that name no keyspace are part of the key. @param {string} label */
export function routeKey(label) {
  const [, isEnd, name, rest] = LABEL.exec(label) ?? [];
  const owner = name && keyspaces.value?.keyspaces.find((one) => one.name === name);
  if (!owner) return typedKey(label);
  const prefix = (["alias", "switching"].includes(owner.state) ? owner.prefix : owner.route_prefix) ?? "";
  if (isEnd) return escaped(successor(prefix));
  return prefix + (owner.served?.encodes_names ? labelledRow(typedKey(rest)) : typedKey(rest));
}
