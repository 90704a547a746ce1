// What the planner will do, cannot do and has done, each with its reason.

import { audit, plan, policy } from "../app/data.js";
import { h } from "../app/dom.js";
import { capitalize } from "../app/format.js";
import { badge, card, empty, notice, pagedTable, prose, table } from "../parts/widgets.js";
import { eventTable } from "./audit.js";

const [planPage, historyPage] = [{ page: 0 }, { page: 0 }];

export function plannerPage() {
  return [
    card("Plan", plan, planTable, { also: [policy] }),
    card("Recent actions", audit, history),
    card("Policy", policy, settings, { aside: h("span.muted", {}, prose("Change it with `drover balance set`")) }),
  ];
}

/** @param {Plan} value */
function planTable({ actions, blocked }) {
  const rows = [
    ...actions.map((row) => ({ ...row, state: badge("Next", "info"), what: row.action })),
    ...blocked.map((row) => ({ ...row, state: badge("Blocked", "warn"), what: row.subject })),
  ];
  return [
    policy.value && notice("info", `${capitalize(policy.value.summary)}.`),
    rows.length === 0
      ? empty("The planner has nothing to do.")
      : pagedTable(planPage, rows, [
          ["State", (row) => row.state],
          ["Rule", (row) => row.rule],
          ["Subject", (row) => row.what, "text"],
          ["Reason", (row) => prose(row.reason), "text"],
        ]),
  ];
}

/** @param {{events: AuditEvent[]}} value */
function history({ events }) {
  const own = events.filter((event) => event.actor === "drover-planner");
  return own.length > 0
    ? eventTable(historyPage, own)
    : empty("The recent audit events include no action of the planner.");
}

/** @param {Policy} value */
function settings(value) {
  return table(value.settings, [
    ["Setting", (setting) => h("code", {}, setting.name)],
    ["Value", (setting) => h("b", {}, setting.value)],
    ["Meaning", (setting) => setting.description, "text"],
  ]);
}
