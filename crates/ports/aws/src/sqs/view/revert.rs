//! Returns the messages that a purge or a deletion has removed, or copies old messages into a queue. A deleted queue
//! returns with them, in a new generation.
//!
//! A repeated step must not return a message twice, even if a consumer has already deleted it. So a step also writes a
//! row for each returned message's id, in the target's generation. That row expires when the old message would have,
//! after which no revert returns the message anyway.

use bytes::Bytes;
use drover_kit::adapter::{Command, Job, Row, Txn};
use drover_kit::objects::scan::{self, Position};
use drover_kit::objects::{self as objects, Difference, Page, Pairs, Revert, RevertOutcome, RevertedObject, Snapshot};
use drover_types::protocols::SQS;
use drover_types::{Reason, Timestamp};

use super::{Call, call, find, valid_name};
use crate::Result;
use crate::sqs::digest;
use crate::sqs::name::Name;
use crate::sqs::queue::Queue;
use crate::sqs::rows::{self, Generation, Message, now_ms};

/// The most rows that returning a message writes, including the queue's metadata row.
const MESSAGE_ROWS: usize = 6;
const NO_QUEUE: &str = "the queue to copy into does not exist; create it with CreateQueue, and revert again";
const CONSUMED: &str = "the message was deleted by a consumer, moved or expired; to deliver it again, copy the old \
                        messages into another queue";

pub(super) async fn step(revert: &Revert, cursor: Option<Bytes>) -> Result<Page<RevertedObject>> {
    let mut later = if revert.is_in_place() { revert.target.clone() } else { revert.old.clone() };
    let mut old = revert.old.txn();
    let mut txn = later.txn();
    let position = Position::find(&mut [&mut old, &mut txn], &SQS.rows(&revert.names), cursor).await?;
    let name = position.name.clone().unwrap_or_default();
    let Some(queue) = find(&mut old, &name).await? else {
        let note = "the queue did not exist in the old state, and a revert deletes no queue; use DeleteQueue";
        let reports = find(&mut txn, &name).await?.map(|queue| report(&queue, RevertOutcome::Kept, note));
        return Ok((reports.into_iter().collect(), position.cursor(None)));
    };
    let target = valid_name(&revert.new_name(&name))?;
    let at_cutoff = match generation(&revert.target, revert.target.at, &target).await {
        Err(error) if error.cause().is_some_and(|error| error.reason == Reason::SnapshotTooOld) => None,
        found => found?,
    };
    let is_intact = revert.is_in_place() && at_cutoff == Some(queue.meta.generation);
    if revert.is_in_place() && !is_intact {
        later.at = before_purge(revert, &queue).await?;
    }
    let prefix = Some(queue.keys.body_prefix());
    let (mut messages, next) = scan::compare(
        [(&mut old, prefix.clone().filter(|_| revert.is_in_place())), (&mut later.txn(), prefix)],
        &position.start,
    )
    .await?;
    messages.retain(|_, [_, later]| !is_intact || later.is_none());

    let keys = [rows::tags_key(&queue.name), rows::echoed_key(&queue.name)];
    let found = old.peek_many(&keys).await?;
    let attributes = keys.into_iter().zip(found).filter_map(|(key, row)| Some((key, row?.value))).collect();

    let meta = rows::meta_key(&target);
    let is_first = position.start.is_empty();
    let batch = Batch { revert: revert.clone(), old: queue, attributes, target, at_cutoff, messages, is_first, next };
    let (reports, next) = revert.commit(Job::new(Vec::new(), vec![meta], batch)).await?;
    Ok((reports, position.cursor(next)))
}

async fn generation(keyspace: &Snapshot, at: Timestamp, name: &Name) -> Result<Option<Generation>> {
    let mut txn = Txn::past(&keyspace.attachment, &keyspace.session, at);
    Ok(Queue::find(&mut txn, name.clone()).await?.map(|queue| queue.meta.generation))
}

/// The last timestamp before the queue was purged or deleted. A generation is never reused, so a binary search over
/// snapshots finds it.
async fn before_purge(revert: &Revert, old: &Queue) -> Result<Timestamp> {
    let mut live = revert.old.at.raw();
    let mut dead = revert.target.at.raw();
    while live + 1 < dead {
        let middle = live.midpoint(dead);
        match generation(&revert.old, Timestamp::from_raw(middle), &old.name).await? == Some(old.meta.generation) {
            true => live = middle,
            false => dead = middle,
        }
    }
    Ok(Timestamp::from_raw(live))
}

struct Batch {
    revert: Revert,
    old: Queue,
    /// The keys and values of the old queue's tags and further attributes.
    attributes: Vec<(Bytes, Bytes)>,
    target: Name,
    /// The target's generation at the cutoff. `None` if the target did not exist then, or the history does not reach
    /// that far.
    at_cutoff: Option<Generation>,
    /// Each message's body in the old snapshot and in the later one. A message that the later one lacks had left the
    /// queue before any purge.
    messages: Pairs<Row>,
    is_first: bool,
    next: Option<Bytes>,
}

impl Command<Page<RevertedObject>> for Batch {
    fn run<'a>(&'a self, txn: &'a mut Txn) -> Call<'a, Page<RevertedObject>> {
        call(async move {
            let (outcome, note) = match Queue::find(txn, self.target.clone()).await? {
                None if self.revert.rename.is_some() => (RevertOutcome::Lost, NO_QUEUE),
                None => return self.create(txn).await,
                Some(queue) if queue.name.is_fifo() != self.old.name.is_fifo() => {
                    (RevertOutcome::Lost, "only one of the two queues is a FIFO queue; choose one of the same type")
                }
                Some(queue) if self.at_cutoff.is_some_and(|earlier| earlier != queue.meta.generation) => {
                    (RevertOutcome::Newer, "the queue was purged or deleted after the cutoff")
                }
                Some(queue) => return self.write(txn, queue).await,
            };
            Ok((vec![report(&self.old, outcome, note)], None))
        })
    }
}

impl Batch {
    /// Creates the deleted queue again, and returns its messages.
    async fn create(&self, txn: &mut Txn) -> Result<Page<RevertedObject>> {
        let is_newer = txn.written_after(&[rows::meta_key(&self.target)], self.revert.target.at).await?[0];
        let outcome = self.revert.decide(Difference::Missing, is_newer);
        if outcome == RevertOutcome::Newer {
            return Ok((vec![report(&self.old, outcome, "the queue was deleted after the cutoff")], None));
        }
        // The node moves dead letters with its own rights, so restoring a redrive policy needs the grant that setting it does.
        if let Some(dead_letters) = self.old.meta.settings.dead_letter_queue() {
            txn.check(&[], &[rows::queue_range(&dead_letters)]).await?;
        }
        let queue = Queue::new(txn, self.target.clone(), self.old.meta.settings.clone());
        if self.revert.writes(outcome) {
            queue.save(txn)?;
            for (key, value) in &self.attributes {
                txn.put(key.clone(), value.clone(), None)?;
            }
        }
        let (mut reports, next) = self.write(txn, queue).await?;
        // A dry run finds the queue missing in each of its steps.
        if self.is_first {
            reports.insert(0, report(&self.old, outcome, ""));
        }
        Ok((reports, next))
    }

    async fn write(&self, txn: &mut Txn, mut queue: Queue) -> Result<Page<RevertedObject>> {
        let is_copy = self.revert.rename.is_some();
        let is_unpurged = queue.meta.generation == self.old.meta.generation;
        let mut reports = Vec::new();
        let mut messages = Vec::new();
        let mut keys = Vec::new();
        let mut groups = Vec::new();
        if self.is_first && !is_copy && queue.meta.settings != self.old.meta.settings {
            let note = "the queue had other attributes, which a revert does not change; use SetQueueAttributes";
            reports.push(report(&self.old, RevertOutcome::Lost, note));
        }
        for (suffix, [old, later]) in &self.messages {
            let row = later.as_ref().or(old.as_ref()).expect("one snapshot has the message");
            let message: Message = rows::decode(&row.value)?;
            let marker = queue.keys.returned(message.id);
            let original = is_unpurged.then(|| [&queue.keys.body_prefix()[..], suffix].concat().into());
            keys.extend([marker.clone(), original.unwrap_or(marker)]);
            groups.extend(message.group.iter().map(|group| queue.keys.group(group)));
            messages.push((suffix, message, rows::expiry_ms(row)?, later.is_none()));
        }
        // Prefetch the groups' rows in the same request.
        let found = txn.peek_many(&[keys, groups].concat()).await?;
        for ((suffix, message, old_expiry_ms, had_left), found) in messages.into_iter().zip(found.chunks(2)) {
            if txn.has_writes() && !txn.can_spare(MESSAGE_ROWS, message.bytes()) {
                return Ok((reports, Some(suffix.clone())));
            }
            let (outcome, note) = if found.iter().any(Option::is_some) {
                (RevertOutcome::Unchanged, "")
            } else if had_left || is_unpurged && !is_copy {
                (RevertOutcome::Lost, CONSUMED)
            } else if old_expiry_ms <= now_ms(txn) {
                (RevertOutcome::Lost, "the message's retention period has ended")
            } else if message.bytes() as u64 > queue.meta.settings.max_message_bytes {
                (RevertOutcome::Lost, "the message is too large for the queue; raise its MaximumMessageSize")
            } else {
                (RevertOutcome::Created, "")
            };
            if self.revert.writes(outcome) {
                let expiry_ms = old_expiry_ms.min(now_ms(txn) + queue.meta.settings.retention_s * 1000);
                queue.append_until(txn, &message, 0, expiry_ms).await?;
                rows::write(txn, queue.keys.returned(message.id), &true, old_expiry_ms)?;
                queue.save(txn)?;
            }
            reports.push(RevertedObject { item: digest::uuid(message.id).into(), ..report(&self.old, outcome, note) });
        }
        Ok((reports, self.next.clone()))
    }
}

fn report(queue: &Queue, outcome: RevertOutcome, note: &str) -> RevertedObject {
    objects::report(queue.name.as_str().as_bytes(), outcome, note)
}
