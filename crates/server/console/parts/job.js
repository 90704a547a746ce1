// A move with its phases, progress and pauses, and the buttons that change it.

import { idempotencyKey, post } from "../app/api.js";
import { liveJobs, session } from "../app/data.js";
import { h } from "../app/dom.js";
import { bytes, capitalize, dateTime, duration } from "../app/format.js";
import { attempt, closeDialog, dialogFooter, openDialog } from "./dialog.js";
import { prose } from "./prose.js";
import { badge, bar, facts, keyRange, notice } from "./widgets.js";

const PHASES = [
  ["planned", "Plan", "waits for its turn"],
  ["backfill", "Backfill", "the source serves"],
  ["fence", "Fence", "writes pause"],
  ["delta-copy", "Delta copy", "writes pause"],
  ["cutover", "Cutover", "reads pause too"],
  ["cleanup", "Cleanup", "the target serves"],
];
const EFFECTS = {
  pause: "The job keeps its copy and delays garbage collection until it is resumed or abandoned.",
  resume: "The job continues from its existing copy.",
  retry: "The job continues from its existing copy. It fails again unless the cause is gone.",
  abandon: "The keys stay in the source group, and the copy is deleted.",
};

/** @param {Job} job */
export function jobBadge({ phase, paused }) {
  const tone = { done: "good", failed: "bad", abandoning: "warn", abandoned: "" }[phase];
  if (tone !== undefined) return badge(capitalize(phase), tone);
  return paused ? badge("Paused", "warn") : badge("Running", "info");
}

/** How long each fence held writes or reads. @param {Job} job @param {"write_us" | "read_us"} kind */
export function pauses(job, kind) {
  return job.pauses.map((pause) => `${pause.approximate ? "about " : ""}${duration(pause[kind] / 1000)}`).join(", ");
}

/** @param {Job} job */
export function liveJob(job) {
  const { progress } = job;
  const at = PHASES.findIndex(([phase]) => phase === job.phase);
  // A copy can outgrow its estimate.
  const hasTotal = progress && progress.bytes_copied < progress.bytes_total;
  const copied = hasTotal ? bar(progress.bytes_copied / progress.bytes_total) : h("span.bar.indefinite");
  const steps = PHASES.map(([phase, name, effect], index) =>
    h(
      "li",
      { "aria-current": index === at && "step" },
      index === at && phase === "backfill" ? copied : bar(Number(index <= at)),
      h("b", {}, name),
      effect,
    ),
  );
  const copying = job.phase === "backfill" && !job.paused ? progress : null;
  const limit = job.max_bytes_per_second === "0" ? "no limit" : `limit ${bytes(Number(job.max_bytes_per_second))}/s`;
  return h(
    "article.job",
    { key: job.job_id },
    h(
      "div.row",
      {},
      h("h3", {}, `Job ${job.job_id}: group ${job.source_group} → ${job.target_group}`),
      jobBadge(job),
      keyRange(job),
      h("div.row.right", {}, session.value?.may_operate && buttons(job)),
    ),
    at >= 0 && h("ol.phases", {}, steps),
    lastFailure(job),
    facts({
      Files: job.linked && "linked, so only new writes are copied",
      Copied: [bytes(progress?.bytes_copied), hasTotal && ` of about ${bytes(progress.bytes_total)}`],
      Rate: copying?.bytes_per_second ? `${bytes(copying.bytes_per_second)}/s (${limit})` : limit,
      "Time left": copying && duration(copying.eta_ms),
      "Write pauses": `${pauses(job, "write_us") || "none yet"} (budget ${duration(job.max_pause_ms)})`,
      "Read pauses": pauses(job, "read_us"),
      Started: `${dateTime(job.created_unix_ms)} by ${job.actor}`,
      "Waits for": progress?.waits_for,
      "To allow more": progress?.waits_for?.includes("budget")
        ? prose(`\`drover job adjust ${job.job_id} --max-pause TIME\``)
        : null,
    }),
  );
}

/** It says what to change before a retry. @param {Job} job */
function lastFailure({ failure, phase }) {
  return failure && notice(phase === "failed" ? "bad" : "warn", `Last failure: ${failure}`);
}

/** @param {Job} job */
function buttons(job) {
  if (job.phase === "abandoning") return null;
  const toggle = job.paused ? "resume" : "pause";
  return [
    changeButton(job, job.phase === "failed" ? "retry" : toggle),
    !job.handed_over && changeButton(job, "abandon"),
  ];
}

/** @param {Job} job @param {keyof typeof EFFECTS} change */
function changeButton(job, change) {
  const title = `${capitalize(change)} job ${job.job_id}`;
  const onclick = () => {
    const [action, key] = [{ busy: false }, idempotencyKey()];
    const send = async () => {
      await post(`/v1/jobs/${job.job_id}/${change}`, undefined, key);
      closeDialog();
      liveJobs.expire();
    };
    const confirm = h(
      "button.primary",
      { class: change === "abandon" && "bad", onclick: () => attempt(action, send) },
      title,
    );
    openDialog(
      `${title}?`,
      () => [
        h("p", {}, keyRange(job)),
        h("p", {}, EFFECTS[change]),
        change === "retry" && lastFailure(job),
        dialogFooter(action, confirm),
      ],
      action,
    );
  };
  return h("button", { onclick }, `${capitalize(change)}…`);
}
