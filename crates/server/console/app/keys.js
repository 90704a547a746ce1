// Compares and labels keys. The API escapes them, and escaped text does not sort like its bytes.

import { keyspaces } from "./data.js";

/** @type {Record<string, string>} */
const ESCAPES = { "\\": "\\", n: "\n", r: "\r", t: "\t", 0: "\0" };
const encoder = new TextEncoder();

/** One character for each byte of the key. @param {string} key */
function raw(key) {
  return key.replace(/\\x([0-9a-fA-F]{2})|\\([\\nrt0])|[^ -~]/gu, (text, hex, letter) => {
    if (letter) return ESCAPES[letter];
    return String.fromCharCode(...(hex ? [parseInt(hex, 16)] : encoder.encode(text)));
  });
}

/** Escapes a key as the API does, whichever way it was typed. @param {string} key */
export function canonical(key) {
  const hex = (/** @type {string} */ byte) => byte.charCodeAt(0).toString(16).padStart(2, "0");
  return raw(key).replace(/\\|[^ -~]/g, (byte) => (byte === "\\" ? "\\\\" : `\\x${hex(byte)}`));
}

/** The bytes of a key as UTF-8. @param {string} key */
export function decoded(key) {
  return new TextDecoder().decode(Uint8Array.from(raw(key), (byte) => byte.charCodeAt(0)));
}

/** Shows escaped letters and digits of other scripts as themselves. @param {string} key */
export function readable(key) {
  return key.replace(/\\\\|\\x[c-f][\da-f](?:\\x[89ab][\da-f])+/g, (escaped) => {
    const text = decoded(escaped);
    return /^(?!\p{DI})[\p{L}\p{N}]$/u.test(text) ? text : escaped;
  });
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

/** A route key as the CLI prints it: `[shop]cart/1` in a named keyspace. @param {string} key */
export function keyLabel(key) {
  // Only such keys make a page poll the keyspaces.
  const all = (key.startsWith("\\xff") && keyspaces.value?.keyspaces) || [];
  const owner = all.find(({ route_prefix }) => route_prefix && key.startsWith(route_prefix));
  const stored = key.slice(owner?.route_prefix?.length);
  if (owner) return `[${owner.name}]${owner.served?.encodes_names ? rowLabel(stored) : stored}`;
  const ended = all.find(({ route_prefix }) => route_prefix && raw(key) === successor(route_prefix));
  return ended ? `[end of ${ended.name}]` : key;
}

/** The route key of `[shop]cart/1`. Any other text stays as it is. @param {string} label */
export function routeKey(label) {
  const owner = label.startsWith("[") && keyspaces.value?.keyspaces.find(({ name }) => label.startsWith(`[${name}]`));
  if (!owner) return label;
  const prefix = ["alias", "switching"].includes(owner.state) ? owner.prefix : owner.route_prefix;
  return (prefix ?? "") + label.slice(owner.name.length + 2);
}
