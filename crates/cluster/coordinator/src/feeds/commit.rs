//! Adds the acknowledgements of feeds to a client's transaction.
//!
//! The added reads and writes depend only on the request and its snapshot, so every attempt gets the same ones. The
//! primary is the client's first write. If there is none, it is the row of the first token's feed, so that such a
//! transaction is validated, recorded and settled like any other.

use std::sync::Arc;
use std::time::Instant;

use drover_types::{Error, KeyspaceId, Reason, Timestamp, TxnId, TxnStatus};
use drover_wire::CommitRequest;
use futures::FutureExt;
use futures::future::BoxFuture;

use super::Token;
use super::rows::{acknowledge, key, request};
use crate::dispatch::Attempts;
use crate::keyspace::Sender;
use crate::{CommitPart, Coordinator, OtherKeyspaces};

/// The most tokens in one commit.
const MAX_ACKS: usize = 16;

impl Coordinator {
    /// Returns the part that has the primary, and the other part, of a commit that has `feed_acks`.
    pub(crate) fn with_feed_acks(
        self: &Arc<Self>,
        own: CommitPart,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<(CommitPart, OtherKeyspaces), Error>> {
        async move {
            let request = self.positions_of(&own.request, deadline).await?;
            let positions = CommitPart { sender: Sender::Native, keyspace: KeyspaceId::FEEDS, request };
            let only = |part| OtherKeyspaces { parts: vec![part], missing: Vec::new() };
            if !own.request.mutations.is_empty() {
                return Ok((own, only(positions)));
            }
            // This node's map may not have the client's keyspace yet.
            let routes = self.routes_for(own.keyspace, deadline).await;
            routes.map_err(|error| Attempts::after(own.request.number > 1).failed_before_sending(error))?;
            Ok((positions, only(own)))
        }
        .boxed()
    }

    /// Rolls back a transaction that only acknowledges, unless it has committed. `first` is its first token.
    ///
    /// # Errors
    /// As [`Coordinator::abort_txn`].
    pub fn abort_feed_acks(
        &self,
        id: TxnId,
        first: &Token,
        start_ts: Timestamp,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<TxnStatus, Error>> {
        self.abort_txn(KeyspaceId::FEEDS, id, key(first.feed), start_ts, deadline).boxed()
    }

    /// The reads and writes of the feeds' rows.
    async fn positions_of(self: &Arc<Self>, commit: &CommitRequest, deadline: Instant) -> Result<CommitRequest, Error> {
        if commit.feed_acks.len() > MAX_ACKS {
            let message =
                format!("a commit has at most {MAX_ACKS} feed_acks; nothing was changed; send each feed's last");
            return Err(Error::definite(Reason::BatchTooLarge, message));
        }
        let tokens = commit.feed_acks.iter().map(|bytes| Token::parse(bytes, self.limits().key_bytes));
        let tokens = tokens.collect::<Result<Vec<_>, _>>()?;
        let ids = Vec::from_iter(tokens.iter().map(|token| token.feed));
        let rows = self.read_rows(Some(&ids), commit.start_ts, deadline).await.map_err(|error| {
            let is_old = error.reason == Reason::SnapshotTooOld;
            let error = if is_old { error.with_reason(Reason::TxnTooOld) } else { error };
            Attempts::after(commit.number > 1).failed_before_sending(error)
        })?;
        tokens.iter().try_for_each(|token| token.check_snapshot(commit.start_ts))?;
        let has_writes = !commit.mutations.is_empty();
        let mut changes = self.explain(acknowledge(&tokens, &rows, has_writes), &ids, deadline).await?;
        if has_writes {
            return Ok(request(commit.id, commit.start_ts, &ids, changes));
        }
        // The primary is written even if its batch is already acknowledged.
        let primary = ids[0];
        changes.entry(primary).or_insert_with(|| rows.get(&primary).cloned());
        let mut positions = request(commit.id, commit.start_ts, &ids, changes);
        positions.mutations.sort_by_key(|mutation| mutation.key != key(primary));
        Ok(CommitRequest { number: commit.number, ..positions })
    }
}
