// A line chart of the cluster's traffic. The pointer and the arrow keys choose the time that the legend shows.

import { h, set } from "../app/dom.js";
import { time } from "../app/format.js";
import { empty } from "./widgets.js";

/** @typedef {{name: string, style: string, of: (point: TrafficPoint) => number | null}} Series */

const MINUTE = 60_000;
const TICKS = [0, 0.25, 0.5, 0.75, 1];
/** Shared, so that all charts show the same time. @type {{at?: number}} */
const cursor = {};

/** The top of an axis with four round steps. @param {number} value */
function axisTop(value) {
  const unit = 10 ** Math.floor(Math.log10(value));
  return unit * ([1.2, 2, 4, 6, 8].find((step) => step * unit >= value) ?? 10);
}

/** @param {Traffic} traffic @param {Series[]} series @param {(value: number | null) => string} format */
export function chart({ points, interval_ms }, series, format) {
  const last = points.at(-1);
  if (!last) return empty("The first figures appear a few seconds after a node starts.");
  const span = Math.max(last.at_unix_ms - points[0].at_unix_ms, MINUTE);
  const start = last.at_unix_ms - span;
  const top = axisTop(Math.max(2, ...series.flatMap(({ of }) => points.map((point) => of(point) ?? 0))));
  const x = (/** @type {TrafficPoint} */ point) => (100 * (point.at_unix_ms - start)) / span;
  const distance = (/** @type {TrafficPoint} */ point) => Math.abs(point.at_unix_ms - (cursor.at ?? last.at_unix_ms));
  const chosen = points.reduce((best, point) => (distance(point) < distance(best) ? point : best));

  /** A missing figure leaves a gap. @param {Series} series */
  const line = ({ of, style }) => {
    const steps = points.map((point, index) => {
      const [value, before] = [of(point), points[index - 1]];
      const continues = before && of(before) !== null && point.at_unix_ms - before.at_unix_ms === interval_ms;
      return value === null ? "" : `${continues ? "L" : "M"}${x(point)} ${100 - (100 * value) / top}h0`;
    });
    return h("path", { class: style, d: steps.join("") });
  };
  const reset = () => set(cursor, { at: undefined });
  const plot = {
    tabindex: 0,
    role: "slider",
    "aria-label": "Time",
    "aria-valuenow": x(chosen),
    "aria-valuetext": `${time(chosen.at_unix_ms)}: ${series.map(({ name, of }) => `${name} ${format(of(chosen))}`)}`,
    onpointerleave: reset,
    onblur: reset,
    onpointermove: (/** @type {PointerEvent & {target: Element}} */ event) =>
      set(cursor, { at: start + (span * event.offsetX) / event.target.clientWidth }),
    onkeydown: (/** @type {KeyboardEvent} */ event) => {
      const step = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
      if (step) set(cursor, { at: (points[points.indexOf(chosen) + step] ?? chosen).at_unix_ms });
    },
  };
  return h(
    "div.chart",
    {},
    h(
      "div.y-axis",
      {},
      TICKS.map((tick) => h("span", {}, format(top * (1 - tick)))),
    ),
    h(
      "div.plot",
      plot,
      h(
        "svg",
        { viewBox: "0 0 100 100", preserveAspectRatio: "none" },
        h("path.grid", { d: TICKS.map((tick) => `M0 ${100 * tick}h100`).join("") }),
        cursor.at !== undefined && h("path.cursor", { d: `M${x(chosen)} 0v100` }),
        series.map(line).reverse(),
      ),
    ),
    h(
      "div.x-axis",
      {},
      [0, 0.5, 1].map((tick) => h("span", {}, time(start + tick * span))),
    ),
    h(
      "div.legend",
      {},
      series.map(({ name, style, of }) =>
        h("span", {}, h("i.line", { class: style }), name, h("b", {}, format(of(chosen)))),
      ),
      cursor.at !== undefined && `at ${time(chosen.at_unix_ms)}`,
    ),
  );
}
