//! Sends one request, and learns its outcome even if no response comes.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_front::pause;
use drover_types::{Error, Reason, Timestamp};
use futures::TryFutureExt;
use futures::future::BoxFuture;
use prost::Message;
use tokio::time::{Instant, sleep};

use super::messages::{Commands, Outcome, Request, Response};
use super::reply_record::Ticket;
use super::{Forwardable, malformed};
use crate::adapter::batch::MAX_JOBS;
use crate::adapter::job::Committed;
use crate::adapter::{Command, Job, Purpose, Result, Store, Txn};

/// A larger command runs on its origin.
const MAX_REQUEST_BYTES: usize = 2 << 20;
/// How long the origin waits for a response, in default timeouts. The executor may need one each to wait for a batch,
/// to commit it, and to settle that commit.
const RESPONSE_TIMEOUTS: u32 = 3;
/// How long the origin tries to settle a request without a response, in default timeouts. The reply record's group may
/// need an election, and then a dead executor's locks must expire.
const SETTLE_TIMEOUTS: u32 = 2;
const POLL_PERIOD: Duration = Duration::from_millis(20);

/// A command, and the rows that it declares.
pub(crate) struct Outgoing<'a> {
    pub command: &'a dyn Forwardable,
    pub reads: &'a [Bytes],
    pub writes: &'a [Bytes],
}

type IsAbandoned<'a> = &'a (dyn Fn() -> bool + Sync);

impl Store {
    /// Runs pipelines on the leader of `anchor`. Returns outcomes for one or more leading pipelines; the others had no
    /// effect. With an error, it is unknown whether those leading pipelines took effect, and their outcomes are empty.
    ///
    /// Do not drop the future. To cancel the request, make `is_abandoned` return true.
    pub(crate) async fn exchange(
        self: &Arc<Self>,
        anchor: &Bytes,
        pipelines: &[Vec<Outgoing<'_>>],
        is_abandoned: IsAbandoned<'_>,
    ) -> (Vec<Outcome>, Result<Committed>) {
        let mut sent = 0;
        let mut response = Ok(Response::default());
        for is_self_contained in [false, true] {
            let request = self.pack(pipelines, is_self_contained);
            sent = request.pipelines.len().max(1).min(pipelines.len());
            response = self.send(anchor, request, pipelines, is_abandoned).await;
            if !response.as_ref().is_ok_and(|response| response.is_unreadable) {
                break;
            }
        }
        let mut response = match response {
            Ok(response) if response.outcomes.len() <= sent => response,
            failure => return (vec![Outcome::default(); sent], Err(failure.err().unwrap_or_else(malformed))),
        };
        if response.outcomes.is_empty() {
            response.outcomes.resize(sent, Outcome::default());
        }
        let attachment = self.attachment();
        let outcomes = response.outcomes.iter();
        attachment.count_forwarded("ran", outcomes.clone().map(|outcome| outcome.outputs.len()).sum());
        attachment.count_forwarded("returned", outcomes.filter(|outcome| outcome.is_returned()).count());
        // The commands have already taken effect, so their outputs are delivered even if the memory budget is full.
        let charge = self.background.memory().receive(response.encoded_len());
        (response.outcomes, Ok((Timestamp::from_raw(response.snapshot), charge.into_iter().collect())))
    }

    /// Takes the first commands that fit a request.
    fn pack(&self, pipelines: &[Vec<Outgoing<'_>>], is_self_contained: bool) -> Request {
        let mut reads = BTreeSet::new();
        let mut writes = BTreeSet::new();
        let mut packed = Vec::new();
        let mut bytes = 0;
        let mut jobs = 0;
        'full: for (index, pipeline) in pipelines.iter().enumerate() {
            for outgoing in pipeline {
                let command = outgoing.command.encode(is_self_contained);
                bytes += command.len();
                jobs += 1;
                if bytes > MAX_REQUEST_BYTES || jobs > MAX_JOBS {
                    break 'full;
                }
                packed.resize_with(index + 1, Commands::default);
                packed[index].commands.push(command);
                reads.extend(outgoing.reads);
                for row in outgoing.writes {
                    if self.may_write(outgoing.command.user(), row) { &mut writes } else { &mut reads }.insert(row);
                }
            }
        }
        let [reads, writes] = [reads, writes].map(|rows| rows.into_iter().cloned().collect());
        Request { ticket: Ticket::default(), reads, writes, pipelines: packed }
    }

    async fn send(
        self: &Arc<Self>,
        anchor: &Bytes,
        request: Request,
        pipelines: &[Vec<Outgoing<'_>>],
        is_abandoned: IsAbandoned<'_>,
    ) -> Result<Response> {
        let users: Vec<_> = pipelines[..request.pipelines.len()].iter().map(|all| all[0].command.user()).collect();
        let Some(node) = self.executor_of(anchor).filter(|_| !users.is_empty()) else { return Ok(Response::default()) };
        let timeout = self.attachment().default_timeout() * RESPONSE_TIMEOUTS;
        let Some(ticket) = self.ticket(anchor, timeout).await else { return Ok(Response::default()) };
        let request = Request { ticket: ticket.clone(), ..request }.encode_to_vec().into();
        let answer = self.attachment().forward(node, &users, request, timeout).inspect_ok(|answer| {
            if answer.is_none() {
                self.origin.lock().pause(node, Instant::now());
            }
        });
        // An executor that is cut off from its voters may not know yet that it has been replaced.
        let is_futile = || is_abandoned() || self.attachment().remote_leader(anchor) != Some(node);
        let response = self.outcome(&ticket, answer, &is_futile).await;
        self.origin.lock().release(&ticket);
        let response = Response::decode(response?.unwrap_or_default()).map_err(|_| malformed())?;
        self.origin.lock().observe(Timestamp::from_raw(response.snapshot), Instant::now());
        Ok(response)
    }

    /// Waits for the executor's response. If the call fails or the request is abandoned, gets the outcome from the
    /// reply record instead.
    async fn outcome(
        self: &Arc<Self>,
        ticket: &Ticket,
        answer: impl Future<Output = Result<Option<Bytes>>>,
        is_abandoned: IsAbandoned<'_>,
    ) -> Result<Option<Bytes>> {
        let mut answer = pin!(answer);
        let cancelled = async {
            while !is_abandoned() {
                sleep(POLL_PERIOD).await;
            }
            Box::pin(self.settle(ticket)).await
        };
        tokio::select! {
            biased;
            answer = &mut answer => if answer.is_ok() { answer } else { Box::pin(self.settle(ticket)).await },
            settled = cancelled => if settled.is_ok() { settled } else { answer.await.or(settled) },
        }
    }

    async fn ticket(&self, anchor: &Bytes, lifetime: Duration) -> Option<Ticket> {
        if !self.origin.lock().has_clock() {
            let fresh = Box::pin(self.background.next_timestamp(Some(self.forwarding_timeout()))).await.ok()?;
            self.origin.lock().observe(fresh, Instant::now());
        }
        self.origin.lock().issue(anchor, self.attachment().node(), Instant::now(), lifetime)
    }

    async fn settle(self: &Arc<Self>, ticket: &Ticket) -> Result<Option<Bytes>> {
        let timeout = self.attachment().default_timeout() * SETTLE_TIMEOUTS;
        let deadline = Instant::now() + timeout;
        loop {
            let job = Job::new(Vec::new(), vec![ticket.row.clone()], Settle(ticket.clone()));
            let error = match self.run_one(&self.background, job).await {
                Ok(done) => return Ok(done.output),
                Err(error) => error,
            };
            let may_pass = error.is_unknown() || error.is_transient() || error.reason == Reason::Timeout;
            if !may_pass || Instant::now() >= pause::extend(deadline, timeout) {
                tracing::debug!(%error, "failed to settle a forwarded request");
                let message =
                    "the leader of the command's keys did not respond; it may have taken effect; read them to check";
                return Err(Error::unknown(Reason::TimeoutIndefinite, message));
            }
            sleep(POLL_PERIOD).await;
        }
    }
}

struct Settle(Ticket);

impl Command<Option<Bytes>> for Settle {
    fn run<'a>(&'a self, txn: &'a mut Txn) -> BoxFuture<'a, Result<Option<Bytes>>> {
        txn.admit_as(Purpose::Finishes);
        Box::pin(self.0.settle(txn))
    }
}
