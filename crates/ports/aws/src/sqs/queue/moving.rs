//! Message move tasks, which empty a dead-letter queue in steps.
//!
//! A step removes messages, appends them to their destinations and records its progress in one transaction, so any node
//! can safely take the next. To avoid competing, each step stores a random *stamp*, and normally only the node that
//! knows it continues.

use bytes::Bytes;
use drover_kit::adapter::{Purpose, Txn};
use drover_types::{End, Interval};

use super::Queue;
use super::retention::{STEP_BYTES, STEP_MESSAGES, sequences};
use crate::Result;
use crate::sqs::name::Name;
use crate::sqs::rows::{self, Delivery, Group, Message, Sequence, Status, Task, Token, now_ms};
use crate::sqs::{digest, error};

/// Another node may take a task over once its next step is this late.
const ABANDONED_MS: u64 = 5_000;
/// The overhead that each message adds to a step's byte count, so that the step ends within the page that it has
/// prefetched.
const ROW_BYTES: usize = 256;

/// What a node needs for a task's next step: the current stamp, and how long to wait.
#[derive(Clone, Copy)]
pub(crate) struct NextStep {
    pub stamp: Token,
    /// The delay that the task's rate requires, from the snapshot of the last step.
    pub wait_ms: u64,
}

impl Queue {
    /// The latest tasks, newest first. Only the first can be running.
    pub async fn tasks(&self, txn: &mut Txn) -> Result<Vec<Task>> {
        Ok(rows::read(txn, &rows::tasks_key(&self.name)).await?.unwrap_or_default())
    }

    /// Saves the tasks and the queue's metadata.
    pub fn save_tasks(&self, txn: &mut Txn, tasks: Vec<Task>) -> Result<()> {
        txn.put(rows::tasks_key(&self.name), rows::encode(&tasks), None)?;
        self.save(txn)
    }

    /// Runs one step of a queue's task. Returns `None` if the task has ended, is being run by another node, or is
    /// blocked by a message that is not visible.
    pub async fn continue_task(txn: &mut Txn, name: Name, stamp: Option<Token>) -> Result<Option<NextStep>> {
        let marker = rows::moving_key(&name);
        let now = now_ms(txn);
        let queue = Self::find(txn, name).await?;
        let mut tasks = if let Some(queue) = &queue { queue.tasks(txn).await? } else { Vec::new() };
        let Some((mut queue, task)) = queue.zip(tasks.first_mut().filter(|task| task.is_running())) else {
            txn.delete(marker)?;
            return Ok(None);
        };
        match task.stamp {
            Some(other) if stamp != Some(other) && now < task.next_ms + ABANDONED_MS => return Ok(None),
            Some(stamp) if now < task.next_ms => return Ok(Some(NextStep { stamp, wait_ms: task.next_ms - now })),
            _ => {}
        }
        let before = task.cursor.clone();
        let step = Move { source: &mut queue, task, targets: Vec::new(), messages: Vec::new(), bytes: 0 };
        let moved = step.run(txn).await?;
        txn.admit_as(if moved > 0 { Purpose::Adds } else { Purpose::Frees });
        if task.is_running() && task.cursor == before {
            return Ok(None);
        }
        let wait_ms = task.rate.map_or(0, |rate| (moved * 1000).div_ceil(rate.max(1)));
        let stamp = Token(digest::random(txn));
        task.moved += moved;
        task.stamp = Some(stamp);
        task.next_ms = now + wait_ms;
        queue.save_tasks(txn, tasks)?;
        Ok(Some(NextStep { stamp, wait_ms }))
    }
}

/// The state of one step of a task.
struct Move<'a> {
    source: &'a mut Queue,
    task: &'a mut Task,
    targets: Vec<Queue>,
    /// The messages that have left the source, each with its index in `targets`.
    messages: Vec<(usize, Message)>,
    bytes: usize,
}

impl Move<'_> {
    /// Updates the task's cursor and status, and returns the number of messages moved.
    async fn run(mut self, txn: &mut Txn) -> Result<u64> {
        let rest = match self.remaining(now_ms(txn)) {
            Some(range) => self.take_page(txn, range).await?,
            None => None,
        };
        match rest {
            Some(key) => self.task.cursor = key,
            None => self.task.status = Status::Completed,
        }
        self.deliver(txn).await
    }

    /// The rows that the task has yet to scan. In a FIFO queue these are the bodies, which keeps the order. In a
    /// standard queue they are the due rows, since a due row's key cannot be derived from a body.
    fn remaining(&self, now_ms: u64) -> Option<Interval> {
        let all = match self.source.name.is_fifo() {
            true => self.source.keys.bodies(Sequence(0), self.task.end.0),
            false => self.source.due_rows(self.source.meta.floor, now_ms)?,
        };
        all.intersection(&Interval::new(self.task.cursor.clone(), End::Unbounded).ok()?)
    }

    /// Takes one step's messages from the source. Returns the key at which the next step starts.
    async fn take_page(&mut self, txn: &mut Txn, range: Interval) -> Result<Option<Bytes>> {
        // Divide one second's worth of messages into steps of equal size.
        let rate = self.task.rate.map_or(STEP_MESSAGES, |rate| rate.max(1) as usize);
        let limit = rate / rate.div_ceil(STEP_MESSAGES);
        let (keys, rest) = txn.key_page(range, false, STEP_MESSAGES).await?;
        // Skip messages that arrived after the task started. Those that fail again and come back could otherwise keep
        // it running forever.
        let (sequences, keys): (Vec<_>, Vec<_>) =
            sequences(&keys)?.into_iter().zip(keys).filter(|(sequence, _)| *sequence < self.task.end).unzip();
        self.source.prefetch(txn, &sequences[..limit.min(sequences.len())]).await?;
        for (key, sequence) in keys.into_iter().zip(sequences) {
            if self.messages.len() >= limit || self.bytes >= STEP_BYTES || !self.take(txn, &key, sequence).await? {
                return Ok(Some(key));
            }
        }
        Ok(rest.map(|rest| rest.start().clone()))
    }

    /// Removes a message from the source. Returns false if the task must wait for it, or has failed.
    async fn take(&mut self, txn: &mut Txn, found: &Bytes, sequence: Sequence) -> Result<bool> {
        let now = now_ms(txn);
        let keys = self.source.keys.clone();
        let body = txn.peek(&keys.body(sequence)).await?.ok_or_else(error::damaged)?.value;
        let message: Message = rows::decode(&body)?;
        let group = message.group.as_ref().filter(|_| self.source.name.is_fifo());
        let is_hidden = match (rows::read::<Delivery>(txn, &keys.delivery(sequence)).await?, group) {
            (Some(last), _) => last.until_ms > now,
            (None, Some(id)) => rows::read::<u64>(txn, &keys.member(id, sequence)).await? > Some(now),
            (None, None) => false,
        };
        if is_hidden {
            return Ok(false);
        }
        let Some(target) = self.target(txn, &message).await? else { return Ok(false) };
        self.source.erase(txn, sequence)?;
        match group {
            Some(id) => {
                // All earlier messages have left, so a receive need not scan their tombstones.
                let group = Group { first: sequence, ..self.source.group(txn, id).await? };
                self.source.leave_group(txn, group, sequence)?;
            }
            None => txn.delete(found.clone())?,
        }
        self.bytes += body.len() + ROW_BYTES;
        self.messages.push((target, message));
        Ok(true)
    }

    /// Opens the destination of a message, or fails the task.
    async fn target(&mut self, txn: &mut Txn, message: &Message) -> Result<Option<usize>> {
        let Some(name) = self.task.destination.as_deref().or(message.source.as_deref()).and_then(Name::new) else {
            self.task.status = Status::Failed("CouldNotDetermineMessageSource".into());
            return Ok(None);
        };
        if let Some(index) = self.targets.iter().position(|target| target.name == name) {
            return Ok(Some(index));
        }
        // Without an explicit destination, the user's grants were checked only on the queues whose redrive policy names
        // the source. Write to no other.
        let is_checked = |target: &Queue| target.meta.settings.dead_letter_queue().as_ref() == Some(&self.source.name);
        let reason = match Queue::find(txn, name).await? {
            Some(target) if self.task.destination.is_some() || is_checked(&target) => {
                self.targets.push(target);
                return Ok(Some(self.targets.len() - 1));
            }
            Some(_) => "MessageSourceHasChangedItsRedrivePolicy",
            None => error::no_queue().query_code(),
        };
        self.task.status = Status::Failed(reason.into());
        Ok(None)
    }

    /// Appends the messages to their destinations as new ones. It bypasses deduplication, which could drop them.
    async fn deliver(mut self, txn: &mut Txn) -> Result<u64> {
        let count = self.messages.len() as u64;
        if self.source.name.is_fifo() {
            let key =
                |(index, message): &(usize, Message)| Some(self.targets[*index].keys.group(message.group.as_ref()?));
            let groups: Vec<_> = self.messages.iter().filter_map(key).collect();
            txn.peek_many(&groups).await?;
        }
        for (index, message) in self.messages {
            let id = digest::random(txn);
            let earlier = rows::EarlierReceives(0);
            let message = Message { id, sent_ms: now_ms(txn), source: None, earlier, ..message };
            let target = &mut self.targets[index];
            target.append(txn, &message, target.meta.settings.delay_s).await?;
        }
        self.targets.iter().try_for_each(|target| target.save(txn)).map(|()| count)
    }
}
