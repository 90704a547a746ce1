//! Adopts the workloads' prefix into a keyspace.
//!
//! The operator's limits keep the adoption in each state until the history covers it, so a slow machine makes the run
//! longer and not invalid.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use bytes::Bytes;
use drover_client::{
    AdoptOptions, Client, End, Error, GroupId, Interval, JobId, KeyspaceBootstrapState, KeyspaceOptions, MoveRequest,
    MoveWhat, RouteId,
};
use drover_testkit::moves::{route_of, wait_ended};
use drover_testkit::wait::wait_until;
use serde_json::json;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::act::ACTOR;
use super::jobs::LONG_PAUSE;
use super::routes::ROUTE_UPDATE;
use super::{Fault, Nemesis, Outcome};
use crate::analysis::adoption::{OBSERVED, STATES, gaps};
use crate::cluster::{DATA_GROUPS, READY_TIMEOUT};

/// The keyspace's name.
pub const KEYSPACE: &str = "app";
/// The prefix of all keys in a run with an adoption.
pub const ADOPTED_PREFIX: &str = "app/";

/// Where the keyspace's routes start. They differ from the prefix's, so that scans meet the boundaries of both.
const SPLITS: [&str; 3] = ["", "bank/3", "k/"];
/// No switch is this fast, so the driver keeps pausing and resuming the prefix.
const TOO_SHORT_PAUSE: Duration = Duration::from_millis(1);
const SLOW_BYTES_PER_SECOND: u64 = 2 << 10;
/// Rows that take the slow copy minutes. It passes the keys below them, and those above stay in the fallback.
const BALLAST: &str = "l/ballast";
const BALLAST_ROWS: usize = 96;
const BALLAST_ROW_BYTES: usize = 8 << 10;
const MIN_STATE_TIME: Duration = Duration::from_secs(4);
/// How long a stale node waits for the switch. It may have become the driver, which needs routes to resolve locks.
const MAX_STALE_WAIT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Creates the keyspace as an alias, and spreads its future rows over the groups. Returns its route-key prefix.
///
/// # Errors
/// If the cluster does not respond.
pub async fn prepare_adoption(client: &Client) -> Result<Bytes> {
    let client = client.with_deadline(READY_TIMEOUT);
    // A new cluster takes a moment to reach the version that keyspaces need.
    let create = || client.create_keyspace(KEYSPACE, KeyspaceOptions::from_prefix(ADOPTED_PREFIX).adopt(false), ACTOR);
    let prefix = wait_until("the keyspace", READY_TIMEOUT, create).await?.route_prefix;
    for split in SPLITS {
        let range = Interval::new([&prefix[..], split.as_bytes()].concat(), End::Unbounded)?;
        let start = || async {
            let map = client.routes().await?;
            let route = route_of(&map, range.start())?;
            let request = MoveRequest {
                expected: map.version,
                route: RouteId(route.route_id),
                what: MoveWhat::Range(range.clone()),
                target: GroupId(2 + (route.group_id - 1) % DATA_GROUPS),
                max_pause: Some(LONG_PAUSE),
                max_bytes_per_second: None,
            };
            anyhow::Ok(client.start_move(&request, ACTOR).await?)
        };
        let job = wait_until("a move to start", READY_TIMEOUT, start).await?;
        wait_ended(&client, JobId(job.job_id), READY_TIMEOUT).await?;
    }
    Ok(prefix)
}

impl Nemesis {
    pub(super) async fn adopt(&self, number: usize, stop: &CancellationToken) {
        self.record("start", Fault::Adopt, number, json!({"asked": true}));
        let (outcome, why) = match stop.run_until_cancelled(self.pass_through_states()).await {
            Some(Ok(())) => (Outcome::Installed, None),
            Some(Err(error)) => (Outcome::Unclear, Some(format!("{error:#}"))),
            None => (Outcome::Unclear, Some("the run ended first".to_owned())),
        };
        self.record("start", Fault::Adopt, number, json!({"outcome": outcome, "what": {"why": why}}));
        self.record("stop", Fault::Adopt, number, json!({}));
    }

    async fn pass_through_states(&self) -> Result<()> {
        self.until(READY_TIMEOUT, "the ballast was not written", || self.write_ballast()).await?;
        let [alias, switching, copying, complete] = STATES;
        self.cover(alias).await;
        for (state, pause, rate) in [
            (switching, TOO_SHORT_PAUSE, SLOW_BYTES_PER_SECOND),
            (copying, LONG_PAUSE, SLOW_BYTES_PER_SECOND),
            (complete, LONG_PAUSE, 0),
        ] {
            let adopt = || async {
                let limits = AdoptOptions::default().max_pause(pause).max_bytes_per_second(rate);
                Ok(self.client.adopt_keyspace(KEYSPACE, limits, ACTOR).await?)
            };
            let stale = if state == copying { Some(self.withhold_routes().await?) } else { None };
            self.until(READY_TIMEOUT, "the limits were not set", adopt).await?;
            if let Some(node) = stale {
                let until = Instant::now() + MAX_STALE_WAIT;
                while Instant::now() < until && !self.observe().await.is_ok_and(|seen| seen == copying) {
                    sleep(POLL_INTERVAL).await;
                }
                sleep(MIN_STATE_TIME).await;
                self.cluster.resume_at(node, ROUTE_UPDATE)?;
            }
            self.cover(state).await;
        }
        let has_ended = || async {
            let status = self.client.keyspaces(false).await?;
            ensure!(!status.keyspaces.iter().any(|keyspace| keyspace.holds_gc), "{status:?}");
            ensure!(
                status.bootstrap.as_ref().is_some_and(|copy| copy.state() == KeyspaceBootstrapState::Complete),
                "{status:?}"
            );
            Ok(())
        };
        self.until(READY_TIMEOUT, "the purge and the bootstrap copy did not end", has_ended).await
    }

    /// Withholds route updates from a node that has pinned clients and does not drive the adoption, and returns it.
    async fn withhold_routes(&self) -> Result<u64> {
        let driver = self.cluster.leader(&self.client, GroupId::DEFAULT).await;
        let node = self.cluster.nodes().into_iter().find(|node| Some(*node) != driver).unwrap_or(1);
        self.cluster.hold_at(node, ROUTE_UPDATE)?;
        self.recorder.nemesis("adoption-stale", json!({"node": node}));
        Ok(node)
    }

    async fn write_ballast(&self) -> Result<()> {
        let txn = self.client.begin();
        for row in 0..BALLAST_ROWS {
            txn.put(format!("{ADOPTED_PREFIX}{BALLAST}/{row:02}"), vec![0; BALLAST_ROW_BYTES]);
        }
        Ok(txn.commit().await.map(drop)?)
    }

    /// Observes the keyspace until the history covers `state`.
    async fn cover(&self, state: &str) {
        let mut since = None;
        loop {
            if self.observe().await.is_ok_and(|seen| seen == state)
                && since.get_or_insert_with(Instant::now).elapsed() >= MIN_STATE_TIME
                && gaps(state, &self.faults, &self.recorder.history()).is_empty()
            {
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn observe(&self) -> Result<String, Error> {
        let asked_at = self.recorder.now();
        let keyspace = self.client.keyspace_status(KEYSPACE, false).await?;
        let state = keyspace.state().as_str_name().trim_start_matches("STATE_").to_lowercase();
        let error = keyspace.tries.map(|tries| tries.last_error);
        self.recorder
            .nemesis(OBSERVED, json!({"state": state, "asked_at": asked_at, "rows": keyspace.rows, "error": error}));
        Ok(state)
    }
}
