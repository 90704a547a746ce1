// The keyspaces, their running adoptions and drops, and the policy.

import { keyspaces } from "../app/data.js";
import { h } from "../app/dom.js";
import { bytes, capitalize, count, dateTime, number } from "../app/format.js";
import { createButton, keyspaceButtons, policyButton } from "../parts/keyspace-actions.js";
import { pagedTable } from "../parts/paging.js";
import { badge, bar, card, empty, facts, key, notice } from "../parts/widgets.js";

/** @type {Record<string, string>} */
const ACTIVITIES = {
  switching: "Requests pause briefly, and then writes go to the keyspace.",
  copying: "Writes go to the keyspace. Reads fall back to the prefix.",
  complete: "The old rows of the prefix are being deleted.",
  dropping: "The keys are being deleted.",
};

export function keyspacesPage() {
  const { value } = keyspaces;
  return [
    card("Keyspaces", keyspaces, list, { aside: value && createButton(value.adopt) }),
    card("In progress", keyspaces, progress),
    card("Adoption", keyspaces, adoption, { aside: value && policyButton(value.adopt) }),
  ];
}

/** @param {Keyspaces} value */
function list(value) {
  return pagedTable("page", value.keyspaces, [
    ["Name", ({ name }) => h("b", {}, name)],
    ["State", stateBadge],
    ["Prefix", ({ prefix }) => (prefix ? key(prefix) : "–")],
    ["Old clients", ({ legacy }) => capitalize(legacy ?? "–")],
    ["Estimated size", (keyspace) => bytes(keyspace.row_bytes), "figure"],
    ["Quota", quotaUse, "figure"],
    ["Actions", (keyspace) => h("div.row", { key: keyspace.keyspace_id }, keyspaceButtons(keyspace)), "action"],
  ]);
}

/** @param {Keyspace} keyspace */
function quotaUse({ quota }) {
  if (!quota) return "–";
  const { used_bytes: used, bytes: limit } = quota;
  return [`${bytes(used)} of ${bytes(limit)} `, quota.exceeded ? badge("Exceeded", "bad") : bar((used ?? 0) / limit)];
}

/** @param {Keyspace} keyspace */
function stateBadge({ state, stalled, served }) {
  if (served && state !== "dropping") {
    return badge(`${capitalize(served.state)} · ${served.protocol}`, served.state === "attached" ? "good" : "warn");
  }
  if (stalled) return badge(`${capitalize(state)} · stalled`, "bad");
  return badge(capitalize(state), { alias: "", complete: "good", dropping: "warn" }[state] ?? "info");
}

/** @param {Keyspaces} value */
function progress(value) {
  const running = value.keyspaces.filter(({ state, holds_gc }) => holds_gc || state === "dropping");
  return running.length > 0 ? running.map(task) : empty("No keyspace is being adopted or dropped.");
}

/** @param {Keyspace} keyspace */
function task(keyspace) {
  const { name, state, cursor, rows, holds_gc, stalled, tries } = keyspace;
  return h(
    "article.job",
    { key: name },
    h("div.row", {}, h("h3", {}, name), stateBadge(keyspace), h("span.muted", {}, ACTIVITIES[state])),
    tries.last_error && notice(stalled ? "bad" : "warn", `Last failure: ${tries.last_error}`),
    facts({
      Copied: holds_gc && count(rows, "version"),
      "Reached key": cursor && key(cursor),
      ...attempts(tries),
      "Garbage collection": holds_gc && "held until the end",
    }),
  );
}

/** @param {Keyspaces} value */
function adoption({ adopt, bootstrap: { state, tries } }) {
  return [
    tries.last_error && notice("warn", `Last failure: ${tries.last_error}`),
    facts({
      "Policy for a new prefix": adopt ? "adopt it" : "create an alias",
      "Bootstrap copy of grants": badge(capitalize(state), state === "complete" ? "good" : "info"),
      ...attempts(tries),
    }),
  ];
}

/** @param {Tries} tries */
function attempts(tries) {
  const at = tries.last_attempt_unix_ms;
  return { Attempts: number(tries.attempts), "Last attempt": at && dateTime(at) };
}
