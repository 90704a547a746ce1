// Chooses an earlier time for a served keyspace, and offers the command that returns to it.

import { session } from "../app/data.js";
import { h, set } from "../app/dom.js";
import { exactTime } from "../app/format.js";
import { decoded, visible } from "../app/keys.js";
import { endOf, isLater, keysLink, unixMs } from "../app/kv.js";
import { moment, withEndpoints } from "./prose.js";

const clipboard = { text: "" };
/** The time that the form starts with. It must not change while the user types. */
let openedAt = Date.now();
addEventListener("hashchange", () => (openedAt = Date.now()));

/** @param {Place} place @param {Record<string, string>} target */
export function timeForm(place, target) {
  const onsubmit = (/** @type {Event & {target: HTMLFormElement}} */ event) => {
    event.preventDefault();
    const at = lastTimestamp(Date.parse(String(new FormData(event.target).get("at"))));
    location.hash = keysLink({ ...place, at }, target);
  };
  const value = exactTime(place.at ? unixMs(place.at) : openedAt).replace(" ", "T");
  return h(
    "form.row",
    { onsubmit },
    h("input", { type: "datetime-local", name: "at", step: 0.001, required: true, "aria-label": "Time", value }),
    h("button", {}, "View at this time"),
  );
}

/** A time includes the writes of its millisecond. A whole second includes all of its writes so far. @param {number} ms */
function lastTimestamp(ms) {
  return endOf(ms % 1000 === 0 ? Math.max(ms, Math.min(ms + 999, Date.now() - 1)) : ms);
}

/**
 * Says that the page shows the past, and how to return to it.
 * @param {Place} place
 * @param {Record<string, string>} target
 * @param {{newest?: string, isAbsent?: boolean} | undefined} state Undefined while that time cannot be read, in which case no
 *   command could return to it. `newest` is the last write that the user has seen. The command overwrites no later one.
 */
export function pastBanner(place, target, state) {
  if (!place.at) return null;
  const { newest = "", isAbsent = false } = state ?? {};
  const until = isLater(newest, place.at) ? newest : "";
  const text = revertCommand(place, target, until);
  const onclick = () => navigator.clipboard.writeText(text).then(() => set(clipboard, { text }));
  const isOffered = state && (until || !isAbsent);
  return h(
    "section.notice.warn.past",
    { "aria-label": "Earlier state" },
    h(
      "div.row",
      {},
      h("b", {}, "As of ", moment(place.at), "."),
      isOffered && effect(place, Boolean(until), isAbsent),
      h("a.right", { href: keysLink({ ...place, at: undefined }, target) }, "Back to the present"),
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
    return "This command returns only the messages that a later purge, or the deletion of their queue, removed. It cannot return a message that a consumer deleted.";
  }
  if (isAbsent) return "It did not exist then, so this command deletes it. It asks first.";
  return overwrites
    ? "This command takes back the later versions below. It asks first."
    : "This command puts back what is missing now. To undo changes too, add --until with the end of the mistake.";
}

/** @param {Place} place @param {Record<string, string>} target @param {string} until */
function revertCommand({ grants, at = "" }, target, until) {
  const flags = [
    flag(["keyspace", grants.name]),
    ...(target.prefix === "" ? ["--all"] : Object.entries(target).map(flag)),
    `--to ${at}${until && ` --until ${until}`}`,
    // Through a tunnel, the node's own address may be that of another cluster.
    `--expect-cluster ${session.value?.cluster_id}`,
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
