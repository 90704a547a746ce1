// A route's details, and the form that moves it. Only a request whose dry run has passed can start.

import { get, idempotencyKey, post } from "../app/api.js";
import { groups, liveJobs, measuredRoutes, session } from "../app/data.js";
import { h, set } from "../app/dom.js";
import { bytes, duration, number, rate } from "../app/format.js";
import { attempt, closeDialog, dialogFooter, openDialog } from "./dialog.js";
import { explainButton } from "./explain.js";
import { empty, facts, field, key, keyRange, notice, staleness } from "./widgets.js";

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
        Size: bytes(range.bytes),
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
  if (!targets) return [groups.problem ? staleness(groups) : empty("Loading…"), dialogFooter(move)];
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
      field("From key", { name: "start", class: "mono", value: route.start, placeholder: "start of the route" }),
      field("Up to key (excluded)", {
        name: "end",
        class: "mono",
        value: route.end ?? "",
        placeholder: "end of the route",
      }),
      field("Maximum write pause (ms)", { name: "pause", type: "number", min: 1, placeholder: "default" }),
      field("Maximum rate (MiB/s; 0 is unlimited)", {
        name: "rate",
        type: "number",
        min: 0,
        step: "any",
        placeholder: "default",
      }),
    ),
    h("div", { role: "status" }, move.checked && planSummary(move.checked.plan)),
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
function readForm(route, form) {
  const fields = Object.fromEntries(new FormData(form));
  return {
    route_id: route.route_id,
    start: fields.start || route.start,
    end: fields.end || route.end,
    target_group: Number(fields.target),
    max_pause_ms: fields.pause ? Number(fields.pause) : null,
    max_bytes_per_second: fields.rate ? String(Math.ceil(Number(fields.rate) * 2 ** 20)) : null,
  };
}

/** @param {Route} route @param {Move} move @param {HTMLFormElement} form */
async function dryRun(route, move, form) {
  move.checked = undefined;
  const entered = readForm(route, form);
  const request = { ...entered, expected_version: (await get("/v1/routes?limit=1")).version };
  const plan = await post("/v1/jobs/dry-run", request);
  const isUnedited = JSON.stringify(entered) === JSON.stringify(readForm(route, form));
  if (isUnedited) move.checked = { request, key: idempotencyKey(), plan };
}

/** @param {Move} move */
async function start(move) {
  await attempt(move, async () => {
    await post("/v1/jobs", move.checked?.request, move.checked?.key);
    closeDialog();
    liveJobs.expire();
    location.hash = "#/moves";
  });
  // The cluster has changed since the dry run.
  if (move.error?.status === 409) set(move, { checked: undefined });
}

/** @param {MovePlan} plan */
function planSummary(plan) {
  if (plan.refusal) return notice("bad", `The move would be refused: ${plan.refusal.message}`);
  const least = plan.copy_ms ? `at least ${duration(plan.copy_ms)}` : null;
  return [
    notice("good", "The dry run passed. Nothing has changed yet."),
    facts({
      Keys: plan.keys === null ? "not counted" : number(plan.keys),
      Size: bytes(plan.row_bytes),
      "Copy time": plan.likely_copy_ms ? `about ${duration(plan.likely_copy_ms)}` : least,
      "Space on the target": plan.target_nodes
        .map((node) => `${bytes(node.available_bytes)} on node ${node.node_id}`)
        .join(", "),
    }),
  ];
}
