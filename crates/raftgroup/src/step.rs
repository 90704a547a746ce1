//! Steps at which a test may end the process, or let whoever comes there wait.

use drover_guards::{CrashPoint, crashes_are_possible, pauses_at};

/// Somebody has come to this step, if it is one: ends the process, or waits for as long as a test wants that here.
#[inline]
pub async fn reached(point: impl Into<Option<CrashPoint>>) {
    if !crashes_are_possible() {
        return;
    }
    let Some(pauses) = point.into().and_then(pauses_at) else { return };
    // What waits is rare and large; whoever passes is neither.
    Box::pin(async move {
        for pause in pauses {
            tokio::time::sleep(pause).await;
        }
    })
    .await;
}
