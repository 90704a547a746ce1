// What the cluster would survive, and what it could be restored from. A figure that cannot be read is a dash.

import { backups, current, standby, status } from "../app/data.js";
import { h } from "../app/dom.js";
import { capitalize, dateTime, duration, number } from "../app/format.js";
import { unixMs } from "../app/kv.js";
import { badge, card, facts } from "./widgets.js";

export function resilienceCard() {
  const report = current(status);
  return h(
    "section.card",
    { "aria-label": "Resilience" },
    h("header", {}, h("h2", {}, "Resilience")),
    facts({
      Survives: report?.survives ? capitalize(report.survives.summary) : number(null),
      "Last backup": lastBackups(),
      "Next certificate to expire": report && nextCertificate(report),
    }),
  );
}

/** Only a standby has this card. */
export function standbyCard() {
  const found = standby.value?.standby;
  if (!found) return null;
  const time = (/** @type {string | null} */ at) => (at ? dateTime(unixMs(at)) : number(null));
  const lag = duration(found.lag_seconds === null ? null : 1000 * Math.max(found.lag_seconds, 1));
  const draw = () =>
    facts({
      State: badge(capitalize(found.state), "info"),
      Lag: detailed(lag, "", found.overdue && badge("Overdue", "warn")),
      Backup: found.backup ? detailed(time(found.backup_time), found.backup) : "None yet",
      "Reads are consistent at": found.consistent_at ?? number(null),
    });
  return card("Standby", standby, draw, { aside: h("span.muted", {}, "Refuses clients' writes until its promotion") });
}

/** One line for each repository, so that a working schedule cannot hide one that has stopped. */
function lastBackups() {
  const all = current(backups)?.repositories;
  if (!all?.length) return all ? "None recorded" : number(null);
  return all.map(({ label, age_seconds, overdue }) =>
    detailed(`${duration(1000 * Math.max(age_seconds, 1))} ago`, label, overdue && badge("Overdue", "warn")),
  );
}

/** Nothing without TLS. @param {Status} report */
function nextCertificate({ nodes }) {
  const all = nodes.flatMap(({ node_id, report }) =>
    report?.next_certificate ? [{ node_id, ...report.next_certificate }] : [],
  );
  // Nodes measure at different moments, so the same file differs by milliseconds.
  const first = Math.min(...all.map((one) => one.remaining_ms));
  const next = all.find((one) => one.remaining_ms < first + 60_000);
  if (!next) return null;
  const [left, where] = [next.remaining_ms, `${next.file} on node ${next.node_id}`];
  return left > 0
    ? detailed(`In ${duration(left)}`, where, next.due && badge("Renew", "warn"))
    : detailed(`${duration(-left)} ago`, where, badge("Expired", "bad"));
}

/** @param {string} text @param {string} detail @param {Child} [flag] */
function detailed(text, detail, flag) {
  return h("div.row", {}, h("span", {}, text), detail && h("span.muted", {}, detail), flag);
}
