// A route's details, and the form that moves it. Only a request whose dry run has passed can start.

import { ApiError, ask, get, idempotencyKey, post } from "../app/api.js";
import { groups, keyspaces, liveJobs, measuredRoutes, session } from "../app/data.js";
import { h, set } from "../app/dom.js";
import { bytes, duration, number, rate } from "../app/format.js";
import { contains, isHidden, keyLabel, routeKey, unknownKeyspace } from "../app/keys.js";
import { attempt, closeDialog, dialogFooter, openDialog, withLabels } from "./dialog.js";
import { explainButton } from "./explain.js";
import { empty, facts, field, key, keyRange, limitFields, notice, readForm, readLimits, staleness } from "./widgets.js";

/** @typedef {import("./dialog.js").Attempt & {checked?: {request: object, key: string, plan: MovePlan}}} Move */

/** @param {Route} route */
export function openRoute(route) {
  openDialog(`Route ${route.route_id}`, () => {
    const range = measuredRoutes().find((one) => one.route.route_id === route.route_id);
    if (!range) return [empty("This route has been split, moved or merged."), dialogFooter({ busy: false })];
    return [
      h("p", {}, keyRange(range.route)),
      facts({
        Group: range.route.group_id,
        Load: rate(range.recent_load),
        "Estimated size": bytes(range.bytes),
        "Hot key": range.hot_key && key(range.hot_key),
        "Load divides at": range.split_key && key(range.split_key),
      }),
      dialogFooter({ busy: false }, explainButton("route", route.route_id), moveButton(range.route, "primary")),
    ];
  });
}

/** @param {Route} route @param {string} style */
export function moveButton(route, style) {
  const title = `Move route ${route.route_id}`;
  const onclick = () => {
    /** @type {Move} */
    const move = { busy: false };
    openDialog(title, () => moveForm(route, move), move);
  };
  return session.value?.may_operate && h("button", { class: style, onclick, "aria-label": title }, "Move…");
}

/** @param {Route} route @param {Move} move */
function moveForm(route, move) {
  const targets = groups.value?.groups.filter(
    ({ group_id, state }) => ![1, route.group_id].includes(group_id) && state === "active",
  );
  // The labels of keys need the keyspaces.
  if (!keyspaces.value || !targets) {
    const failing = [groups, keyspaces].find((source) => source.problem);
    return [failing ? staleness(failing) : empty("Loading…"), dialogFooter(move)];
  }
  if (targets.length === 0) {
    return [notice("info", "There is no other data group. Add one with `drover group create`."), dialogFooter(move)];
  }
  const option = (/** @type {Group} */ { group_id, replicas }) =>
    h(
      "option",
      { key: group_id, value: group_id },
      `Group ${group_id} (nodes ${replicas.map((one) => one.node_id).join(", ")})`,
    );
  const onsubmit = (/** @type {Event & {target: HTMLFormElement}} */ event) => {
    event.preventDefault();
    attempt(move, () => dryRun(route, move, event.target));
  };
  const hasPassed = move.checked?.plan.refusal === null;
  return h(
    "form",
    { onsubmit, oninput: () => set(move, { checked: undefined, error: undefined }) },
    h(
      "p.muted",
      {},
      `The keys stay available while they leave group ${route.group_id}. Writes pause briefly at the end.`,
    ),
    h(
      "div.fields",
      {},
      h("label.whole", {}, "Target group", h("select", { name: "target" }, targets.map(option))),
      field("From key", {
        name: "start",
        class: "mono",
        value: keyLabel(route.start),
        placeholder: "start of the route",
      }),
      field("Up to key (excluded)", {
        name: "end",
        class: "mono",
        value: keyLabel(route.end ?? ""),
        placeholder: "end of the route",
      }),
      limitFields("Maximum write pause (ms)", "default"),
    ),
    h("div", { role: "status" }, move.checked && planSummary(move, move.checked.plan)),
    dialogFooter(
      move,
      h("button", { class: !hasPassed && "primary" }, "Dry run"),
      h(
        "button",
        { type: "button", class: hasPassed && "primary", disabled: !hasPassed, onclick: () => start(move) },
        "Start move",
      ),
    ),
  );
}

/** @param {Route} route @param {HTMLFormElement} form */
function readMove(route, form) {
  const entered = readForm(form);
  const typed = (/** @type {"start" | "end"} */ bound) => {
    // Two keys can have one label, so a field that is unchanged stands for the route's own bound.
    if (!entered[bound] || entered[bound] === keyLabel(route[bound] ?? "")) return undefined;
    const unknown = unknownKeyspace(entered[bound]);
    if (unknown) throw refuse(`${bound}: ${unknown}`);
    return routeKey(entered[bound]);
  };
  return {
    route_id: route.route_id,
    start: typed("start") ?? route.start,
    end: typed("end") ?? route.end,
    target_group: Number(entered.target),
    ...readLimits(entered),
  };
}

/** @param {string} message */
function refuse(message) {
  return new ApiError(message, 400, false);
}

/** The cluster would refuse these too, but in terms of route keys. @param {Route} route @param {KeyRange} range */
function checkBounds(route, { start, end }) {
  // Only the cluster knows where a hidden bound lies.
  if (isHidden(route.start) || isHidden(route.end)) return;
  if (!contains(route, start)) throw refuse(`start: this key is not in route ${route.route_id}`);
  if (end === route.end) return;
  if (end === start || !contains({ start, end: route.end }, end ?? "")) {
    throw refuse(`end: this key must be after the first one, and in route ${route.route_id}`);
  }
}

/** @param {Route} route @param {Move} move @param {HTMLFormElement} form */
async function dryRun(route, move, form) {
  move.checked = undefined;
  const entered = readMove(route, form);
  checkBounds(route, entered);
  const request = { ...entered, expected_version: (await get("/v1/routes?limit=1")).version };
  const plan = await ask("/v1/jobs/dry-run", request);
  const isUnedited = JSON.stringify(entered) === JSON.stringify(readMove(route, form));
  if (isUnedited) move.checked = { request, key: idempotencyKey(), plan };
}

/** @param {Move} move */
async function start(move) {
  await attempt(move, async () => {
    await post("/v1/jobs", move.checked?.request, move.checked?.key);
    closeDialog("#/moves");
    liveJobs.expire();
  });
  // The cluster has changed since the dry run.
  if (move.error?.status === 409) set(move, { checked: undefined });
}

/** @param {Move} move @param {MovePlan} plan */
function planSummary({ busy, isInDoubt }, plan) {
  if (plan.refusal) return notice("bad", `The move would be refused: ${withLabels(plan.refusal.message)}`);
  const least = plan.copy_ms ? `at least ${duration(plan.copy_ms)}` : null;
  return [
    notice("good", `The dry run passed.${busy || isInDoubt ? "" : " Nothing has changed yet."}`),
    facts({
      Keys: plan.keys === null ? "not counted" : number(plan.keys),
      "Estimated size": bytes(plan.row_bytes),
      "Copy time": plan.likely_copy_ms ? `about ${duration(plan.likely_copy_ms)}` : least,
      "Space on the target": plan.target_nodes
        .map((node) => `${bytes(node.available_bytes)} on node ${node.node_id}`)
        .join(", "),
    }),
  ];
}
