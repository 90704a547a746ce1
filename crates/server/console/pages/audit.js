// The audit log, newest first. A move is one row, with its steps on request.

import { audit } from "../app/data.js";
import { h } from "../app/dom.js";
import { capitalize, count, dateTime, duration } from "../app/format.js";
import { readable, visible } from "../app/keys.js";
import { matchesSearch, pagedTable, searchBox } from "../parts/paging.js";
import { plain } from "../parts/prose.js";
import { badge, card, empty } from "../parts/widgets.js";

export function auditPage() {
  return card("Audit log", audit, draw, { aside: searchBox("Filter events") });
}

/** @param {AuditLog} log */
function draw({ events }) {
  const found = events.filter((event) => matches(event) || event.steps?.some(matches));
  return found.length > 0 ? eventTable(found) : empty(`No match ${coverage(events)}.`);
}

/** @param {AuditEvent} event */
function matches({ actor, action, subject, details }) {
  return matchesSearch(visible(`${actor} ${action} ${withKeys(subject)} ${withKeys(details)}`));
}

/** Shows the quoted keys of an event as other pages do. @param {string} text */
function withKeys(text) {
  return text.replace(/".*?"(?=[ ,…]|$)/g, readable);
}

/** How far the log reaches back. @param {AuditEvent[]} events */
export function coverage(events) {
  const oldest = events.at(-1);
  return oldest ? `in the audit log, which starts at ${dateTime(oldest.at_unix_ms)}` : "in the empty audit log";
}

/** @param {AuditEvent[]} events */
export function eventTable(events) {
  return pagedTable("page", events, [
    ["Time", (event) => h("span", {}, dateTime(event.at_unix_ms))],
    ["Actor", (event) => event.actor],
    ["Action", ({ action }) => badge(action, action.includes("fail") ? "bad" : "")],
    ["Subject", (event) => plain(withKeys(event.subject))],
    ["Details", (event) => [plain(withKeys(event.details)), stepList(event)], "text"],
  ]);
}

/** It is open if only a step matches the filter. @param {AuditEvent} move */
function stepList(move) {
  const { seq, at_unix_ms, steps } = move;
  const line = (/** @type {AuditEvent} */ step) =>
    h(
      "li",
      {},
      plain(capitalize(step.details)),
      h("span.muted", {}, ` after ${duration(step.at_unix_ms - at_unix_ms)}`),
    );
  return (
    steps &&
    h(
      "details.steps",
      { key: seq, open: !matches(move) && "" },
      h("summary", {}, count(steps.length, "step")),
      h("ol", {}, steps.map(line)),
    )
  );
}
