// Who uses the cluster, and which of their commands were slow.

import { clients, slowLog } from "../app/data.js";
import { h } from "../app/dom.js";
import { count, dateTime, duration, number, rate } from "../app/format.js";
import { readable } from "../app/keys.js";
import { errors } from "../parts/ports.js";
import { chosenOrder, matchesSearch, orderBox, pagedTable, searchBox } from "../parts/paging.js";
import { badge, card, empty, notice } from "../parts/widgets.js";

export function activityPage() {
  const aside = h("div.row", {}, searchBox("Filter commands"), orderBox(slowLog));
  return [
    card("Clients", clients, (value) => [missing(value), clientTable(value)], {
      aside: h("span.muted", {}, "The last minute"),
    }),
    card("Slow log", chosenOrder(slowLog), (value) => [missing(value), slowTable(value)], { aside }),
  ];
}

/** @param {Gathered} value */
function missing({ unanswered }) {
  return h(
    "div",
    {},
    unanswered.map(({ node_id, reason }) => notice("warn", `Excludes node ${node_id}: ${reason}`)),
  );
}

/** @param {Figure} us */
function micros(us) {
  return duration(us && us / 1000);
}

/** @param {{user: string | null}} row */
function userName({ user }) {
  return user ?? h("i.muted", {}, "anonymous");
}

/** @param {Clients} value */
function clientTable(value) {
  if (value.clients.length === 0) return empty("No client is connected.");
  return pagedTable("clients", value.clients, [
    ["User", userName],
    ["Port", ({ port }) => badge(port)],
    ["Nodes", ({ node_ids }) => node_ids.join(", "), "list"],
    ["Connections", ({ connections }) => number(connections), "figure"],
    ["Requests", (client) => rate(client.requests_per_second), "figure"],
    ["Server errors", (client) => errors(client.server_errors, number), "figure"],
    ["Client errors", (client) => number(client.client_errors), "figure"],
    ["Slow", ({ slow }) => number(slow), "figure"],
    ["Mean latency", (client) => micros(client.mean_duration_us), "figure"],
  ]);
}

/** @param {SlowLog} log */
function slowTable({ commands }) {
  if (commands.length === 0) return empty("The slow log is empty.");
  const found = commands.filter((command) => matchesSearch(searchable(command)));
  if (found.length === 0) return empty(`No match in ${count(commands.length, "command")}.`);
  return pagedTable("page", found, [
    ["Time", (one) => h("span", {}, dateTime(one.at_unix_ms))],
    ["Command", (one) => h("div.row", {}, badge(one.protocol), h("code", {}, one.command), outcome(one))],
    ["Key", slowKey],
    ["User", userName],
    ["Client", (one) => [one.client_address ?? "–", one.client_name && h("div.muted", {}, one.client_name)], "list"],
    ["Node", (one) => one.node_id, "figure"],
    ["Duration", (one) => h("b", {}, micros(one.duration_us)), "figure"],
    ["Where the time went", phases, "list"],
  ]);
}

/** @param {SlowCommand} slow */
function searchable(slow) {
  const { protocol, command, result, user, client_name, client_address, key } = slow;
  const failure = result === "ok" ? "" : result.replace("_", " ");
  return [protocol, command, failure, user, client_name, client_address, key && readable(key), phases(slow)].join(" ");
}

/** @param {SlowCommand} command */
function outcome({ result }) {
  return result !== "ok" && badge(result.replace("_", " "), result === "server_error" ? "bad" : "warn");
}

/** @param {SlowCommand} command */
function slowKey({ key, key_hidden, keyspace }) {
  if (key_hidden) return h("i.muted", { title: "You may not read this key" }, "hidden");
  return key ? h("code.key", { title: `[${keyspace}]${key}` }, readable(key)) : "–";
}

/** Leaves out the phases that took at most a tenth of the time. @param {SlowCommand} command */
function phases({ phases, duration_us, attempts, pipelined }) {
  const long = phases.filter((phase) => 10 * phase.duration_us > duration_us);
  const notes = [attempts > 1 && `${attempts} attempts`, pipelined > 1 && `${pipelined} pipelined`].filter(Boolean);
  return [
    ...long.map((phase) => `${phase.name}\u00a0${Math.round((100 * phase.duration_us) / duration_us)}%`),
    ...notes,
  ].join(", ");
}
