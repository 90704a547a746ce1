//! Performs the requests of one `Run` stream on the transaction of the current run.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_coordinator::feeds::Token;
use drover_front::{Received, Session};
use drover_txn::{Backend, ScanOptions, Transaction, TransactionOptions};
use drover_types::{Error, Interval, KeyspaceId, Limits, Mutation, Reason, TxnUpdate, Update};
use drover_wire::proto::v1::run_request::Step;
use drover_wire::proto::v1::{self, run_scan};
use drover_wire::{WireError, decode_key_range, decode_mutation, encode_key_range, status_to_error};
use futures::stream::Peekable;
use futures::{FutureExt, StreamExt};
use prost::Message;
use tokio::sync::{Mutex, mpsc};
use tokio::time::{Instant, timeout_at};

use super::kept::Kept;
use super::token::RunToken;
use super::{Outgoing, Requests};
use crate::services::unread;

/// The longest time that a stream keeps a transaction's memory.
const MAX_TIMEOUT: Duration = Duration::from_secs(300);
/// A scan stops at this size, so that its response fits gRPC's default limit of 4 MiB unless one row is large.
const SCAN_BYTES: usize = 1 << 20;
/// How long the node withholds a new token from a client that does not return tokens. A commit that was sent
/// together with the write arrives within this time.
const TOKEN_DELAY: Duration = Duration::from_millis(5);

struct Dialog<'a> {
    session: &'a Session,
    requests: Peekable<Requests>,
    responses: &'a mpsc::Sender<Outgoing>,
    due: Instant,
    keyspace: KeyspaceId,
    limits: Limits,
    /// The first request, until the first run has taken it.
    first: Option<v1::RunRequest>,
    kept: Kept<'a>,
    /// The failure of a request, which ends the stream even if the runner would run again.
    failure: Option<Error>,
}

/// What the order of requests shows about a client that does not return tokens.
#[derive(Default)]
struct Arrivals {
    /// The last token whose response the client has waited for.
    awaited: Bytes,
    /// Whether the next request arrived before the last response left.
    is_ahead: bool,
}

/// Runs the transaction, and returns the response that reports its commit.
pub(super) async fn serve(
    session: &Session,
    requests: Requests,
    responses: &mpsc::Sender<Outgoing>,
    timeout: Option<Duration>,
    slow_client_timeout: Duration,
) -> Result<v1::RunResponse, Error> {
    let mut requests = requests.peekable();
    let latest = Instant::now() + timeout.unwrap_or(MAX_TIMEOUT).min(MAX_TIMEOUT);
    let first = receive(session, &mut requests, latest).await?;
    let requested = (first.timeout_ms != 0).then(|| Duration::from_millis(first.timeout_ms.into()));
    let left = latest.saturating_duration_since(Instant::now());
    let keyspace = KeyspaceId(first.keyspace_id);
    let backend = session.backend(keyspace, requested.or(timeout).map(|timeout| timeout.min(left)))?;
    let due = Instant::now() + backend.timeout();
    let limits = session.limits()?;
    let first = Some(first);
    let kept = Kept::new(session.memory(), limits, slow_client_timeout);
    let dialog =
        &Mutex::new(Dialog { session, requests, responses, due, keyspace, limits, first, kept, failure: None });
    let work = |txn| {
        let backend = Arc::clone(&backend);
        async move {
            let mut dialog = dialog.lock().await;
            let result = dialog.run(&txn, &*backend).await;
            result.map(|()| txn).inspect_err(|error| dialog.failure = Some(error.clone()))
        }
    };
    let txn = drover_txn::run(Arc::clone(&backend), TransactionOptions::default(), work).await?;
    let commit_ts = txn.commit_ts().or(txn.start_ts()).unwrap_or_default().raw();
    Ok(v1::RunResponse { commit_ts, ..describe(&txn, keyspace) })
}

async fn receive(session: &Session, requests: &mut Peekable<Requests>, due: Instant) -> Result<v1::RunRequest, Error> {
    let ended = |reason, why| Error::definite(reason, format!("{why} before the commit; nothing was changed"));
    tokio::select! {
        request = timeout_at(due, requests.next()) => match request {
            Ok(Some(Ok(request))) => Ok(request),
            Ok(Some(Err(status))) => Err(status_to_error(&unread::refusal(&status).unwrap_or(status)).for_read()),
            Ok(None) => Err(ended(Reason::TxnAborted, "the client closed the stream")),
            Err(_) => Err(ended(Reason::Timeout, "the transaction's timeout passed")),
        },
        () = session.drained() => Err(ended(Reason::ShuttingDown, "the node stopped")),
    }
}

/// The fields that every response has.
fn describe(txn: &Transaction, keyspace: KeyspaceId) -> v1::RunResponse {
    let start_ts = txn.start_ts().unwrap_or_default();
    let token = RunToken::of(txn, keyspace).as_ref().map(RunToken::encode);
    v1::RunResponse { start_ts: start_ts.raw(), token: token.unwrap_or_default(), ..Default::default() }
}

/// Refuses a commit unless the client has the run's `token`. `Settle` would otherwise get an empty token after a lost
/// connection, and deny a commit that has happened.
fn check_has_token(token: &Bytes, returned: Option<&Bytes>, arrivals: &Arrivals) -> Result<(), Error> {
    let has_token = returned.map_or(arrivals.awaited == *token && !arrivals.is_ahead, |returned| returned == token);
    if has_token || token.is_empty() {
        return Ok(());
    }
    let message = "the commit does not have the run's token, so its outcome could not be settled; nothing was changed; \
                   wait for the response to the previous request, and send its token with the commit";
    Err(Error::definite(Reason::InvalidArgument, message))
}

impl Dialog<'_> {
    /// Performs requests until one asks to commit.
    async fn run(&mut self, txn: &Transaction, backend: &dyn Backend) -> Result<(), Error> {
        if let Some(failure) = self.failure.take() {
            return Err(failure);
        }
        self.kept.clear();
        let mut arrivals = Arrivals::default();
        let mut must_start_over = self.first.is_none();
        if must_start_over {
            self.send(v1::RunResponse { run_again: true, ..Default::default() }).await?;
        }
        loop {
            let request = match self.first.take() {
                Some(first) => first,
                None => self.kept.wait_for(receive(self.session, &mut self.requests, self.due)).await?,
            };
            let bytes = request.encoded_len();
            let mut rows = Vec::new();
            let mut rest = None;
            let mut deleted = 0;
            match request.step.ok_or(WireError::Missing("step"))? {
                Step::Get(get) => rows = self.get(txn, get, bytes).await?,
                Step::Scan(scan) => (rows, rest) = self.scan(txn, scan, bytes).await?,
                Step::Write(write) => self.write(txn, write.mutations, bytes)?,
                Step::DeleteRange(range) => deleted = self.delete_range(txn, decode_key_range(Some(range))?).await?,
                Step::FeedAck(token) => {
                    self.kept.add(1, bytes)?;
                    // The run's token may contain this one, and must be one that `Settle` accepts.
                    Token::parse(&token, self.limits.key_bytes)?;
                    txn.ack_feed(token);
                }
                // An empty run would commit, and the client would think that the discarded writes had.
                Step::Commit(_) if must_start_over => {
                    let message = "after run_again, send the transaction's reads and writes again before the commit; \
                                   nothing was changed";
                    return Err(Error::definite(Reason::InvalidArgument, message));
                }
                Step::Commit(_) => {
                    return check_has_token(&describe(txn, self.keyspace).token, request.token.as_ref(), &arrivals);
                }
            }
            must_start_over = false;
            // The token needs the snapshot, and so does the commit.
            if txn.start_ts().is_none() && RunToken::of(txn, self.keyspace).is_some() {
                txn.start_at(backend.fresh_timestamp(self.due.saturating_duration_since(Instant::now())).await?);
            }
            let rest = rest.as_ref().map(encode_key_range);
            let response = v1::RunResponse { rows, rest, deleted, ..describe(txn, self.keyspace) };
            let _next = match request.token {
                None if !response.token.is_empty() => self.look_ahead(&response.token, &mut arrivals).await?,
                _ => None,
            };
            self.send(response).await?;
        }
    }

    /// Notes whether the next request has arrived before the response with `token`. If so, returns that request's charge.
    async fn look_ahead(&mut self, token: &Bytes, arrivals: &mut Arrivals) -> Result<Option<Received>, Error> {
        let next = Pin::new(&mut self.requests).peek();
        let next = match arrivals.awaited == *token {
            true => next.now_or_never(),
            false => tokio::time::timeout(TOKEN_DELAY, next).await.ok(),
        };
        arrivals.is_ahead = next.is_some();
        if !arrivals.is_ahead {
            arrivals.awaited = token.clone();
        }
        let Some(Some(Ok(request))) = next else { return Ok(None) };
        let items = match &request.step {
            Some(Step::Get(get)) => get.keys.len(),
            Some(Step::Write(write)) => write.mutations.len(),
            _ => 0,
        };
        let memory = self.session.memory();
        memory.receive_items(memory.receive(request.encoded_len())?, items).map(Some)
    }

    async fn get(&mut self, txn: &Transaction, get: v1::RunGet, bytes: usize) -> Result<Vec<v1::RunRow>, Error> {
        let values = if get.snapshot {
            txn.snapshot().batch_get(get.keys.clone()).await?
        } else {
            self.kept.add(get.keys.len(), bytes)?;
            txn.batch_get(get.keys.clone()).await?
        };
        // The transaction's own writes can repeat in a response, without a read that would refuse its size.
        self.limits.check_response(values.iter().flatten().map(Bytes::len).sum())?;
        Ok(get.keys.into_iter().zip(values).map(|(key, value)| v1::RunRow { key, value }).collect())
    }

    async fn scan(
        &mut self,
        txn: &Transaction,
        scan: v1::RunScan,
        bytes: usize,
    ) -> Result<(Vec<v1::RunRow>, Option<Interval>), Error> {
        let interval = match scan.keys.ok_or(WireError::Missing("the range or prefix"))? {
            run_scan::Keys::Range(range) => decode_key_range(Some(range))?,
            run_scan::Keys::Prefix(prefix) => Interval::prefix(prefix),
        };
        let reverse = scan.reverse;
        let rows = scan.limit as usize;
        let options = ScanOptions { reverse, keys_only: false, rows, bytes: SCAN_BYTES };
        let (rows, rest) = if scan.snapshot {
            txn.snapshot().scan_part(interval, options).await?
        } else {
            // The read set also keeps the last row's key.
            self.kept.add(1, bytes)?;
            let part = txn.scan_part(interval, options).await?;
            self.kept.add(0, part.0.last().map_or(0, |(key, _)| key.len()))?;
            part
        };
        Ok((rows.into_iter().map(|(key, value)| v1::RunRow { key, value: Some(value) }).collect(), rest))
    }

    fn write(&mut self, txn: &Transaction, mutations: Vec<v1::Mutation>, bytes: usize) -> Result<(), Error> {
        self.kept.add(mutations.len(), bytes)?;
        for mutation in mutations {
            let Mutation { key, update } = decode_mutation(mutation)?;
            self.limits.check_key(&key)?;
            self.limits.check_value(update.value())?;
            match update {
                TxnUpdate::Put { value, ttl_ms } => txn.write(key, Update::Put { value, ttl_ms }),
                TxnUpdate::PutUntil { value, expire_at } => txn.put_until(key, value, expire_at),
                TxnUpdate::Delete => txn.delete(key),
                TxnUpdate::Atomic(_) => {
                    let by = update.increments_by().expect("a client sends no other");
                    match update.ttl_ms() {
                        None => txn.increment(key, by)?,
                        Some(ttl_ms) => txn.increment_ttl(key, by, Duration::from_millis(ttl_ms))?,
                    }
                }
            }
        }
        Ok(())
    }

    /// Like [`Transaction::delete_range`], but charges each page before it reads the next.
    async fn delete_range(&mut self, txn: &Transaction, interval: Interval) -> Result<u64, Error> {
        let options = ScanOptions { keys_only: true, bytes: SCAN_BYTES, ..ScanOptions::default() };
        let mut rest = Some(interval);
        let mut deleted = 0;
        while let Some(interval) = rest {
            let bound_bytes = interval.start().len() + interval.end().as_key().map_or(0, Bytes::len);
            let rows;
            (rows, rest) = txn.scan_part(interval, options).await?;
            self.kept.add(rows.len() + 1, bound_bytes + rows.iter().map(|(key, _)| key.len()).sum::<usize>())?;
            deleted += rows.len() as u64;
            rows.into_iter().for_each(|(key, _)| txn.delete(key));
        }
        Ok(deleted)
    }

    async fn send(&mut self, response: v1::RunResponse) -> Result<(), Error> {
        let charge = self.session.memory().charge_computed_response(response.encoded_len());
        let sent = timeout_at(self.due, self.responses.send(Ok((response, vec![charge]))));
        let message = "the client did not read a response in time; nothing was changed";
        let sent =
            async { sent.await.ok().and_then(Result::ok).ok_or_else(|| Error::definite(Reason::Timeout, message)) };
        self.kept.wait_for(sent).await
    }
}
