//! Crash points, at which a test can crash the process or pause a task.

use drover_guards::{CrashPoint, crashes_are_possible, pauses_at};

/// Marks a crash point, if `point` names one. If a test has armed it, exits the process or waits until the test
/// releases it.
#[inline]
pub async fn reached(point: impl Into<Option<CrashPoint>>) {
    if !crashes_are_possible() {
        return;
    }
    let Some(pauses) = point.into().and_then(pauses_at) else { return };
    // Box the rarely used wait to keep every caller's future small.
    Box::pin(async move {
        for pause in pauses {
            tokio::time::sleep(pause).await;
        }
    })
    .await;
}
