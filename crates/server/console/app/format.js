// Figures as text. An unknown figure is a dash, never zero.

const UNKNOWN = "–";
const rounded = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });
const whole = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const clock = new Intl.DateTimeFormat("en-GB", { timeStyle: "medium" });
const calendar = new Intl.DateTimeFormat("sv", { dateStyle: "short", timeStyle: "medium" });

/** @param {Figure} value */
export function number(value) {
  return value == null ? UNKNOWN : (value < 100 ? rounded : whole).format(value);
}

/** @param {number} value @param {string} noun */
export function count(value, noun) {
  return `${number(value)} ${noun}${value === 1 ? "" : "s"}`;
}

/** @param {Figure} value */
export function rate(value) {
  return value == null ? UNKNOWN : `${number(value)}/s`;
}

/** @param {Figure} value */
export function bytes(value) {
  if (value == null) return UNKNOWN;
  const power = Math.floor(Math.log2(Math.max(value, 1)) / 10);
  return `${number(value / 1024 ** power)} ${["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"][power]}`;
}

/** @param {Figure} millicores */
export function cores(millicores) {
  return millicores == null ? UNKNOWN : (millicores / 1000).toFixed(2);
}

/** @param {Figure} ms */
export function duration(ms) {
  if (ms == null) return UNKNOWN;
  if (ms < 1000) return `${number(ms)} ms`;
  if (ms < 60_000) return `${number(ms / 1000)} s`;
  const [seconds, minutes, hours, days] = [1e3, 6e4, 3.6e6, 8.64e7].map((unit) => Math.floor(ms / unit));
  if (days > 0) return `${days} d ${hours % 24} h`;
  return hours > 0 ? `${hours} h ${minutes % 60} min` : `${minutes} min ${seconds % 60} s`;
}

/** A time that counts down, in whole seconds. @param {number} ms */
export function countdown(ms) {
  return duration(1000 * Math.max(Math.ceil(ms / 1000), 1));
}

/** @param {number} unixMs */
export function time(unixMs) {
  return clock.format(unixMs);
}

/** @param {number} unixMs */
export function dateTime(unixMs) {
  return calendar.format(unixMs);
}

/** With milliseconds, which tell the versions of one second apart. @param {number} unixMs */
export function exactTime(unixMs) {
  return `${dateTime(unixMs)}.${String(unixMs % 1000).padStart(3, "0")}`;
}

/** @param {string} text */
export function capitalize(text) {
  return text.charAt(0).toUpperCase() + text.slice(1);
}

/** The sum of the known figures, if there are any. @param {Figure[]} figures */
export function total(figures) {
  const known = figures.filter((figure) => figure != null);
  return known.length > 0 ? known.reduce((a, b) => a + b) : null;
}
