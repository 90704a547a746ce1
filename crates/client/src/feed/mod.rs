//! Feeds: named watches whose position the cluster keeps.
//!
//! The node divides the events into batches, and issues a token for each. `stream` resumes after the last token when it
//! reconnects. This file joins its responses into larger batches, and has the calls that acknowledge, list and drop
//! feeds.
//!
//! A token also acknowledges all earlier batches. If the consumer fails to handle a batch, a later token would
//! skip it, so the feed rewinds to its last acknowledgement.

mod stream;

use std::time::Duration;

use bytes::Bytes;
pub use drover_txn::FeedToken;
use drover_txn::FeedTracker;
use drover_types::{Certainty, Error, Interval, Timestamp};
use drover_wire::proto::v1::{self, ListFeedsResponse, read_feed_request::Keys};
use drover_wire::{encode_key_range, watch_event_cost};
use futures::FutureExt;
use tokio::time::{Instant, sleep, timeout_at};

use self::stream::Stream;
use crate::retry::is_temporary;
use crate::{Client, EventKind, WatchEvent};

/// Responses that have already arrived are joined up to this size, which saves acknowledgements.
const JOINED_BYTES: u64 = 256 << 10;
/// The pause after every node has failed an acknowledgement.
const ACK_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Which feed to open.
#[derive(Debug, Clone, PartialEq)]
pub struct FeedQuery(v1::ReadFeedRequest);

impl FeedQuery {
    /// The feed of this name. A missing feed is created, and starts at the current time. An existing one must
    /// have these keys.
    pub fn new(name: &str, keys: Interval) -> Self {
        Self(v1::ReadFeedRequest { keys: Some(Keys::Range(encode_key_range(&keys))), ..Self::existing(name).0 })
    }

    /// The feed of this name, which must exist.
    pub fn existing(name: &str) -> Self {
        Self(v1::ReadFeedRequest { name: name.to_owned(), ..Default::default() })
    }

    /// Makes a new feed begin with the current rows.
    #[must_use]
    pub fn initial(self) -> Self {
        Self(v1::ReadFeedRequest { initial: true, ..self.0 })
    }

    /// Includes the value that each event replaced.
    #[must_use]
    pub fn previous(self) -> Self {
        Self(v1::ReadFeedRequest { previous: true, ..self.0 })
    }

    /// Creates the feed even if another user has one with this name, keyspace and range.
    #[must_use]
    pub fn separate(self) -> Self {
        Self(v1::ReadFeedRequest { separate: true, ..self.0 })
    }
}

/// Consecutive events of a feed. A transaction is never divided between batches.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct FeedBatch {
    /// Initial rows in key order, and then changes by timestamp and key. Empty if the batch only reports progress.
    pub events: Vec<WatchEvent>,
    /// Every change up to this timestamp has been returned. Zero while initial rows remain.
    pub resolved_ts: Timestamp,
    /// Acknowledges this batch and all before it, with [`Client::ack_feed`] or `Transaction::ack_feed`.
    pub token: FeedToken,
}

/// The consumer of a feed. Dropping it leaves the feed at its last acknowledgement.
#[derive(Debug)]
pub struct Feed {
    client: Client,
    stream: Stream,
    created: bool,
    /// The token of the last batch, until [`Feed::ack`] has sent it.
    token: Option<FeedToken>,
    tracker: FeedTracker,
    /// Whether [`Feed::next`] must rewind first. It is set before a batch is handled or acknowledged, and cleared on
    /// success, so an error or a cancellation leaves it set.
    must_rewind: bool,
}

impl Client {
    /// Creates or opens a feed, and takes it over from its previous consumer. It continues after the last acknowledgement.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if the feed has other keys, or with the detail `FEED_BROKEN`, `FEED_NOT_FOUND` or
    /// `FEED_OTHER_OWNER`. Safe to repeat.
    pub async fn feed(&self, FeedQuery(mut request): FeedQuery) -> Result<Feed, Error> {
        let client = self.pinned();
        request.keyspace_id = client.keyspace_id();
        let mut stream = Stream::new(client.clone(), request);
        let Ok(first) = timeout_at(self.due(), stream.next()).await else {
            return Err(stream.interruption().cloned().unwrap_or_else(stream::stalled));
        };
        Ok(Feed {
            client,
            stream,
            created: first?.created,
            token: None,
            tracker: FeedTracker::default(),
            must_rewind: false,
        })
    }

    /// Acknowledges the batch that came with `token`, and all before it. Safe to repeat.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` with the detail `FEED_TAKEN_OVER`, `FEED_BROKEN` or `FEED_NOT_FOUND`. Unknown at the deadline.
    pub async fn ack_feed(&self, token: &Bytes) -> Result<(), Error> {
        let due = self.due();
        loop {
            let client = self.with_deadline(due.saturating_duration_since(Instant::now()));
            let call = client.read_any_node(|node, timeout_ms| async move {
                node.feeds().ack(v1::AckFeedRequest { token: token.clone(), timeout_ms }).await
            });
            match call.await {
                Err(error) if is_temporary(&error) && Instant::now() + ACK_RETRY_DELAY < due => {
                    sleep(ACK_RETRY_DELAY).await
                }
                Err(error) if is_temporary(&error) => {
                    let reword =
                        |why: &str| format!("the acknowledgement may have applied; repeat it; last error: {why}");
                    return Err(error.with_certainty(Certainty::Unknown).reworded(reword));
                }
                result => return result.map(drop),
            }
        }
    }

    /// Lists the user's feeds, or for role `monitor` those of all users.
    ///
    /// # Errors
    /// Always definite.
    pub async fn feeds(&self) -> Result<ListFeedsResponse, Error> {
        self.read_any_node(
            |node, timeout_ms| async move { node.feeds().list(v1::ListFeedsRequest { timeout_ms }).await },
        )
        .await
    }

    /// Deletes a feed, and returns whether it existed. Another `owner` than the user needs role `operator`.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT`. Unknown if a response was lost.
    pub async fn drop_feed(&self, name: &str, owner: Option<&str>, actor: &str) -> Result<bool, Error> {
        let call = self.change_as(actor, |node, request_id, actor, timeout_ms| async move {
            let name = name.to_owned();
            let owner = owner.map(str::to_owned);
            node.feeds().drop(v1::DropFeedRequest { name, owner, request_id, actor, timeout_ms }).await
        });
        Ok(call.await?.dropped)
    }

    /// Records that these feeds of a backup's source cluster are broken in this cluster, which restores that backup.
    /// Safe to repeat.
    #[doc(hidden)]
    pub async fn inherit_feeds(&self, feeds: &[v1::FeedName]) -> Result<(), Error> {
        let call = self.call_any_node(|node, timeout_ms| async move {
            node.feeds().inherit(v1::InheritFeedsRequest { feeds: feeds.to_vec(), timeout_ms }).await
        });
        call.await.map(drop)
    }
}

impl Feed {
    /// Whether the feed had never been acknowledged when this consumer opened it.
    pub fn is_new(&self) -> bool {
        self.created
    }

    /// Why the feed is reconnecting, if it is.
    pub fn interruption(&self) -> Option<&Error> {
        self.stream.interruption()
    }

    /// Passes the next batch to `handle`, and acknowledges it afterwards, unless `handle` has given its token to a
    /// transaction. If `handle` fails or is cancelled, the events since the last acknowledgement come again.
    ///
    /// # Errors
    /// That of `handle`, or as [`Feed::next`] and [`Feed::ack`].
    pub async fn with_batch<T, E: From<Error>>(
        &mut self,
        handle: impl AsyncFnOnce(&FeedBatch) -> Result<T, E>,
    ) -> Result<T, E> {
        let batch = self.next().await?;
        self.must_rewind = true;
        let handled = handle(&batch).await?;
        self.must_rewind = false;
        if !self.tracker.has_transaction() {
            self.ack().await?;
        }
        Ok(handled)
    }

    /// Waits for the next batch. An idle feed returns an empty one about every second. If the node fails or stalls, the
    /// feed resumes on any node. Cancelling the call loses nothing.
    ///
    /// If the last [`Feed::ack`] has failed, or the last transaction with a token has ended without a confirmed commit, it
    /// first returns to the last acknowledgement that took effect. Transactions then refuse the earlier tokens.
    ///
    /// # Errors
    /// A denial, `WRONG_CLUSTER` after a failover, or `FAILED_PRECONDITION`, whose detail may be `FEED_TAKEN_OVER`,
    /// `FEED_BROKEN` or `FEED_NOT_FOUND`.
    pub async fn next(&mut self) -> Result<FeedBatch, Error> {
        if std::mem::take(&mut self.must_rewind) || self.tracker.has_failed() {
            self.tracker.rewind();
            self.stream.rewind();
            self.token = None;
        }
        self.tracker.forget_committed();
        let mut batch = FeedBatch::default();
        let mut bytes = 0;
        let mut next = Some(self.stream.next().await?);
        while let Some(v1::FeedBatch { events, token, resolved_ts, initial, .. }) = next {
            // Keep the token of the last response that has events. The node always refuses a second commit of such a
            // token, whereas it may accept one that only reports progress.
            if batch.events.is_empty() || !events.is_empty() {
                batch.token = self.tracker.token(token);
            }
            bytes += events.iter().map(watch_event_cost).sum::<u64>();
            batch.resolved_ts = Timestamp::from_raw(resolved_ts);
            let events = events.into_iter().map(WatchEvent::decode);
            batch.events.extend(
                events.map(|event| if initial { WatchEvent { kind: EventKind::Initial, ..event } } else { event }),
            );
            // Drop an error here, so that the batch is not lost. If it is permanent, the next call gets it again.
            next = if bytes < JOINED_BYTES { self.stream.next().now_or_never().and_then(Result::ok) } else { None };
        }
        self.token = Some(batch.token.clone());
        Ok(batch)
    }

    /// Acknowledges every event that [`Feed::next`] has returned. To do that in a transaction, pass a batch's token to
    /// [`Transaction::ack_feed`](crate::Transaction::ack_feed) instead.
    ///
    /// # Errors
    /// As [`Client::ack_feed`].
    pub async fn ack(&mut self) -> Result<(), Error> {
        if let Some(token) = &self.token {
            self.must_rewind = true;
            self.client.ack_feed(token).await?;
        }
        self.token = None;
        self.must_rewind = false;
        self.tracker.forget();
        Ok(())
    }
}
