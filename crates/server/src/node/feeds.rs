//! On the default group's leader, lets the history of the feeds follow their positions, and breaks those that cannot
//! continue (`docs/internals/design/0059-feeds.md`).

use std::sync::Arc;
use std::time::Duration;

use drover_catalog::feed::FeedCommand;
use drover_catalog::{CatalogCommandKind, HoldCommand, RequestId};
use drover_front::Front;
use drover_front::metrics::gauge_value;
use drover_types::{Error, GroupId};

use crate::status::leads_majority;

/// The time between rounds, unless the retention is short.
const PERIOD: Duration = Duration::from_secs(30);

/// Runs until it is dropped.
pub(super) async fn run(front: Arc<Front>, max_lag: Duration, retention: Duration) {
    front.metrics().feeds.lag_limit.set(gauge_value(max_lag.as_secs()));
    // The last feed may have left a row. Another leader may have stopped before it deleted that.
    let mut may_have_rows = true;
    loop {
        tokio::time::sleep(PERIOD.min(retention / 4)).await;
        let group = front.coordinator().dispatcher().directory().running(GroupId::DEFAULT);
        let Some(group) = group.filter(|group| leads_majority(group)) else { continue };
        let has_live_feeds = group.fsm().catalog().borrow().feeds().any(|feed| feed.broken.is_none());
        drop(group);
        if has_live_feeds || may_have_rows {
            let result = round(&front, max_lag).await;
            may_have_rows = has_live_feeds || result.is_err();
            if let Err(error) = result {
                tracing::debug!(%error, "failed to update the feeds");
            }
        }
    }
}

async fn round(front: &Front, max_lag: Duration) -> Result<(), Error> {
    let updates = front.coordinator().feed_updates(max_lag, front.deadline(0, None)).await?;
    if !updates.is_empty() {
        let kind = CatalogCommandKind::Hold(HoldCommand::Feed(FeedCommand::Update(updates)));
        front.run_catalog(RequestId::default(), "drover".to_owned(), kind, front.deadline(0, None)).await?;
    }
    front.coordinator().remove_dead_feed_rows(front.deadline(0, None)).await
}
