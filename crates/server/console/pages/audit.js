// The audit log, newest first. A move is one row, with its steps on request.

import { audit } from "../app/data.js";
import { h } from "../app/dom.js";
import { capitalize, count, dateTime, duration } from "../app/format.js";
import { badge, card, empty, pagedTable, search } from "../parts/widgets.js";

const state = { query: "", page: 0 };

export function auditPage() {
  return card("Audit log", audit, draw, { aside: search("Filter recent events", state) });
}

/** @param {{events: AuditEvent[]}} value */
function draw({ events }) {
  const found = events.filter(({ actor, action, subject, details }) =>
    `${actor} ${action} ${subject} ${details}`.toLowerCase().includes(state.query.toLowerCase()),
  );
  return found.length > 0
    ? eventTable(state, found)
    : empty(`No match in the newest ${count(events.length, "event")}.`);
}

/** @param {{page: number}} paging @param {AuditEvent[]} events */
export function eventTable(paging, events) {
  return pagedTable(paging, events, [
    ["Time", (event) => dateTime(event.at_unix_ms)],
    ["Actor", (event) => event.actor],
    ["Action", ({ action }) => badge(action, action.includes("fail") ? "bad" : "")],
    ["Subject", (event) => event.subject],
    ["Details", (event) => [event.details, stepList(event)], "text"],
  ]);
}

/** @param {AuditEvent} move */
function stepList({ seq, at_unix_ms, steps }) {
  const line = (/** @type {AuditEvent} */ step) =>
    h("li", {}, capitalize(step.details), h("span.muted", {}, ` after ${duration(step.at_unix_ms - at_unix_ms)}`));
  return (
    steps &&
    h("details.steps", { key: seq }, h("summary", {}, count(steps.length, "step")), h("ol", {}, steps.map(line)))
  );
}
