//! Reads and writes the rows of feeds: takeovers, rewinds and plain acknowledgements.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use drover_catalog::feed::Feed;
use drover_guards::{self as guards, Guard};
use drover_types::{
    Detail, Error, Interval, KeyspaceId, Mutation, ReadSet, Reason, ScanLimits, Timestamp, TxnId, TxnUpdate,
};
use drover_wire::{CommitRequest, ReadOptions, Request, ScanPageRequest};
use futures::FutureExt;
use futures::future::BoxFuture;
use prost::Message;
use rand::RngExt;

use super::position::{Position, Row, Token};
use super::{broken, not_found};
use crate::Coordinator;
use crate::op::{self, Op};

/// By the id of their feed.
pub(super) type Rows = BTreeMap<u64, Row>;
/// The new row of each feed that changes, or `None` to delete it.
pub(super) type Changes = BTreeMap<u64, Option<Row>>;

impl Coordinator {
    /// Makes a new consumer the only one of `feed`, and returns its token at the acknowledged position. Also returns
    /// whether the feed is new. A feed counts as new until its first acknowledgement, because the response to its
    /// creation may be lost.
    ///
    /// # Errors
    /// If the feed was dropped or has broken meanwhile, or as any write.
    pub fn take_feed<'a>(
        self: &'a Arc<Self>,
        feed: &'a Feed,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(Token, bool), Error>> {
        async move {
            // Before a cluster's first feed, the catalog must reserve the key prefix of keyspaces. This waits for that.
            self.routes_for(KeyspaceId::FEEDS, deadline).await?;
            let consumer = rand::rng().random::<u64>();
            let mut position = Position::default();
            let mut is_new = false;
            let take = |rows: &Rows| {
                position = rows.get(&feed.id).map_or_else(|| Position::first(feed), |row| row.position.clone());
                is_new = rows.get(&feed.id).is_none_or(|row| row.is_new);
                let row = Row { consumer, position: position.clone(), applied: None, is_new };
                Ok(Changes::from([(feed.id, Some(row))]))
            };
            let opened_ts = self.change_rows(&[feed.id], take, deadline).await?.raw();
            // The row may be missing because its feed was dropped or has broken. Check the catalog, or a new row would
            // restart that feed.
            self.check_live(&[feed.id], deadline).await?;
            let last_events = position.clone();
            Ok((Token { feed: feed.id, consumer, opened_ts, last_events, position, has_events: false }, is_new))
        }
        .boxed()
    }

    /// Checks that the consumer of `token` still has its feed, and returns the acknowledged position.
    ///
    /// # Errors
    /// `FEED_TAKEN_OVER`, `FEED_BROKEN` or `FEED_NOT_FOUND`, or as any read.
    pub fn feed_position<'a>(
        self: &'a Arc<Self>,
        token: &'a Token,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Position, Error>> {
        async move {
            let rows = self.read_rows(Some(&[token.feed]), self.next_timestamp(deadline).await?, deadline).await?;
            self.explain(token.acknowledged(rows.get(&token.feed)).cloned(), &[token.feed], deadline).await
        }
        .boxed()
    }

    /// Acknowledges batches atomically. Safe to repeat.
    ///
    /// # Errors
    /// As [`Coordinator::feed_position`], or as any write.
    pub fn ack_feeds<'a>(
        self: &'a Arc<Self>,
        tokens: &'a [Token],
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), Error>> {
        async move {
            let ids = Vec::from_iter(tokens.iter().map(|token| token.feed));
            let result = self.change_rows(&ids, |rows| acknowledge(tokens, rows, false), deadline).await;
            self.explain(result.map(drop), &ids, deadline).await
        }
        .boxed()
    }

    /// Advances a feed that has just been opened, over a stretch without events. Unlike an acknowledgement, this leaves a
    /// new feed new, because its consumer may not have received the first response.
    ///
    /// # Errors
    /// As [`Coordinator::ack_feeds`].
    pub fn advance_feed<'a>(
        self: &'a Arc<Self>,
        token: &'a Token,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), Error>> {
        let advance = move |rows: &Rows| {
            let old = rows.get(&token.feed);
            let is_new = old.is_some_and(|row| row.is_new);
            let next = token.next_row(old, false)?;
            Ok(Changes::from_iter(next.map(|row| (token.feed, Some(Row { is_new, ..row })))))
        };
        async move { self.change_rows(&[token.feed], advance, deadline).await.map(drop) }.boxed()
    }

    /// Returns the token of the same consumer at the acknowledged position. It writes the row unchanged, so that a commit
    /// that is still in flight conflicts. That would otherwise apply events which the consumer is about to get again.
    ///
    /// # Errors
    /// As [`Coordinator::ack_feeds`].
    pub fn rewind_feed(self: &Arc<Self>, token: Token, deadline: Instant) -> BoxFuture<'_, Result<Token, Error>> {
        async move {
            let mut position = Position::default();
            let rewrite = |rows: &Rows| {
                let row = rows.get(&token.feed);
                position = token.acknowledged(row)?.clone();
                Ok(Changes::from([(token.feed, row.cloned())]))
            };
            let result = self.change_rows(&[token.feed], rewrite, deadline).await;
            self.explain(result, &[token.feed], deadline).await?;
            Ok(Token { last_events: position.clone(), position, has_events: false, ..token })
        }
        .boxed()
    }

    /// Runs a transaction on the rows of `ids` until it has no conflict, and returns its commit timestamp.
    pub(super) async fn change_rows(
        self: &Arc<Self>,
        ids: &[u64],
        mut change: impl FnMut(&Rows) -> Result<Changes, Error>,
        deadline: Instant,
    ) -> Result<Timestamp, Error> {
        loop {
            let start_ts = self.next_timestamp(deadline).await?;
            let changes = change(&self.read_rows(Some(ids), start_ts, deadline).await?)?;
            let commit = request(TxnId(rand::rng().random()), start_ts, ids, changes);
            match self.call_on_rows(op::request::commit(commit), deadline).await {
                Ok(commit_ts) => return Ok(commit_ts),
                Err(error) if matches!(error.reason, Reason::TxnConflict | Reason::TxnAborted) => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Reads the rows of `ids`, or all.
    pub(super) async fn read_rows(
        self: &Arc<Self>,
        ids: Option<&[u64]>,
        at: Timestamp,
        deadline: Instant,
    ) -> Result<Rows, Error> {
        // No row exists until the key prefix of keyspaces is reserved, and a read would wait for that.
        let is_reserved = self.routes().peek().keyspaces().is_reserved();
        if !is_reserved && !Box::pin(self.confirmed_routes(deadline)).await?.keyspaces().is_reserved() {
            return Ok(Rows::new());
        }
        let options = ReadOptions { read_ts: Some(at), timeout_ms: None };
        if let Some(ids) = ids {
            let keys = Vec::from_iter(ids.iter().copied().map(key));
            let (versions, _) = self.call_on_rows(op::request::batch_get(keys.clone(), options), deadline).await?;
            return keys.iter().zip(versions).filter_map(|(key, found)| Some(decode(key, &found?.value))).collect();
        }
        let mut rows = Rows::new();
        let mut cursor = None;
        loop {
            let interval = Interval::all();
            let limits = ScanLimits::default();
            let scan = ScanPageRequest {
                interval,
                reverse: false,
                keys_only: false,
                prefixes_only: false,
                count_only: false,
                limits,
                cursor,
                options,
            };
            let page = self.call_on_rows(op::request::scan(scan), deadline).await?;
            let decoded = page.entries.iter().map(|entry| decode(&entry.key, &entry.version.value));
            rows.extend(decoded.collect::<Result<Rows, _>>()?);
            cursor = page.cursor;
            if cursor.is_none() {
                return Ok(rows);
            }
        }
    }

    async fn call_on_rows<R>(self: &Arc<Self>, op: Op<Request, R>, deadline: Instant) -> Result<R, Error> {
        self.call(op.in_keyspace(KeyspaceId::FEEDS), deadline).await
    }

    /// Replaces `FEED_NOT_FOUND` with `FEED_BROKEN` if the catalog lists the feed as broken. Neither a broken nor a
    /// dropped feed has a row.
    pub(super) async fn explain<T>(
        &self,
        result: Result<T, Error>,
        ids: &[u64],
        deadline: Instant,
    ) -> Result<T, Error> {
        if result.as_ref().is_err_and(|error| error.is(Detail::FeedNotFound)) {
            self.check_live(ids, deadline).await?;
        }
        result
    }

    /// Checks that the catalog has these feeds, and that none is broken.
    pub(super) async fn check_live(&self, ids: &[u64], deadline: Instant) -> Result<(), Error> {
        let (_, feeds) = self.read_feeds(deadline).await?;
        ids.iter().try_for_each(|id| {
            let feed = feeds.iter().find(|feed| feed.id == *id).ok_or_else(not_found)?;
            feed.broken.as_ref().map_or(Ok(()), |why| Err(broken(feed, why)))
        })
    }
}

/// Computes the rows after acknowledging `tokens`. If a feed has several, the one with the highest position applies.
pub(super) fn acknowledge(tokens: &[Token], rows: &Rows, with_writes: bool) -> Result<Changes, Error> {
    let mut tokens = Vec::from_iter(tokens);
    let mut changes = Changes::new();
    tokens.sort_by_key(|token| &token.position);
    for token in tokens {
        changes.extend(token.next_row(rows.get(&token.feed), with_writes)?.map(|row| (token.feed, Some(row))));
    }
    Ok(changes)
}

pub(super) fn request(id: TxnId, start_ts: Timestamp, read: &[u64], changes: Changes) -> CommitRequest {
    let put = |row: Row| TxnUpdate::Put { value: row.encode_to_vec().into(), ttl_ms: None };
    let mutation =
        |(id, row): (u64, Option<Row>)| Mutation { key: key(id), update: row.map_or(TxnUpdate::Delete, put) };
    let mutations = changes.into_iter().map(mutation).collect();
    let read = if guards::on(Guard::FeedRowValidated) { read } else { &[] };
    let reads = ReadSet { keys: read.iter().copied().map(key).collect(), intervals: Vec::new() };
    CommitRequest { id, number: 1, start_ts, mutations, reads, feed_acks: Vec::new(), timeout_ms: None }
}

pub(super) fn key(id: u64) -> Bytes {
    Bytes::copy_from_slice(&id.to_be_bytes())
}

fn decode(key: &[u8], value: &[u8]) -> Result<(u64, Row), Error> {
    let row = key.try_into().ok().map(u64::from_be_bytes).zip(Row::decode(value).ok());
    row.ok_or_else(|| {
        Error::definite(Reason::Internal, "the position of a feed cannot be decoded; nothing was changed")
    })
}
