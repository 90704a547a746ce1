// The address holds all that a reload, Back or a copied link must restore. Some parameters name the place, such as a
// key. The others say how it is viewed: the search text, the order and the page.

import { redraw } from "./dom.js";

const PLACE = ["id", "keyspace", "separator", "prefix", "key", "item", "at", "rows"];

/** The address without its parameters, as in `#/keys`. */
export function pagePath() {
  return location.hash.split("?")[0];
}

export function parameters() {
  return new URLSearchParams(location.hash.slice(pagePath().length));
}

/** The same for all views of one place. */
export function placeId() {
  return JSON.stringify([pagePath(), PLACE.map((name) => parameters().get(name))]);
}

/**
 * The address with some parameters changed, and without those that become empty.
 * @param {Record<string, string | string[]>} changes
 */
export function addressWith(changes) {
  const all = parameters();
  for (const [name, values] of Object.entries(changes)) {
    all.delete(name);
    for (const value of [values].flat().filter(Boolean)) all.append(name, value);
  }
  return (pagePath() || "#/") + (all.size > 0 ? `?${all}` : "");
}

/**
 * @param {Record<string, string | string[]>} changes
 * @param {"pushState" | "replaceState"} how Only a pushed change is a step for Back.
 */
export function setParameters(changes, how = "pushState") {
  history[how](null, "", addressWith(changes));
  redraw();
}
