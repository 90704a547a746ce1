// What the two pages of a served keyspace share. They know no protocol: attributes become columns as they come.

import { get } from "../app/api.js";
import { Source } from "../app/data.js";
import { h, set } from "../app/dom.js";
import { bytes, capitalize, countdown, dateTime, duration, number } from "../app/format.js";
import { decoded } from "../app/keys.js";
import { keysLink, REFRESH_MS, unixMs } from "../app/kv.js";

/** How often a snapshot is read again, which shows when it has been collected. */
export const SNAPSHOT_MS = 30_000;
/** The number of empty pages that one poll skips. */
const EMPTY_PAGES = 20;

/** @param {string} route @param {Place} place @param {Record<string, string>} parameters Empty ones are left out. */
export function objectPath(route, { grants }, parameters) {
  const given = Object.entries(parameters).filter(([name, value]) => value || name === "name");
  return `/v1/objects${route}?${new URLSearchParams([["keyspace", grants.name], ...given])}`;
}

/** Pages of one snapshot. The first page follows the present, unless a time is chosen. @template {ObjectPage} T */
export class Pages {
  /** @param {string} route @param {Place} place @param {Record<string, string>} query @param {(page: T) => unknown[]} rows */
  constructor(route, place, query, rows) {
    /** @param {string} at @param {string} cursor @returns {Promise<T>} */
    const load = async (at, cursor, skips = EMPTY_PAGES) => {
      const page = await get(objectPath(route, place, { ...query, at, cursor, limit: "50" }));
      return rows(page).length === 0 && page.cursor && skips > 0 ? load(page.at, page.cursor, skips - 1) : page;
    };
    this.open = (at = "", cursor = "") => new Source(() => load(at, cursor), at ? SNAPSHOT_MS : REFRESH_MS);
    /** The visible page comes first. */
    this.state = { sources: [this.open(place.at)] };
  }

  get source() {
    return this.state.sources[0];
  }

  buttons() {
    const [{ sources }, page] = [this.state, this.source.value];
    const back = () => set(this.state, { sources: sources.slice(1) });
    const next = () => set(this.state, { sources: [this.open(page?.at, page?.cursor ?? ""), ...sources] });
    const asOf = sources.length > 1 && page && `, as of ${dateTime(unixMs(page.at))}`;
    return (
      (sources.length > 1 || page?.cursor) &&
      h(
        "div.row",
        {},
        h("span.muted", {}, `Page ${sources.length}`, asOf),
        h("button", { disabled: sources.length === 1, onclick: back }, "Previous"),
        h("button", { disabled: !page?.cursor, onclick: next }, "Next"),
      )
    );
  }
}

/** Whether the object has one value instead of entries. @param {StoredObject} object */
export function isSingle({ kind }) {
  return kind === "string" || kind === "key" || kind === "object";
}

/** @param {StoredObject} object */
export function length(object) {
  return (isSingle(object) ? bytes : number)(object.length);
}

/** @param {StoredObject} object @param {string} at */
export function timeToLive({ expire_at }, at) {
  return expire_at && h("span", { title: dateTime(unixMs(expire_at)) }, countdown(unixMs(expire_at) - unixMs(at)));
}

/** @param {ObjectAttribute[]} attributes @returns {Record<string, string>} */
export function titled(attributes = []) {
  const entries = attributes.map(({ name, value }) => {
    // A client's own tag may have such a name, with any value.
    const isDuration = name.endsWith("_seconds") && /^\d{1,15}(\.\d+)?$/.test(value);
    const title = capitalize((isDuration ? name.replace(/_seconds$/, "") : name).replaceAll("_", " "));
    return [title, isDuration ? duration(1000 * Number(value)) : value];
  });
  return Object.fromEntries(entries);
}

/** @template T @param {T[]} rows @param {(row: T) => ObjectAttribute[] | undefined} of @returns {Column<T>[]} */
export function attributeColumns(rows, of) {
  const titles = new Set(rows.flatMap((row) => Object.keys(titled(of(row)))));
  return [...titles].map((title) => {
    const text = (/** @type {T} */ row) => titled(of(row))[title];
    const isFigure = rows.every((row) => /^\d.{0,19}$/.test(text(row) ?? "0"));
    return [title, (row) => h("span", {}, text(row)), isFigure ? "figure" : "label"];
  });
}

/** Leaves out the columns that no row fills. @template T @param {T[]} rows @param {Column<T>[]} columns */
export function filled(rows, columns) {
  return columns.filter(([, cell]) => rows.some(cell));
}

/** Chooses the time of the view. @param {Place} place @param {Record<string, string>} target */
export function timeForm(place, target) {
  const onsubmit = (/** @type {Event & {target: HTMLFormElement}} */ event) => {
    event.preventDefault();
    location.hash = keysLink({ ...place, at: `${Date.parse(String(new FormData(event.target).get("at")))}.0` }, target);
  };
  const value = dateTime(place.at ? unixMs(place.at) : Date.now()).replace(" ", "T");
  return h(
    "form.row",
    { onsubmit },
    h("input", { type: "datetime-local", name: "at", step: 1, required: true, "aria-label": "Time", value }),
    h("button", {}, "View at this time"),
  );
}

/** Any client chooses names, and an operator pastes them into a shell. @param {[string, string]} option */
function flag([name, value]) {
  // An item's key is JSON, which has escapes of its own.
  const json = (/** @type {string} */ unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, "0")}`;
  if (name === "item") value = decoded(value).replace(/'|[^ -~]/g, json);
  return /^[\w/][\w/:.-]*$/.test(value) ? `--${name} ${value}` : `--${name}='${value.replaceAll("'", "\\x27")}'`;
}

const clipboard = { text: "" };

/**
 * Says that the page shows the past, and how to return to it.
 * @param {Place} place
 * @param {Record<string, string>} target
 * @param {string} [newest] The last write that the user has seen. The command overwrites no later one.
 */
export function pastBanner(place, target, newest = "") {
  if (!place.at) return null;
  const what = target.prefix === "" ? ["--all"] : Object.entries(target).map(flag);
  const overwrites = newest.localeCompare(place.at, "en", { numeric: true }) > 0;
  const times = `--to ${place.at}${overwrites ? ` --until ${newest}` : ""}`;
  const text = ["drover revert", flag(["keyspace", place.grants.name]), ...what, times].join(" ");
  const onclick = () => navigator.clipboard.writeText(text).then(() => set(clipboard, { text }));
  return h(
    "section.notice.warn.past",
    { "aria-label": "Earlier state" },
    h(
      "div.row",
      {},
      h("b", {}, `As of ${dateTime(unixMs(place.at))}.`),
      overwrites
        ? "This command takes back the later versions below. It asks first."
        : "This command puts back what is missing now. To undo changes too, add --until with the end of the mistake.",
      h("a.right", { href: keysLink({ ...place, at: undefined }, target) }, "Back to the present"),
    ),
    h(
      "div.row",
      {},
      h("code.command", {}, text),
      h("button", { onclick }, clipboard.text === text ? "Copied" : "Copy"),
    ),
  );
}
