// What the two pages of a served keyspace share. They know no protocol: attributes become columns as they come.

import { asApiError, get } from "../app/api.js";
import { sourceOf } from "../app/data.js";
import { h } from "../app/dom.js";
import { bytes, capitalize, countdown, dateTime, duration, number } from "../app/format.js";
import { REFRESH_MS, unixMs } from "../app/kv.js";
import { cursor, cursorButtons } from "./paging.js";

/** How often a snapshot is read again, which shows when it has been collected. */
export const SNAPSHOT_MS = 10_000;
/** The number of empty pages that one poll skips. */
const EMPTY_PAGES = 20;

/** @param {string} route @param {Place} place @param {Record<string, string>} parameters Empty ones are left out. */
export function objectPath(route, { grants }, parameters) {
  const given = Object.entries(parameters).filter(([name, value]) => value || name === "name");
  return `/v1/objects${route}?${new URLSearchParams([["keyspace", grants.name], ...given])}`;
}

/**
 * The visible page of a list, and the buttons that turn it. All pages show one snapshot, which the address keeps with the
 * cursor. The first page follows the present, unless a time is chosen.
 * @param {string} route
 * @param {Place} place
 * @param {Record<string, string>} query
 * @param {"objects" | "entries"} rows The field that has the rows.
 */
export function visiblePage(route, place, query, rows) {
  const [snapshot = place.at ?? "", start = ""] = cursor("from").match(/[^-]+/g) ?? [];
  const path = (at = "", cursor = "") => objectPath(route, place, { ...query, at, cursor, limit: "50" });
  /** @param {string} at @param {string} from @returns {Promise<ObjectPage>} */
  const load = async (at, from, skips = EMPTY_PAGES) => {
    const page = await get(path(at, from));
    return page[rows].length === 0 && page.cursor && skips > 0 ? load(page.at, page.cursor, skips - 1) : page;
  };
  // A link to a later page outlives its snapshot, and then continues in the present.
  const renew = async (/** @type {unknown} */ error) => {
    if (place.at || asApiError(error).reason !== "SNAPSHOT_TOO_OLD") throw error;
    return load((await get(path())).at, start);
  };
  const source = sourceOf(path(snapshot, start), snapshot ? SNAPSHOT_MS : REFRESH_MS, () =>
    load(snapshot, start).catch(renew),
  );
  /** @type {ObjectPage | undefined} */
  const page = source.value;
  const note = start && page ? `, as of ${dateTime(unixMs(page.at))}` : "";
  return { source, buttons: cursorButtons("from", page?.cursor && `${page.at}-${page.cursor}`, { note }) };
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
