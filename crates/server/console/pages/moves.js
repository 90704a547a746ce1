// Live and ended moves.

import { endedJobs, liveJobs, session } from "../app/data.js";
import { h } from "../app/dom.js";
import { dateTime, duration } from "../app/format.js";
import { jobBadge, liveJob, pauses } from "../parts/job.js";
import { pagedTable } from "../parts/paging.js";
import { card, empty, keyRange } from "../parts/widgets.js";

export function movesPage() {
  const aside = endedJobs.value?.next_page_token && h("span.muted", {}, `The newest ${endedJobs.value.jobs.length}`);
  return [card("Live moves", liveJobs, live), card("Ended moves", endedJobs, ended, { aside })];
}

/** @param {Jobs} value */
function live({ jobs }) {
  if (jobs.length > 0) return jobs.toReversed().map(liveJob);
  const how = ["To start one, ", h("a", { href: "#/routes" }, "choose a route"), "."];
  return empty("No move is running. ", session.value?.may_operate ? how : "Starting one needs the operator role.");
}

/** @param {Jobs} value */
function ended({ jobs }) {
  if (jobs.length === 0) return empty("No move has ended in the last week.");
  return pagedTable("page", jobs, [
    ["Job", (job) => h("b", {}, job.job_id)],
    ["Result", jobBadge],
    ["Keys", keyRange],
    ["Groups", (job) => `${job.source_group} → ${job.target_group}`],
    ["Started by", (job) => job.actor],
    ["Ended", (job) => dateTime(job.changed_unix_ms)],
    ["Method", (job) => (job.linked ? "Linked files" : "Copy")],
    ["Duration", (job) => duration(job.changed_unix_ms - job.created_unix_ms), "figure"],
    ["Write pauses", (job) => pauses(job, "write_us") || "none", "figure"],
    ["Read pauses", (job) => pauses(job, "read_us") || "none", "figure"],
  ]);
}
