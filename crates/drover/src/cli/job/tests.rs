//! The text and JSON of jobs and move plans.

use drover_client::{
    JobPhase, MovePlan, MoveRefusal, NodeRoom, SplitJob, SplitJobCopyTime, SplitJobFailure, SplitJobPause,
    SplitJobProgress, SplitJobStatus,
};
use serde_json::{Value, json};

use super::Printer;
use super::text::{headline, line};
use crate::cli::output::tests::printed;
use crate::cli::route::RouteKeys;

fn job() -> SplitJob {
    SplitJob {
        job_id: 7,
        epoch: 2,
        phase: JobPhase::Backfill.into(),
        start: "m\0".into(),
        from_route: 4,
        source_group: 2,
        target_group: 3,
        max_pause_ms: 100,
        actor: "ada".to_owned(),
        created_unix_ms: 1_000,
        changed_unix_ms: 2_000,
        starts: 1,
        ..SplitJob::default()
    }
}

fn progress() -> SplitJobProgress {
    SplitJobProgress {
        job_id: 7,
        waits_for: "a lock on k".to_owned(),
        bytes_copied: 10 << 20,
        bytes_total: 40 << 20,
        bytes_per_second: 5 << 20,
        tracked_left: 120,
        projected_pause_ms: 40,
        eta_ms: Some(6_200),
        ..SplitJobProgress::default()
    }
}

const TEXT: Printer = Printer { keys: RouteKeys::PLAIN, json: false };
const JSON: Printer = Printer { keys: RouteKeys::PLAIN, json: true };

#[test]
fn the_status_line_includes_all_known_progress() {
    let status = SplitJobStatus { job: Some(job()), progress: Some(progress()) };
    assert_eq!(
        line(&status),
        "job 7 from group 2 to group 3: backfill, 10.0 MiB of 40.0 MiB, 30.0 MiB left, 5.0 MiB/s, 120 rows behind, \
         projected pause 40 ms, ETA 7s, waits for a lock on k"
    );
    let failure = SplitJobFailure { why: "no disk".to_owned(), ..SplitJobFailure::default() };
    let failed = SplitJob { phase: JobPhase::Failed.into(), paused: true, failure: Some(failure), ..job() };
    let status = SplitJobStatus { job: Some(failed), progress: None };
    assert_eq!(line(&status), "job 7 from group 2 to group 3: failed, paused: no disk");
    let abandoned = SplitJob { phase: JobPhase::Abandoned.into(), paused: true, ..job() };
    assert_eq!(headline(&abandoned), "job 7 from group 2 to group 3: abandoned");
    let waits = SplitJobProgress { waits_for: "its turn".to_owned(), ..SplitJobProgress::default() };
    let status = SplitJobStatus { job: Some(job()), progress: Some(waits) };
    assert_eq!(line(&status), "job 7 from group 2 to group 3: backfill, waits for its turn");
}

#[test]
fn fence_pauses_are_shown_and_lifted_fences_are_marked() {
    let pause = |fence, write_us, read_us| SplitJobPause { fence, write_us, read_us, by_catalog: fence == 1 };
    let done = SplitJob {
        phase: JobPhase::Done.into(),
        fences: 2,
        handed_over_version: 9,
        pauses: vec![pause(1, 1_000_499, 0), pause(2, 41_550, 9_049)],
        ..job()
    };
    let text = printed(|output| TEXT.job(output, done.clone()));
    let lines = "held writes for 1000 ms, above its maximum pause of 100 ms\n\
                 fence 1 held writes for about 1000.4 ms, reads for about 0.0 ms, then it was lifted\n\
                 fence 2 held writes for 41.5 ms, reads for 9.0 ms\n";
    assert!(text.ends_with(lines), "{text}");
    let json: Value = serde_json::from_str(&printed(|output| JSON.job(output, done))).unwrap();
    let second = json!({ "fence": 2, "write_us": 41_550, "read_us": 9_049, "by_catalog": false, "lifted": false });
    assert_eq!((&json["pauses"][1], &json["pauses"][0]["lifted"]), (&second, &true.into()));
    assert!(!printed(|output| TEXT.job(output, job())).contains("held writes"), "no pause was recorded");
}

#[test]
fn copy_time_is_shown_when_there_is_no_live_progress() {
    let copied = Some(SplitJobCopyTime { bytes: 1 << 30, ms: 40_200 });
    let done = SplitJob { phase: JobPhase::Done.into(), copied, ..job() };
    let text = printed(|output| TEXT.job(output, done.clone()));
    assert!(text.ends_with("\ncopied 1.0 GiB in 41s\n"), "{text}");
    let live = SplitJobStatus {
        job: Some(SplitJob { phase: JobPhase::Backfill.into(), ..done.clone() }),
        progress: Some(progress()),
    };
    let text = printed(|output| TEXT.status(output, &live));
    assert!(text.contains("\ncopied 10.0 MiB of 40.0 MiB\n") && !text.contains("1.0 GiB"), "{text}");
    let json: Value = serde_json::from_str(&printed(|output| JSON.job(output, done))).unwrap();
    assert_eq!(json["copied"], json!({ "bytes": 1 << 30, "ms": 40_200 }));
}

#[test]
fn a_job_past_its_cutover_shows_no_remaining_copy() {
    let cleanup = SplitJob { phase: JobPhase::Cleanup.into(), ..job() };
    let last = SplitJobProgress { write_pause_ms: Some(171), waits_for: String::new(), ..progress() };
    let status = SplitJobStatus { job: Some(cleanup), progress: Some(last) };
    assert_eq!(line(&status), "job 7 from group 2 to group 3: cleanup, writes were held for 171 ms");
    let text = printed(|output| TEXT.status(output, &status));
    assert!(text.ends_with("fences 0\nwrites were held for 171 ms\n"), "{text}");
}

#[test]
fn the_maximum_rate_is_shown_as_a_limit() {
    for (max_bytes_per_second, expect) in [(0, "no rate limit"), (50 << 20, "rate limit 50.0 MiB/s")] {
        let text = printed(|output| TEXT.job(output, SplitJob { max_bytes_per_second, ..job() }));
        assert!(text.contains(&format!("\nmaximum write pause 100 ms, {expect}\n")), "{text}");
    }
}

#[test]
fn every_view_of_a_linked_job_says_so() {
    let done = SplitJob { phase: JobPhase::Done.into(), linked: true, ..job() };
    assert_eq!(headline(&done), "job 7 from group 2 to group 3: done, files linked");
    let text = printed(|output| TEXT.job(output, done.clone()));
    assert!(text.ends_with("\nlinked the range's files, so only the writes during the move are copied\n"), "{text}");
    let jobs = [SplitJobStatus { job: Some(done.clone()), progress: None }];
    assert!(printed(|output| TEXT.list(output, &jobs)).contains(" linked "));
    let json: Value = serde_json::from_str(&printed(|output| JSON.job(output, done))).unwrap();
    assert_eq!(json["linked"], true);
}

#[test]
fn jobs_are_listed_as_text_and_json() {
    let jobs = [SplitJobStatus { job: Some(job()), progress: Some(progress()) }];
    let text = printed(|output| TEXT.list(output, &jobs));
    assert!(text.contains("backfill") && text.contains("10.0 MiB of 40.0 MiB") && text.contains("ada"), "{text}");
    let json: Value = serde_json::from_str(&printed(|output| JSON.list(output, &jobs))).unwrap();
    let listed = &json["jobs"][0];
    assert_eq!((&listed["job"], &listed["phase"], listed.get("end")), (&7.into(), &"backfill".into(), None));
    assert_eq!(
        (&listed["progress"]["tracked_left"], &listed["progress"]["read_pause_ms"]),
        (&120.into(), &Value::Null)
    );
}

#[test]
fn the_list_shows_truncated_failure_and_wait_reasons() {
    let failure = SplitJobFailure { why: "ü".repeat(61), ..SplitJobFailure::default() };
    let shortened = format!("{}…", "ü".repeat(60));
    let waits = Some(progress());
    // A retried job no longer shows its earlier failure.
    let table = [
        (JobPhase::Failed, waits.clone(), &*shortened),
        (JobPhase::Abandoned, None, &*shortened),
        (JobPhase::Backfill, waits, "waits for a lock on k"),
        (JobPhase::Backfill, Some(SplitJobProgress::default()), "-"),
        (JobPhase::Done, None, "-"),
    ];
    for (phase, progress, expect) in table {
        let job = SplitJob { phase: phase.into(), failure: Some(failure.clone()), ..job() };
        let status = SplitJobStatus { job: Some(job), progress };
        let text = printed(|output| TEXT.list(output, std::slice::from_ref(&status)));
        assert!(text.ends_with(&format!("  {expect}\n")), "{phase:?}: {text}");
    }
}

#[test]
fn a_plan_shows_the_refusal_reason() {
    let plan = MovePlan {
        refusal: Some(MoveRefusal { reason: "UNKNOWN_GROUP".to_owned(), message: "there is no group 9".to_owned() }),
        start: "a".into(),
        source_group: 2,
        target_group: 9,
        approximate_bytes: Some(1 << 20),
        copy_ms: Some(20),
        rooms: vec![NodeRoom { node_id: 1, error: "no answer".to_owned(), ..NodeRoom::default() }],
        ..MovePlan::default()
    };
    let text = printed(|output| TEXT.plan(output, &plan));
    assert_eq!(
        text,
        "would move [a, -) from group 2 to group 9\nabout 1.0 MiB, keys not counted, at least 1s to copy\n\
         node 1: not known, no answer\nwould be refused: UNKNOWN_GROUP: there is no group 9\n"
    );
    let json: Value = serde_json::from_str(&printed(|output| JSON.plan(output, &plan))).unwrap();
    assert_eq!((&json["refusal"]["reason"], &json["keys"]), (&"UNKNOWN_GROUP".into(), &Value::Null));
}

#[test]
fn a_plan_shows_the_likely_or_minimum_copy_time() {
    // Likely time, minimum time, expected text.
    let table = [
        (Some(40_200), Some(20_000), ", about 41s to copy, as fast as the last move"),
        (Some(40_200), None, ", about 41s to copy, as fast as the last move"),
        (Some(20_000), Some(20_000), ", at least 20s to copy"),
        (None, Some(20_000), ", at least 20s to copy"),
        (None, None, ", copy time unknown: no rate limit and no earlier move to estimate from"),
    ];
    for (likely_copy_ms, copy_ms, expect) in table {
        let sized =
            MovePlan { approximate_bytes: Some(1), row_bytes: Some(1 << 30), keys: Some(5), ..MovePlan::default() };
        let plan = MovePlan { likely_copy_ms, copy_ms, ..sized };
        let text = printed(|output| TEXT.plan(output, &plan));
        assert_eq!(text.lines().nth(1), Some(&*format!("about 1.0 GiB, 5 keys{expect}")));
        let json: Value = serde_json::from_str(&printed(|output| JSON.plan(output, &plan))).unwrap();
        assert_eq!((&json["likely_copy_ms"], &json["copy_ms"]), (&likely_copy_ms.into(), &copy_ms.into()));
    }
}
