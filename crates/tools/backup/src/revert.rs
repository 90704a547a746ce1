//! Puts a range back as it was, from the cluster's own history. `docs/internals/design/0029-revert.md` has the reasons.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use drover_client::{Client, Interval, Timestamp};
use drover_types::revert_marker::RevertMarker;
use futures::TryStreamExt;
use tokio::task::JoinSet;

use crate::cluster::first_row;
use crate::error::refuse;
use crate::markers::Markers;
use crate::patch::{Patcher, get_some};
use crate::plan::patch::Rules;
use crate::plan::restore::dated;
use crate::plan::revert::check_existed;
use crate::{Cluster, Connection, Existing, Outcome, Progress, Read, Result, Tally};

const BATCH_KEYS: usize = 1_024;
const PARALLEL: usize = 4;
/// How many of the newest audit events are searched for the creation of a keyspace. Deletions can take 5,000.
const AUDIT_EVENTS: u32 = 6_000;

/// The changes that a [`Revert`] undoes are those after `to`, up to and including `until`.
#[derive(Debug, Clone, Copy)]
pub struct RevertPeriod {
    pub to: Timestamp,
    pub until: Timestamp,
}

/// Undoes the changes to a range in `(to, until]`, except on keys that have changed again since.
///
/// Its only state is in the history. Hold the snapshot at `to`, or it fails once that is collected.
pub struct Revert {
    pub(crate) cluster: Arc<dyn Cluster>,
    pub(crate) range: Interval,
    pub(crate) to: Timestamp,
    pub(crate) until: Timestamp,
    pub(crate) existing: Existing,
    pub(crate) undo: bool,
    /// The prefixes that `default` refuses.
    pub(crate) refused: Vec<Bytes>,
}

impl Revert {
    /// Defines a revert in the keyspace of `client`. Refuses a served keyspace, even a detached one, and one that
    /// is not known to have existed at `to`.
    pub async fn new(client: &Client, range: Interval, period: RevertPeriod, existing: Existing) -> Result<Self> {
        let RevertPeriod { to, until } = period;
        let now = client.now().await?;
        if to.max(until) > now {
            let [later, now] = [to.max(until), now].map(dated);
            refuse!("{later} is in the future: the cluster's time is {now}; nothing was changed");
        }
        if to > until {
            refuse!("--until, {}, is before --to, {}; nothing was changed", dated(until), dated(to));
        }
        let cluster = Arc::new(Connection::new(client.clone(), String::new()));
        let revert = Self { cluster, range, to, until, existing, undo: false, refused: Vec::new() };
        if client.keyspace_id() != 0 {
            return revert.check_keyspace(client).await.map(|()| revert);
        }
        let keyspaces = match revert.cluster.keyspaces().await {
            // Only a key that equals such a prefix needs this. The cluster then refuses its write.
            Err(error) if error.is_permission_denied() => Vec::new(),
            found => found?.named,
        };
        Ok(Self { refused: keyspaces.into_iter().filter(|one| one.refuse).map(|one| one.prefix).collect(), ..revert })
    }

    /// A keyspace reads as empty, or as its prefix, before its creation. A revert to such a time would delete its keys
    /// instead of bringing back those that had its name then, so this requires proof that it existed at `to`.
    async fn check_keyspace(&self, client: &Client) -> Result<()> {
        let name = client.keyspace_name();
        let to = self.to;
        let keyspace = client.keyspace_status(name, false).await?;
        if let Some(served) = keyspace.served {
            refuse!(
                "keyspace {name} serves {}, whose rows depend on each other, so they cannot be reverted one by one; \
                 nothing was changed; use `drover revert`",
                served.protocol
            );
        }
        // Ids are never reused, so an old key is proof, unless it may have come from a prefix.
        let existed = match keyspace.prefix.is_empty() {
            true => first_row(&*self.cluster, &self.range, to).await?.is_some(),
            false => (1..=to.raw()).contains(&keyspace.switch_ts),
        };
        if existed {
            return Ok(());
        }
        let events = match client.audit_events(AUDIT_EVENTS).await {
            Err(error) if error.is_permission_denied() => None,
            events => Some(events?),
        };
        check_existed(name, &keyspace.prefix, to, events.as_deref())
    }

    /// Makes a run take back the writes of this revert, except on keys that have changed again since. The range may
    /// differ from that of the earlier runs.
    #[must_use]
    pub fn undo(self, undo: bool) -> Self {
        Self { undo, ..self }
    }

    /// Returns what [`Revert::run`] would return.
    pub async fn preview(&self, began: Timestamp, progress: &Progress) -> Result<Tally> {
        self.pass(began, true, progress).await
    }

    /// Writes the keys. `began` is the cluster's time before the first run; pass it again to resume or to undo. The
    /// result of a resume includes what earlier runs wrote.
    pub async fn run(&self, began: Timestamp, progress: &Progress) -> Result<Tally> {
        self.pass(began, false, progress).await
    }

    async fn pass(&self, began: Timestamp, dry_run: bool, progress: &Progress) -> Result<Tally> {
        if !(self.until..=self.cluster.now().await?).contains(&began) {
            refuse!(
                "{began} is not the id of a revert with this --until; nothing was changed; use the command that it printed"
            );
        }
        let rules = Rules { existing: self.existing, cutoff: self.until, began, undo: self.undo };
        let read = Read::new(self.range.clone(), self.until, Some(self.to));
        let mut markers = Markers::new(began, self.refused.clone());
        markers.is_writing = !dry_run && !self.undo;
        let patcher = Arc::new(Patcher { cluster: Arc::clone(&self.cluster), rules, markers: Some(markers), dry_run });
        let mut pages = self.cluster.read(read);
        let mut last = None;
        let mut tasks = JoinSet::<Result<Tally>>::new();
        let mut tally = Tally::default();
        // A page ends with its route, so most batches commit in one group.
        while let Some(page) = pages.try_next().await? {
            let mut keys: Vec<_> = page.into_iter().map(|row| row.key).collect();
            keys.retain(|key| RevertMarker::parse(key).is_none() && last.replace(key.clone()).as_ref() != Some(key));
            for keys in keys.chunks(BATCH_KEYS) {
                if tasks.len() == PARALLEL {
                    tally.merge(tasks.join_next().await.expect("there are tasks")??);
                }
                tasks.spawn(revert_keys(Arc::clone(&patcher), keys.to_vec(), self.to, progress.clone()));
            }
        }
        while let Some(done) = tasks.join_next().await {
            tally.merge(done??);
        }
        let is_recorded = patcher.markers.as_ref().is_some_and(|markers| markers.any_found.load(Relaxed));
        if self.undo && !is_recorded && tally.written() == 0 && tally.count(Outcome::Newer) > 0 {
            refuse!(
                "keys of this range were written after --until, but none has a record of revert {began}; nothing was \
                 changed; check the id and the range"
            );
        }
        Ok(tally)
    }
}

async fn revert_keys(patcher: Arc<Patcher>, keys: Vec<Bytes>, to: Timestamp, progress: Progress) -> Result<Tally> {
    let mut tally = Tally::default();
    let mut done = 0;
    let mut limit = keys.len();
    while done < keys.len() {
        let old = get_some(&*patcher.cluster, &keys[done..], to, &mut limit).await?;
        tally.merge(patcher.apply(&old).await?);
        progress.update(|status| status.rows += old.len() as u64);
        done += old.len();
    }
    Ok(tally)
}
