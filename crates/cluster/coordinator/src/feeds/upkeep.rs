//! Compares the feeds of the catalog with their rows and with the history that still exists.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_catalog::feed::{Feed, FeedUpdate};
use drover_catalog::{CatalogRow, RouteMap};
use drover_guards::{self as guards, Guard};
use drover_types::{Error, Reason, Timestamp};
use drover_wire::{CatalogPart, ReadOptions};
use futures::FutureExt;
use futures::future::BoxFuture;

use super::broken;
use super::position::Position;
use crate::keyspace::Layout;
use crate::{Coordinator, op};

/// Why a feed is broken if a group no longer has its history. Only a lack of space makes a group give that up.
pub const HISTORY_LOST: &str = "its history was collected when a disk ran short of space";
/// Why a feed is broken if its keyspace no longer exists.
pub const KEYSPACE_DROPPED: &str = "its keyspace was dropped";

/// A feed and how far its consumer has come.
#[derive(Debug, Clone)]
pub struct FeedStatus {
    /// The feed.
    pub feed: Arc<Feed>,
    /// The end of the last acknowledged batch.
    pub position: Position,
    /// The age of the position.
    pub lag: Duration,
}

impl Coordinator {
    /// Returns the garbage collection floor, and the feeds by owner and name.
    ///
    /// # Errors
    /// If the catalog cannot be read; definite.
    pub async fn read_feeds(&self, deadline: Instant) -> Result<(Timestamp, Vec<Arc<Feed>>), Error> {
        let mut floor = Timestamp::ZERO;
        let mut feeds = Vec::new();
        for row in self.catalog_rows(CatalogPart::Holds, u32::MAX, deadline).await? {
            match row {
                CatalogRow::GcFloor(at) => floor = at,
                CatalogRow::Feed(feed) => feeds.push(feed),
                _ => {}
            }
        }
        Ok((floor, feeds))
    }

    /// Reads the positions of `feeds`.
    ///
    /// # Errors
    /// As any read.
    pub fn feed_statuses(
        self: &Arc<Self>,
        feeds: Vec<Arc<Feed>>,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Vec<FeedStatus>, Error>> {
        async move {
            if feeds.is_empty() {
                return Ok(Vec::new());
            }
            let now = self.next_timestamp(deadline).await?;
            let mut rows = self.read_rows(None, now, deadline).await?;
            let status = |feed: Arc<Feed>| {
                let mut position = rows.remove(&feed.id).map_or_else(|| Position::first(&feed), |row| row.position);
                // Cap the position at the present, because a client can forge a token with a future one.
                position = position.min(Position::new(now, None));
                let lag = Duration::from_millis(now.physical().unix_ms() - position.ts().physical().unix_ms());
                FeedStatus { feed, position, lag }
            };
            Ok(feeds.into_iter().map(status).collect())
        }
        .boxed()
    }

    /// Finds the feeds that have advanced or can no longer continue. If a feed's groups do not answer before the
    /// deadline, its update has the new position, but never breaks it.
    ///
    /// # Errors
    /// As any read.
    pub fn feed_updates(
        self: &Arc<Self>,
        max_lag: Duration,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Vec<FeedUpdate>, Error>> {
        async move {
            let (floor, mut feeds) = self.read_feeds(deadline).await?;
            feeds.retain(|feed| feed.broken.is_none());
            let routes = self.confirmed_routes(deadline).await?;
            let mut updates = Vec::new();
            for FeedStatus { feed, position, lag } in self.feed_statuses(feeds, deadline).await? {
                let at = position.ts();
                let broken = match lag > max_lag {
                    true => Some("its consumer fell behind by more than watch.feed_max_lag_ms"),
                    false => self.obstacle(&routes, &feed, at, at < floor, deadline).await.unwrap_or(None),
                };
                if at > feed.at || broken.is_some() {
                    updates.push(FeedUpdate { id: feed.id, at, broken: broken.map(str::to_owned) });
                }
            }
            Ok(updates)
        }
        .boxed()
    }

    /// Checks by the catalog that `feed` can continue. Whether the groups still have its history shows only in a read.
    ///
    /// # Errors
    /// `FEED_BROKEN` or `FEED_NOT_FOUND`, or if the catalog cannot be read.
    pub fn check_feed<'a>(self: &'a Arc<Self>, feed: &'a Feed, deadline: Instant) -> BoxFuture<'a, Result<(), Error>> {
        async move {
            // The feeds that a cluster inherits all have one id, so a lookup could find another.
            if let Some(why) = &feed.broken {
                return Err(broken(feed, why));
            }
            self.check_live(&[feed.id], deadline).await?;
            let routes = self.confirmed_routes(deadline).await?;
            self.obstacle(&routes, feed, feed.at, false, deadline).await?.map_or(Ok(()), |why| Err(broken(feed, why)))
        }
        .boxed()
    }

    /// Why `feed` can never deliver the changes after `at`, if that is so. `routes` must be newer than the feed. Only with
    /// `asks_groups` does it notice history that was collected.
    async fn obstacle(
        self: &Arc<Self>,
        routes: &RouteMap,
        feed: &Feed,
        at: Timestamp,
        asks_groups: bool,
        deadline: Instant,
    ) -> Result<Option<&'static str>, Error> {
        let layout = match Layout::new(routes, feed.keyspace) {
            Err(error) if error.reason == Reason::FailedPrecondition => return Ok(Some(KEYSPACE_DROPPED)),
            layout => layout?,
        };
        let Some(spans) = layout.spans(&feed.keys).ok().filter(|_| at >= layout.legacy_since(&feed.keys)) else {
            return Ok(Some("an adopted prefix has left its range or returned to it"));
        };
        match layout.check_history(&feed.keys, at) {
            Err(error) if error.reason == Reason::SnapshotTooOld => {
                return Ok(Some("a restore, a promotion or the drop of a keyspace has replaced its keys"));
            }
            checked => checked?,
        }
        // Probe one key of each route. That suffices, because a group discards the history of a whole route at once.
        let mut keys = Vec::new();
        for span in spans.iter().filter(|_| asks_groups && guards::on(Guard::FeedHistoryChecked)) {
            let stored = span.stored();
            let starts = routes.intersecting(&stored).map(|route| route.interval.start().max(stored.start()));
            keys.extend(starts.filter_map(|start| span.location.mapping.user_key(start)));
        }
        let keys = keys.into_iter().map(|key| if key.is_empty() { Bytes::from_static(&[0]) } else { key });
        let keys = Vec::from_iter(keys.filter(|key| feed.keys.contains(key) && self.limits().check_key(key).is_ok()));
        for key in keys {
            let get = op::request::get(key, ReadOptions { read_ts: Some(at), timeout_ms: None });
            match self.call(get.in_keyspace(feed.keyspace), deadline).await {
                Err(error) if error.reason == Reason::SnapshotTooOld => return Ok(Some(HISTORY_LOST)),
                read => drop(read?),
            }
        }
        Ok(None)
    }

    /// Deletes the rows of the feeds that were dropped or have broken, which ends their consumers.
    ///
    /// # Errors
    /// As any write.
    pub fn remove_dead_feed_rows(self: &Arc<Self>, deadline: Instant) -> BoxFuture<'_, Result<(), Error>> {
        async move {
            // Read the rows first. The feed of each is then in the catalog that is read next, unless it was dropped.
            let mut rows = self.read_rows(None, self.next_timestamp(deadline).await?, deadline).await?;
            for feed in self.read_feeds(deadline).await?.1.iter().filter(|feed| feed.broken.is_none()) {
                rows.remove(&feed.id);
            }
            for id in rows.into_keys() {
                self.change_rows(&[id], |_| Ok([(id, None)].into()), deadline).await?;
            }
            Ok(())
        }
        .boxed()
    }
}
