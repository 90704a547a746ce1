//! Loads sorted rows as table files.

use std::sync::Arc;

use drover_types::ingestion::{Declined, IngestOutcome, IngestPart, MIN_FILE_BYTES, SortedRows};
use drover_types::{Certainty, Error, Reason, Timestamp};
use drover_wire::decode_ingest_parts;
use drover_wire::proto::v1;
use drover_wire::proto::v1::ingest_request::Body;
use futures::FutureExt;
use futures::channel::mpsc;
use futures::future::BoxFuture;
use tokio::time::{Instant, timeout_at};
use tonic::{Code, Streaming};

use crate::cluster::node_error;
use crate::drive::{malformed, server_timeout_ms};
use crate::node::Node;
use crate::{Class, Client, Decision, History, decide};

/// The two directions of a call.
struct Call {
    requests: mpsc::UnboundedSender<v1::IngestRequest>,
    responses: Streaming<v1::IngestResponse>,
}

/// A node's answer to an offer.
enum Offered {
    /// The node waits for the rows.
    Admitted(Box<Call>),
    Answered(Vec<IngestPart>),
}

impl Client {
    /// Writes rows as table files, which skip the Raft log and the memtables. A [`RowPacker`](crate::RowPacker)
    /// collects them. Concurrent calls, whose rows must not interleave, go to different nodes.
    ///
    /// The node cuts the rows into parts at the bounds of routes. It writes a part only if no key from its first
    /// through its last is live at `snapshot` or was written after it. `None` selects the present. The parts of the
    /// result are in key order, and have all the rows. Write those that are not [`IngestOutcome::Ingested`] in
    /// transactions.
    ///
    /// The user needs the grants to read and to write the rows' whole interval. The deadline covers the wait for a
    /// node's memory and the transfer, so it should be about a minute.
    pub fn ingest(&self, rows: SortedRows, snapshot: Option<Timestamp>) -> BoxFuture<'static, Vec<IngestPart>> {
        let this = self.pinned();
        async move {
            if rows.is_empty() {
                return Vec::new();
            }
            if rows.packed_bytes() < MIN_FILE_BYTES {
                return one_part(rows, IngestOutcome::Declined(Declined::TooFew));
            }
            let due = this.due();
            // Every attempt has the same snapshot, so that a late one is stopped by any write that followed it.
            let snapshot = match snapshot {
                Some(at) => this.inner.check_snapshot(Some(at)).map(|()| at),
                None => this.now().await,
            };
            match snapshot {
                Ok(snapshot) => this.ingest_in_calls(rows, snapshot, due).await,
                Err(error) => one_part(rows, IngestOutcome::Failed(error)),
            }
        }
        .boxed()
    }

    /// Sends the rows in one call, or in several if a node has too little memory for that.
    async fn ingest_in_calls(&self, mut rest: SortedRows, snapshot: Timestamp, due: Instant) -> Vec<IngestPart> {
        let mut parts = Vec::new();
        let mut limit = rest.packed_bytes();
        while let Some(first_bytes) = first_row_bytes(&rest) {
            let mut later = rest.clone();
            let rows = later.take_bytes(limit.max(first_bytes));
            match self.ingest_with_retries(&rows, snapshot, due).await {
                Ok(more) => parts.extend(more),
                Err(error) if error.reason == Reason::BatchTooLarge && !error.is_unknown() && rows.len() > 1 => {
                    limit = rows.packed_bytes() / 2;
                    continue;
                }
                Err(error) => parts.extend(one_part(rows, IngestOutcome::Failed(error))),
            }
            rest = later;
        }
        parts
    }

    /// A repetition is safe, because the rows of an attempt that has applied make every other decline.
    async fn ingest_with_retries(
        &self,
        rows: &SortedRows,
        snapshot: Timestamp,
        due: Instant,
    ) -> Result<Vec<IngestPart>, Error> {
        let inner = &self.inner;
        let mut history = History::default();
        let mut failed = None::<Arc<Node>>;
        loop {
            let attempt = match inner.pick_in_turn(failed.as_ref()) {
                Ok(node) => self.attempt_ingestion(failed.insert(node), rows, snapshot, due).await,
                Err(error) => Err(error),
            };
            let error = match attempt {
                Ok(parts) if history.unknown => return Ok(parts.into_iter().map(after_unknown).collect()),
                Ok(parts) => return Ok(parts),
                Err(error) => error,
            };
            let is_unknown = error.is_unknown();
            history.attempts += 1;
            let remaining = due.saturating_duration_since(Instant::now());
            match decide(&inner.settings.retry, Class::NamedWrite, history, error, remaining, rand::random()) {
                Decision::Fail(error) => return Err(error),
                Decision::Retry { after } => {
                    if let Some(node) = &failed {
                        node.back_off();
                    }
                    inner.refresh.notify_one();
                    tokio::time::sleep(after).await;
                }
            }
            history.unknown |= is_unknown;
        }
    }

    async fn attempt_ingestion(
        &self,
        node: &Node,
        rows: &SortedRows,
        snapshot: Timestamp,
        due: Instant,
    ) -> Result<Vec<IngestPart>, Error> {
        let late = || Error::unknown(Reason::TimeoutIndefinite, format!("{} did not respond in time", node.address()));
        let offered = timeout_at(due, self.offer(node, rows, snapshot, due)).await.unwrap_or_else(|_| Err(late()));
        let mut call = match offered.map_err(before_any_row)? {
            Offered::Admitted(call) => call,
            Offered::Answered(parts) => return Ok(parts),
        };
        for chunk in rows.chunks() {
            // If the call has ended, its response says why.
            let _ = call.requests.unbounded_send(v1::IngestRequest { body: Some(Body::Rows(chunk.clone())) });
        }
        call.requests.close_channel();
        match timeout_at(due, call.responses.message()).await.map_err(|_| late())? {
            Ok(response) => decode(rows, response),
            Err(status) => Err(node_error(node, &status)),
        }
    }

    async fn offer(&self, node: &Node, rows: &SortedRows, snapshot: Timestamp, due: Instant) -> Result<Offered, Error> {
        let offer = v1::IngestOffer {
            keyspace_id: self.keyspace_id(),
            snapshot_ts: snapshot.raw(),
            first_key: rows.interval().map(|keys| keys.start().clone()).unwrap_or_default(),
            last_key: rows.last_key().cloned().unwrap_or_default(),
            packed_bytes: rows.packed_bytes() as u64,
            timeout_ms: server_timeout_ms(due.saturating_duration_since(Instant::now())),
        };
        let (requests, outgoing) = mpsc::unbounded();
        requests.unbounded_send(v1::IngestRequest { body: Some(Body::Offer(offer)) }).expect("the receiver is here");
        let mut responses = match node.ingestion().ingest(outgoing).await {
            Ok(response) => response.into_inner(),
            Err(status) if status.code() == Code::Unimplemented => {
                return Ok(Offered::Answered(one_part(rows.clone(), IngestOutcome::Declined(Declined::Unsupported))));
            }
            Err(status) => return Err(node_error(node, &status)),
        };
        let first = responses.message().await.map_err(|status| node_error(node, &status))?;
        if first.as_ref().is_some_and(|first| first.parts.is_empty()) {
            return Ok(Offered::Admitted(Box::new(Call { requests, responses })));
        }
        decode(rows, first).map(Offered::Answered)
    }
}

fn first_row_bytes(rows: &SortedRows) -> Option<usize> {
    rows.iter().next().map(|row| row.packed_bytes())
}

fn one_part(rows: SortedRows, outcome: IngestOutcome) -> Vec<IngestPart> {
    vec![IngestPart { rows, outcome }]
}

fn decode(rows: &SortedRows, response: Option<v1::IngestResponse>) -> Result<Vec<IngestPart>, Error> {
    let parts = response.unwrap_or_default().parts;
    decode_ingest_parts(rows.clone(), parts)
        .map_err(|_| malformed(Class::NamedWrite, "parts that do not match the rows"))
}

/// Makes the error of an offer definite. Another node may still take the rows.
fn before_any_row(error: Error) -> Error {
    if !error.is_unknown() {
        return error;
    }
    let error = error.with_certainty(Certainty::Definite).with_reason(Reason::Unavailable);
    error.reworded(|why| format!("no row was sent: {why}"))
}

/// After an attempt whose response was lost, a part that was declined may have met that attempt's rows.
fn after_unknown(part: IngestPart) -> IngestPart {
    if matches!(part.outcome, IngestOutcome::Ingested { .. }) {
        return part;
    }
    let message = "a response was lost, so the rows may have been ingested; write them in transactions";
    IngestPart { outcome: IngestOutcome::Failed(Error::unknown(Reason::TimeoutIndefinite, message)), ..part }
}
