// Chooses an earlier time for a served keyspace, and offers the command that returns to it.

import { addressWith } from "../app/address.js";
import { h, set } from "../app/dom.js";
import { exactTime } from "../app/format.js";
import { decoded, visible } from "../app/keys.js";
import { endOf, isLater, unixMs } from "../app/kv.js";
import { moment, withEndpoints } from "./prose.js";

/** The times that have a timestamp in every time zone. */
const TIMES = { min: "1970-01-02T00:00", max: "9999-12-31T00:00", step: 0.001 };

const clipboard = { text: "" };
/** The time that the form starts with. It must not change while the user types. */
let openedAt = Date.now();
addEventListener("hashchange", () => (openedAt = Date.now()));

/** The same view and search at another time, or in the present. Its lists start over. */
function timeLink(at = "") {
  return addressWith({ at, from: "", versions: "" });
}

/** @param {Place} place */
export function timeForm({ at }) {
  const value = exactTime(at ? unixMs(at) : openedAt).replace(" ", "T");
  const onsubmit = (/** @type {Event & {target: HTMLFormElement}} */ event) => {
    event.preventDefault();
    const ms = Date.parse(String(new FormData(event.target).get("at")));
    // A timestamp is finer than the field, so an unchanged field stands for the shown one.
    if (!at || ms !== Date.parse(value)) location.hash = timeLink(lastTimestamp(ms));
  };
  return h(
    "form.row",
    { onsubmit },
    h("input", { type: "datetime-local", name: "at", ...TIMES, required: true, "aria-label": "Time", value }),
    h("button", {}, "View at this time"),
  );
}

/** A time includes the writes of its millisecond. A whole second includes all of its writes so far. @param {number} ms */
function lastTimestamp(ms) {
  return endOf(ms % 1000 === 0 ? Math.max(ms, Math.min(ms + 999, Date.now() - 1)) : ms);
}

/**
 * The last timestamp from `first` to `last` that a user can enter as a time. If a version was replaced too soon to have
 * one, it is `last`.
 * @param {string} first
 * @param {string} last
 */
export function enterable(first, last) {
  const ms = unixMs(last) - Number(last !== endOf(unixMs(last)));
  const at = endOf(ms - Number(ms % 1000 === 0));
  return isLater(first, at) ? last : at;
}

/**
 * Says that the page shows the past, and how to return to it.
 * @param {Place} place
 * @param {Record<string, string>} target
 * @param {{newest?: string, isAbsent?: boolean, isExpired?: boolean} | undefined} state Undefined while that time cannot
 *   be read, in which case no command could return to it. `newest` is the last write that the user has seen. The command
 *   overwrites no later one.
 */
export function pastBanner(place, target, state) {
  if (!place.at) return null;
  const { newest = "", isAbsent = false, isExpired = false } = state ?? {};
  const until = isLater(newest, place.at) ? newest : "";
  const text = revertCommand(place, target, until);
  const onclick = () => navigator.clipboard.writeText(text).then(() => set(clipboard, { text }));
  const isOffered = state && !isExpired && (until || !isAbsent);
  const isPartial = place.at !== endOf(unixMs(place.at));
  return h(
    "section.notice.warn.past",
    { "aria-label": "Earlier state" },
    h(
      "div.row",
      {},
      h("b", {}, "As of ", isPartial && "a moment within ", moment(place.at), "."),
      isExpired && "This version has expired since, and a revert does not bring back an expired value.",
      isOffered && effect(place, Boolean(until), isAbsent),
      h("a.right", { href: timeLink() }, "Back to the present"),
    ),
    isOffered &&
      h(
        "div.row",
        {},
        h("code.command", {}, text),
        h("button", { onclick }, clipboard.text === text ? "Copied" : "Copy"),
      ),
  );
}

/** @param {Place} place @param {boolean} overwrites @param {boolean} isAbsent */
function effect({ grants }, overwrites, isAbsent) {
  if (grants.protocol === "sqs") {
    return "This command returns only the messages that a later purge, or the deletion of their queue, removed. A deleted queue returns too. It cannot return a message that a consumer deleted.";
  }
  if (isAbsent) return "It did not exist then, so this command deletes it. It asks first.";
  return overwrites
    ? "This command takes back the later versions below. It asks first."
    : "This command puts back what is missing now, unless it has expired. To undo changes too, add --until with the end of the mistake.";
}

/** @param {Place} place @param {Record<string, string>} target @param {string} until */
function revertCommand({ grants, at = "" }, target, until) {
  const flags = [
    flag(["keyspace", grants.name]),
    ...(target.prefix === "" ? ["--all"] : Object.entries(target).map(flag)),
    `--to ${at}${until && ` --until ${until}`}`,
  ];
  return `${withEndpoints("drover revert")} ${flags.join(" ")}`;
}

/** Any client chooses names, and an operator pastes them into a shell. @param {[string, string]} option */
function flag([name, key]) {
  // An item's key is JSON, which has escapes of its own.
  const json = (/** @type {string} */ unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, "0")}`;
  const value = name === "item" ? decoded(key).replace(/'|[^ -~]/g, json) : visible(key);
  return /^[\w/][\w/:.-]*$/.test(value) ? `--${name} ${value}` : `--${name}='${value.replaceAll("'", "\\x27")}'`;
}
