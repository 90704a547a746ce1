// Searching, sorting and paging. Each control keeps its state in a parameter of the address.

import { parameters, setParameters } from "../app/address.js";
import { h } from "../app/dom.js";
import { number } from "../app/format.js";
import { readable } from "../app/keys.js";
import { keysLink } from "../app/kv.js";
import { table } from "./widgets.js";

const PAGE_ROWS = 25;
/** The searched list of a page uses one of these parameters, and starts over when the search or the order changes. */
const FIRST_PAGE = { page: "", from: "" };

export function searchText() {
  return parameters().get("search") ?? "";
}

/** A filter must cover all the text that a row can show. @param {string} text */
export function matchesSearch(text) {
  return text.toLowerCase().includes(searchText().toLowerCase());
}

/** @param {string} label */
export function searchBox(label) {
  const oninput = (/** @type {{target: HTMLInputElement}} */ { target }) =>
    setParameters({ ...FIRST_PAGE, search: target.value }, "replaceState");
  return h("input", { type: "search", placeholder: label, "aria-label": label, value: searchText(), oninput });
}

/** Leads to a deleted key, which no list shows. @param {Place} place @param {string} wanted @param {string[]} listed */
export function historyLink(place, wanted, listed) {
  const isMissing = searchText() && !cursor("from") && !listed.includes(wanted);
  const link = h("a", { href: keysLink(place, { key: wanted }) }, "See its history");
  return isMissing && h("p.muted", {}, "Was ", h("code", {}, readable(wanted)), " deleted? ", link);
}

/** The entry of `orders` that the address names, or else the first. @template T @param {Record<string, T>} orders */
export function chosenOrder(orders) {
  const all = Object.entries(orders);
  return (all.find(([name]) => name === parameters().get("order")) ?? all[0])[1];
}

/** @param {Record<string, unknown>} orders */
export function orderBox(orders) {
  const onchange = (/** @type {{target: HTMLSelectElement}} */ { target }) =>
    setParameters({ ...FIRST_PAGE, order: target.value });
  const option = (/** @type {string} */ name) => h("option", { selected: orders[name] === chosenOrder(orders) }, name);
  return h("select", { "aria-label": "Order", onchange }, Object.keys(orders).map(option));
}

/** @template T @param {string} parameter Holds the page number. @param {T[]} rows @param {Column<T>[]} columns */
export function pagedTable(parameter, rows, columns) {
  const last = Math.ceil(rows.length / PAGE_ROWS);
  const page = Math.max(Math.min(parseInt(parameters().get(parameter) ?? "") || 1, last), 1);
  const [from, to] = [(page - 1) * PAGE_ROWS, Math.min(page * PAGE_ROWS, rows.length)];
  return [
    table(rows.slice(from, to), columns),
    last > 1 &&
      h(
        "div.row.actions",
        {},
        h("span.muted", {}, `${number(from + 1)} to ${number(to)} of ${number(rows.length)}`),
        turnButton("Previous", page > 1, { [parameter]: String(page - 1) }),
        turnButton("Next", page < last, { [parameter]: String(page + 1) }),
      ),
  ];
}

/** Where the visible page of a list starts. It is empty on the first page. @param {string} parameter */
export function cursor(parameter) {
  return parameters().getAll(parameter).at(-1) ?? "";
}

/**
 * Turns the pages of a list that the API reads only forwards. So the address has the cursors of all pages up to this one.
 * @param {string} parameter
 * @param {string | null | undefined} next The cursor of the next page.
 */
export function cursorButtons(parameter, next, { labels = ["Previous", "Next"], note = "" } = {}) {
  const cursors = parameters().getAll(parameter);
  return (
    (cursors.length > 0 || next) &&
    h(
      "div.row.actions",
      {},
      h("span.muted", {}, `Page ${cursors.length + 1}`, note),
      turnButton(labels[0], cursors.length > 0, { [parameter]: cursors.slice(0, -1) }),
      turnButton(labels[1], Boolean(next), { [parameter]: [...cursors, next ?? ""] }),
    )
  );
}

/** Unlike a disabled button, it keeps the focus. @param {string} label @param {boolean} isPossible @param {Record<string, string | string[]>} changes */
function turnButton(label, isPossible, changes) {
  return h("button", { "aria-disabled": !isPossible, onclick: () => isPossible && setParameters(changes) }, label);
}
