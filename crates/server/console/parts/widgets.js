// Small parts that all pages use.

import { h } from "../app/dom.js";
import { capitalize, time } from "../app/format.js";
import { keyLabel } from "../app/keys.js";
import { prose } from "./prose.js";

/** @template T @typedef {import("../app/data.js").Source<T>} Source */

/**
 * A titled section that shows a source, or why it cannot.
 * @template T
 * @param {string} title
 * @param {Source<T>} source
 * @param {(value: T) => Child} draw
 * @param {{aside?: Child, footer?: Child, also?: Source<any>[]}} options `also` lists the other sources that `draw` reads.
 */
export function card(title, source, draw, { aside, footer, also = [] } = {}) {
  const value = source.value;
  const failing = [source, ...also].find((one) => one.problem);
  return h(
    "section.card",
    { "aria-label": title, tabindex: -1 },
    h("header", {}, h("h2", {}, title), aside),
    failing && staleness(failing, failing !== source),
    h(
      "div",
      { class: source.problem && "stale", "aria-busy": !value && !source.problem },
      value ? draw(value) : !source.problem && empty("Loading…"),
    ),
    footer,
  );
}

/** @param {Source<any>} source */
export function staleness(source, isPartial = false) {
  const state = source.updatedAt ? `not updated since ${time(source.updatedAt)}` : "not available";
  return notice("warn", capitalize(`${isPartial ? "some figures are " : ""}${state}: ${source.problem}`));
}

/** @param {number} [seenAt] When the value was last known to be current. */
export function staleBadge(seenAt) {
  return badge(seenAt ? `Stale since ${time(seenAt)}` : "Stale", "warn");
}

/** @param {string} tone @param {string} text */
export function notice(tone, text) {
  return h("p.notice", { class: tone, role: tone === "bad" && "alert" }, prose(text));
}

/** @param {Child[]} text */
export function empty(...text) {
  return h("p.empty", {}, text);
}

/** @param {string} text */
export function badge(text, tone = "") {
  return h("span.badge", { class: tone }, text);
}

/** The verdict, unless it would hide refused writes. @param {Status | undefined} report */
export function headline(report) {
  if (report?.verdict === "healthy" && report.refusals.length > 0) return { title: "Refusing writes", tone: "warn" };
  const verdict = report?.verdict ?? "unknown";
  return { title: capitalize(verdict), tone: { healthy: "good", degraded: "warn", unavailable: "bad" }[verdict] ?? "" };
}

/** A key, or the start or end of the key space. @param {string | null} text */
export function key(text) {
  return text ? h("code.key", { title: text }, keyLabel(text)) : h("i.muted", {}, text === null ? "end" : "start");
}

/** @param {KeyRange} range */
export function keyRange({ start, end }) {
  return h("span", {}, key(start), h("span.muted", {}, " to "), key(end));
}

/** @param {number} share From 0 to 1. */
export function bar(share) {
  return h("span.bar", { "aria-hidden": true }, h("span", { style: { width: `${100 * Math.min(share || 0, 1)}%` } }));
}

/** @param {Record<string, Child>} entries Absent values are left out. */
export function facts(entries) {
  const fact = (/** @type {[string, Child]} */ [name, value]) => h("div", {}, h("dt", {}, name), h("dd", {}, value));
  return h(
    "dl.facts",
    {},
    Object.entries(entries)
      .filter(([, value]) => value)
      .map(fact),
  );
}

/** @param {string} label @param {Attributes} attributes */
export function field(label, attributes) {
  return h("label", {}, label, h("input", { autocomplete: "off", spellcheck: "false", ...attributes }));
}

/** @param {HTMLFormElement} form */
export function readForm(form) {
  return /** @type {Entered} */ (Object.fromEntries(new FormData(form)));
}

/** The limits of a move or an adoption. @param {string} pauseLabel @param {string} placeholder */
export function limitFields(pauseLabel, placeholder) {
  const limit = { type: "number", max: 1e9, placeholder };
  return [
    field(pauseLabel, { ...limit, name: "max_pause_ms", min: 1 }),
    field("Maximum rate (MiB/s; 0 is unlimited)", { ...limit, name: "max_bytes_per_second", min: 0, step: "any" }),
  ];
}

/** @param {Entered} entered */
export function readLimits({ max_pause_ms: pause, max_bytes_per_second: mebibytes }) {
  return {
    max_pause_ms: pause ? Number(pause) : null,
    max_bytes_per_second: mebibytes ? String(Math.ceil(Number(mebibytes) * 2 ** 20)) : null,
  };
}

/**
 * When it scrolls sideways, its first column and one of the class `action` stay in view. Those would cover the others on
 * a narrow screen, so there each row wraps instead, and its cells repeat their titles.
 * @template T
 * @param {T[]} rows
 * @param {Column<T>[]} columns
 */
export function table(rows, columns) {
  const titles = columns.map(([title, , style]) => h("th", { class: style, scope: "col" }, title));
  const cells = (/** @type {T} */ row) =>
    columns.map(([title, cell, style]) => h("td", { class: style, "data-title": title }, cell(row)));
  return h(
    "div.scroll",
    {},
    h(
      "table",
      {},
      h("thead", {}, h("tr", {}, titles)),
      h(
        "tbody",
        {},
        rows.map((row) => h("tr", {}, cells(row))),
      ),
    ),
  );
}
