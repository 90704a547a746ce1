// What the planner will do, cannot do and has done, each with its reason.

import { audit, plan, policy } from "../app/data.js";
import { h } from "../app/dom.js";
import { capitalize } from "../app/format.js";
import { pagedTable } from "../parts/paging.js";
import { plain, prose } from "../parts/prose.js";
import { badge, card, empty, notice, table } from "../parts/widgets.js";
import { coverage, eventTable } from "./audit.js";

export function plannerPage() {
  return [
    card("Plan", plan, planTable, { also: [policy] }),
    card("Recent actions", audit, history),
    card("Policy", policy, settings, { aside: h("span.muted", {}, prose("Change it with `drover balance set`")) }),
  ];
}

/** @param {Plan} value */
function planTable({ actions, blocked, paused }) {
  const next = paused ? badge("Once resumed") : badge("Next", "info");
  const rows = [
    ...actions.map((row) => ({ ...row, state: next, what: row.action })),
    ...blocked.map((row) => ({ ...row, state: badge("Blocked", "warn"), what: row.subject })),
  ];
  return [
    policy.value && notice("info", `${capitalize(policy.value.summary)}.`),
    rows.length === 0
      ? empty("The planner has nothing to do.")
      : pagedTable("plan", rows, [
          ["State", (row) => row.state],
          ["Rule", (row) => row.rule],
          ["Subject", (row) => plain(row.what), "text"],
          ["Reason", (row) => prose(row.reason), "text"],
        ]),
  ];
}

/** @param {AuditLog} log */
function history({ events }) {
  const own = events.filter((event) => event.actor === "drover-planner");
  return own.length > 0 ? eventTable(own) : empty(`There is no action of the planner ${coverage(events)}.`);
}

/** @param {Policy} value */
function settings(value) {
  return table(value.settings, [
    ["Setting", (setting) => h("code", {}, setting.name)],
    ["Value", (setting) => h("b", {}, setting.value)],
    ["Meaning", (setting) => setting.description, "text"],
  ]);
}
