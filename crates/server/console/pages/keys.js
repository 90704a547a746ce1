// The key browser: prefixes as folders. The address names the keyspace, and the open folder or key. A served keyspace
// shows its objects instead, unless the address asks for its rows.

import { asApiError, get } from "../app/api.js";
import { grants, Source } from "../app/data.js";
import { h, set } from "../app/dom.js";
import { dateTime } from "../app/format.js";
import { canonical, meetsPrefix, readable } from "../app/keys.js";
import { keysLink, kvPath, REFRESH_MS, unixMs } from "../app/kv.js";
import { createButton } from "../parts/key-editor.js";
import { objectPath, timeForm } from "../parts/objects.js";
import { card, empty, notice, prose, search, table } from "../parts/widgets.js";
import { keyPage } from "./key.js";
import { objectPage } from "./object.js";
import { objectsPage } from "./objects.js";

const SEPARATORS = { "/": "Folders by /", ":": "Folders by :", ".": "Folders by .", "": "No folders" };
/** The open folder or key, which keeps its state until the address changes. @type {{id: string, form: Child, draw: (place: Place) => Child} | undefined} */
let open;
/** The keyspace for an address that names none. It stays until the address changes. @type {Source<string> | undefined} */
let opening;
addEventListener("hashchange", () => (opening = undefined));
/** How long the search for a keyspace with data may delay the page. */
const SEARCH_MS = 5000;

/** @param {URLSearchParams} address */
export function keysPage(address) {
  const all = grants.value?.keyspaces.filter(({ readable }) => readable.length > 0) ?? [];
  let name = address.get("keyspace");
  if (address.size === 0 && all.length > 1) {
    opening ??= new Source(async (found) => found ?? firstWithData(all));
    if (!opening.value) return card("Keys", opening, () => null);
    name = all.find((one) => one.name === opening?.value)?.name ?? null;
  }
  const chosen = name === null ? all[0] : all.find((one) => one.name === name);
  if (!chosen) {
    const where = name === null ? "" : ` in keyspace ${name}`;
    return card("Keys", grants, () =>
      empty(prose(`You may read no keys${where}. An administrator grants them with \`drover role grant\`.`)),
    );
  }
  const asked = Object.keys(SEPARATORS).find((one) => one === address.get("separator"));
  const rows = address.has("rows");
  const showsObjects = chosen.has_objects && !rows;
  const at = showsObjects ? address.get("at")?.match(/^\d{1,15}\.\d+$/)?.[0] : undefined;
  const place = { grants: chosen, separator: asked ?? chosen.separator, at, rows };
  const [key, item, prefix] = ["key", "item", "prefix"].map((part) => canonical(address.get(part) ?? ""));
  // A Redis key may have an empty name.
  const isKey = showsObjects ? address.has("key") : key !== "";
  /** @type {Record<string, string>} */
  const target = isKey ? { key, ...(item && { item }) } : { prefix };
  const id = keysLink(place, target);
  if (open?.id !== id) {
    open = showsObjects
      ? { id, form: timeForm(place, target), draw: isKey ? objectPage(place, target) : objectsPage(place, prefix) }
      : { id, form: null, draw: isKey ? keyPage(place, key) : folderPage(prefix) };
  }
  const keyspaces = Object.fromEntries(all.map((one) => [one.name, `Keyspace ${one.name}`]));
  const otherView = keysLink({ ...place, at: undefined, rows: !rows }, {});
  return [
    h(
      "div.row",
      {},
      trail(place, target),
      h(
        "div.row.right",
        {},
        chosen.has_objects && !isKey && h("a", { href: otherView }, rows ? "Objects" : "Stored rows"),
        open.form,
        all.length > 1 &&
          chooser("Keyspace", keyspaces, chosen.name, (keyspace) => `#/keys?${new URLSearchParams({ keyspace })}`),
        !isKey &&
          !showsObjects &&
          chooser("Folders", SEPARATORS, place.separator, (separator) => keysLink(place, { prefix, separator })),
      ),
    ),
    chosen.protocol &&
      !showsObjects &&
      notice("info", `These rows hold the data of ${chosen.protocol} clients. Change them with such a client.`),
    open.draw(place),
  ];
}

/** The first keyspace in which the user can see anything, or else the first of all. @param {Grants[]} all */
async function firstWithData(all) {
  const deadline = Date.now() + SEARCH_MS;
  const late = new Promise((resolve) => setTimeout(resolve, SEARCH_MS));
  for (const grants of all) {
    const [place, query] = [{ grants, separator: "" }, { limit: "1" }];
    const path = grants.has_objects ? objectPath("", place, query) : kvPath("/list", place, query);
    const page = await Promise.race([get(path).catch((error) => void asApiError(error)), late]);
    if (page?.objects?.length || page?.keys?.length || page?.folders?.length || page?.cursor) return grants.name;
    if (Date.now() >= deadline) break;
  }
  return all[0].name;
}

/** @param {string} label @param {Record<string, string>} options @param {string} current @param {(value: string) => string} link */
function chooser(label, options, current, link) {
  const onchange = (/** @type {{target: HTMLSelectElement}} */ { target }) => (location.hash = link(target.value));
  const option = (/** @type {string[]} */ [value, text]) =>
    h("option", { key: value, value, selected: value === current }, text);
  return h("select", { "aria-label": label, onchange }, Object.entries(options).map(option));
}

/** Links to the folders above a folder, key or item. @param {Place} place @param {Record<string, string>} target */
function trail(place, { key, item, prefix }) {
  const [{ separator }, path, isKey] = [place, key ?? prefix, key !== undefined];
  const names = (separator ? path.split(separator) : [path]).map((name, at, all) =>
    at < all.length - 1 ? name + separator : name,
  );
  const parts = ["", ...names.filter((name) => name || isKey), ...(item ? [item] : [])];
  const step = (/** @type {string} */ part, /** @type {number} */ at) => {
    const text = at === 0 ? place.grants.name : readable(part) || "(no name)";
    const href = keysLink(
      place,
      item && at === parts.length - 2 ? { key } : { prefix: parts.slice(0, at + 1).join("") },
    );
    return h("li", {}, at === parts.length - 1 ? h("b", {}, text) : h("a", { href }, text));
  };
  return h("ol.trail", { "aria-label": "Path" }, parts.map(step));
}

/** @param {string} prefix */
function folderPage(prefix) {
  const state = { query: "", page: 0 };
  /** The first key of each page that was visited. */
  const starts = [""];
  /** @type {{path: string, source: Source<Listing>} | undefined} */
  let shown;
  return (/** @type {Place} */ place) => {
    const wanted = prefix + canonical(state.query);
    const path = kvPath("/list", place, {
      prefix: wanted,
      separator: place.separator,
      start: starts[state.page],
      limit: "50",
    });
    if (shown?.path !== path) {
      // A search outside the grants is no error.
      const isHidden = state.query && !place.grants.readable.some((range) => meetsPrefix(range, wanted));
      shown = {
        path,
        source: new Source(async () => (isHidden ? { folders: [], keys: [], next: null } : get(path)), REFRESH_MS),
      };
    }
    const turn = (/** @type {string} */ start) => {
      starts[state.page + 1] = start;
      set(state, { page: state.page + 1 });
    };
    const draw = (/** @type {Listing} */ { folders, keys, next }) => [
      folders.length + keys.length > 0
        ? entries(place, prefix, [...folders.map((key) => ({ key })), ...keys])
        : empty(
            next !== null
              ? "No keys on this page."
              : state.query
                ? ["No key starts with that. ", h("a", { href: keysLink(place, { key: wanted }) }, "See its history")]
                : "There are no keys here.",
          ),
      (state.page > 0 || next !== null) &&
        h(
          "div.row.actions",
          {},
          h("span.muted", {}, `Page ${state.page + 1}`),
          h("button", { disabled: state.page === 0, onclick: () => set(state, { page: state.page - 1 }) }, "Previous"),
          h("button", { disabled: next === null, onclick: () => turn(next ?? "") }, "Next"),
        ),
    ];
    return card("Keys", shown.source, draw, {
      aside: h("div.row", {}, search("Name starts with", state), createButton(place, prefix)),
    });
  };
}

/** @param {Place} place @param {string} prefix @param {({key: string} & Partial<Version>)[]} rows A folder has no version. */
function entries(place, prefix, rows) {
  return table(rows, [
    [
      "Name",
      ({ key, commit_ts }) => {
        const link = {
          key,
          class: !commit_ts && "folder",
          href: keysLink(place, commit_ts ? { key } : { prefix: key }),
        };
        return h("a.entry", link, readable(key.slice(prefix.length)) || "(no name)");
      },
      "text wide",
    ],
    ["Modified", ({ commit_ts }) => commit_ts && dateTime(unixMs(commit_ts))],
    ["Expires", ({ commit_ts, expire_at }) => (expire_at ? dateTime(unixMs(expire_at)) : commit_ts && "–")],
  ]);
}
