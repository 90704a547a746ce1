// Compares keys. The API escapes them, and escaped text does not sort like its bytes.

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
