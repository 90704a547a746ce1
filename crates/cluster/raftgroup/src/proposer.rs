//! The leader's write pipeline: register keys, request timestamps, propose in timestamp order, respond after apply.
//!
//! Each group runs one pipeline task. Writes that arrive while others are in flight are batched into one log entry. The
//! task starts a new entry when the queue is at least as large as the entries in flight combined. Under light load
//! writes thus do not wait for each other's fsync, and under heavy load they share entries. A busy group also
//! [waits briefly](crate::linger) for more writes. On long links, the [pace](crate::pace) limits both waits.
//!
//! Several timestamp requests may be in flight, overlapping the fsync of earlier entries. The task handles their
//! responses in request order. If a batch gets timestamps below those of an entry already in the log, it and the
//! batches behind it request new ones. A batch that [needs none](crate::stamps) goes first.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::{Duration, Instant};

use drover_fsm::{Command, TimedWrite, TxnCrash};
use drover_guards::{self as guards, Guard, Moment, Place};
use drover_rafttypes::ApplyReply;
use drover_types::{Error, Issued, Outcome, Reason, Step, Timestamp, TxnWrite, WriteKind, WriteOp};
use futures::future::BoxFuture;
use futures::stream::{FuturesOrdered, FuturesUnordered};
use futures::{FutureExt, StreamExt, TryFutureExt};
use openraft::impls::ProgressResponder;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

use crate::contact::Contact;
use crate::fair::{Sharing, Tenant, Turns, Window};
use crate::group::{GroupRaft, LeadershipCell};
use crate::leadership::Leadership;
use crate::linger::Linger;
use crate::options::GroupOptions;
use crate::pace::Pace;
use crate::pending::{Footprint, Ticket};
use crate::proposal::{ProposalOutcome, bind_to_term, interpret, mismatch, stopped, unknown};
use crate::stamps::{Demand, Need};
use crate::stats::GroupStats;
use crate::step::reached;
use crate::timestamps::SharedTimestamps;
use crate::write_queue::{CANCELLED, EntrySize, Lane, PROPOSED, QUEUED, Queue, Queued, cost};

/// How long to keep waiting for an entry's result after the leadership that proposed it has ended.
const GRACE_AFTER_LEADERSHIP: Duration = Duration::from_secs(1);
/// How many writes of one keyspace may be ahead of another's while the group's capacity is used up.
const PLACES: usize = 4;

/// Submits writes to the pipeline.
#[derive(Clone)]
pub struct Proposer {
    queue: mpsc::UnboundedSender<Queued>,
    /// The free capacity of each lane.
    capacity: [Arc<Semaphore>; 3],
    /// Orders the new writes that wait for capacity.
    turns: Arc<Turns>,
    /// Capacity for new work, in bytes.
    max_bytes: u32,
    contact: Arc<Contact>,
}

/// The pipeline's dependencies.
pub struct ProposerParts {
    pub raft: GroupRaft,
    pub contact: Arc<Contact>,
    pub leadership: LeadershipCell,
    pub timestamps: SharedTimestamps,
    pub options: Arc<GroupOptions>,
    pub stats: Arc<GroupStats>,
    pub sharing: Arc<Sharing>,
}

impl Proposer {
    /// Starts the pipeline's task. It ends when the last `Proposer` is dropped.
    pub fn start(parts: ProposerParts) -> Self {
        let (queue, incoming) = mpsc::unbounded_channel();
        let max_bytes = parts.options.max_inflight_bytes;
        let capacity = Lane::ALL.map(|lane| Arc::new(Semaphore::new(lane.capacity(max_bytes) as usize)));
        let contact = Arc::clone(&parts.contact);
        tokio::spawn(
            Pipeline {
                parts,
                linger: Linger::default(),
                pace: Pace::default(),
                window: Window::INITIAL,
                last_ts: Timestamp::ZERO,
                last_term: 0,
                step: Step::ONE,
            }
            .run(incoming),
        );
        Self { queue, capacity, turns: Arc::new(Turns::new(PLACES)), max_bytes, contact }
    }

    /// Proposes one write and waits until it is applied.
    ///
    /// # Errors
    /// The error is definite if the write was not and will not be proposed, and unknown otherwise.
    pub async fn write(&self, op: WriteOp, tenant: Tenant, deadline: Instant) -> Result<Outcome, Error> {
        let lane = Lane::of(&op.kind);
        let bytes = op.kind.payload_bytes() + op.kind.lock_overhead_bytes() + op.kind.reserved_bytes();
        // A write that exceeds its lane's capacity takes all of it and runs alone.
        let size = u32::try_from(bytes + 256).unwrap_or(u32::MAX).min(lane.capacity(self.max_bytes));
        let free = &self.capacity[lane as usize];
        let needs_turn = matches!(lane, Lane::New) && free.available_permits() < self.max_bytes as usize / 2;
        let capacity = match (!needs_turn).then(|| Arc::clone(free).try_acquire_many_owned(size)) {
            Some(Ok(capacity)) => capacity,
            _ => Box::pin(self.wait_for_capacity(free, size, needs_turn.then_some(tenant), deadline)).await?,
        };
        let stage = Arc::new(AtomicU8::new(QUEUED));
        let cost = cost(&op.kind, bytes);
        let (reply, outcome) = oneshot::channel();
        self.queue
            .send(Queued { op, tenant, bytes, cost, stage: Arc::clone(&stage), reply, _permit: capacity })
            .map_err(|_| stopped())?;
        let cause = match self.contact.wait(deadline, outcome).await {
            Some(Ok(result)) => return result,
            Some(Err(_)) => return Err(unknown("the replica stopped before the write completed")),
            None if self.contact.is_withdrawn() => "the leader's disk stalled",
            None => "the deadline passed",
        };
        // This races with `propose`, which moves the same stage to `PROPOSED`. The error is definite only if the
        // cancellation wins, because only then can the write never reach the log.
        Err(match stage.compare_exchange(QUEUED, CANCELLED, Ordering::SeqCst, Ordering::SeqCst) {
            Ok(_) => {
                Error::definite(Reason::Timeout, format!("{cause} before the write was proposed; nothing happened"))
            }
            Err(_) => unknown(&format!("{cause} while the write was being replicated")),
        })
    }

    /// Waits for `size` bytes of a lane, in the tenant's `turn` if there is one.
    async fn wait_for_capacity(
        &self,
        free: &Arc<Semaphore>,
        size: u32,
        turn: Option<Tenant>,
        deadline: Instant,
    ) -> Result<OwnedSemaphorePermit, Error> {
        let capacity = Arc::clone(free).acquire_many_owned(size);
        let capacity = match turn {
            Some(tenant) => self.turns.wait(tenant, capacity).left_future(),
            None => capacity.right_future(),
        };
        let Some(capacity) = self.contact.wait(deadline, capacity).await else {
            let message = "the group has too many writes in flight; nothing happened, try again later";
            return Err(Error::definite(Reason::Overloaded, message).retry_after_ms(50));
        };
        capacity.map_err(|_| stopped())
    }
}

/// Writes that go into one log entry.
struct Batch {
    leadership: Arc<Leadership>,
    /// The number of writes and their cost when the batch was formed.
    size: EntrySize,
    writes: Vec<Queued>,
    demand: Demand,
    ticket: Ticket,
    began: Instant,
    /// How long it waited for timestamps and admission.
    waited: Duration,
}

impl Batch {
    /// Fails a batch that was not and will not be proposed.
    fn fail(self, error: &Error) {
        unblock(&self.leadership, self.ticket);
        fail_all(self.writes, error);
    }
}

fn fail_all(writes: Vec<Queued>, error: &Error) {
    for write in writes {
        // A caller that timed out has already received its error.
        let _ = write.reply.send(Err(error.clone()));
    }
}

/// Releases the readers that wait for a batch that was not and will not be proposed.
fn unblock(leadership: &Leadership, ticket: Ticket) {
    if guards::on(Guard::UnproposedIsRemoved) {
        leadership.pending.remove(ticket);
    }
}

struct Pipeline {
    parts: ProposerParts,
    linger: Linger,
    pace: Pace,
    window: Window,
    /// Highest timestamp that was put into the log in `last_term`.
    last_ts: Timestamp,
    last_term: u64,
    /// The oracle's step, once a response has stated it.
    step: Step,
}

type TimestampRequest = BoxFuture<'static, (Batch, Result<Issued, Error>)>;
type Proposed = BoxFuture<'static, (Batch, ProposalOutcome)>;

impl Pipeline {
    async fn run(mut self, mut incoming: mpsc::UnboundedReceiver<Queued>) {
        let mut requested: FuturesOrdered<TimestampRequest> = FuturesOrdered::new();
        let mut proposed: FuturesUnordered<Proposed> = FuturesUnordered::new();
        let mut queue = Queue::default();
        let mut overtaken = Vec::new();
        let mut timer = std::pin::pin!(tokio::time::sleep(Duration::ZERO));
        loop {
            // Overtaken batches request new timestamps together, once no other request is in flight. A batch that
            // retried alone would overtake the next one, which would then retry too, for as long as writes arrive.
            if requested.is_empty() {
                requested.extend(overtaken.drain(..).map(|batch| self.request_timestamps(batch)));
            }
            let lingers = match overtaken.is_empty() {
                true => {
                    let lingers = self.begin_entries(&mut incoming, &mut queue, &mut requested, proposed.len()).await;
                    lingers.into_iter().chain(queue.riders_due()).min()
                }
                false => None,
            };
            if let Some(until) = lingers.filter(|until| *until != timer.deadline()) {
                timer.as_mut().reset(until);
            }
            tokio::select! {
                biased;
                Some((batch, outcome)) = proposed.next() => {
                    let took = batch.began.elapsed();
                    self.linger.entry_finished(took);
                    self.pace.entry_finished(took.saturating_sub(batch.waited));
                    let round_trip = *self.parts.contact.round_trip.lock();
                    self.window.entry_finished(queue.in_flight_cost, took.saturating_sub(batch.waited), round_trip);
                    queue.entry_ended(batch.size);
                    self.finish(batch, outcome);
                }
                Some((batch, issued)) = requested.next() => match issued {
                    Err(error) => {
                        queue.entry_ended(batch.size);
                        batch.fail(&error);
                    }
                    Ok(issued) if self.is_out_of_order(&batch, issued.first) => overtaken.push(batch),
                    Ok(_) if batch.demand.count > 0 && !overtaken.is_empty() => overtaken.push(batch),
                    Ok(issued) => {
                        let size = batch.size;
                        match self.propose(batch, issued).await {
                            Some(outcome) => proposed.push(outcome),
                            None => queue.entry_ended(size),
                        }
                    }
                },
                () = &mut timer, if lingers.is_some() => {}
                received = incoming.recv_many(&mut queue.arrived, usize::MAX) => {
                    if received == 0 {
                        // All senders are gone. Finish the proposed entries.
                        while let Some((batch, outcome)) = proposed.next().await {
                            self.finish(batch, outcome);
                        }
                        return;
                    }
                }
            }
        }
    }

    /// Begins every entry that is due. If the next one waits for more writes, returns until when.
    async fn begin_entries(
        &mut self,
        incoming: &mut mpsc::UnboundedReceiver<Queued>,
        queue: &mut Queue,
        requested: &mut FuturesOrdered<TimestampRequest>,
        proposed: usize,
    ) -> Option<tokio::time::Instant> {
        let mut receive = |queue: &mut Queue| {
            queue.arrived.extend(std::iter::from_fn(|| incoming.try_recv().ok()));
            queue.enqueue_arrived();
        };
        // Drain the channel here, because `run` polls it last. Under load, a transaction's heartbeat could otherwise
        // stay in the channel until its lock expires.
        receive(queue);
        let now = tokio::time::Instant::now();
        queue.release_riders(now);
        queue.window = self.parts.sharing.is_shared(now.into_std()).then_some(self.window.cost(queue.waiting_cost));
        self.linger.observe(queue.unfinished(), now);
        let round_trip = *self.parts.contact.round_trip.lock();
        loop {
            let entries = requested.len() + proposed;
            let options = &self.parts.options;
            let due = self.pace.due(round_trip).filter(|_| queue.may_begin_paced(requested.len(), entries, options));
            let may_wait = due.is_none_or(|due| now < due);
            if may_wait && !queue.may_begin(requested.len(), entries, options) {
                return due;
            }
            if self.linger.is_concurrent() && !queue.fills_entry(options) {
                if may_wait && let Some(until) = self.linger.wait_until(queue.len(), now) {
                    return Some(due.map_or(until, |due| due.min(until)));
                }
                // Yield so that the other writes of the same network frame can join this entry. The first of them wakes
                // this task before the rest are queued.
                tokio::task::yield_now().await;
                receive(queue);
            }
            match self.gather(queue, now) {
                Some(batch) if batch.demand.count == 0 => {
                    requested.push_front(std::future::ready((batch, Ok(Issued::consecutive(self.last_ts)))).boxed());
                }
                Some(batch) => requested.push_back(self.request_timestamps(batch)),
                None => {}
            }
            self.linger.entry_began(queue.unfinished());
            self.pace.entry_began(now);
        }
    }

    /// Takes up to one entry's worth of queued writes and registers them.
    fn gather(&self, queue: &mut Queue, now: tokio::time::Instant) -> Option<Batch> {
        let mut writes = queue.entry(&self.parts.options);
        let counted = writes.len();
        queue.add_riders(&mut writes, &self.parts.options, now);
        let Some(leadership) = self.parts.leadership.load_full() else {
            let error = Error::definite(Reason::NotLeader, "this replica does not lead the group; nothing happened");
            fail_all(writes, &error);
            return None;
        };
        if writes.is_empty() {
            return None;
        }
        let demand = self.demand(&writes, &leadership);
        // Register the keys before requesting timestamps. Otherwise a read could get a higher timestamp, find nothing
        // pending, and miss a write that then commits below its snapshot.
        let early = if guards::on(Guard::RegisterFirst) { footprints(&writes, &demand) } else { Vec::new() };
        let ticket = leadership.pending.register(early);
        Some(Batch {
            leadership,
            size: queue.entry_began(&writes[..counted]),
            writes,
            demand,
            ticket,
            began: Instant::now(),
            waited: Duration::ZERO,
        })
    }

    fn demand(&self, writes: &[Queued], leadership: &Leadership) -> Demand {
        let routes = self.parts.timestamps.routes();
        let need = |write: &Queued| match routes.as_ref().map(|routes| Need::of(&write.op.kind, routes.keyspaces())) {
            // A new leadership has no timestamp to repeat.
            Some(Need::Nothing) if leadership.term != self.last_term => Need::Fresh,
            need => need.unwrap_or(Need::Multiple(None)),
        };
        Demand::new(writes.iter().map(need).collect(), self.step)
    }

    /// Requests a batch's timestamps. Its keys must already be registered.
    fn request_timestamps(&self, batch: Batch) -> TimestampRequest {
        let deadline = Instant::now() + self.parts.options.timestamp_timeout;
        let timestamps = Arc::clone(&self.parts.timestamps);
        async move {
            let request = match batch.demand.in_multiples {
                true => timestamps.issue(batch.demand.count, deadline).left_future(),
                false => timestamps.timestamps(batch.demand.count, deadline).map_ok(Issued::consecutive).right_future(),
            };
            let issued = tokio::select! {
                issued = request => issued,
                () = batch.leadership.over.cancelled() => Err(Error::definite(
                    Reason::NotLeader,
                    "the leadership of the group ended before the write was proposed; nothing happened",
                )),
            };
            (batch, issued)
        }
        .boxed()
    }

    /// Whether `first` is not above everything that this leadership has put into the log.
    fn is_out_of_order(&self, batch: &Batch, first: Timestamp) -> bool {
        batch.demand.count > 0
            && batch.leadership.term == self.last_term
            && first <= self.last_ts
            && guards::on(Guard::LogInTimestampOrder)
    }

    /// Proposes a batch as one entry, bound to the leadership that registered it.
    async fn propose(&mut self, mut batch: Batch, issued: Issued) -> Option<Proposed> {
        reached(Place::WriteTimestamped).await;
        if !guards::on(Guard::RegisterFirst) {
            batch.ticket = batch.leadership.pending.register(footprints(&batch.writes, &batch.demand));
        }
        if batch.demand.in_multiples {
            self.step = issued.step;
        }
        let stamps = match batch.demand.assign(issued, self.last_ts) {
            Ok(stamps) => stamps,
            Err(error) => {
                batch.fail(&error);
                return None;
            }
        };
        // Publish the timestamps before any further wait, so that reads at older snapshots can proceed.
        batch.leadership.pending.assign(&batch.ticket, issued.first);
        // A leadership transfer holds back new entries. Wait before marking the writes as proposed, so that a caller
        // that times out meanwhile still gets a definite error.
        batch.leadership.admission().await;
        // An ingestion may have lower timestamps than these writes, and no entry yet.
        let ahead = batch.leadership.cancel_claims_of(batch.writes.iter().map(|write| &write.op.kind));
        ahead.queued().await;
        let mut operations = Vec::with_capacity(batch.writes.len());
        let mut kept = Vec::with_capacity(batch.writes.len());
        for (commit_ts, write) in stamps.into_iter().zip(std::mem::take(&mut batch.writes)) {
            if write.stage.compare_exchange(QUEUED, PROPOSED, Ordering::SeqCst, Ordering::SeqCst).is_ok() {
                self.last_ts = commit_ts;
                operations.push(TimedWrite { op: write.op.clone(), commit_ts });
                kept.push(write);
            }
        }
        if kept.is_empty() {
            unblock(&batch.leadership, batch.ticket);
            return None;
        }
        batch.writes = kept;
        batch.waited = batch.began.elapsed();
        self.last_term = batch.leadership.term;
        self.parts.stats.entry_proposed(operations.len());
        let command = match Command::Write(operations).encode(batch.leadership.term) {
            Ok(command) => command,
            Err(error) => {
                batch.fail(&error);
                return None;
            }
        };
        batch.writes.iter().for_each(|write| TxnCrash::trigger(&write.op.kind, Moment::Unproposed));
        let (responder, outcome) = ProgressResponder::complete_only();
        // The keys are pending only in this leadership's memory. If this replica were re-elected and appended the entry
        // in a later term, reads in that term would not wait for it.
        let sent = bind_to_term(self.parts.raft.write(command), &batch.leadership).responder(responder).await;
        if sent.is_err() {
            // The Raft task has stopped without receiving the entry, so it cannot append it.
            batch.fail(&stopped());
            return None;
        }
        Some(
            async move {
                let over = batch.leadership.over.clone();
                let late = async {
                    over.cancelled().await;
                    tokio::time::sleep(GRACE_AFTER_LEADERSHIP).await;
                };
                let outcome = tokio::select! {
                    outcome = outcome => interpret(outcome.ok()),
                    () = late => ProposalOutcome::Unknown(unknown(
                        "the leadership of the group ended while the write was being replicated",
                    )),
                };
                (batch, outcome)
            }
            .boxed(),
        )
    }

    /// Responds to the writes of an entry. Their keys stay pending if the entry may still be applied in this
    /// leadership.
    fn finish(&self, batch: Batch, outcome: ProposalOutcome) {
        match outcome {
            ProposalOutcome::Refused(error) => batch.fail(&error),
            ProposalOutcome::Unknown(error) => {
                // The entry may still commit. Releasing its keys would let a read miss a write that later appears below
                // its snapshot.
                if !guards::on(Guard::PendingWhileUnknown) {
                    batch.leadership.pending.remove(batch.ticket);
                }
                fail_all(batch.writes, &error);
            }
            ProposalOutcome::Applied(_, ApplyReply::Writes(results)) if results.len() == batch.writes.len() => {
                batch.writes.iter().for_each(|write| TxnCrash::trigger(&write.op.kind, Moment::Applied));
                batch.leadership.pending.remove(batch.ticket);
                for (write, result) in batch.writes.into_iter().zip(results) {
                    let _ = write.reply.send(result.map_err(|refusal| drover_wire::refusal_to_error(&refusal)));
                }
            }
            ProposalOutcome::Applied(_, other) => {
                batch.leadership.pending.remove(batch.ticket);
                fail_all(batch.writes, &mismatch(&other));
            }
        }
    }
}

/// Returns the footprint of each write that gets a timestamp, in entry order. Readers derive a lower bound on that
/// timestamp from the position.
fn footprints(writes: &[Queued], demand: &Demand) -> Vec<Footprint> {
    let timed = writes.iter().zip(&demand.needs).filter(|(_, need)| **need != Need::Nothing);
    timed.map(|(write, _)| footprint(&write.op.kind)).collect()
}

fn footprint(kind: &WriteKind) -> Footprint {
    match kind {
        WriteKind::Txn(step) => match step.as_ref() {
            TxnWrite::Commit(commit) => {
                Footprint::Keys(commit.mutations.iter().map(|mutation| mutation.key.clone()).collect())
            }
            // Any key that these steps make visible stays locked until they are applied.
            TxnWrite::Prepare(_)
            | TxnWrite::Decide(_)
            | TxnWrite::Resolve(_)
            | TxnWrite::Rollback(_)
            | TxnWrite::Heartbeat(_)
            | TxnWrite::Finish(_) => Footprint::Keys(Vec::new()),
        },
        WriteKind::DeleteRange { interval, .. } => Footprint::Range(interval.clone()),
        WriteKind::Put { key, .. }
        | WriteKind::Delete { key }
        | WriteKind::CompareAndSet { key, .. }
        | WriteKind::Atomic { key, .. }
        | WriteKind::Settle { key } => Footprint::Key(key.clone()),
    }
}
