//! Counts the keys of each database for `INFO`, on demand and in the background.
//!
//! The number cannot be estimated from a database's size, most of which may be one collection. The count therefore
//! scans the metadata rows, and skips the elements.

use std::time::Duration;

use drover_front::Session;
use drover_kit::adapter::{Row, Store};
use drover_types::KeyspaceId;
use futures::future::join_all;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::{Node, Result, databases, rows};

const PAGE_ROWS: u64 = 1024;
/// A count is kept for this many times as long as it took, so counting takes a small part of the node's time.
const CACHE_FACTOR: u32 = 50;
/// The time after a failed count.
const RETRY: Duration = Duration::from_secs(10);
/// How long `INFO keyspace` waits for a count. A plain `INFO` waits only for `WAIT`, because libraries send it when
/// they connect.
const NAMED_WAIT: Duration = Duration::from_secs(1);
const WAIT: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(crate) struct KeyCounts([watch::Sender<State>; databases::COUNT as usize]);

#[derive(Default)]
struct State {
    /// The keyspace and epoch that the rest describes.
    attachment: Option<(KeyspaceId, u64)>,
    /// The last complete count, or the running one once it has found more keys.
    tally: Tally,
    due: Option<Instant>,
    is_counting: bool,
}

#[derive(Clone, Copy, Default)]
struct Tally {
    pages: u64,
    keys: u64,
    expires: u64,
    total_ttl_ms: u128,
}

impl KeyCounts {
    /// Never returns.
    pub async fn run(&self, node: &Node) {
        join_all((0..databases::COUNT).map(|index| serve(node, index, &self.0[usize::from(index)]))).await;
    }
}

/// The lines of the section `Keyspace`. A database shows to the role `monitor`, and to users who may read all of it.
pub(super) async fn section(node: &Node, session: &Session, is_named: bool) -> Result<String> {
    let rights = session.caller().current_permissions()?;
    let mut lines = Vec::new();
    for (index, store) in node.databases.known() {
        if rights.is_monitor() || rights.keys.of(store.attachment().id()).read.covers(&rows::with_prefix(b"")) {
            lines.push(line(node, index, identity(&store), is_named));
        }
    }
    Ok(join_all(lines).await.concat())
}

fn identity(store: &Store) -> Option<(KeyspaceId, u64)> {
    Some((store.attachment().id(), store.attachment().served().epoch))
}

async fn line(node: &Node, index: u8, attachment: Option<(KeyspaceId, u64)>, is_named: bool) -> String {
    let state = &node.key_counts.0[usize::from(index)];
    let has_started = state.send_if_modified(|state| {
        if state.attachment != attachment {
            *state = State { attachment, ..State::default() };
        }
        let is_due = state.due < Some(Instant::now()) || is_named && state.tally.pages <= 1;
        is_due && !std::mem::replace(&mut state.is_counting, true)
    });
    if has_started || is_named {
        let limit = if is_named { NAMED_WAIT } else { WAIT };
        drop(timeout(limit, state.subscribe().wait_for(|state| !state.is_counting)).await);
    }
    let Tally { keys, expires, total_ttl_ms, .. } = state.borrow().tally;
    let average = total_ttl_ms / u128::from(expires.max(1));
    if keys == 0 { String::new() } else { format!("db{index}:keys={keys},expires={expires},avg_ttl={average}\n") }
}

async fn serve(node: &Node, index: u8, state: &watch::Sender<State>) {
    loop {
        drop(state.subscribe().wait_for(|state| state.is_counting).await);
        let rest = Box::pin(count(node, index, state)).await.unwrap_or_else(|error| {
            tracing::debug!(database = index, ?error, "cannot count the keys");
            RETRY
        });
        state.send_modify(|state| {
            state.is_counting = false;
            state.due = Some(Instant::now() + rest);
        });
    }
}

/// Counts the keys of a database, and returns how long to cache the result. Each page has its own snapshot.
async fn count(node: &Node, index: u8, state: &watch::Sender<State>) -> Result<Duration> {
    let Some(store) = node.databases.existing(index).await? else { return Ok(RETRY) };
    let session = store.attachment().background();
    let mut tally = Tally::default();
    let mut busy = Duration::ZERO;
    let reader = session.reader(store.attachment().id(), None);
    let mut rest = Some(rows::with_prefix(b""));
    while let Some(range) = rest.take() {
        let mut scan = reader.scan(range.clone());
        let began = Instant::now();
        scan.keys_only = true;
        scan.limits.rows = PAGE_ROWS;
        let page = reader.page(&mut scan).await?;
        // Cap each page's time, so that a wait for an election does not delay the next count.
        busy += began.elapsed().min(WAIT);
        tally.pages += 1;
        for row in page.entries.iter().filter(|row| rows::name_of(&row.key).is_some()) {
            // A postponed row is stored beyond its expiry.
            let expire_at = Row::from(row.version.clone()).expire_at;
            if expire_at.is_some_and(|at| at <= page.read_ts) {
                continue;
            }
            tally.keys += 1;
            if let Some(at) = expire_at {
                tally.expires += 1;
                tally.total_ttl_ms +=
                    u128::from(at.physical().unix_ms().saturating_sub(page.read_ts.physical().unix_ms()));
            }
        }
        rest = rows::remaining_keys(&range, page.end.as_ref());
        state.send_modify(|state| {
            if state.attachment == identity(&store) && (rest.is_none() || tally.keys > state.tally.keys) {
                state.tally = tally;
            }
        });
        if busy > NAMED_WAIT {
            sleep(began.elapsed().min(WAIT)).await;
        }
    }
    Ok(busy * CACHE_FACTOR)
}
