//! A cluster in memory. By default, every instance has the same id and no history, like a cluster that was rebuilt.
//!
//! A keyspace stores its keys under its prefix, or else under `~ID/`. `default` hides those that it does not forward.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use drover_catalog::Version;
use drover_client::{
    ClusterHistory, ClusterId, Declined, Error, GroupId, IngestOutcome, IngestPart, Interval, Reason, SortedRows,
    Timestamp,
};
use drover_types::revert_marker::{Form, RevertMarker};
use futures::stream::{self, BoxStream, StreamExt};
use parking_lot::{Mutex, MutexGuard};

use super::steps::Steps;
use crate::format::block::between;
use crate::format::served::Revisions;
use crate::plan::spans::MIN_SAMPLE_ROWS;
use crate::{Cluster, FileSink, Holds, Keyspace, Keyspaces, Read, Row, ServedChange, Settings};

pub const CLUSTER: ClusterId = ClusterId([0xc1; 16]);
/// Only forwarded keys are longer.
pub const MAX_BOUND_BYTES: usize = 32;
const PAGE_ROWS: usize = 3;
/// Lower than the batches of the tests, so that they are halved.
const MAX_MUTATIONS: usize = 2;

pub fn ts(ms: u64) -> Timestamp {
    Timestamp::from_raw(ms << 16)
}

#[derive(Default)]
pub struct Data {
    pub now_ms: u64,
    pub history: Option<ClusterHistory>,
    pub holds: BTreeMap<String, Timestamp>,
    pub holds_expire_at: Timestamp,
    pub safe_point: Timestamp,
    pub settings: Settings,
    pub keyspaces: Keyspaces,
    pub quotas: BTreeMap<String, u64>,
    /// How many calls have changed keyspaces, quotas or settings, even to the same values.
    pub changes: usize,
    pub refuses_settings: bool,
    /// Stops the next process that sets the settings, before its following call.
    pub stops_after_settings: bool,
    pub version: Option<Version>,
    /// How many commits apply but lose their response.
    pub lost_responses: usize,
    /// The default is two routes. Each has its own group.
    pub route_starts: Option<Vec<Bytes>>,
    /// The first key of each insert that has begun.
    pub inserts: Vec<Bytes>,
    /// How many files have been sent.
    pub files: usize,
    /// The keys that files have written.
    pub ingested: Vec<Bytes>,
    /// The next parts of files get these outcomes, and are not written.
    pub failed_parts: VecDeque<IngestOutcome>,
    /// How many samples backups have read.
    pub samples: usize,
    /// Inserts wait while a test holds this for writing.
    pub commit_gate: Arc<tokio::sync::RwLock<()>>,
    versions: BTreeMap<(Bytes, Reverse<Timestamp>), Row>,
}

impl Data {
    pub fn tick(&mut self) -> Timestamp {
        self.now_ms += 1;
        ts(self.now_ms)
    }

    fn commit(&mut self, row: Row) -> Timestamp {
        let commit_ts = self.tick();
        self.versions.insert((row.key.clone(), Reverse(commit_ts)), Row { commit_ts, ..row });
        commit_ts
    }

    pub fn versions(&self, prefix: &[u8]) -> impl Iterator<Item = Row> {
        let hidden = self.keyspaces.named.iter().filter(|one| prefix.is_empty() && !one.is_forwarded());
        let hidden: Vec<_> = hidden.map(|one| Interval::under(&stored_prefix(one))).collect();
        let own = Interval::under(prefix);
        let shows = move |row: &&Row| own.contains(&row.key) && !hidden.iter().any(|keys| keys.contains(&row.key));
        self.versions.values().filter(shows).map(|row| Row { key: row.key.slice(prefix.len()..), ..row.clone() })
    }

    fn scan(&self, prefix: &[u8], at: Timestamp) -> Vec<Row> {
        let mut rows: Vec<_> = self.versions(prefix).filter(|row| row.commit_ts <= at).collect();
        rows.dedup_by_key(|row| row.key.clone());
        rows.retain(|row| row.value.is_some() && row.expire_at.unwrap_or(Timestamp::MAX) > at);
        rows
    }
}

#[derive(Clone, Default)]
pub struct Model {
    data: Arc<Mutex<Data>>,
    steps: Arc<Steps>,
    /// Empty in `default`.
    prefix: Bytes,
    /// The timestamp of the hold that its changes depend on.
    hold: Option<Timestamp>,
}

impl Model {
    pub fn starting_at(now_ms: u64) -> Self {
        let model = Self::default();
        model.data().now_ms = now_ms;
        model
    }

    pub fn through(&self, steps: &Arc<Steps>) -> Self {
        Self { steps: Arc::clone(steps), ..self.clone() }
    }

    pub fn named(&self, name: &str) -> Self {
        Self { prefix: stored_prefix(self.data().keyspaces.get(name).unwrap()), ..self.clone() }
    }

    pub fn drop_keyspace(&self, name: &str) {
        let mut data = self.data();
        let dropped = data.keyspaces.get(name).unwrap().clone();
        data.keyspaces.named.retain(|one| one.name != name);
        data.versions.retain(|(key, _), _| dropped.alias || !key.starts_with(&stored_prefix(&dropped)));
    }

    fn stored(&self, row: Row) -> Row {
        Row { key: [&self.prefix[..], &row.key].concat().into(), ..row }
    }

    pub fn data(&self) -> MutexGuard<'_, Data> {
        self.data.lock()
    }

    async fn call<T>(&self, call: impl FnOnce(&mut Data) -> T) -> Result<T, Error> {
        self.steps.step().await;
        Ok(call(&mut self.data()))
    }

    fn check_hold(&self) -> Result<(), Error> {
        match self.hold.is_none_or(|at| self.data().holds.values().any(|held| *held == at)) {
            true => Ok(()),
            false => Err(Error::definite(Reason::VersionMismatch, "the hold has ended")),
        }
    }

    /// Takes the step of a call that changes keyspaces, quotas or settings.
    async fn begin_change(&self) -> Result<(), Error> {
        self.steps.step().await;
        self.check_hold()?;
        self.data().changes += 1;
        Ok(())
    }

    pub fn write(&self, key: &str, value: Option<&str>, expire_ms: Option<u64>) -> Timestamp {
        let key = key.to_owned().into();
        let value = value.map(|value| value.to_owned().into());
        self.data().commit(self.stored(Row { key, commit_ts: Timestamp::ZERO, value, expire_at: expire_ms.map(ts) }))
    }

    pub fn put(&self, key: Bytes, value: Bytes) -> Timestamp {
        self.data().commit(self.stored(Row { key, commit_ts: Timestamp::ZERO, value: Some(value), expire_at: None }))
    }

    /// The live rows.
    pub fn versions(&self) -> Vec<Row> {
        let data = self.data();
        data.scan(&self.prefix, ts(data.now_ms))
    }

    /// The live rows, without their commit timestamps.
    pub fn rows_at(&self, at: Timestamp) -> Vec<Row> {
        self.data().scan(&self.prefix, at).into_iter().map(|row| Row { commit_ts: Timestamp::ZERO, ..row }).collect()
    }

    pub fn rows(&self) -> Vec<Row> {
        let now = self.data().tick();
        self.rows_at(now)
    }

    async fn transact(&self, snapshot: Timestamp, rows: &[Row], reads: Vec<Interval>) -> Result<(), Error> {
        if rows.len() > MAX_MUTATIONS {
            return Err(Error::definite(Reason::BatchTooLarge, "too many keys"));
        }
        self.steps.step().await;
        let mut data = self.data();
        let conflicts = |row: Row| row.commit_ts > snapshot && reads.iter().any(|read| read.contains(&row.key));
        if data.versions(&self.prefix).any(conflicts) {
            return Err(Error::definite(Reason::TxnConflict, "changed"));
        }
        let commit_ts = data.tick();
        for row in rows {
            // A put that commits after its expiry is stored as a deletion.
            let row = self.stored(row.clone());
            let row = if row.is_live_at(commit_ts) { row } else { Row { value: None, expire_at: None, ..row } };
            data.versions.insert((row.key.clone(), Reverse(commit_ts)), Row { commit_ts, ..row });
        }
        self.steps.commits.fetch_add(1, SeqCst);
        let Some(left) = data.lost_responses.checked_sub(1) else { return Ok(()) };
        data.lost_responses = left;
        Err(Error::unknown(Reason::TimeoutIndefinite, "lost"))
    }

    /// Ingests the rows of one route.
    fn ingest(&self, rows: &SortedRows, snapshot: Timestamp) -> IngestOutcome {
        let mut data = self.data();
        if let Some(outcome) = data.failed_parts.pop_front() {
            return outcome;
        }
        let keys = rows.interval().unwrap();
        let was_live = data.scan(&self.prefix, snapshot).iter().any(|row| keys.contains(&row.key));
        if was_live || data.versions(&self.prefix).any(|row| row.commit_ts > snapshot && keys.contains(&row.key)) {
            return IngestOutcome::Declined(Declined::Occupied);
        }
        let commit_ts = data.tick();
        for row in rows.iter().filter(|row| row.expire_at.is_none_or(|at| at > commit_ts)) {
            let key = Bytes::copy_from_slice(row.key);
            let value = Some(Bytes::copy_from_slice(row.value));
            data.ingested.push(key.clone());
            let row = self.stored(Row { key, commit_ts, value, expire_at: row.expire_at });
            data.versions.insert((row.key.clone(), Reverse(commit_ts)), row);
        }
        self.steps.commits.fetch_add(1, SeqCst);
        let Some(left) = data.lost_responses.checked_sub(1) else { return IngestOutcome::Ingested { commit_ts } };
        data.lost_responses = left;
        IngestOutcome::Failed(Error::unknown(Reason::TimeoutIndefinite, "lost"))
    }

    pub fn delete_all(&self) {
        for row in self.rows() {
            self.data().commit(self.stored(Row { value: None, ..row }));
        }
    }
}

#[async_trait]
impl FileSink for Model {
    async fn has_live_key(&self, keys: &Interval, at: Option<Timestamp>) -> Result<bool, Error> {
        let at = at.expect("a restore names its snapshot");
        self.call(|data| data.scan(&self.prefix, at).iter().any(|row| keys.contains(&row.key))).await
    }

    async fn send_file(&self, mut rows: SortedRows, snapshot: Option<Timestamp>) -> Vec<IngestPart> {
        let snapshot = snapshot.expect("a restore names its snapshot");
        let starts = self.route_starts().await.unwrap();
        self.data().files += 1;
        let mut parts = Vec::new();
        while let Some(keys) = rows.interval() {
            let end = starts.iter().find(|start| *start > keys.start());
            let part = rows.take_while(|row| end.is_none_or(|end| row.key < &end[..]));
            self.steps.step().await;
            let outcome = self.ingest(&part, snapshot);
            parts.push(IngestPart { rows: part, outcome });
        }
        parts
    }
}

#[async_trait]
impl Cluster for Model {
    async fn id(&self) -> Result<String, Error> {
        Ok(self.history().await?.cluster.to_string())
    }

    async fn history(&self) -> Result<ClusterHistory, Error> {
        Ok(self.data().history.clone().unwrap_or_else(|| ClusterHistory::unknown(CLUSTER)))
    }

    async fn backup_secret(&self) -> Result<Bytes, Error> {
        Ok(self.history().await?.id.unwrap().0.map(|byte| !byte).to_vec().into())
    }

    async fn now(&self) -> Result<Timestamp, Error> {
        self.call(Data::tick).await
    }

    async fn route_starts(&self) -> Result<Vec<Bytes>, Error> {
        Ok(self.data().route_starts.clone().unwrap_or_else(|| vec!["".into(), "m".into()]))
    }

    async fn route_groups(&self) -> Result<Vec<(Bytes, GroupId)>, Error> {
        Ok(self.route_starts().await?.into_iter().zip((2..).map(GroupId)).collect())
    }

    async fn holds(&self) -> Result<Holds, Error> {
        let holds = |data: &mut Data| {
            let expires_at = data.holds.keys().map(|name| (name.clone(), data.holds_expire_at)).collect();
            Holds { now: data.tick(), at: data.holds.clone(), expires_at }
        };
        self.call(holds).await
    }

    async fn set_hold(&self, _: &[&str], name: &str, at: Option<Timestamp>, _: Duration) -> Result<Timestamp, Error> {
        let at = at.unwrap_or_else(|| self.data().tick());
        self.call(|data| data.holds.insert(name.to_owned(), at)).await.map(|_| at)
    }

    async fn renew_hold(&self, name: &str, _: Duration) -> Result<bool, Error> {
        self.call(|data| data.holds.contains_key(name)).await
    }

    async fn keep_hold(&self, _: &str, _: Duration) {
        std::future::pending().await
    }

    async fn raise_hold(&self, name: &str, to: Timestamp, _: Duration) -> Result<bool, Error> {
        self.call(|data| data.holds.get_mut(name).map(|at| *at = to).is_some()).await
    }

    async fn release_hold(&self, name: &str) -> Result<(), Error> {
        self.steps.step().await;
        self.check_hold()?;
        self.data().holds.remove(name);
        Ok(())
    }

    fn while_held(&self, at: Timestamp) -> Result<Arc<dyn Cluster>, Error> {
        Ok(Arc::new(Self { hold: Some(at), ..self.clone() }))
    }

    fn read(&self, read: Read) -> BoxStream<'static, Result<Vec<Row>, Error>> {
        let pages = stream::try_unfold((self.clone(), Some(0), read), |(model, skip, read)| async move {
            let Some(skip) = skip else { return Ok(None) };
            let page = model.call(|data| page(data, &model.prefix, &read, skip)).await??;
            let next = (page.len() == PAGE_ROWS).then_some(skip + PAGE_ROWS);
            Ok(Some((page, (model, next, read))))
        });
        pages.boxed()
    }

    /// Takes no step, so that the steps of a backup do not depend on its size.
    async fn sample(&self, read: Read, bytes: usize) -> Result<Vec<Row>, Error> {
        let mut data = self.data();
        data.samples += 1;
        let mut sample = Vec::new();
        let mut found_bytes = 0;
        for row in rows_of(&data, &self.prefix, &read)? {
            if found_bytes >= bytes && sample.len() >= MIN_SAMPLE_ROWS {
                break;
            }
            found_bytes += row.size();
            sample.push(row);
        }
        Ok(sample)
    }

    async fn last_key(&self, interval: &Interval, at: Timestamp) -> Result<Option<Bytes>, Error> {
        if interval.end().as_key().is_some_and(|end| end.len() >= MAX_BOUND_BYTES) {
            return Err(Error::definite(Reason::KeyTooLarge, "a range bound"));
        }
        Ok(self.rows_at(at).into_iter().map(|row| row.key).rfind(|key| interval.contains(key)))
    }

    async fn probe(&self, _: &Interval) -> Result<(), Error> {
        Ok(())
    }

    async fn count(&self, interval: &Interval) -> Result<u64, Error> {
        self.steps.step().await;
        Ok(self.rows().iter().filter(|row| interval.contains(&row.key)).count() as u64)
    }

    async fn insert(&self, snapshot: Timestamp, rows: &[Row]) -> Result<(), Error> {
        self.data().inserts.push(rows[0].key.clone());
        let gate = Arc::clone(&self.data().commit_gate);
        drop(gate.read().await);
        self.transact(snapshot, rows, vec![between(&rows[0].key, &rows[rows.len() - 1].key)]).await
    }

    fn file_sink(&self) -> &dyn FileSink {
        self
    }

    async fn replace(&self, snapshot: Timestamp, rows: &[Row]) -> Result<(), Error> {
        self.transact(snapshot, rows, rows.iter().map(|row| Interval::point(row.key.clone())).collect()).await
    }

    async fn get(&self, keys: &[Bytes], at: Timestamp) -> Result<Vec<Row>, Error> {
        if keys.len() > MAX_MUTATIONS {
            return Err(Error::definite(Reason::BatchTooLarge, "too many keys"));
        }
        let live = self.call(|data| data.scan(&self.prefix, at)).await?;
        let absent = keys.iter().map(|key| Row { key: key.clone(), commit_ts: at, value: None, expire_at: None });
        Ok(absent.map(|absent| live.iter().find(|row| row.key == absent.key).cloned().unwrap_or(absent)).collect())
    }

    async fn settings(&self) -> Result<Settings, Error> {
        Ok(self.data().settings.clone())
    }

    async fn set_settings(&self, settings: &Settings) -> Result<Vec<String>, Error> {
        self.begin_change().await?;
        let mut data = self.data();
        if data.refuses_settings {
            return Err(Error::definite(Reason::FailedPrecondition, "refused"));
        }
        if std::mem::take(&mut data.stops_after_settings) {
            *self.steps.left.lock() = Some(0);
        }
        data.settings = settings.clone();
        Ok(Vec::new())
    }

    async fn quotas(&self) -> Result<BTreeMap<String, u64>, Error> {
        self.call(|data| data.quotas.clone()).await
    }

    async fn set_quota(&self, keyspace: &str, bytes: Option<u64>) -> Result<(), Error> {
        self.begin_change().await?;
        let mut data = self.data();
        data.quotas.remove(keyspace);
        data.quotas.extend(bytes.map(|bytes| (keyspace.to_owned(), bytes)));
        Ok(())
    }

    async fn set_history(&self, keyspace: &str, history: Duration) -> Result<(), Error> {
        self.begin_change().await?;
        let mut data = self.data();
        let found = data.keyspaces.named.iter_mut().find(|one| one.name == keyspace);
        found.unwrap().served.as_mut().unwrap().history_ms = history.as_millis() as u64;
        Ok(())
    }

    async fn keyspaces(&self) -> Result<Keyspaces, Error> {
        self.call(|data| data.keyspaces.clone()).await
    }

    async fn version(&self) -> Result<Option<Version>, Error> {
        Ok(self.data().version)
    }

    async fn keyspace(&self, name: &str) -> Result<Arc<dyn Cluster>, Error> {
        Ok(Arc::new(self.named(name)))
    }

    async fn set_up_keyspace(&self, keyspace: &Keyspace) -> Result<(), Error> {
        self.begin_change().await?;
        let mut data = self.data();
        data.tick();
        let old = data.keyspaces.get(&keyspace.name);
        let (id, refused) = old.map_or((data.now_ms as u32, false), |old| (old.id, old.refuse));
        data.keyspaces.legacy_changes += u64::from(refused != keyspace.refuse);
        data.keyspaces.named.retain(|one| one.id != id);
        data.keyspaces.named.push(Keyspace { id, ..keyspace.clone() });
        Ok(())
    }

    async fn change_served(&self, keyspace: &Keyspace, change: ServedChange) -> Result<(), Error> {
        self.begin_change().await?;
        let mut data = self.data();
        let origin = data.tick();
        let id = data.now_ms as u32;
        let is_new = data.keyspaces.get(&keyspace.name).is_none();
        data.keyspaces.named.extend(is_new.then(|| Keyspace { id, ..keyspace.clone() }));
        let found = data.keyspaces.named.iter_mut().find(|one| one.name == keyspace.name);
        let served = found.unwrap().served.as_mut().unwrap();
        match change {
            ServedChange::BeginImport if served.attached && !is_new => {
                return Err(Error::definite(Reason::FailedPrecondition, "attached"));
            }
            ServedChange::BeginImport => {
                served.attached = false;
                served.importing = true;
            }
            ServedChange::Detach => served.attached = false,
            ServedChange::EndImport { last_revision } if served.importing => {
                let revisions = Revisions { base: last_revision + 1, origin, step: 512.try_into().unwrap() };
                served.revisions = (served.protocol == "etcd").then_some(revisions);
                served.attached = true;
                served.importing = false;
            }
            ServedChange::Attach | ServedChange::EndImport { .. } => served.attached = true,
        }
        Ok(())
    }
}

fn stored_prefix(keyspace: &Keyspace) -> Bytes {
    if keyspace.prefix.is_empty() { format!("~{}/", keyspace.id).into() } else { keyspace.prefix.clone() }
}

fn page(data: &Data, prefix: &[u8], read: &Read, skip: usize) -> Result<Vec<Row>, Error> {
    Ok(rows_of(data, prefix, read)?.into_iter().skip(skip).take(PAGE_ROWS).collect())
}

fn rows_of(data: &Data, prefix: &[u8], read: &Read) -> Result<Vec<Row>, Error> {
    let Read { interval, at, since, after, with_markers } = read;
    if since.unwrap_or(*at) < data.safe_point {
        return Err(Error::definite(Reason::SnapshotTooOld, "collected"));
    }
    if since.is_none() && after.as_ref().is_some_and(|after| after.key.len() >= MAX_BOUND_BYTES) {
        return Err(Error::definite(Reason::KeyTooLarge, "a range bound"));
    }
    let mut rows = if since.is_some() { data.versions(prefix).collect() } else { data.scan(prefix, *at) };
    rows.retain(|row| interval.contains(&row.key) && Some(row.commit_ts) > *since && row.commit_ts <= *at);
    rows.retain(|row| after.as_ref().is_none_or(|after| after.is_before(row)));
    rows.retain(|row| *with_markers || RevertMarker::parse(&row.key).is_none_or(|marker| marker.form == Form::Listed));
    Ok(rows)
}
