//! Opens a session's feeds, and acknowledges their batches (`docs/internals/design/0059-feeds.md`).
//!
//! # Model
//!
//! A feed's stream is a scan for its initial rows, and then a watch. Both run on the caller's session, with its grants
//! and memory. The `reader` turns their results into batches, and issues a token for each.
//!
//! # Invariants
//!
//! - A user finds only its own feeds, and opens one only while it may read all its keys.
//! - Nothing is read ahead of the client but the watch's own queue.

mod reader;

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_catalog::feed::{Feed, FeedCommand, FeedName};
use drover_catalog::{CatalogCommandKind, HoldCommand, RequestId};
use drover_coordinator::feeds::{self, Token};
use drover_coordinator::keyspace::{Layout, Sender};
use drover_datadir::disk::DiskUse;
use drover_types::watch::Event;
use drover_types::{Error, Interval, KeyspaceId, Reason, Timestamp};
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use reader::Reader;

use crate::auth::Footprint;
use crate::budget::Charge;
use crate::describe::Keys;
use crate::{Front, Session};

/// Which feed to read. `proto/drover/v1/feed.proto` describes the fields.
#[derive(Debug)]
pub struct FeedRequest {
    /// Its name among the caller's feeds.
    pub name: String,
    /// The keyspace in which to create it, and in which it must be.
    pub keyspace: KeyspaceId,
    /// The keys with which to create it, and which it must have.
    pub keys: Option<Interval>,
    /// Whether a new feed begins with the current rows.
    pub initial: bool,
    /// Whether events include the previous value.
    pub previous: bool,
    /// The token after which the same consumer continues.
    pub resume: Option<Bytes>,
    /// Whether that consumer continues after its last acknowledgement instead.
    pub rewind: bool,
    /// Whether to create the feed even if another user has one like it.
    pub separate: bool,
}

/// One response of a feed's stream.
#[derive(Debug, Default)]
pub struct FeedBatch {
    /// In commit order, or initial rows in key order.
    pub events: Vec<Event>,
    /// `None` if the last transaction continues in the next response.
    pub token: Option<Bytes>,
    /// All changes up to this timestamp have been delivered. Zero while initial rows remain.
    pub resolved: Timestamp,
    /// Whether the events are initial rows.
    pub initial: bool,
    /// Whether this is the first response of a feed that has never been acknowledged.
    pub created: bool,
}

/// A feed's responses, each with the charge to keep until it is written to the socket. Only an error ends it.
pub type FeedBatches = BoxStream<'static, Result<(FeedBatch, Option<Charge>), Error>>;

impl Session {
    /// Creates, takes over or resumes a feed. `timeout` limits only the start. The cluster version must allow feeds.
    ///
    /// # Errors
    /// If the request is invalid or denied, or the feed is missing, broken or another consumer's. Safe to repeat.
    pub fn open_feed(
        &self,
        request: FeedRequest,
        timeout: Option<Duration>,
    ) -> BoxFuture<'_, Result<FeedBatches, Error>> {
        Box::pin(self.feed_call("OpenFeed", timeout, move |front, deadline| async move {
            let coordinator = front.coordinator();
            let name = FeedName { owner: self.caller().name().unwrap_or_default().to_owned(), name: request.name };
            name.check().map_err(|why| Error::definite(Reason::InvalidArgument, format!("{why}; nothing was changed")))?;
            let resumed = request.resume.map(|bytes| Token::parse(&bytes, coordinator.limits().key_bytes)).transpose()?;
            let keyspace = request.keyspace;
            let wanted = request.keys.filter(|_| resumed.is_none());
            // A standby has no position to store, and a stopped cluster may have been replaced.
            if coordinator.check_sender(Sender::Native, KeyspaceId::FEEDS).is_err() {
                Sender::Native.check_standby(coordinator.confirmed_routes(deadline).await?.keyspaces().standby())?;
            }
            let mut found = find(front, &name, deadline).await?;
            if let (None, Some(keys)) = (&found, wanted.clone()) {
                let at = coordinator.next_timestamp(deadline).await?;
                let new = Feed { name: name.clone(), id: rand::random(), keyspace, keys, at, initial: request.initial, broken: None };
                self.create_feed(front, new, request.separate, deadline).await?;
                found = find(front, &name, deadline).await?;
            }
            let feed = found.ok_or_else(feeds::not_found)?;
            coordinator.check_feed(&feed, deadline).await?;
            if resumed.is_none() && (keyspace != feed.keyspace || wanted.is_some_and(|keys| keys != feed.keys)) {
                let message = format!(
                    "feed {} exists with other keys or in another keyspace; nothing was changed; see `drover feed list`",
                    name.name
                );
                return Err(Error::definite(Reason::FailedPrecondition, message));
            }
            self.caller().authorize(footprint(&feed), deadline).await?;
            let is_takeover = resumed.is_none();
            let (token, is_new) = match resumed {
                None => coordinator.take_feed(&feed, deadline).await?,
                Some(token) if token.feed != feed.id => return Err(feeds::not_found()),
                Some(token) if request.rewind => (coordinator.rewind_feed(token, deadline).await?, false),
                Some(mut token) => {
                    // The node may have advanced an idle feed, and its history, beyond the last token that arrived.
                    token.position = coordinator.feed_position(&token, deadline).await?.max(token.position);
                    (token, false)
                }
            };
            Ok(Reader::new(self.clone(), feed, token, request.previous)?.into_stream(is_takeover, is_new))
        }))
    }

    /// Acknowledges the batch of `token`. Safe to repeat.
    ///
    /// # Errors
    /// If the feed is missing, broken or another consumer's, or as any write.
    pub fn ack_feed(&self, token: Bytes, timeout: Option<Duration>) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(self.feed_call("AckFeed", timeout, move |front, deadline| async move {
            let token = Token::parse(&token, front.coordinator().limits().key_bytes)?;
            front.coordinator().ack_feeds(&[token], deadline).await
        }))
    }

    /// Admits and times a call. When a disk fills, these calls are the last to be refused, because a consumer's
    /// progress frees history.
    async fn feed_call<'a, T, F: Future<Output = Result<T, Error>>>(
        &'a self,
        method: &'static str,
        timeout: Option<Duration>,
        call: impl FnOnce(&'a Front, Instant) -> F,
    ) -> Result<T, Error> {
        let front = self.memory().ingress().front()?;
        let deadline = front.deadline(0, timeout).min(Instant::now() + front.max_commit());
        self.caller().authorize(Footprint::Nothing, deadline).await?;
        let _permit = front.admit(DiskUse::Finishing)?;
        let timer = front.metrics().requests.start(method);
        let result = call(front, deadline).await;
        timer.finish(result.as_ref().map(drop).map_err(|error| error.reason));
        result.map_err(|error| self.caller().redact(error))
    }

    async fn create_feed(&self, front: &Front, new: Feed, separate: bool, deadline: Instant) -> Result<(), Error> {
        self.caller().authorize(footprint(&new), deadline).await?;
        front.coordinator().limits().check_interval(&new.keys)?;
        let routes = front.coordinator().routes_for(new.keyspace, deadline).await?;
        Layout::new(&routes, new.keyspace)?.spans(&new.keys)?;
        // This check may race with another creation. That is harmless, because two feeds that start at the same time
        // skip no change.
        if !separate && new.may_replace_one_of(&front.coordinator().read_feeds(deadline).await?.1) {
            return Err(feeds::other_owner(&new.name.name));
        }
        let id = RequestId(rand::random());
        let actor = self.caller().name().unwrap_or("unnamed").to_owned();
        let kind = CatalogCommandKind::Hold(HoldCommand::Feed(FeedCommand::Create(new)));
        front.run_catalog(id, actor, kind, deadline).await
    }
}

async fn find(front: &Front, name: &FeedName, deadline: Instant) -> Result<Option<Arc<Feed>>, Error> {
    Ok(front.coordinator().read_feeds(deadline).await?.1.into_iter().find(|feed| feed.name == *name))
}

fn footprint(feed: &Feed) -> Footprint<'_> {
    Footprint::Keys(feed.keyspace, Keys::ReadRange(&feed.keys))
}
