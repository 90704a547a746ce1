//! Authorizes a request, runs its steps as jobs of the adapter, and waits between those of a long poll.

mod forward;
mod mover;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_front::{Permissions, Session};
use drover_kit::adapter::{Command, Done, Forwardable, Job, Store, Txn};
use drover_types::Timestamp;
use futures::future::BoxFuture;
use serde_json::{Map, Value};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::sqs::attributes::TRACE_MEMBER;
use crate::sqs::environment::{Environment, Suspended};
use crate::sqs::name::Name;
use crate::sqs::operations::{self, Actor, Grants, OPERATIONS, Operation, Progress, Step};
use crate::sqs::request::Request;
use crate::sqs::rows;
use crate::sqs::settings::WAIT_S;
use crate::sqs::sweep::Sweep;
use crate::{Api, Call, Dialect, Error, Reply, Result, Service};

/// A receive that has only passed tombstones and dead letters for this long returns nothing. The next one continues.
const MAX_SKIPPING: Duration = Duration::from_secs(*WAIT_S.end());
/// The wait class of all long polls. They compete for the same messages, so once one finds nothing, the adapter skips
/// the others.
const RECEIVERS: Option<u8> = Some(0);

/// Describes SQS to the AWS port.
pub fn api() -> Api {
    Api {
        dialect: Dialect::Sqs,
        operations: OPERATIONS.iter().map(|operation| operation.name).collect(),
        open: |store| Arc::new(Sqs { store, suspended: Suspended::default(), task_started: Notify::new() }),
        bulky: &[],
    }
}

struct Sqs {
    store: Arc<Store>,
    suspended: Suspended,
    task_started: Notify,
}

impl Service for Sqs {
    fn call(self: Arc<Self>, call: Call) -> BoxFuture<'static, Result<Reply>> {
        Box::pin(async move {
            let starts_task = call.operation == "StartMessageMoveTask";
            let driver = Arc::new(Driver::of_call(&self, call).await?);
            driver.audit().await?;
            let reply = driver.run().await?;
            if starts_task {
                self.task_started.notify_one();
            }
            Ok(reply)
        })
    }

    fn run(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let store = &self.store;
            let sweep = Sweep(&self.store);
            tokio::join!(store.sweep(&sweep), forward::execute(store), mover::run(store, &self.task_started));
        })
    }
}

/// The parts of a [`Request`] that do not depend on its user.
struct Invocation {
    operation: &'static Operation,
    body: Map<String, Value>,
    endpoint: String,
    region: String,
    environment: Environment,
}

/// Drives one request.
struct Driver {
    store: Arc<Store>,
    request: Request,
    queue: Option<Name>,
    user: Session,
    /// The session of the operation's [`Actor`].
    actor: Session,
    stopping: CancellationToken,
}

impl Driver {
    async fn of_call(Sqs { store, suspended, .. }: &Sqs, call: Call) -> Result<Self> {
        let Call { operation, mut body, session: user, endpoint, region, stopping, .. } = call;
        let operation = operations::find(operation).expect("the port refuses other operations");
        body.extend(call.trace.map(|trace| (TRACE_MEMBER.to_owned(), trace.into())));
        // These operations filter by the grants themselves, so they need up-to-date ones. Other operations refresh the
        // node's cached grants only when a check fails.
        let rights = match operation.name {
            "ListQueues" | "ListDeadLetterSourceQueues" | "StartMessageMoveTask" => {
                user.caller().refreshed_permissions().await?
            }
            _ => user.caller().current_permissions()?,
        };
        let environment = Environment::new(call.echo, Arc::clone(suspended));
        let invocation = Invocation { operation, body, endpoint, region, environment };
        Ok(Self { stopping, ..Self::new(store, user, rights, invocation)? })
    }

    fn new(store: &Arc<Store>, user: Session, rights: Arc<Permissions>, invocation: Invocation) -> Result<Self> {
        let Invocation { operation, body, endpoint, region, environment } = invocation;
        let keyspace = store.attachment().id();
        let kept = Arc::clone(&rights);
        let may_write = Box::new(move |name: &Name| kept.keys.of(keyspace).write.covers(&rows::queue_range(name)));
        let may_list = Box::new(move |name: &Name| {
            let grants = rights.keys.of(keyspace);
            let range = rows::queue_range(name);
            grants.read.covers(&range) || grants.write.covers(&range)
        });
        let sender = user.caller().name().unwrap_or_default().to_owned();
        let request = Request { operation, body, endpoint, region, sender, may_list, may_write, environment };
        let queue = (operation.grants != Grants::None).then(|| request.queue()).transpose()?;
        drover_front::trace::key(queue.as_ref().map_or("", Name::as_str).as_bytes());
        let actor = if operation.actor == Actor::Node { store.attachment().background() } else { user.clone() };
        Ok(Self { store: Arc::clone(store), request, queue, user, actor, stopping: CancellationToken::new() })
    }

    /// Audits a deletion, a purge or a change of attributes, unless the user is denied or the queue is absent.
    async fn audit(&self) -> Result<()> {
        let (action, name) = match (self.request.operation.name, &self.queue) {
            ("DeleteQueue", Some(name)) => ("delete-queue", name),
            ("PurgeQueue", Some(name)) => ("purge-queue", name),
            ("SetQueueAttributes", Some(name)) => ("update-queue", name),
            _ => return Ok(()),
        };
        self.authorize().await?;
        let node = self.store.attachment().background();
        Box::pin(self.store.get(&node, rows::meta_key(name))).await?.ok_or_else(crate::sqs::error::no_queue)?;
        let subject = format!("queue {}", name.as_str());
        if action != "update-queue" {
            return Ok(self.user.audit_deletion(action, subject).await?);
        }
        let attributes = self.request.params().string_map("Attributes")?.unwrap_or_default();
        let names = Vec::from_iter(attributes.iter().map(|(name, _)| *name)).join(", ");
        Ok(self.user.audit_setting(action, format!("{subject}: {names}")).await?)
    }

    /// A receive that may have failed because of its dead-letter queue runs once more, without that queue.
    async fn run(self: Arc<Self>) -> Result<Reply> {
        let started = Instant::now();
        let result = self.run_steps(started).await;
        match result.as_ref().err().and_then(Error::cause) {
            Some(cause) if self.request.environment.suspend_target(&self.store) && !cause.is_unknown() => {
                Box::pin(self.run_steps(started)).await
            }
            _ => result,
        }
    }

    async fn run_steps(self: &Arc<Self>, started: Instant) -> Result<Reply> {
        let mut done = self.submit(Progress::Start).await?;
        loop {
            done = match done.output? {
                Step::Reply(response) => return Ok(response.into()),
                Step::Continue(progress) => self.submit(progress).await?,
                Step::Skipped if self.has_time(started + MAX_SKIPPING) => self.submit(Progress::Start).await?,
                Step::Skipped => return Ok(Reply::empty()),
                Step::Empty { wait_ms, retry_ms } => {
                    let deadline = started + Duration::from_millis(wait_ms);
                    let retry = Instant::now() + Duration::from_millis(retry_ms);
                    match self.wait(done.snapshot, deadline.min(retry)).await? {
                        Some(done) => done,
                        None if self.has_time(deadline) => self.submit(Progress::Idle).await?,
                        None => return Ok(Reply::empty()),
                    }
                }
            };
        }
    }

    fn has_time(&self, deadline: Instant) -> bool {
        Instant::now() < deadline && !self.stopping.is_cancelled()
    }

    async fn authorize(&self) -> Result<()> {
        let keyspace = self.store.attachment().id();
        let Some(name) = &self.queue else { return Ok(self.user.authorize_ranges(keyspace, &[], &[], None).await?) };
        let range = [rows::queue_range(name)];
        let (reads, writes): (&[_], &[_]) = match self.request.operation.grants {
            Grants::Either if (self.request.may_list)(name) => (&[], &[]),
            // Try a full check, which refreshes the node's cached grants if it would fail. The user's grant may be new.
            Grants::Either if self.user.authorize_ranges(keyspace, &[], &range, None).await.is_ok() => (&[], &[]),
            Grants::None | Grants::Either | Grants::Read => (&range, &[]),
            Grants::Write => (&[], &range),
            Grants::Both => (&range, &range),
        };
        let result = self.user.authorize_ranges(keyspace, reads, writes, None).await;
        result.map_err(|error| Error::from(error).naming(format!("queue {}", name.as_str())))
    }

    /// Runs one step. One that may write declares the queue's metadata row, so the adapter batches it with the queue's
    /// other writers.
    async fn submit(self: &Arc<Self>, progress: Progress) -> Result<Done<Result<Step>>> {
        self.authorize().await?;
        let (reads, writes) = match (&self.queue, self.request.operation.grants) {
            (Some(name), Grants::Write | Grants::Both) => {
                (operations::delivery_keys(&self.request, name), vec![rows::meta_key(name)])
            }
            (name, _) => (name.iter().map(rows::meta_key).collect(), Vec::new()),
        };
        let run = Run { driver: Arc::clone(self), progress, is_parked: false };
        Ok(self.store.run_one(&self.actor, Job::new(reads, writes, run)).await?)
    }

    /// Parks a long poll. Each transaction that changes the queue then also tries the receive, until it finds something
    /// or the time is up.
    async fn wait(self: &Arc<Self>, after: Timestamp, until: Instant) -> Result<Option<Done<Result<Step>>>> {
        if !self.has_time(until) {
            return Ok(None);
        }
        let meta_keys = self.queue.iter().map(rows::meta_key).collect();
        let poll = Poll(Run { driver: Arc::clone(self), progress: Progress::Start, is_parked: true });
        let waiting = self.store.wait(&self.actor, meta_keys, after, RECEIVERS, poll)?;
        Ok(waiting.until(async { _ = timeout_at(until, self.stopping.cancelled()).await }).await?)
    }
}

/// Separates cluster errors, which fail the job at once, from SQS's own. Those depend on the rows that were read, so
/// they become the job's output, which is returned only after the commit.
fn lift_cluster_error<T>(result: Result<T>) -> drover_kit::adapter::Result<Result<T>> {
    match result.as_ref().err().and_then(Error::cause) {
        Some(error) => Err(error.clone()),
        None => Ok(result),
    }
}

/// One step of a request.
struct Run {
    driver: Arc<Driver>,
    progress: Progress,
    is_parked: bool,
}

impl Command<Result<Step>> for Run {
    fn run<'a>(&'a self, txn: &'a mut Txn) -> BoxFuture<'a, drover_kit::adapter::Result<Result<Step>>> {
        Box::pin(async move { lift_cluster_error(operations::step(txn, &self.driver.request, &self.progress).await) })
    }

    fn forwardable(&self) -> Option<&dyn Forwardable> {
        forward::is_forwardable(self.driver.request.operation).then_some(self)
    }

    fn read_output(&self, output: Bytes) -> Option<Result<Step>> {
        forward::read_step(output).map(Ok)
    }
}

/// A parked receive.
struct Poll(Run);

impl Command<Option<Result<Step>>> for Poll {
    fn run<'a>(&'a self, txn: &'a mut Txn) -> BoxFuture<'a, drover_kit::adapter::Result<Option<Result<Step>>>> {
        Box::pin(async move {
            // The user may have lost its grants while it waited.
            let result = match self.0.driver.authorize().await {
                Ok(()) => operations::step(txn, &self.0.driver.request, &self.0.progress).await,
                Err(error) => Err(error),
            };
            Ok(Some(lift_cluster_error(result)?).filter(|result| !matches!(result, Ok(Step::Empty { .. }))))
        })
    }

    fn forwardable(&self) -> Option<&dyn Forwardable> {
        Some(&self.0)
    }

    fn read_output(&self, output: Bytes) -> Option<Option<Result<Step>>> {
        forward::read_step(output).map(|step| Some(Ok(step)))
    }
}
