//! Turns expiries into `expired` events. Each row starts with `00 00 x` and the setting's epoch:
//!
//! | rest of the key | value |
//! |---|---|
//! | `k` id | the time of a key's timer, in Unix milliseconds |
//! | `t` time id | the key's name |
//!
//! The id is the first half of the SHA-256 of the metadata row's key. Integers have 8 big-endian bytes.
//!
//! The event is written by the transaction that replaces the key's `k` row, which it has read. Only one such transaction
//! commits: a node's poll, or a command that creates the key again.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use drover_kit::adapter::{Job, Purpose, Store, Txn};
use drover_types::{End, Interval};
use futures::future::{BoxFuture, OptionFuture, join};
use ring::digest::{SHA256, digest};
use tokio::time::{Instant, sleep};

use super::{Event, Setting};
use crate::rows::{meta_key, with_prefix};
use crate::view::native;
use crate::{Context, Db, Result};

const PREFIX: &[u8] = b"\0\0x";
/// Has the epoch while `expired` is on. A revert runs outside the port, and cannot ask it.
const EPOCH_ROW: Bytes = Bytes::from_static(b"\0\0y");
const PAGE_ROWS: usize = 256;
pub(super) const RETRY: Duration = Duration::from_secs(1);
/// The mean time between a node's polls. It varies, so that the nodes rarely conflict.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A poll starts this long before the previous one, which skips most tombstones. A timer can commit after it is due, so
/// one in `POLLS_PER_ROUND` starts at the beginning.
const LOOKBACK_MS: u64 = 3000;
const POLLS_PER_ROUND: usize = 120;
const BACKFILL_PAUSE: Duration = Duration::from_secs(3600);

type Step = for<'a> fn(Timers, &'a mut Db<'_>, Interval) -> BoxFuture<'a, Result<Option<Interval>>>;

/// A key and its timer, with times in Unix milliseconds.
#[derive(Clone, Copy)]
pub(super) struct KeyState {
    pub exists: bool,
    expire_at: Option<u64>,
    timer: Option<u64>,
}

impl KeyState {
    /// With `validate`, the rows join the read set.
    pub async fn read(db: &mut Db<'_>, timers: Option<Timers>, names: &[Bytes], validate: bool) -> Result<Vec<Self>> {
        let times = match timers {
            Some(timers) => timers.times(db.txn, names, validate).await?,
            None => vec![None; names.len()],
        };
        let keys = db.summaries(names, validate).await?.into_iter().map(|key| key.map(|key| key.expire_at));
        let state = |(key, timer): (Option<_>, _)| Self { exists: key.is_some(), expire_at: key.flatten(), timer };
        Ok(keys.zip(times).map(state).collect())
    }
}

/// The timers of a setting's epoch.
#[derive(Clone, Copy)]
pub(crate) struct Timers(pub(super) Setting);

impl Timers {
    fn row(self, parts: &[&[u8]]) -> Bytes {
        [PREFIX, &self.0.epoch.to_be_bytes(), &parts.concat()].concat().into()
    }

    /// The `k` row of the key with this metadata row.
    pub fn key_row(self, meta_row: &[u8]) -> Bytes {
        self.row(&[b"k", &digest(&SHA256, meta_row).as_ref()[..16]])
    }

    async fn times(self, txn: &mut Txn, names: &[Bytes], validate: bool) -> Result<Vec<Option<u64>>> {
        let keys: Vec<_> = names.iter().map(|name| self.key_row(&meta_key(name))).collect();
        let rows = if validate { txn.get_many(&keys).await? } else { txn.peek_many(&keys).await? };
        Ok(rows.into_iter().map(|row| row?.value.try_get_u64().ok()).collect())
    }

    fn replace(self, txn: &mut Txn, name: &Bytes, old: Option<u64>, new: Option<u64>) -> Result<()> {
        let key_row = self.key_row(&meta_key(name));
        let time_row = |at: u64| self.row(&[b"t", &at.to_be_bytes(), &key_row[key_row.len() - 16..]]);
        if let Some(at) = old.filter(|_| old != new) {
            txn.delete(time_row(at))?;
            txn.delete(key_row.clone())?;
        }
        if let Some(at) = new.filter(|_| old != new) {
            txn.put(time_row(at), name.clone(), None)?;
            txn.put(key_row.clone(), at.to_be_bytes().to_vec().into(), None)?;
        }
        Ok(())
    }

    /// Moves a key's timer to `at`. If the key had expired, returns the event, which the caller must publish.
    pub(super) fn update(self, db: &mut Db<'_>, name: &Bytes, old: KeyState, at: Option<u64>) -> Result<Option<Event>> {
        self.replace(db.txn, name, old.timer, at)?;
        let has_expired = !old.exists && old.timer.is_some_and(|due| due <= db.now_ms().unsigned_abs());
        Ok(has_expired.then(|| Event::new('x', "expired", name)))
    }

    /// Deletes the timers of flushed keys. Long names may have their short form.
    pub async fn cancel(self, txn: &mut Txn, names: &[Bytes]) -> Result<()> {
        let times = self.times(txn, names, true).await?;
        names.iter().zip(times).try_for_each(|(name, old)| self.replace(txn, name, old, None))
    }

    /// Moves the timers of keys that a revert has written. It sends no events.
    pub async fn follow_revert(db: &mut Db<'_>, names: &[Bytes]) -> Result<()> {
        let row = db.txn.peek(&EPOCH_ROW).await?;
        let Some(epoch) = row.and_then(|mut row| row.value.try_get_u64().ok()) else { return Ok(()) };
        Self(Setting { epoch, ..Setting::default() }).settle(db, names).await
    }

    /// Records the epoch, and deletes a page of the rows of earlier ones. Returns the rest of `range`.
    async fn purge(self, db: &mut Db<'_>, range: Interval) -> Result<Option<Interval>> {
        let epoch = self.0.timers().map(|_| self.0.epoch.to_be_bytes().to_vec());
        db.txn.put(EPOCH_ROW, epoch.unwrap_or_default().into(), None)?;
        db.txn.admit_as(Purpose::Frees);
        let (keys, rest) = db.txn.key_page(range, false, PAGE_ROWS).await?;
        keys.into_iter().try_for_each(|key| db.txn.delete(key))?;
        Ok(rest)
    }

    /// Makes the timers of these distinct keys match their expiries.
    async fn settle(self, db: &mut Db<'_>, names: &[Bytes]) -> Result<()> {
        for (name, state) in names.iter().zip(KeyState::read(db, Some(self), names, true).await?) {
            if let Some(event) = self.update(db, name, state, state.expire_at)? {
                event.publish(db.txn, self.0.flags)?;
            }
        }
        Ok(())
    }

    /// Fires the due timers in one page from the start of `range` on, and returns the rest.
    async fn fire(self, db: &mut Db<'_>, range: Interval) -> Result<Option<Interval>> {
        let end = End::Key(self.row(&[b"t", &db.now_ms().to_be_bytes()]));
        let Ok(due) = Interval::new(range.start().clone(), end) else { return Ok(None) };
        let (rows, rest) = db.txn.page(due, false, PAGE_ROWS).await?;
        rows.iter().try_for_each(|(key, _)| db.txn.delete(key.clone()))?;
        let names: Vec<_> = rows.into_iter().map(|(_, row)| row.value).collect();
        db.txn.admit_as(Purpose::Frees);
        self.settle(db, &names).await.map(|()| rest)
    }

    /// Gives the keys in a page of `range` the timers that they lack, and returns the rest.
    async fn backfill(self, db: &mut Db<'_>, range: Interval) -> Result<Option<Interval>> {
        let (mut names, rest) = db.names(range, PAGE_ROWS).await?;
        for name in &mut names {
            *name = db.whole_name(name.clone()).await?;
        }
        // Only the keys that need a change join the read set, so that busy keys cause no conflicts.
        let mut states = KeyState::read(db, Some(self), &names, false).await?.into_iter();
        names.retain(|_| states.next().is_some_and(|state| state.timer != state.expire_at));
        self.settle(db, &names).await.map(|()| rest)
    }

    /// Purges the stale timers of one database. If `expired` is on, also fires and backfills, and never returns.
    pub(super) async fn run(self, store: &Arc<Store>) {
        let fire = async {
            let mut since_ms = 0;
            for poll in (0..POLLS_PER_ROUND).cycle() {
                let start = Interval::point(self.row(&[b"t", &u64::to_be_bytes(if poll == 0 { 0 } else { since_ms })]));
                since_ms =
                    self.scan(store, start, |this, db, range| Box::pin(this.fire(db, range))).await - LOOKBACK_MS;
                sleep(POLL_INTERVAL.mul_f64(rand::random_range(0.5..1.5))).await;
            }
        };
        let backfill = async {
            loop {
                self.scan(store, with_prefix(b""), |this, db, range| Box::pin(this.backfill(db, range))).await;
                sleep(BACKFILL_PAUSE).await;
            }
        };
        let stale = Interval::new(PREFIX, End::Key(self.row(&[]))).expect("the end extends the prefix");
        let purge = self.scan(store, stale, |this, db, range| Box::pin(this.purge(db, range)));
        tokio::join!(purge, OptionFuture::from(self.0.timers().map(|_| join(fire, backfill))));
    }

    /// Runs `step` on each page of `range` until it succeeds, at a duty cycle of 50%. Returns the last snapshot's time.
    async fn scan(self, store: &Arc<Store>, mut range: Interval, step: Step) -> u64 {
        loop {
            let page = range.clone();
            let started = Instant::now();
            let job = Job::from_fn(Vec::new(), Vec::new(), move |txn| {
                let page = page.clone();
                let context = Context::default();
                Box::pin(async move { step(self, &mut Db::new(txn, &context), page).await.map_err(native) })
            });
            let done = store.run_one(&store.attachment().background(), job).await;
            let pause = if done.is_ok() { RETRY.min(started.elapsed()) } else { RETRY };
            match done.map(|done| (done.output, done.snapshot)) {
                Ok((Some(rest), _)) => range = rest,
                Ok((None, snapshot)) => return snapshot.physical().unix_ms(),
                Err(error) => tracing::debug!(%error, "failed to process the timers of expiring keys; trying again"),
            }
            sleep(pause).await;
        }
    }
}
