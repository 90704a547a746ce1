//! Reads every version between two timestamps.

use std::sync::Arc;
use std::time::Duration;

use drover_types::{ChangesPage, ChangesQuery, Error};
use drover_wire::proto::v1;
use drover_wire::{decode_changes_page, encode_changes_query};
use tokio::time::Instant;

use crate::cluster::{MIN_NODE_TIMEOUT, node_error, timeout_error};
use crate::drive::server_timeout_ms;
use crate::node::Node;
use crate::{Class, Client, Decision, History, decide};

/// A running read of changes. It does not prefetch, and the deadline applies to each page.
#[derive(Debug)]
pub struct Changes {
    client: Client,
    query: ChangesQuery,
    finished: bool,
}

impl Client {
    /// Reads the versions that `query` selects, including deletions and expired values, in key order and newest first
    /// within a key. A page may be empty. [Hold](Client::set_hold) the lower bound until the last page.
    pub fn changes(&self, query: ChangesQuery) -> Changes {
        Changes { client: self.pinned(), query, finished: false }
    }
}

impl Changes {
    /// Fetches the next page, or returns `None` after the last.
    ///
    /// # Errors
    /// `SNAPSHOT_TOO_OLD` once garbage collection has passed the lower bound. Always definite. The position is kept, so
    /// calling this again retries the same page.
    pub async fn next_page(&mut self) -> Result<Option<ChangesPage>, Error> {
        if self.finished {
            return Ok(None);
        }
        let page = self.fetch().await.map_err(Error::for_read)?;
        self.finished = page.cursor.is_none();
        self.query.cursor.clone_from(&page.cursor);
        Ok(Some(page))
    }

    async fn fetch(&self) -> Result<ChangesPage, Error> {
        let inner = &self.client.inner;
        let due = self.client.due();
        inner.check_snapshot(Some(self.query.after))?;
        let remaining = || due.saturating_duration_since(Instant::now());
        let mut history = History::default();
        let mut failed = None::<Arc<Node>>;
        let key = self.client.route_key(self.query.next_key());
        loop {
            let node = inner.pick(&key, failed.as_ref())?;
            // Leave time for another node, in case this one hangs.
            let has_fallback = inner.settings.retry.retries() && inner.topology.load().nodes().len() > 1;
            let limit = if has_fallback { remaining().min(MIN_NODE_TIMEOUT.max(remaining() / 2)) } else { remaining() };
            let error = match self.attempt(&node, remaining(), limit).await {
                Ok(page) => return Ok(page),
                Err(error) => error,
            };
            history.attempts += 1;
            match decide(&inner.settings.retry, Class::Read, history, error, remaining(), rand::random()) {
                Decision::Fail(error) => return Err(error),
                Decision::Retry { after } => {
                    node.back_off();
                    inner.refresh.notify_one();
                    failed = Some(node);
                    tokio::time::sleep(after).await;
                }
            }
        }
    }

    async fn attempt(&self, node: &Node, remaining: Duration, limit: Duration) -> Result<ChangesPage, Error> {
        let request = v1::ChangesRequest {
            timeout_ms: server_timeout_ms(remaining),
            keyspace_id: self.client.keyspace_id(),
            ..encode_changes_query(&self.query)
        };
        match tokio::time::timeout(limit, node.history().changes(request)).await {
            Ok(Ok(response)) => Ok(decode_changes_page(response.into_inner())),
            Ok(Err(status)) => Err(node_error(node, &status)),
            Err(_) => Err(timeout_error(node, limit)),
        }
    }
}
