// What the cluster would survive, and what it could be restored from. These facts matter most in an outage, so one that
// cannot be read keeps its last known value, marked as stale.

import { backups, standby, status } from "../app/data.js";
import { h } from "../app/dom.js";
import { capitalize, dateTime, duration, number } from "../app/format.js";
import { unixMs } from "../app/kv.js";
import { moment } from "./prose.js";
import { badge, card, facts, staleBadge } from "./widgets.js";

export function resilienceCard() {
  return card("Resilience", status, (report) =>
    facts({
      Survives: report.survives ? capitalize(report.survives.summary) : number(null),
      "Last backup": lastBackups(),
      "Next certificate to expire": nextCertificate(report),
    }),
  );
}

/** Only a standby has this card. */
export function standbyCard() {
  const found = standby.value?.standby;
  if (!found) return null;
  const taken = found.backup_time ? dateTime(unixMs(found.backup_time)) : number(null);
  const lag = duration(found.lag_seconds === null ? null : 1000 * Math.max(found.lag_seconds, 1));
  const draw = () =>
    facts({
      State: badge(capitalize(found.state), "info"),
      ...(found.failure ? { Follower: detailed("", found.failure, badge("Failing", "warn")) } : {}),
      Lag: detailed(lag, "", found.overdue && badge("Overdue", "warn")),
      Backup: found.backup ? detailed(taken, found.backup) : "None yet",
      "Reads are consistent at": found.consistent_at ? moment(found.consistent_at) : number(null),
    });
  return card("Standby", standby, draw, { aside: h("span.muted", {}, "Refuses clients' writes until its promotion") });
}

/**
 * One line for each repository, so that a working schedule cannot hide one that has stopped. Backups of only some keys come
 * last, and never stand in for a backup of the cluster.
 */
function lastBackups() {
  const { value, problem, updatedAt } = backups;
  if (!value) return problem ? h("span", { title: problem }, "Not available") : number(null);
  const stale = (problem || value.isStale) && staleBadge(value.seenAt);
  if (value.repositories.length === 0) return detailed("None recorded", "", stale);
  const line = (/** @type {LastBackup} */ { label, age_seconds, overdue, partial }) => {
    const seconds = Math.max(age_seconds + Math.floor((Date.now() - updatedAt) / 1000), 1);
    const [age, flags] = [`${duration(1000 * seconds)} ago`, [overdue && badge("Overdue", "warn"), stale]];
    return partial ? detailed("", `Only some keys: ${age}, ${label}`, flags) : detailed(age, label, flags);
  };
  const [whole, parts] = [false, true].map((is) => value.repositories.filter((one) => !!one.partial === is).map(line));
  return [whole.length > 0 ? whole : detailed("None of the whole cluster", "", stale), parts];
}

/** Nothing without TLS. @param {Status} report */
function nextCertificate({ nodes }) {
  const all = nodes.flatMap(({ node_id, report, lastCertificate: last }) =>
    last ? [{ ...last, node_id, isStale: !report, left: last.remaining_ms - (Date.now() - last.seenAt) }] : [],
  );
  // Nodes measure at different moments, so the same file differs by milliseconds.
  const first = Math.min(...all.map((one) => one.left));
  const next = all.find((one) => one.left < first + 60_000);
  if (!next) return null;
  const [where, stale] = [`${next.file} on node ${next.node_id}`, next.isStale && staleBadge(next.seenAt)];
  const silent = (/** @type {NodeStatus} */ { node_id, lastCertificate: last }) =>
    last
      ? detailed("", `Includes node ${node_id}, which does not respond`, staleBadge(last.seenAt))
      : detailed("", `Excludes node ${node_id}, which does not respond`);
  return [
    next.left > 0
      ? detailed(`In ${duration(next.left)}`, where, [next.due && badge("Renew", "warn"), stale])
      : detailed(`${duration(-next.left)} ago`, where, [badge("Expired", "bad"), stale]),
    nodes.filter((node) => !node.report && node.node_id !== next.node_id).map(silent),
  ];
}

/** @param {string} text @param {string} detail @param {Child} [flag] */
function detailed(text, detail, flag) {
  return h("div.row", {}, text && h("span", {}, text), detail && h("span.muted", {}, detail), flag);
}
