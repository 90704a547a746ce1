//! Watches the keys of all databases while the node has trackers.

use std::time::Duration;

use drover_front::WatchRequest;
use drover_kit::adapter::{Row, Store};
use drover_types::Timestamp;
use futures::TryStreamExt;
use futures::future::try_join_all;
use tokio::time::{sleep, timeout};

use super::table::Table;
use super::{Key, redirect};
use crate::rows::{meta_key, name_of, remaining_keys, with_prefix};
use crate::{Error, Node, Result};

/// The longest wait for a timestamp and for the watches to reach it. Two of them and a `CHECK_INTERVAL` bound how long a
/// cache is stale.
const TIMEOUT: Duration = Duration::from_secs(4);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How often an idle watch advances, and so the delay of an expiry's invalidation.
const PROGRESS: Duration = Duration::from_millis(200);
const BEHIND: Error = Error::fixed("ERR the changes are unavailable or delayed");
const REPLACED: Error = Error::fixed("ERR a database was attached or detached");
const TOO_MANY: Error = Error::fixed("ERR too many tracked keys expire, or too many prefixes are new");
const MAX_UNSCANNED: usize = 4096;

/// Never returns.
pub(crate) async fn run(node: &Node) {
    let watcher = async {
        loop {
            node.tracking.wanted.notified().await;
            while let Err(error) = Box::pin(follow(node)).await {
                let had_started = node.tracking.table.lock().epoch.is_some();
                if had_started {
                    tracing::info!(?error, "flushing the caches of Redis clients");
                }
                node.tracking.table.lock().interrupt();
                node.tracking.is_running.send_replace(true);
                sleep(if had_started { PROGRESS } else { CHECK_INTERVAL }).await;
            }
        }
    };
    tokio::join!(watcher, redirect::expire_leases(node));
}

/// Runs one epoch. Succeeds when no tracker is left.
async fn follow(node: &Node) -> Result<()> {
    if stop_if_unused(node) {
        return Ok(());
    }
    let starting = async { tokio::try_join!(timestamp(node), node.databases.refresh()) };
    let (start, ()) = timeout(TIMEOUT, starting).await.map_err(|_| BEHIND)??;
    let mut attached = node.databases.changed();
    let stores = node.databases.known();
    {
        let mut table = node.tracking.table.lock();
        // After an interruption, a client in `BCAST` mode may have cached more since its flush.
        if node.tracking.is_running.send_replace(true) {
            table.interrupt();
        }
        table.start(start, stores.iter().map(|(db, store)| (*db, store.attachment().id())));
    }
    let watches: Vec<_> = stores.iter().map(|(db, store)| follow_database(node, *db, store, start)).collect();
    tokio::select! {
        Err(error) = try_join_all(watches) => Err(error),
        _ = attached.changed() => Err(REPLACED),
        result = supervise(node) => result,
    }
}

fn stop_if_unused(node: &Node) -> bool {
    let mut table = node.tracking.table.lock();
    if table.trackers.is_empty() {
        table.interrupt();
        node.tracking.is_running.send_replace(false);
    }
    table.trackers.is_empty()
}

pub(super) async fn timestamp(node: &Node) -> Result<Timestamp> {
    // Any database will do, and a restore may have detached the first.
    let (_, store) = node.databases.known().pop().ok_or(REPLACED)?;
    Ok(store.attachment().background().next_timestamp(None).await?)
}

/// Checks that the watcher keeps up with the cluster's time, and that the trackers keep their grants.
async fn supervise(node: &Node) -> Result<()> {
    while !stop_if_unused(node) {
        let catching_up = async {
            let now = timestamp(node).await?;
            while node.tracking.table.lock().databases.values().any(|database| database.now <= now) {
                sleep(PROGRESS).await;
            }
            check(&mut node.tracking.table.lock(), now)
        };
        timeout(TIMEOUT, catching_up).await.map_err(|_| BEHIND)??;
        sleep(CHECK_INTERVAL).await;
    }
    Ok(())
}

fn check(table: &mut Table, now: Timestamp) -> Result<()> {
    table.trackers.values_mut().for_each(|tracker| tracker.check_grants(&table.databases));
    // A key that a long scan has not reached may have expired. After a flush, only later expiries matter.
    let overdue = now.physical().saturating_sub_ms(TIMEOUT.as_millis() as u64);
    let scans = Vec::from_iter(table.databases.values_mut().flat_map(|database| &mut database.unscanned));
    if scans.len() > MAX_UNSCANNED || table.horizon.is_some_and(|horizon| horizon <= now) {
        return Err(TOO_MANY);
    }
    if scans.iter().any(|(_, at)| at.physical() < overdue) {
        scans.into_iter().for_each(|(_, at)| *at = now.max(*at));
        table.prefixes.keys().filter_map(|id| table.trackers.get(id)).for_each(|tracker| tracker.mailbox.push(None));
    }
    Ok(())
}

async fn follow_database(node: &Node, db: u8, store: &Store, start: Timestamp) -> Result<!> {
    tokio::select! {
        () = store.attachment().ended() => Err(REPLACED),
        failed = watch(node, db, store, start) => failed,
        failed = scan(node, db, store) => failed,
    }
}

async fn watch(node: &Node, db: u8, store: &Store, start: Timestamp) -> Result<!> {
    let mut request = WatchRequest::range(with_prefix(b""));
    request.keyspace = store.attachment().id();
    request.after = Some(start);
    request.progress = Some(PROGRESS);
    let mut updates = store.attachment().background().open_watch(request, None).await?;
    loop {
        tokio::task::consume_budget().await;
        let (update, _charge) = updates.try_next().await?.ok_or(BEHIND)?;
        let mut table = node.tracking.table.lock();
        for event in update.events {
            let Some(key) = key_of(db, &event.position.key) else { continue };
            table.apply(&key, event.position.ts, event.version.map(Row::from).as_ref());
        }
        table.advance(db, update.resolved);
    }
}

/// Finds the expiries under new prefixes, a page at a time.
async fn scan(node: &Node, db: u8, store: &Store) -> Result<!> {
    let session = store.attachment().background();
    loop {
        let Some((range, at)) = node.tracking.table.lock().database(db).unscanned.front().cloned() else {
            sleep(PROGRESS).await;
            continue;
        };
        let reader = session.reader(store.attachment().id(), None).at(at);
        let mut request = reader.scan(range.clone());
        request.keys_only = true;
        request.limits.rows = 1024;
        let page = reader.page(&mut request).await?;
        let mut table = node.tracking.table.lock();
        for entry in page.entries {
            let Some(key) = key_of(db, &entry.key) else { continue };
            table.add_expiry(&key, Row::from(entry.version).expire_at);
        }
        match remaining_keys(&range, page.end.as_ref()) {
            Some(rest) => table.database(db).unscanned[0].0 = rest,
            None => drop(table.database(db).unscanned.pop_front()),
        }
    }
}

/// Returns `None` unless `row` is a metadata row.
fn key_of(db: u8, row: &[u8]) -> Option<Key> {
    name_of(row).map(|name| (db, meta_key(&name)))
}
