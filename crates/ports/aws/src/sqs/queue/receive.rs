//! Takes the due rows of a queue, and delivers their messages or moves them to the dead-letter queue.

use bytes::Bytes;
use drover_kit::adapter::{Row, Txn};

use super::Queue;
use crate::Result;
use crate::sqs::environment::Environment;
use crate::sqs::receipt::Receipt;
use crate::sqs::rows::{self, Delivery, Due, Group, Message, Sequence, Token, now_ms};
use crate::sqs::{digest, error};

pub(crate) const MAX_MESSAGES: usize = 10;
/// A receive takes no further message once it has read this much, or moved this many dead letters.
const MAX_BYTES: usize = 4 << 20;
const MAX_DEAD_LETTERS: usize = 10;
/// How long a dead letter stays hidden if its target is suspended.
const POSTPONE_MS: u64 = 20_000;
/// The most bodies that a receive prefetches for the other receives in the same transaction.
const READ_AHEAD: u64 = 256;
/// A receive that finds nothing saves the raised floor only if the stored one lags by this much, which limits the
/// writes of idle polling.
const FLOOR_LAG_MS: u64 = 1000;

pub(crate) struct Received {
    pub receipt: Receipt,
    pub message: Message,
    pub delivery: Delivery,
}

/// The work of one receive in one transaction.
pub(crate) struct Receive<'a> {
    queue: &'a mut Queue,
    environment: &'a Environment,
    wanted: usize,
    timeout_s: u64,
    messages: Vec<Received>,
    bytes: usize,
    dead_letters: usize,
}

impl<'a> Receive<'a> {
    pub fn new(queue: &'a mut Queue, environment: &'a Environment, wanted: usize, timeout_s: u64) -> Self {
        Self { queue, environment, wanted, timeout_s, messages: Vec::new(), bytes: 0, dead_letters: 0 }
    }

    /// Returns `None` if nothing is due. An empty list means that the receive has only passed tombstones, dead letters or
    /// postponed messages, and should run again. Saves the queue.
    pub async fn run(mut self, txn: &mut Txn) -> Result<Option<Vec<Received>>> {
        let now = now_ms(txn);
        let floor = self.queue.meta.floor;
        let Some(range) = self.queue.due_rows(floor, now) else { return Ok(None) };
        let (rows, rest) = txn.page(range, false, MAX_MESSAGES).await?;
        let is_idle = rows.is_empty() && rest.is_none();
        // The floor rises first, because rescheduling a row may have to lower it again.
        self.queue.meta.floor = rest.map_or(Due::after(now), |rest| self.queue.keys.due_at(rest.start()));
        self.read_ahead(txn, &rows).await?;
        for (key, row) in rows {
            let due = self.queue.keys.due_at(&key);
            if self.is_full() {
                self.queue.meta.floor = self.queue.meta.floor.min(due);
                break;
            } else if self.queue.name.is_fifo() {
                self.take_group(txn, rows::decode(&row.value)?).await?;
            } else {
                txn.delete(key)?;
                if let Some(at_ms) = self.take(txn, due.sequence, rows::decode(&row.value)?).await? {
                    self.queue.schedule(txn, Due { at_ms, ..due }, &true, rows::expiry_ms(&row)?)?;
                }
            }
        }
        if !is_idle || now >= floor.at_ms + FLOOR_LAG_MS {
            self.queue.save(txn)?;
        }
        Ok((!is_idle).then_some(self.messages))
    }

    fn is_full(&self) -> bool {
        self.messages.len() >= self.wanted || self.bytes >= MAX_BYTES || self.dead_letters >= MAX_DEAD_LETTERS
    }

    /// Prefetches bodies. New messages of a standard queue are mostly due in sequence, so one scan serves all receives
    /// in the transaction.
    async fn read_ahead(&self, txn: &mut Txn, due: &[(Bytes, Row)]) -> Result<()> {
        let keys = &self.queue.keys;
        if let Some((key, row)) = due.first().filter(|_| !self.queue.name.is_fifo())
            && !rows::decode::<bool>(&row.value)?
        {
            txn.page(keys.bodies(keys.due_at(key).sequence, READ_AHEAD), false, due.len().min(self.wanted)).await?;
        }
        Ok(())
    }

    /// Takes the first messages of a group, and blocks it while they are in flight.
    async fn take_group(&mut self, txn: &mut Txn, mut group: Group) -> Result<()> {
        let now = now_ms(txn);
        let keys = self.queue.keys.clone();
        let (members, rest) = txn.page(keys.members(&group), false, MAX_MESSAGES).await?;
        // The first message that is not taken, and when it becomes available.
        let mut next = rest.map(|rest| (keys.member_at(&group.id, rest.start()), now));
        let mut earlier = std::mem::take(&mut group.held);
        for (key, row) in members {
            let sequence = keys.member_at(&group.id, &key);
            let delayed_ms = rows::decode::<u64>(&row.value)?;
            let available_ms = earlier.iter().find(|(held, _)| *held == sequence).map_or(delayed_ms, |held| held.1);
            // A message that expires no longer blocks the next.
            let expiry_ms = rows::expiry_ms(&row)?;
            if self.is_full() || available_ms > now {
                next = Some((sequence, available_ms.min(expiry_ms).max(now)));
                break;
            }
            if let Some(until_ms) = self.take(txn, sequence, true).await? {
                group.held.push((sequence, until_ms.min(expiry_ms)));
                // The message was postponed. Stop here, so that no later one overtakes it.
                if self.messages.last().is_none_or(|last| last.receipt.sequence != sequence) {
                    next = Some((Sequence(sequence.0 + 1), now));
                    break;
                }
            } else {
                txn.delete(key)?;
                group.count = group.count.saturating_sub(1);
            }
        }
        // Messages of the earlier receive that were not delivered again stay with its consumer, as long as any of them
        // is in flight.
        earlier.retain(|(held, _)| next.is_some_and(|(next, _)| *held >= next));
        if earlier.iter().any(|(_, until_ms)| *until_ms > now) {
            group.held.extend(earlier);
        }
        let mut earliest_ms = now;
        match group.held.first().copied().or(next) {
            Some(first) => (group.first, earliest_ms) = first,
            None => group.count = 0,
        }
        self.queue.reschedule_group(txn, group, earliest_ms)
    }

    /// Delivers or postpones a message, and returns when it is due again. Returns `None` if it was moved as a dead letter.
    async fn take(&mut self, txn: &mut Txn, sequence: Sequence, may_have_delivery: bool) -> Result<Option<u64>> {
        let keys = [self.queue.keys.body(sequence), self.queue.keys.delivery(sequence)];
        let mut found = txn.peek_many(if may_have_delivery { &keys } else { &keys[..1] }).await?.into_iter();
        let body = found.next().flatten().ok_or_else(error::damaged)?;
        let previous = found.next().flatten().map(|row| rows::decode::<Delivery>(&row.value)).transpose()?;
        let message = rows::decode::<Message>(&body.value)?;
        let expiry_ms = rows::expiry_ms(&body)?;
        self.bytes += body.value.len();

        let now = now_ms(txn);
        let (count, first_received_ms) =
            previous.as_ref().map_or((0, now), |previous| (previous.count, previous.first_received_ms));
        let is_dead = self.queue.meta.settings.redrive.as_ref().is_some_and(|redrive| count >= redrive.max_receives);
        let target = is_dead.then(|| self.queue.meta.settings.dead_letter_queue()).flatten();
        if let Some(previous) = previous
            && target.as_ref().is_some_and(|target| !self.environment.try_target(target))
        {
            let until_ms = now + POSTPONE_MS;
            rows::write(txn, keys[1].clone(), &previous.released_at(until_ms), expiry_ms)?;
            return Ok(Some(until_ms));
        }
        // If the dead-letter queue does not exist, the message is delivered again instead.
        if let Some(name) = target
            && let Some(target) = Queue::find(txn, name).await?
        {
            self.queue.erase(txn, sequence)?;
            self.move_to(txn, target, message, count).await?;
            return Ok(None);
        }
        let token = Token(digest::random(txn));
        let until_ms = now + self.timeout_s * 1000;
        let group = message.group.clone().filter(|_| self.queue.name.is_fifo());
        let delivery =
            Delivery { token, count: count + 1, first_received_ms, received_ms: now, until_ms, expiry_ms, group };
        rows::write(txn, keys[1].clone(), &delivery, expiry_ms)?;
        let receipt = Receipt { generation: self.queue.meta.generation, sequence, token };
        self.messages.push(Received { receipt, message, delivery });
        Ok(Some(until_ms))
    }

    /// Appends a dead letter to `target`. It bypasses deduplication, which could drop the message.
    async fn move_to(&mut self, txn: &mut Txn, mut target: Queue, mut message: Message, receives: u64) -> Result<()> {
        self.dead_letters += 1;
        message.earlier.0 += receives;
        message.source = Some(self.queue.name.as_str().into());
        if target.name.is_fifo() {
            message.sent_ms = now_ms(txn);
            message.deduplication_id = Some(digest::uuid(message.id));
        }
        target.append(txn, &message, 0).await?;
        target.save(txn)
    }
}
