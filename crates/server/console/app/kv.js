// Addresses of keys, in the API and in the console, and their versions.

import { get } from "./api.js";
import { contains, visible } from "./keys.js";

/** How often the open folder or key is read again. Polling also shows expiry, which no watch reports. */
export const REFRESH_MS = 1900;

/** @param {string} route @param {Place} place @param {Record<string, string>} parameters */
export function kvPath(route, { grants }, parameters) {
  return `/v1/kv${route}?${new URLSearchParams({ keyspace: grants.name, ...parameters })}`;
}

/** @param {Place} place @param {Record<string, string>} target */
export function keysLink({ grants, separator, at, rows }, target) {
  const view = { ...(at && { at }), ...(rows && { rows: "true" }) };
  return `#/keys?${new URLSearchParams({ keyspace: grants.name, separator, ...view, ...target })}`;
}

/** A scan, because it also tells the cluster's time. @param {Place} place @param {string} key @returns {Promise<Reading>} */
export async function readKey(place, key, keysOnly = false) {
  const page = await get(kvPath("/scan", place, { start: key, end: `${key}\\x00`, keys_only: String(keysOnly) }));
  const now = unixMs(page.read_ts);
  return { version: page.entries[0], now, aheadMs: now - Date.now() };
}

/** Only its protocol knows the format of a served keyspace's rows. @param {Place} place @param {string} key */
export function mayEdit({ grants }, key) {
  return !grants.protocol && grants.writable.some((range) => contains(range, key));
}

/** @param {string} timestamp */
export function unixMs(timestamp) {
  return parseInt(timestamp);
}

/** @param {string} timestamp @param {string} other */
export function isLater(timestamp, other) {
  return timestamp.localeCompare(other, "en", { numeric: true }) > 0;
}

/** The last timestamp of a millisecond. @param {number} ms */
export function endOf(ms) {
  return `${ms}.${2 ** 16 - 1}`;
}

/** @param {string} timestamp */
export function justBefore(timestamp) {
  const [ms, counter] = timestamp.split(".").map(Number);
  return counter > 0 ? `${ms}.${counter - 1}` : endOf(ms - 1);
}

/** @param {Partial<Version>} version */
export function valueBytes({ value, value_hex }) {
  if (value_hex === undefined) return new TextEncoder().encode(value);
  return Uint8Array.from(value_hex.match(/../g) ?? [], (pair) => parseInt(pair, 16));
}

/** The start of a value as text. Binary bytes are escaped like those of a key. @param {Value} version @param {number} most */
export function valueText({ value, value_hex = "" }, most) {
  if (value !== undefined) return value.length > most ? `${value.slice(0, most)}…` : value;
  const text = value_hex.slice(0, 2 * most).replace(/../g, (pair) => {
    const byte = String.fromCharCode(parseInt(pair, 16));
    return /[ -~]/.test(byte) ? byte.replace("\\", "\\\\") : `\\x${pair}`;
  });
  const shown = visible(text);
  return Math.max(shown.length, value_hex.length / 2) > most ? `${shown.slice(0, most)}…` : shown;
}

/** @param {Version} version */
export function valueSize({ value = "", value_hex }) {
  return value_hex === undefined ? new TextEncoder().encode(value).length : value_hex.length / 2;
}
