use std::path::Path;

use drover_mvcc::scrub::schedule::{Progress, bytes_per_second};

const HOUR: u64 = 3_600_000;
const DAY: u64 = 24 * HOUR;
const START: u64 = 100 * DAY;

#[test]
fn a_pass_is_due_after_an_hour_and_then_daily() {
    let mut progress = Progress::new(1, START - HOUR);
    let due = |progress: &Progress, times: [u64; 2]| times.map(|now| progress.due(DAY, now).is_some());
    assert_eq!(due(&progress, [START - 1, START]), [false, true]);
    progress.finish(START, START + 5 * HOUR);
    assert_eq!(due(&progress, [START + DAY - 1, START + DAY]), [false, true]);
    assert_eq!(due(&progress, [START - HOUR, START - 9 * DAY]), [false, true], "the clock was set back");
    progress.failed_ms = START + DAY;
    assert_eq!(due(&progress, [START + DAY + 1, START + DAY + HOUR]), [false, true]);
    assert_eq!(progress.deadline_ms(DAY), START + 2 * DAY, "a failure does not extend it");
}

#[test]
fn the_pace_follows_the_data_within_bounds() {
    assert_eq!([0, 1 << 40, u64::MAX].map(|bytes| bytes_per_second(bytes, DAY) >> 20), [4, 24, 128]);
}

#[test]
fn golden_progress_resumes_in_the_same_store_only() {
    let golden = r#"{"replica":3,"verified_ms":9,"since_ms":7,"cursor":"store-9/000020.sst"}"#;
    let progress: Progress = serde_json::from_str(golden).unwrap();
    assert_eq!(serde_json::to_string(&progress).unwrap(), golden);
    let tables = ["store-9/000020.sst", "store-9/000021.sst", "store-10/000001.sst"];
    assert_eq!(tables.map(|table| progress.has_passed(Path::new(table))), [true, false, false]);
}
