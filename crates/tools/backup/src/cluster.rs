//! What backup and restore need from a cluster, and its implementation on the client.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use drover_catalog::Version;
use drover_client::{
    AdoptOptions, Ancestor, AttachOptions, Change, ChangesCursor, ChangesQuery, Client, ClusterHistory, Entry, Error,
    GroupId, Interval, KeyspaceOptions, KeyspaceState, Reason, ScanQuery, ServedOptions, Timestamp, Transaction,
};
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};

use crate::format::block::between;
use crate::plan::locate;
use crate::plan::spans::MIN_SAMPLE_ROWS;
use crate::{Cursor, FileSink, Keyspace, Row, Settings};

/// Unlike [`crate::Result`], it has the client's error, so that callers can test the reason.
type Result<T> = std::result::Result<T, Error>;

const PAGE_BYTES: u64 = 2 << 20;
/// A sample of changes ends after this many pages with fewer than [`SPARSE_PAGE_ROWS`]. Finding a few changes among many
/// rows takes as long as copying them.
const MAX_SPARSE_PAGES: usize = 4;
const SPARSE_PAGE_ROWS: usize = 64;
const ADOPTION_POLL: Duration = Duration::from_millis(100);
/// The pauses between attempts. Each attempt has the client's whole deadline.
const BACKOFF_MS: [u64; 7] = [50, 200, 500, 1_000, 2_000, 4_000, 8_000];

/// A cluster's time and GC holds.
#[derive(Debug, Clone)]
pub struct Holds {
    pub now: Timestamp,
    /// The timestamp of each hold, by name.
    pub at: BTreeMap<String, Timestamp>,
    /// The end of each hold's lease.
    pub expires_at: BTreeMap<String, Timestamp>,
}

/// A cluster's keyspaces.
#[derive(Debug, Clone, Default)]
pub struct Keyspaces {
    /// All but `default` and those that are being dropped.
    pub named: Vec<Keyspace>,
    /// How often forwarding was turned off or on. Each time, keys left or entered `default` without a write.
    pub legacy_changes: u64,
}

impl Keyspaces {
    pub(crate) fn get(&self, name: &str) -> Option<&Keyspace> {
        self.named.iter().find(|keyspace| keyspace.name == name)
    }
}

/// The rows to read.
#[derive(Debug, Clone)]
pub struct Read {
    pub interval: Interval,
    pub at: Timestamp,
    /// If set, every version above this timestamp. Otherwise the live rows.
    pub since: Option<Timestamp>,
    pub after: Option<Cursor>,
    /// With `since`, also the hidden markers of reverts.
    pub(crate) with_markers: bool,
}

impl Read {
    pub(crate) fn new(interval: Interval, at: Timestamp, since: Option<Timestamp>) -> Self {
        Self { interval, at, since, after: None, with_markers: false }
    }
}

/// A step in the restore of a served keyspace. Each is safe to repeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServedChange {
    Detach,
    /// Undoes a detach.
    Attach,
    /// Creates the keyspace unless it exists detached, and marks it as importing.
    BeginImport,
    /// Attaches the keyspace. If it is still importing, any revisions continue above `last_revision`.
    EndImport {
        last_revision: i64,
    },
}

/// A cluster, with the keys of one keyspace. All methods but the two that write rows retry temporary failures.
#[async_trait]
pub trait Cluster: Send + Sync {
    async fn id(&self) -> Result<String>;
    async fn history(&self) -> Result<ClusterHistory>;
    /// A random value that belongs to the lineage.
    async fn backup_secret(&self) -> Result<Bytes>;
    /// A new timestamp.
    async fn now(&self) -> Result<Timestamp>;
    /// The starts of the routes, ascending.
    async fn route_starts(&self) -> Result<Vec<Bytes>>;
    async fn holds(&self) -> Result<Holds>;
    /// Returns the hold's timestamp, which is a new one unless `at` is set. It need only cover the keyspaces in `only`,
    /// unless that is empty.
    async fn set_hold(&self, only: &[&str], name: &str, at: Option<Timestamp>, lease: Duration) -> Result<Timestamp>;
    /// Extends a lease, and returns whether the hold exists.
    async fn renew_hold(&self, name: &str, lease: Duration) -> Result<bool>;
    /// Keeps renewing a hold. Returns when the hold no longer exists.
    async fn keep_hold(&self, name: &str, lease: Duration);
    /// Raises a hold, replaces its lease, and returns whether it exists.
    async fn raise_hold(&self, name: &str, to: Timestamp, lease: Duration) -> Result<bool>;
    async fn release_hold(&self, name: &str) -> Result<()>;
    /// The same cluster, in `default`. It refuses every change other than a row unless a hold has the timestamp `at`.
    fn while_held(&self, at: Timestamp) -> Result<Arc<dyn Cluster>>;
    /// Pages of rows, by ascending key and then descending timestamp.
    fn read(&self, read: Read) -> BoxStream<'static, Result<Vec<Row>>>;
    /// The first rows of `read`: at least `bytes` and a few rows, unless there are no more or they are sparse changes.
    async fn sample(&self, read: Read, bytes: usize) -> Result<Vec<Row>>;
    /// The highest live key of an interval.
    async fn last_key(&self, interval: &Interval, at: Timestamp) -> Result<Option<Bytes>>;
    /// Fails if the caller cannot read `interval`.
    async fn probe(&self, interval: &Interval) -> Result<()>;
    /// The number of live keys.
    async fn count(&self, interval: &Interval) -> Result<u64>;
    /// Writes ascending rows atomically, unless a key from the first to the last has changed since `snapshot`.
    async fn insert(&self, snapshot: Timestamp, rows: &[Row]) -> Result<()>;
    /// Takes table files for this keyspace, without further retries.
    fn file_sink(&self) -> &dyn FileSink;
    async fn settings(&self) -> Result<Settings>;
    /// Returns the keyspaces whose grants were left out, because the cluster lacks them.
    async fn set_settings(&self, settings: &Settings) -> Result<Vec<String>>;
    async fn keyspaces(&self) -> Result<Keyspaces>;
    /// The same cluster, with the keys of a named keyspace.
    async fn keyspace(&self, name: &str) -> Result<Arc<dyn Cluster>>;
    /// Creates a keyspace unless it exists, and gives it this adoption and forwarding.
    async fn set_up_keyspace(&self, keyspace: &Keyspace) -> Result<()>;
    /// Takes a step in the restore of a served keyspace.
    async fn change_served(&self, keyspace: &Keyspace, change: ServedChange) -> Result<()>;
    /// The quotas in bytes, by the keyspace's name.
    async fn quotas(&self) -> Result<BTreeMap<String, u64>>;
    /// Sets or removes a quota.
    async fn set_quota(&self, keyspace: &str, bytes: Option<u64>) -> Result<()>;
    /// Sets how much history a served keyspace keeps.
    async fn set_history(&self, keyspace: &str, history: Duration) -> Result<()>;
    /// The cluster version, or `None` if it is not known.
    async fn version(&self) -> Result<Option<Version>>;
    /// One row for each key, without a value if the key is absent.
    async fn get(&self, keys: &[Bytes], at: Timestamp) -> Result<Vec<Row>>;
    /// Writes and deletes keys atomically, unless one of them has changed since `snapshot`.
    async fn replace(&self, snapshot: Timestamp, rows: &[Row]) -> Result<()>;
    /// The starts of the routes, ascending, with their groups.
    async fn route_groups(&self) -> Result<Vec<(Bytes, GroupId)>>;
    /// The connection for placing the target of a restore, for tokens and for monitoring. By default, there is none.
    fn connection(&self) -> Option<&Connection> {
        None
    }
}

/// A real cluster.
#[derive(Debug, Clone)]
pub struct Connection {
    pub(crate) client: Client,
    pub(crate) actor: String,
}

impl Connection {
    /// `client` is in `default`. `actor` is the name for the audit log.
    pub fn new(client: Client, actor: String) -> Self {
        // A backup or a restore must not continue on a cluster that replaces this one.
        Self { client: client.pinned(), actor }
    }

    pub(crate) async fn set_policies(&self, settings: &Settings) -> Result<()> {
        let Settings { balance: current, adopt, .. } = self.settings().await?;
        if adopt != settings.adopt {
            retry!(self.client.set_keyspace_policy(settings.adopt, &self.actor))?;
        }
        let mut changes: Vec<_> =
            settings.balance.iter().filter(|(name, value)| current.get(*name) != Some(value)).collect();
        // The mode starts the planner, which should see the other values by then.
        changes.sort_by_key(|(name, _)| *name == "mode");
        for (name, value) in changes {
            retry!(self.client.set_balance_policy(name, value, &self.actor))?;
        }
        Ok(())
    }

    pub(crate) async fn record_descent(&self, ancestors: &[Ancestor], ranges: &[(String, Interval)]) -> Result<()> {
        retry!(self.client.record_descent(ancestors, ranges, &self.actor))
    }

    fn pages(&self, read: Read, page_bytes: u64) -> BoxStream<'static, Result<Vec<Row>>> {
        let Read { interval, at, since, after, with_markers } = read;
        if let Some(since) = since {
            let mut query = ChangesQuery::new(interval, since, at).page(0, page_bytes);
            query.with_revert_markers = with_markers;
            if let Some(after) = after {
                query = query.resume(ChangesCursor::new(after.key, after.commit_ts));
            }
            let pages = stream::try_unfold(self.client.changes(query), |mut changes| async move {
                let page = retry!(changes.next_page())?;
                Ok(page.map(|page| (page.changes.into_iter().map(changed_row).collect(), changes)))
            });
            return pages.boxed();
        }
        let start = after.map_or_else(|| interval.start().clone(), |after| [&after.key[..], &[0]].concat().into());
        // The cursor may be at the last possible key.
        let Ok(rest) = Interval::new(start, interval.end().clone()) else { return stream::empty().boxed() };
        let scan = self.client.scan(ScanQuery::new(rest).at(at).page(0, page_bytes));
        let pages = stream::try_unfold(scan, |mut scan| async move {
            let page = retry!(scan.next_page())?;
            Ok(page.map(|page| (page.entries.into_iter().map(live_row).collect(), scan)))
        });
        pages.boxed()
    }

    async fn try_change_served(&self, keyspace: &Keyspace, change: ServedChange) -> Result<()> {
        let Self { client, actor } = self;
        let name = &keyspace.name;
        let Some(served) = &keyspace.served else {
            return Err(Error::definite(Reason::InvalidArgument, format!("keyspace {name} is not served")));
        };
        let changed = match change {
            ServedChange::Detach => client.detach_keyspace(name, actor).await,
            ServedChange::Attach => client.attach_keyspace(name, AttachOptions::default(), actor).await,
            ServedChange::BeginImport => {
                let mut options =
                    ServedOptions::new(&served.protocol).history(Duration::from_millis(served.history_ms));
                options.step = served.revisions.map(|revisions| revisions.step.get());
                client.create_served_keyspace(name, options, actor).await
            }
            ServedChange::EndImport { last_revision } => {
                let found = client.keyspace_status(name, false).await?;
                let mut options = AttachOptions::default();
                match found.served.filter(|found| found.importing) {
                    Some(found) if found.revisions.is_some() => options.revisions_above = Some(last_revision),
                    importing => options.force = importing.is_some(),
                }
                client.attach_keyspace(name, options, actor).await
            }
        };
        changed.map(drop)
    }
}

/// The first live row of an interval.
pub(crate) async fn first_row(cluster: &dyn Cluster, keys: &Interval, at: Timestamp) -> Result<Option<Row>> {
    let pages = cluster.read(Read::new(keys.clone(), at, None));
    pages.try_filter_map(|page| std::future::ready(Ok(page.into_iter().next()))).try_next().await
}

pub(crate) fn backoff() -> impl Iterator<Item = Duration> {
    BACKOFF_MS.into_iter().map(Duration::from_millis)
}

pub(crate) fn is_temporary(error: &Error) -> bool {
    error.is_transient() || error.is_unknown() || error.reason == Reason::Timeout
}

/// Awaits an idempotent call, and repeats it after temporary failures, so that a long job outlasts an election.
macro_rules! retry {
    ($call:expr) => {{
        let mut pauses = $crate::cluster::backoff();
        loop {
            match ($call.await, pauses.next()) {
                (Err(error), Some(pause)) if $crate::cluster::is_temporary(&error) => tokio::time::sleep(pause).await,
                (result, _) => break result,
            }
        }
    }};
}
pub(crate) use retry;

#[async_trait]
impl Cluster for Connection {
    async fn id(&self) -> Result<String> {
        retry!(self.client.cluster_id()).map(|id| id.to_string())
    }

    async fn history(&self) -> Result<ClusterHistory> {
        retry!(self.client.history())
    }

    async fn backup_secret(&self) -> Result<Bytes> {
        retry!(self.client.backup_secret())
    }

    async fn now(&self) -> Result<Timestamp> {
        let now = retry!(self.client.now());
        // A cluster whose writes are stopped gives its clients no snapshot, but the list of holds still has its time.
        let is_refused = now.as_ref().is_err_and(|error| error.reason == Reason::FailedPrecondition);
        if is_refused && retry!(self.client.keyspaces(false))?.writes_stopped {
            return Ok(self.holds().await?.now);
        }
        now
    }

    async fn route_starts(&self) -> Result<Vec<Bytes>> {
        let starts = retry!(self.client.routes())?.routes.into_iter().map(|route| route.start);
        if self.client.keyspace_id() != 0 {
            return Ok(starts.collect());
        }
        Ok(default_keys(starts, &retry!(self.client.keyspaces(false))?.keyspaces))
    }

    async fn route_groups(&self) -> Result<Vec<(Bytes, GroupId)>> {
        let routes = retry!(self.client.routes())?.routes;
        if self.client.keyspace_id() != 0 {
            return Ok(routes.into_iter().map(|route| (route.start, GroupId(route.group_id))).collect());
        }
        let keyspaces = retry!(self.client.keyspaces(false))?.keyspaces;
        // The group may also change where forwarding starts and ends.
        let forwarded = keyspaces.iter().filter(|one| !one.refuse).map(|one| Interval::prefix(one.prefix.clone()));
        let bounds = forwarded.flat_map(|keys| [Some(keys.start().clone()), keys.end().as_key().cloned()]).flatten();
        let mut starts: BTreeSet<_> = bounds.collect();
        starts.extend(default_keys(routes.iter().map(|route| route.start.clone()), &keyspaces));
        let group = |start: &Bytes| locate::owner(&routes, &locate::route_key(&keyspaces, None, start)?);
        Ok(starts.into_iter().filter_map(|start| group(&start).map(|group| (start, group))).collect())
    }

    fn connection(&self) -> Option<&Connection> {
        Some(self)
    }

    async fn holds(&self) -> Result<Holds> {
        let found = retry!(self.client.holds())?;
        let expires_at = found.holds.iter().map(|hold| (hold.name.clone(), hold.expires_at)).collect();
        Ok(Holds { now: found.now, expires_at, at: found.holds.into_iter().map(|hold| (hold.name, hold.at)).collect() })
    }

    async fn set_hold(&self, only: &[&str], name: &str, at: Option<Timestamp>, lease: Duration) -> Result<Timestamp> {
        Ok(retry!(self.client.set_hold_in(only, name, at, lease, &self.actor))?.at)
    }

    async fn renew_hold(&self, name: &str, lease: Duration) -> Result<bool> {
        Ok(retry!(self.client.renew_hold(name, lease))?.is_some())
    }

    async fn keep_hold(&self, name: &str, lease: Duration) {
        self.client.keep_hold(name, lease).lost().await;
    }

    async fn raise_hold(&self, name: &str, to: Timestamp, lease: Duration) -> Result<bool> {
        Ok(retry!(self.client.raise_hold(name, to, lease))?.is_some())
    }

    async fn release_hold(&self, name: &str) -> Result<()> {
        retry!(self.client.release_hold(name, &self.actor)).map(drop)
    }

    fn while_held(&self, at: Timestamp) -> Result<Arc<dyn Cluster>> {
        Ok(Arc::new(Self { client: self.client.while_held(at)?, actor: self.actor.clone() }))
    }

    fn read(&self, read: Read) -> BoxStream<'static, Result<Vec<Row>>> {
        self.pages(read, PAGE_BYTES)
    }

    async fn sample(&self, read: Read, bytes: usize) -> Result<Vec<Row>> {
        let is_changes = read.since.is_some();
        // A page ends below its limit, so with a limit of `bytes` every sample would need a second request.
        let mut pages = self.pages(read, (bytes + bytes / 4) as u64);
        let mut rows = Vec::new();
        let mut found_bytes = 0;
        let mut sparse_pages = 0;
        while (found_bytes < bytes || rows.len() < MIN_SAMPLE_ROWS) && sparse_pages < MAX_SPARSE_PAGES {
            let Some(page) = pages.try_next().await? else { break };
            sparse_pages += usize::from(is_changes && page.len() < SPARSE_PAGE_ROWS);
            found_bytes += page.iter().map(Row::size).sum::<usize>();
            rows.extend(page);
        }
        Ok(rows)
    }

    async fn last_key(&self, interval: &Interval, at: Timestamp) -> Result<Option<Bytes>> {
        let mut scan = self.client.scan(ScanQuery::new(interval.clone()).at(at).reverse().keys_only().limit(1));
        while let Some(page) = retry!(scan.next_page())? {
            if let Some(entry) = page.entries.first() {
                return Ok(Some(Bytes::copy_from_slice(&entry.key)));
            }
        }
        Ok(None)
    }

    async fn probe(&self, interval: &Interval) -> Result<()> {
        let mut scan = self.client.scan(ScanQuery::new(interval.clone()).at(self.now().await?).page(1, 0));
        retry!(scan.next_page()).map(drop)
    }

    async fn count(&self, interval: &Interval) -> Result<u64> {
        retry!(self.client.count(interval.clone(), None))
    }

    async fn insert(&self, snapshot: Timestamp, rows: &[Row]) -> Result<()> {
        let Some((first, last)) = rows.first().zip(rows.last()) else { return Ok(()) };
        let transaction = self.client.begin_at(snapshot);
        transaction.add_read_range(between(&first.key, &last.key));
        commit(transaction, rows).await
    }

    fn file_sink(&self) -> &dyn FileSink {
        &self.client
    }

    async fn get(&self, keys: &[Bytes], at: Timestamp) -> Result<Vec<Row>> {
        let found = retry!(self.client.batch_get(keys.to_vec(), Some(at)))?;
        let rows = keys.iter().cloned().zip(found.versions).map(|(key, version)| match version {
            Some(version) => live_row(Entry { key, version }),
            None => Row { key, commit_ts: at, value: None, expire_at: None },
        });
        Ok(rows.collect())
    }

    async fn replace(&self, snapshot: Timestamp, rows: &[Row]) -> Result<()> {
        let transaction = self.client.begin_at(snapshot);
        rows.iter().for_each(|row| transaction.add_read_key(&row.key));
        commit(transaction, rows).await
    }

    async fn settings(&self) -> Result<Settings> {
        let policy = retry!(self.client.balance_policy())?;
        // An empty `leader_zones` is not set, and a restore keeps the target's own.
        let set = policy.settings.into_iter().filter(|setting| !setting.value.is_empty());
        let balance = set.map(|setting| (setting.name, setting.value)).collect();
        let adopt = retry!(self.client.keyspaces(false))?.adopt;
        Ok(Settings { access: retry!(self.client.export_access())?, balance, adopt })
    }

    async fn set_settings(&self, settings: &Settings) -> Result<Vec<String>> {
        self.set_policies(settings).await?;
        // Last, because it may replace the caller's own roles.
        Ok(retry!(self.client.import_access(&settings.access))?.missing_keyspaces)
    }

    async fn keyspaces(&self) -> Result<Keyspaces> {
        let status = retry!(self.client.keyspaces(false))?;
        let named = status.keyspaces.into_iter().filter(|one| one.id != 0 && one.state() != KeyspaceState::Dropping);
        let named = named.map(|one| {
            let alias = one.state() == KeyspaceState::Alias;
            let splits = Vec::new();
            let served = one.served.map(Into::into);
            Keyspace { name: one.name, id: one.id, prefix: one.prefix, alias, refuse: one.refuse, splits, served }
        });
        Ok(Keyspaces { named: named.collect(), legacy_changes: status.legacy_changes })
    }

    async fn keyspace(&self, name: &str) -> Result<Arc<dyn Cluster>> {
        Ok(Arc::new(Self { client: retry!(self.client.keyspace(name))?, actor: self.actor.clone() }))
    }

    async fn set_up_keyspace(&self, Keyspace { name, prefix, alias, refuse, .. }: &Keyspace) -> Result<()> {
        let options = || match prefix.is_empty() {
            true => KeyspaceOptions::default(),
            false => KeyspaceOptions::from_prefix(prefix.clone()).adopt(!alias),
        };
        let mut found = retry!(self.client.create_keyspace(name, options(), &self.actor))?;
        if found.state() == KeyspaceState::Alias && !alias {
            found = retry!(self.client.adopt_keyspace(name, AdoptOptions::default(), &self.actor))?;
        }
        while matches!(found.state(), KeyspaceState::Switching | KeyspaceState::Copying) {
            if found.stalled {
                let message = format!("the adoption of keyspace {name} has stalled; see `drover keyspace status`");
                return Err(Error::definite(Reason::FailedPrecondition, message));
            }
            tokio::time::sleep(ADOPTION_POLL).await;
            found = retry!(self.client.keyspace_status(name, false))?;
        }
        if found.refuse != *refuse {
            retry!(self.client.set_keyspace_legacy(name, *refuse, &self.actor))?;
        }
        Ok(())
    }

    async fn change_served(&self, keyspace: &Keyspace, change: ServedChange) -> Result<()> {
        retry!(self.try_change_served(keyspace, change))
    }

    async fn quotas(&self) -> Result<BTreeMap<String, u64>> {
        let keyspaces = retry!(self.client.keyspaces(false))?.keyspaces;
        Ok(keyspaces.into_iter().filter_map(|one| Some((one.name, one.quota?.bytes))).collect())
    }

    async fn set_quota(&self, keyspace: &str, bytes: Option<u64>) -> Result<()> {
        retry!(self.client.set_keyspace_quota(keyspace, bytes, &self.actor)).map(drop)
    }

    async fn set_history(&self, keyspace: &str, history: Duration) -> Result<()> {
        retry!(self.client.set_keyspace_history(keyspace, history, &self.actor)).map(drop)
    }

    async fn version(&self) -> Result<Option<Version>> {
        let version = retry!(self.client.cluster_version(&self.actor))?;
        Ok(version.map(|version| Version::new(version.major as u16, version.minor as u16)))
    }
}

/// Converts route starts to ascending keys of `default`, where a forwarded keyspace lies under its prefix.
fn default_keys(starts: impl Iterator<Item = Bytes>, keyspaces: &[drover_client::Keyspace]) -> Vec<Bytes> {
    let Some(marker) = locate::marker(keyspaces) else { return starts.collect() };
    let is_refused = |key: &Bytes| keyspaces.iter().any(|one| one.refuse && key.starts_with(&one.prefix));
    let keys = starts.filter_map(|start| {
        let (id, key) = marker.decode(&start)?;
        let keyspace = keyspaces.iter().find(|one| one.id == id.0 && (one.id == 0 || !one.prefix.is_empty()))?;
        Some(Bytes::from([&keyspace.prefix[..], &key].concat()))
    });
    // A span that lies within a refused prefix could not be read.
    keys.filter(|key| !is_refused(key)).collect::<BTreeSet<_>>().into_iter().collect()
}

async fn commit(transaction: Transaction, rows: &[Row]) -> Result<()> {
    for Row { key, value, expire_at, .. } in rows.iter().cloned() {
        match (value, expire_at) {
            (Some(value), Some(expire_at)) => transaction.put_until(key, value, expire_at),
            (Some(value), None) => transaction.put(key, value),
            (None, _) => transaction.delete(key),
        }
    }
    transaction.commit().await.map(drop)
}

fn live_row(Entry { key, version }: Entry) -> Row {
    Row { key, commit_ts: version.commit_ts, value: Some(version.value), expire_at: version.expire_at }
}

fn changed_row(Change { key, commit_ts, value, expire_at, .. }: Change) -> Row {
    Row { key, commit_ts, value, expire_at }
}
