// The audit log, newest first.

import { audit } from "../app/data.js";
import { count, dateTime } from "../app/format.js";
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
    ["Details", (event) => event.details, "text"],
  ]);
}
