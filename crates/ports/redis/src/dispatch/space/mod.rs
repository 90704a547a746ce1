//! Decides which writes a *full* database admits: one that is over its quota, or whose disks are in their reserve. The
//! producers of job queues are refused, while workers can still drain them. Here, a *job* is an entry of such a queue.
//!
//! # Model
//!
//! A *unit* is a command, an `EXEC` or a script. Only those of its commands that changed something count.
//!
//! | The unit | is admitted as |
//! |---|---|
//! | pops, or moves many jobs | [`Purpose::Takes`], which is refused early, so that the jobs in flight can still finish |
//! | only removes, sets expiries, or stores a cursor | [`Purpose::Frees`] |
//! | adds, with or without removing | [`Purpose::Finishes`] |
//!
//! A unit that adds must also pay for the bytes by which it grows the stored rows, or it is refused as
//! [`Purpose::Adds`]. A worker writes on any connection of its pool and through any node, so these pay in turn:
//!
//! 1. the credit of the `taken` jobs whose ids it contains, on this node;
//! 2. the `balance` that its connection has earned by taking jobs out of the database;
//! 3. the credit of those jobs on the other nodes, or its copy in the `ledger`;
//! 4. a pool of the `allowance`. *Updates*, such as `HSET`, have one that is open to every client. *Stores*, such as
//!    pushes, do not.
//!
//! # Invariants
//!
//! - No key or value earns credit or exempts a write. Looking like one of the `libraries` only selects a pool.
//! - Credit for a job's own size is always honoured, because a refused retry can lose the job. Workers that grow the
//!   database too far are stopped at their next pop instead, where they `wait` if they can.
//! - A recognized retry that nothing pays for waits too, and is never refused.

mod allowance;
mod balance;
mod ledger;
mod libraries;
mod shared;
mod taken;
mod tally;
mod wait;

use allowance::{Growth, Pool};
use balance::Balance;
use bytes::Bytes;
use drover_front::Session;
use drover_kit::adapter::{Purpose, Result, Txn};
use drover_types::KeyspaceId;
pub(crate) use ledger::keep_credit;
pub(super) use libraries::is_retry;
use parking_lot::{Mutex, MutexGuard};
pub(crate) use shared::{Space, admit_script};
pub(crate) use taken::Claim;
use taken::Take;
use tally::{COMMAND_BYTES, Tally};
pub(crate) use wait::Wait;

use crate::forward::Changes;
use crate::{Client, Context, Node, Reply};

/// A unit that removes something and adds more than this is taken to move jobs in bulk. Refusing it loses no job.
const BULK_BYTES: usize = 4 << 20;
/// An update up to this size is free if it only overwrites. A larger one is not, because old versions fill a disk too.
const OVERWRITE_BYTES: usize = 4 << 10;

/// A connection's credit, and the changes of the unit that it is running.
#[derive(Default)]
struct Account {
    tally: Tally,
    balance: Balance,
    /// The balance before the running step changed it.
    initial: Option<Balance>,
    wait: Option<Wait>,
}

/// Ends a step of a connection, and returns what it must wait for. A step that has failed gets its balance back.
pub(crate) fn end_step(client: &Client, has_failed: bool) -> Option<Wait> {
    let mut account = account(client.session().ok()?);
    account.balance = account.initial.take().filter(|_| has_failed).unwrap_or(account.balance);
    account.wait.take()
}

fn account(session: &Session) -> MutexGuard<'_, Account> {
    session.state::<Mutex<Account>>().lock()
}

fn take_tally(context: &Context) -> Tally {
    context.session.as_ref().map(|session| std::mem::take(&mut account(session).tally)).unwrap_or_default()
}

/// Counts a write command that has changed rows towards the running unit.
pub(super) fn record(context: &Context, name: &'static str, command: &[Bytes], growth: isize, event_bytes: usize) {
    if let Some(session) = &context.session {
        account(session).tally.add(name, command, growth);
        account(session).tally.event_bytes += event_bytes;
    }
}

/// Takes the changes of a forwarded unit on its executor, to send them to the origin.
pub(crate) fn take_changes(context: &Context) -> Changes {
    let tally @ Tally { pops, unschedules, added_bytes, .. } = take_tally(context);
    let removed_bytes = (added_bytes + tally.freed_bytes()) as u64;
    Changes { pops, unschedules, removed_bytes, added_bytes: added_bytes as u64 }
}

/// Decides the [`Purpose`] of one unit. The unit earns or spends credit only once, even if it runs again after a
/// conflict, unless it then adds much more.
#[derive(Default)]
pub(crate) struct Admission {
    /// The `added_bytes` of the run that has paid.
    settled_bytes: Mutex<Option<usize>>,
    /// The claim of that run. Each later run must spend it in the `ledger` again.
    claim: Mutex<Claim>,
}

impl Admission {
    pub fn begin(&self, context: &Context) {
        take_tally(context);
    }

    /// Tells `txn` how to admit what the unit has written since [`Admission::begin`].
    pub async fn end(&self, context: &Context, txn: &mut Txn, reply: Option<&Reply>) -> Result<()> {
        let is_waiting = || context.session.as_ref().is_some_and(|session| account(session).wait.is_some());
        if !is_waiting() {
            self.admit(context, txn, reply).await?;
        }
        if is_waiting() { Err(Wait::error()) } else { Ok(()) }
    }

    async fn admit(&self, context: &Context, txn: &mut Txn, reply: Option<&Reply>) -> Result<()> {
        let tally = take_tally(context);
        let purpose = match tally.added_bytes {
            added if tally.pops || tally.removes && added > BULK_BYTES => Purpose::Takes,
            0 => Purpose::Frees,
            // Not `Adds` even while there is space: if the disk fills before the adapter checks it, the unit would be
            // refused without having tried its credit.
            _ => Purpose::Finishes,
        };
        txn.admit_as(purpose);
        let keyspace = txn.keyspace().filter(|_| !tally.commands.is_empty());
        let (Some(node), Some(session), Some(keyspace)) = (&context.node, &context.session, keyspace) else {
            return Ok(());
        };
        let is_full = !txn.has_space(Purpose::Adds);
        let is_settled = self.settled_bytes.lock().is_some_and(|paid| tally.added_bytes <= paid + OVERWRITE_BYTES);
        if !is_full {
            node.space.reset(session, keyspace);
            account(session).balance.renew(&tally);
        } else if is_settled {
            let claim = self.claim.lock().clone();
            Box::pin(ledger::pay(txn, &claim)).await?;
        } else {
            let unit = Unit { node, session, keyspace, database: context.database, tally: &tally, claim: &self.claim };
            if !txn.has_space(purpose) {
                let is_retry = tally.library_pool(0) == Some(Pool::Returns);
                let wait = Wait { keyspace, bytes: 0, is_for_disk: true, is_retry };
                account(session).wait = (tally.blocks || tally.completes || is_retry).then_some(wait);
                return unit.refuse();
            }
            if !Box::pin(unit.settle(txn)).await? {
                txn.admit_as(Purpose::Adds);
                return unit.refuse();
            }
            *self.settled_bytes.lock() = Some(tally.added_bytes);
        }
        // Remember popped jobs even while there is space, because the database may fill before the worker finishes.
        let ids = if let Some(reply) = reply.filter(|_| tally.pops) {
            node.space.taken.lock().remember(context.database, reply, Take::of(&tally, is_full))
        } else if let Some(job) = tally.unscheduled.filter(|_| is_full && purpose == Purpose::Frees) {
            node.space.taken.lock().remember_unscheduled(context.database, &job)
        } else {
            return Ok(());
        };
        let is_stored = is_full && ledger::grant(node, txn, &ids, purpose);
        node.space.taken.lock().add_latest(context.database, &ids, is_stored);
        Ok(())
    }

    /// Updates the credit for a unit that ran on another node. Nothing is spent, because an executor commits only while
    /// there is space.
    pub fn end_forwarded(&self, context: &Context, changes: &Changes, reply: &Reply) {
        let (Some(node), Some(session)) = (&context.node, &context.session) else { return };
        let Changes { pops, unschedules, .. } = *changes;
        let added_bytes = changes.added_bytes as usize;
        let growth = changes.added_bytes as isize - changes.removed_bytes as isize;
        let tally = Tally { pops, unschedules, growth, added_bytes, ..Tally::default() };
        account(session).balance.renew(&tally);
        if pops {
            let mut taken = node.space.taken.lock();
            let ids = taken.remember(context.database, reply, Take::of(&tally, false));
            taken.add_latest(context.database, &ids, false);
        }
    }
}

/// A unit that has written to a full database.
struct Unit<'a> {
    node: &'a Node,
    session: &'a Session,
    keyspace: KeyspaceId,
    database: Option<u8>,
    tally: &'a Tally,
    claim: &'a Mutex<Claim>,
}

impl Unit<'_> {
    /// Leaves it to the adapter to answer `OOM`, unless the client needs a temporary error.
    fn refuse(&self) -> Result<()> {
        let connects = self.tally.commands.iter().any(|(name, key, _)| libraries::connects_celery(name, key));
        if connects { Err(Wait::timed_out()) } else { Ok(()) }
    }

    /// Earns and spends credit, and returns whether the unit is admitted. A refused unit earns nothing.
    async fn settle(&self, txn: &mut Txn) -> Result<bool> {
        let Self { node, session, keyspace, tally, .. } = *self;
        let growth = shared::observe(node, session, keyspace);
        let adds = tally.added_bytes > 0;
        let bytes = if adds || tally.pops { txn.grown_bytes().await?.saturating_sub(tally.event_bytes) } else { 0 };
        // A script may complete one job and take the next. It stops last, and not at all if it frees what it adds.
        let stops_at = if adds && !tally.removes { Growth::Excessive } else { Growth::Runaway };
        if tally.pops && growth >= stops_at && !(adds && tally.removes && bytes == 0) {
            let wait = Wait { keyspace, bytes: 0, is_for_disk: false, is_retry: false };
            account(session).wait = (tally.blocks || tally.completes).then_some(wait);
            return Ok(false);
        }
        let mut balance = account(session).balance;
        account(session).initial.get_or_insert(balance);
        if tally.pops || growth == Growth::Allowed {
            balance.earn(tally);
        }
        if adds && !self.pay(txn, &mut balance, bytes.saturating_sub(tally.reservation_bytes()), growth).await? {
            if tally.stores && account(session).wait.is_none() {
                account(session).balance.mark_producer(tally);
            }
            return Ok(false);
        }
        account(session).balance = balance;
        node.space.allowance(keyspace, |allowance| allowance.record(bytes, tally.freed_bytes()));
        Ok(true)
    }

    async fn pay(&self, txn: &mut Txn, balance: &mut Balance, grown_bytes: usize, growth: Growth) -> Result<bool> {
        let Self { node, session, keyspace, database, tally, .. } = *self;
        let may_be_free = !tally.only_adds() || !tally.stores && tally.added_bytes <= OVERWRITE_BYTES;
        let bytes = if may_be_free { grown_bytes } else { grown_bytes.max(COMMAND_BYTES) };
        let mut claim = Claim::new(keyspace.0, &tally.words, bytes, tally.only_stores());
        claim.database = session.exceeded_quota(keyspace).and(database).map(u32::from);
        claim.is_runaway = growth == Growth::Runaway;
        let unnamed = tally.elements.iter().map(|element| taken::fingerprint(element));
        claim.ids.extend(unnamed.filter(|id| Some(*id) != balance.refused));
        self.claim.lock().clone_from(&claim);
        let stored_bytes = ledger::pay(txn, &claim).await?;
        let mut owed = bytes - node.space.pay(&claim);
        // A pop earns both kinds of credit, but its bytes may return only once.
        balance.spend(tally, bytes - owed);
        if balance.pay(tally, owed) {
            return Ok(true);
        }
        let library = tally.library_pool(bytes);
        if !claim.ids.is_empty() {
            claim.bytes = owed as u64;
            let is_likely_retry = matches!(library, Some(Pool::Returns | Pool::Excess));
            owed -= shared::claim_elsewhere(node, &claim, is_likely_retry).await;
        }
        owed = owed.min(bytes - stored_bytes);
        // A small push grows the rows by more than its size when it makes a list outgrow its metadata row.
        if owed > tally.added_bytes && balance.pay(tally, tally.added_bytes) {
            owed -= tally.added_bytes;
        }
        let is_worker = owed < bytes || balance.is_worker && !tally.only_stores();
        let owed = if is_worker || may_be_free { owed } else { owed.max(tally.added_bytes) };
        // Sidekiq pushes a job that is due exactly as a new one. Only its credit tells them apart.
        let is_covered = tally.only_stores() && !tally.elements.is_empty() && owed + tally.added_bytes <= bytes;
        let library = if is_covered { Some(Pool::Returns) } else { library };
        // The open pool comes first, which keeps the others for the time when a producer has emptied it.
        let pools = [(!tally.only_stores()).then_some(Pool::Updates), is_worker.then_some(Pool::Excess), library];
        let spend = |pool| node.space.allowance(keyspace, |allowance| allowance.spend(pool, owed));
        let is_paid = owed == 0 || pools.into_iter().flatten().any(spend);
        let is_retry = library == Some(Pool::Returns);
        let wait = Wait { keyspace, bytes: if is_retry { owed } else { grown_bytes }, is_for_disk: false, is_retry };
        account(session).wait = (!is_paid && (is_retry || tally.completes)).then_some(wait);
        Ok(is_paid)
    }
}
