// The key browser: prefixes as folders. The address names the keyspace, and the open folder or key. A served keyspace
// shows its objects instead, unless the address asks for its rows.

import { setParameters } from "../app/address.js";
import { asApiError, get } from "../app/api.js";
import { grants, sourceOf } from "../app/data.js";
import { h } from "../app/dom.js";
import { dateTime } from "../app/format.js";
import { canonical, meetsPrefix, readable, typedKey } from "../app/keys.js";
import { keysLink, kvPath, REFRESH_MS, unixMs } from "../app/kv.js";
import { createButton } from "../parts/key-editor.js";
import { objectPath } from "../parts/objects.js";
import { timeForm } from "../parts/past.js";
import { cursor, cursorButtons, historyLink, searchBox, searchText } from "../parts/paging.js";
import { prose } from "../parts/prose.js";
import { card, empty, notice, table } from "../parts/widgets.js";
import { keyPage } from "./key.js";
import { objectPage } from "./object.js";
import { objectsPage } from "./objects.js";

const SEPARATORS = { "/": "Folders by /", ":": "Folders by :", ".": "Folders by .", "": "No folders" };
/** How long the search for a keyspace with data may delay the page. */
const SEARCH_MS = 5000;

/** @param {URLSearchParams} address */
export function keysPage(address) {
  const all = grants.value?.keyspaces.filter(({ readable }) => readable.length > 0) ?? [];
  if (!grants.value) return card("Keys", grants, () => null);
  if (!["keyspace", "key", "prefix"].some((part) => address.has(part)) && all.length > 1) return opening(all);
  const name = address.get("keyspace");
  const chosen = name === null ? all[0] : all.find((one) => one.name === name);
  if (!chosen) return unreadable(name);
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
  const objectView = () => (isKey ? objectPage(place, target) : objectsPage(place, prefix));
  const keyView = () => (isKey ? keyPage(place, key) : folderPage(place, prefix));
  const keyspaces = Object.fromEntries(all.map((one) => [one.name, `Keyspace ${one.name}`]));
  /** @type {Record<string, string>} */
  const search = searchText() ? { search: searchText() } : {};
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
        showsObjects && timeForm(place),
        all.length > 1 &&
          chooser("Keyspace", keyspaces, chosen.name, (keyspace) => `#/keys?${new URLSearchParams({ keyspace })}`),
        !isKey &&
          !showsObjects &&
          chooser("Folders", SEPARATORS, place.separator, (separator) =>
            keysLink(place, { prefix, separator, ...search }),
          ),
      ),
    ),
    chosen.protocol &&
      !showsObjects &&
      notice("info", `These rows hold the data of ${chosen.protocol} clients. Change them with such a client.`),
    showsObjects ? objectView() : keyView(),
  ];
}

/** Chooses a keyspace for an address that names none. @param {Grants[]} all */
function opening(all) {
  const source = sourceOf("first keyspace", Infinity, () => firstWithData(all));
  if (source.value) setParameters({ keyspace: source.value }, "replaceState");
  return card("Keys", source, () => null);
}

/** The grants leave out a keyspace that is gone, just like one that the user may not read. @param {string | null} name */
function unreadable(name) {
  const where = name === null ? "" : ` in keyspace ${name}`;
  const denial = `You may read no keys${where}. An administrator grants them with \`drover role grant\`.`;
  if (name === null) return card("Keys", grants, () => empty(prose(denial)));
  const explain = (/** @type {unknown} */ failure) => {
    const { status } = asApiError(failure);
    if (status !== 403 && status !== 404) throw failure;
    // Any link can supply an unknown name, so it must stay text.
    return status === 403 ? prose(denial) : `There is no keyspace ${name}. It may have been dropped.`;
  };
  const path = `/v1/kv/list?${new URLSearchParams({ keyspace: name, limit: "1" })}`;
  // If the keys are readable after all, the grants are about to show it.
  const source = sourceOf(path, Infinity, () => get(path).then(() => "Loading…", explain));
  return card("Keys", source, empty);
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

/** @param {Place} place @param {string} prefix */
function folderPage(place, prefix) {
  const wanted = prefix + typedKey(searchText());
  const path = kvPath("/list", place, {
    prefix: wanted,
    separator: place.separator,
    start: cursor("from"),
    limit: "50",
  });
  // A search outside the grants is no error.
  const isHidden = searchText() && !place.grants.readable.some((range) => meetsPrefix(range, wanted));
  const source = sourceOf(path, REFRESH_MS, async () => (isHidden ? { folders: [], keys: [], next: null } : get(path)));
  const draw = (/** @type {Listing} */ { folders, keys, next }) => {
    const rows = [...folders.map((key) => ({ key })), ...keys];
    const none = searchText() ? "No key starts with that." : "There are no keys here.";
    return [
      rows.length > 0 ? entries(place, prefix, rows) : empty(next === null ? none : "No keys on this page."),
      !isHidden &&
        historyLink(
          place,
          wanted,
          keys.map(({ key }) => key),
        ),
    ];
  };
  return card("Keys", source, draw, {
    aside: h("div.row", {}, searchBox("Name starts with"), createButton(place, prefix)),
    footer: cursorButtons("from", source.value?.next),
  });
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
