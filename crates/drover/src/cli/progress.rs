//! Progress bars. A bar clears itself when its last clone is dropped.

use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};

const REDRAW_INTERVAL: Duration = Duration::from_millis(100);

pub fn bar(length: u64, template: &str) -> ProgressBar {
    let style = ProgressStyle::with_template(template).expect("the templates are constants");
    ProgressBar::new(length).with_style(style)
}

/// Runs `work`, and calls `redraw` at intervals until it ends.
pub async fn redrawing<T>(work: impl Future<Output = T>, redraw: impl Fn()) -> T {
    let mut work = Box::pin(work);
    loop {
        match tokio::time::timeout(REDRAW_INTERVAL, &mut work).await {
            Ok(done) => return done,
            Err(_) => redraw(),
        }
    }
}
