//! Runs a command on a whole range of one or several keyspaces, as one large transaction.
//!
//! Any write to the range would conflict with the transaction, so it reserves the range before its first snapshot, and
//! writers wait. As in a batch, the reservation is only an optimization: the command must still validate its reads.
//!
//! The command runs once for each keyspace, all at one snapshot. Each such *part* has the limits of a large
//! transaction, but they share its memory and its commit.

use std::sync::Arc;
use std::time::Duration;

use drover_coordinator::auxiliary_id;
use drover_front::{Large, Session, pause};
use drover_txn::{TransactionOptions, is_conflict};
use drover_types::{Interval, Reservation, TxnId};
use futures::future::{BoxFuture, join_all};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::adapter::large::{MAX_LARGE_TIME, RENEWAL_PERIOD};
use crate::adapter::rewrite::{MAX_WINDOW, Rewrite};
use crate::adapter::{Command, Result, Store, Txn, commit};

/// How far ahead expiries are postponed after the first conflict, besides a multiple of the run's duration.
const MIN_WINDOW: Duration = Duration::from_secs(2);
/// Limit on retries after a conflict. Once the range is reserved and its expiries are postponed, only repeated
/// failovers cause further conflicts.
const MAX_CONFLICTS: u32 = 8;

/// Runs `command` in each of the stores, and commits all its writes at one timestamp. The caller has checked that
/// `session` may write `range` in them. Callers must list stores in the same order, so that they take turns.
///
/// `missing` names the keyspaces that the command would cover if they existed. If one is created before the command takes
/// effect, this changes nothing and returns `false`.
///
/// # Errors
/// As in [`Store::run`].
pub fn run_exclusive(
    stores: Vec<Arc<Store>>,
    missing: Vec<String>,
    session: Session,
    range: Interval,
    command: impl Command<()>,
) -> BoxFuture<'static, Result<bool>> {
    let command = Box::new(command);
    let exclusive = Exclusive { stores, missing, session, range, command, rewrites: Vec::new(), window: MIN_WINDOW };
    // The commit must run to its end even if the client leaves.
    let task = tokio::spawn(exclusive.drive());
    Box::pin(async move {
        task.await.unwrap_or_else(|_| {
            Err(drover_types::Error::unknown(drover_types::Reason::Internal, "the transaction ended without a result"))
        })
    })
}

struct Exclusive {
    stores: Vec<Arc<Store>>,
    missing: Vec<String>,
    session: Session,
    range: Interval,
    command: Box<dyn Command<()>>,
    /// For each store, the expiries to rewrite before the next run, and how far ahead.
    rewrites: Vec<Option<Rewrite>>,
    window: Duration,
}

impl Exclusive {
    async fn drive(mut self) -> Result<bool> {
        let Some(first) = self.stores.first() else { return Ok(true) };
        let arrived = Instant::now();
        let mut conflicts = 0;
        let large = Arc::new(pause::retry(|| first.attachment().large()).await?);
        loop {
            let id = TxnId(rand::random());
            let started = Instant::now();
            let renewals = self.reserve(id).await;
            let result = large.run(None, Box::pin(self.run(id, &large))).await;
            drop(renewals);
            let mut releases = Vec::new();
            for (store, held) in self.reservations(id) {
                releases.push(reserve(store, held.release(), None));
            }
            join_all(releases).await;
            let Err(error) = result else { return Ok(true) };
            if error.is_unknown() || arrived.elapsed() > MAX_LARGE_TIME {
                return Err(error);
            }
            if large.check_missing(&self.missing).await.is_err_and(|error| is_conflict(error.reason)) {
                return Ok(false);
            }
            if is_conflict(error.reason) && conflicts < MAX_CONFLICTS {
                sleep(TransactionOptions::default().backoff(conflicts, rand::random())).await;
                conflicts += 1;
                continue;
            }
            let delays = join_all(self.stores.iter().map(|store| store.is_delayed_by_large(&error, started)));
            if !pause::explains(&error, started) && !delays.await.contains(&true) {
                return Err(error);
            }
        }
    }

    /// The reservation of transaction `id` in each store. A leader keeps one reservation per id and may lead several of
    /// the keyspaces, so each reservation uses its own auxiliary id. A transaction and its auxiliary ids pass each
    /// other's reservations, so none of these blocks the transaction.
    fn reservations(&self, id: TxnId) -> Vec<(&Arc<Store>, Reservation)> {
        let mut all = Vec::new();
        let range = &self.range;
        for (number, store) in (0..).zip(&self.stores) {
            all.push((store, Reservation::new(auxiliary_id(id, number), vec![range.clone()], Duration::MAX)));
        }
        all
    }

    /// Reserves the range in one store after the other. Until the result is dropped, renews the reservations and the
    /// notices that keep the delayed commands from timing out.
    async fn reserve(&self, id: TxnId) -> JoinSet<()> {
        let mut renewals = JoinSet::new();
        let mut is_granted = true;
        for (store, reservation) in self.reservations(id) {
            // After one failure, as in an outage, skip the remaining stores. Their renewal tasks reserve them later.
            is_granted = is_granted && reserve(store, reservation.clone(), None).await;
            let store = Arc::clone(store);
            renewals.spawn(async move {
                let renew = async {
                    loop {
                        sleep(RENEWAL_PERIOD).await;
                        reserve(&store, reservation.clone(), Some(2 * RENEWAL_PERIOD)).await;
                    }
                };
                tokio::join!(renew, store.post_notices());
            });
        }
        renewals
    }

    async fn run(&mut self, id: TxnId, large: &Arc<Large>) -> Result<()> {
        for (store, rewrite) in self.stores.iter().zip(std::mem::take(&mut self.rewrites)) {
            if let Some(rewrite) = rewrite
                && let Err(error) = rewrite.run(store, auxiliary_id(id, 0), self.window, false).await
            {
                tracing::debug!(%error, "failed to rewrite expiries; the next run may conflict");
            }
        }
        let started = Instant::now();
        let at = self.stores[0].background.next_timestamp(None).await?;
        let mut parts: Vec<Txn> = Vec::new();
        for store in &self.stores {
            let mut txn = Txn::begin_part(store, id, at, large);
            txn.act_for(store.attachment().bind(&self.session));
            // The parts share one memory limit, so charge this part for the memory of the earlier ones.
            txn.hold(parts.last().map_or(0, Txn::memory_bytes))?;
            let savepoint = txn.savepoint();
            let result = self.command.run(&mut txn).await;
            txn.end_job(savepoint, result).await?;
            parts.push(txn);
        }
        let result = self.commit(id, large, &mut parts).await;
        if result.is_ok() {
            parts.iter_mut().for_each(Txn::notify_sweeper);
        } else {
            self.window = (2 * self.window).max(4 * started.elapsed()).min(MAX_WINDOW);
            let plan = |txn: &mut Txn| txn.take_restore().or_else(|| txn.take_postponement(self.window));
            self.rewrites = parts.iter_mut().map(plan).collect();
        }
        result
    }

    async fn commit(&self, id: TxnId, large: &Large, parts: &mut [Txn]) -> Result<()> {
        let mut requests = Vec::new();
        for (store, txn) in self.stores.iter().zip(parts) {
            let (mutations, reads) = txn.take_changes()?;
            requests.push((store, commit::request(id, txn.now(), mutations, reads)));
        }
        // A transaction that writes nothing is serialized at its snapshot.
        let Some(writer) = requests.iter().position(|(_, part)| !part.mutations.is_empty()) else {
            return large.check_missing(&self.missing).await;
        };
        let (store, first) = requests.remove(writer);
        let start_ts = first.start_ts;
        let primary = first.mutations[0].key.clone();
        let others = requests.into_iter().map(|(store, part)| (store.attachment(), part)).collect();
        let result = large.commit_across((store.attachment(), first), others, self.missing.clone(), None).await;
        commit::outcome(store, &store.background.finishing(), id, start_ts, primary, result.map(drop)).await
    }
}

/// Takes, renews or releases a reservation. Returns whether that succeeded.
async fn reserve(store: &Store, reservation: Reservation, timeout: Option<Duration>) -> bool {
    Box::pin(store.background.reserve_ranges(store.attachment().id(), reservation, timeout)).await == Ok(true)
}
