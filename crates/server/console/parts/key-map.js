// The key space as a map: a row for each group, and a column for each route in key order. When routes outnumber the
// columns that fit, a cell stands for several, and choosing it zooms in.

import { groups, hotRanges, liveJobs, measuredRoutes, routes } from "../app/data.js";
import { h, set } from "../app/dom.js";
import { bytes, count, rate, total } from "../app/format.js";
import { overlap, keyLabel } from "../app/keys.js";
import { openRoute } from "./route.js";
import { card, key } from "./widgets.js";

const MIN_COLUMN_PX = 22;
const MIN_LABEL_PX = 130;
const HEAT_LEVELS = 5;
/** Keeps a stray request from looking like a hotspot. */
const MIN_PEAK = 50;
/** @type {{zoom?: KeyRange}} */
const state = {};

export function keyMap() {
  const onclick = () => zoomTo(undefined);
  const aside = state.zoom
    ? h("button.quiet", { onclick }, "Show all keys")
    : h("span.muted", {}, "Routes in key order. Load counts 1 per request and per 4 KiB.");
  return card("Route map", routes, draw, { aside, also: [hotRanges, groups, liveJobs] });
}

/** @param {KeyRange | undefined} zoom */
function zoomTo(zoom) {
  set(state, { zoom });
  requestAnimationFrame(() => cellButtons()[0]?.focus());
}

/** @param {HotRange[]} ranges @returns {KeyRange} */
function bounds(ranges) {
  return { start: ranges[0].route.start, end: ranges[ranges.length - 1].route.end };
}

/** @template T @param {T[]} items @param {number} most */
function chunks(items, most) {
  const size = Math.ceil(items.length / Math.max(Math.floor(most), 2));
  return Array.from({ length: Math.ceil(items.length / size) }, (_, at) => items.slice(at * size, (at + 1) * size));
}

function draw() {
  const ranges = measuredRoutes().filter(({ route }) => !state.zoom || overlap(route, state.zoom));
  const width = Math.min(innerWidth, 1400) - 200;
  const columns = chunks(ranges, width / MIN_COLUMN_PX);
  // Group 1 holds the catalog, and usually no keys.
  const dataGroups = groups.value?.groups.map((group) => group.group_id).filter((id) => id !== 1) ?? [];
  const rows = [...new Set([...dataGroups, ...ranges.map(({ route }) => route.group_id)])].sort((a, b) => a - b);
  const place = (/** @type {number} */ group, /** @type {number} */ column) => ({
    "grid-row": rows.indexOf(group) + 1,
    "grid-column": column + 2,
  });
  const cells = columns.flatMap((column, index) =>
    [...Map.groupBy(column, ({ route }) => route.group_id)].map(([group, members]) => ({
      members,
      load: total(members.map((range) => range.recent_load)),
      style: place(group, index),
    })),
  );
  const peak = Math.max(MIN_PEAK, ...cells.map(({ load }) => load ?? 0));
  const arrivals = (liveJobs.value?.jobs ?? []).filter((job) => !job.handed_over && rows.includes(job.target_group));
  const arrival = (/** @type {Job} */ job) =>
    columns.map(
      (column, index) =>
        overlap(bounds(column), job) &&
        h("div.cell.arriving", { style: place(job.target_group, index) }, h("span", {}, `Job ${job.job_id}`)),
    );
  const label = (/** @type {HotRange[][]} */ part) => {
    const style = {
      "grid-row": rows.length + 1,
      "grid-column": `${columns.indexOf(part[0]) + 2} / span ${part.length}`,
    };
    return h("div.tick", { style }, key(part[0][0].route.start));
  };
  return [
    h(
      "div.map",
      { style: { "--columns": columns.length }, onkeydown: moveFocus },
      h("div.contents", {}, rows.map(lane)),
      cells.map((one, index) => cell(one, peak, index === 0)),
      arrivals.map(arrival),
      chunks(columns, width / MIN_LABEL_PX).map(label),
    ),
    h(
      "div.legend",
      {},
      h(
        "span",
        {},
        "Idle",
        Array.from({ length: HEAT_LEVELS + 1 }, (_, level) => h(`i.swatch.heat-${level}`)),
        rate(peak),
      ),
      cells.some(({ load }) => load === null) && h("span", {}, h("i.swatch.unmeasured"), "Not measured"),
      arrivals.length > 0 && h("span", {}, h("i.swatch.arriving"), "Target of a move"),
      columns[0].length > 1 && `Each column has ${columns[0].length} routes. Choose a cell to zoom in.`,
    ),
  ];
}

/** @param {number} id @param {number} index */
function lane(id, index) {
  const measured = hotRanges.value?.groups.find((group) => group.group_id === id);
  const style = { "grid-row": index + 1 };
  return [
    h("div.lane-name", { style }, h("b", {}, `Group ${id}`), measured?.bytes != null && "≈ ", bytes(measured?.bytes)),
    h("div.lane", { style }),
  ];
}

/** @param {{members: HotRange[], load: number | null, style: Styles}} cell @param {number} peak @param {boolean} isFirst */
function cell({ members, load, style }, peak, isFirst) {
  const [{ route }, isSingle] = [members[0], members.length === 1];
  const name = isSingle ? `Route ${route.route_id}` : count(members.length, "route");
  const title = `${name} in group ${route.group_id}, from ${keyLabel(route.start) || "the start"}: load ${rate(load)}`;
  const heat = load === null ? "unmeasured" : `heat-${Math.ceil(HEAT_LEVELS * (load / peak) ** 0.7)}`;
  const onclick = () => (isSingle ? openRoute(route) : zoomTo(bounds(members)));
  return h(
    "button.cell",
    { class: heat, style, title, "aria-label": title, tabindex: isFirst ? 0 : -1, onclick },
    h("span", {}, rate(load)),
  );
}

function cellButtons() {
  return /** @type {HTMLElement[]} */ ([...document.querySelectorAll("button.cell")]);
}

/** The map is one tab stop, and the arrow keys move within it. @param {KeyboardEvent & {target: HTMLElement}} event */
function moveFocus(event) {
  const cells = cellButtons();
  const at = cells.indexOf(event.target);
  const to = { ArrowLeft: at - 1, ArrowRight: at + 1, Home: 0, End: cells.length - 1 }[event.key];
  if (to === undefined) return;
  event.preventDefault();
  cells[to]?.focus();
}
