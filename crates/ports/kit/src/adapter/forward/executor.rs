//! Runs another node's request as one job.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use drover_front::Session;
use drover_types::{Error, Reason};
use futures::future::BoxFuture;
use prost::Message;
use tokio::time::{Instant, timeout_at};

use super::messages::{Commands, Outcome, Request, Response, Time};
use super::reply_record::Ticket;
use super::{ForwardedCommand, malformed};
use crate::adapter::batch::{MAX_BYTES, MAX_RUN};
use crate::adapter::cost::{RunTime, Stopwatch};
use crate::adapter::{Command, Job, Result, Store, Txn};

/// The limit on the outputs of one request, which are all stored in its reply record. A command whose output does not
/// fit runs on its origin instead.
const MAX_OUTPUT_BYTES: usize = 1 << 20;
/// The run time of a faster command is not reported, to keep the reply record small.
const MIN_REPORTED: Duration = Duration::from_millis(1);

type Open = dyn Fn(&Session, Bytes) -> Option<ForwardedCommand> + Send + Sync;

impl Store {
    /// Runs other nodes' [forwardable](crate::adapter::Forwardable) commands until the future is dropped.
    ///
    /// `open` decodes one command for the given user. If it returns `None`, the origin resends the commands in their
    /// self-contained form. If that fails too, the origin runs them itself.
    pub fn execute_forwarded(self: &Arc<Self>, open: Arc<Open>) -> BoxFuture<'_, ()> {
        let store = Arc::clone(self);
        Box::pin(self.attachment().accept_forwarded(move |users, request| {
            Box::pin(execute(Arc::clone(&store), Arc::clone(&open), users, request))
        }))
    }
}

async fn execute(store: Arc<Store>, open: Arc<Open>, users: Vec<Session>, request: Bytes) -> Result<Bytes> {
    let Request { ticket, mut reads, writes, pipelines } = Request::decode(request).map_err(|_| malformed())?;
    let open_all =
        |(Commands { commands }, user)| commands.into_iter().map(|command| open(&user, command)).collect::<Option<_>>();
    let Some(pipelines) = pipelines.into_iter().zip(users).map(open_all).collect() else {
        return Ok(Response { is_unreadable: true, ..Response::default() }.encode_to_vec().into());
    };
    reads.push(ticket.row.clone());
    let deadline = Instant::now() + store.forwarding_timeout();
    let has_run = Arc::default();
    let job = Execution { ticket, pipelines, node: store.background.clone(), deadline, has_run: Arc::clone(&has_run) };
    let mut done = pin!(store.run_one(&store.background, Job::new(reads, writes, job)));
    let result = match timeout_at(deadline, &mut done).await {
        Ok(result) => result,
        Err(_) if has_run.load(Ordering::SeqCst) => done.await,
        Err(_) => return Ok(Bytes::new()),
    };
    match result {
        Err(error) if error.is_unknown() => Err(error),
        result => Ok(result.map(|done| done.output).unwrap_or_default()),
    }
}

struct Execution {
    ticket: Ticket,
    pipelines: Vec<Vec<ForwardedCommand>>,
    node: Session,
    /// A run that starts later has no effect.
    deadline: Instant,
    has_run: Arc<AtomicBool>,
}

impl Command<Bytes> for Execution {
    fn run<'a>(&'a self, txn: &'a mut Txn) -> BoxFuture<'a, Result<Bytes>> {
        // Hide the error's reason from the batch, which might otherwise retry this job or start the large transaction
        // for it. The origin does that.
        Box::pin(
            async move { self.respond(txn).await.map_err(|error| Error::definite(Reason::Unavailable, error.message)) },
        )
    }
}

impl Execution {
    async fn respond(&self, txn: &mut Txn) -> Result<Bytes> {
        // Set the flag before checking the deadline. If `execute` finds it unset at the deadline and gives the request
        // back to the origin, the check below is then certain to fail.
        self.has_run.store(true, Ordering::SeqCst);
        let may_run = Instant::now() < self.deadline && self.ticket.admits(txn).await?;
        // This savepoint only detects writes. The batch ends it together with the job's own.
        let start = txn.savepoint();
        let outcomes = if may_run { self.run_pipelines(txn).await } else { Vec::new() };
        let response = Response { snapshot: txn.now().raw(), outcomes, is_unreadable: false }.encode_to_vec();
        // The reply record is written with the node's rights. This also resets the job's `Purpose`, so a full disk
        // refuses the whole request, and the origin admits each command itself.
        txn.act_for(self.node.clone());
        if txn.has_written_since(&start) {
            self.ticket.record(txn, &response).await?;
        }
        Ok(response.into())
    }

    async fn run_pipelines(&self, txn: &mut Txn) -> Vec<Outcome> {
        txn.expect_jobs(self.pipelines.iter().map(Vec::len).sum());
        let started = Instant::now();
        let max_bytes = txn.memory_bytes() + MAX_BYTES;
        let mut outcomes = Vec::new();
        let capacity = MAX_OUTPUT_BYTES.min(txn.limits().value_bytes / 2);
        let mut free = capacity;
        for (index, pipeline) in self.pipelines.iter().enumerate() {
            for (place, forwarded) in (0..).zip(pipeline) {
                outcomes.resize_with(index + 1, Outcome::default);
                let stopwatch = Stopwatch::start(txn);
                let result = run_command(txn, forwarded, free).await;
                let RunTime { run, reads } = stopwatch.stop(txn);
                let time = Time { index: place, run_us: run.as_micros() as u64, reads_us: reads.as_micros() as u64 };
                outcomes[index].times.extend((run + reads >= MIN_REPORTED).then_some(time));
                outcomes[index].found_nothing = result == Ok(None);
                if let Ok(Some(output)) = &result {
                    free -= output.len();
                    outcomes[index].outputs.push(output.clone());
                }
                if free < capacity / 2 || txn.memory_bytes() > max_bytes || started.elapsed() > MAX_RUN {
                    return outcomes;
                }
                if !matches!(result, Ok(Some(_))) {
                    break;
                }
            }
        }
        outcomes
    }
}

/// Runs one command. Its writes are rolled back unless it returns an output of at most `max_bytes`.
async fn run_command(txn: &mut Txn, forwarded: &ForwardedCommand, max_bytes: usize) -> Result<Option<Bytes>> {
    txn.act_for(forwarded.actor.clone());
    let savepoint = txn.savepoint();
    let result = match forwarded.command.run(txn).await {
        Ok(Some(output)) if output.len() <= max_bytes => {
            return txn.end_job(savepoint, Ok(())).await.map(|()| Some(output));
        }
        Ok(Some(_)) => Err(Error::definite(Reason::ValueTooLarge, "the output does not fit a reply record")),
        result => result,
    };
    txn.rollback(savepoint);
    result
}
