//! Manages the lifecycle of a node's replicas.
//!
//! The `replicas` file records which replicas exist. It starts from the bootstrap configuration and then follows the
//! catalog.
//!
//! This module holds the shared state, and starts and stops all replicas with the node. [`run`] opens and runs one
//! replica, [`bootstrap`] founds new groups, [`reconcile`] adds and removes replicas, and [`transfer`] moves leadership
//! to other nodes. [`heal`] handles those that fail, with [`check`], and [`retain`] keeps their files for as long as
//! they may be needed. [`forked`] sets aside those of a lost timeline, and [`unreachable`] yields behind a firewall.
//! [`absences`] tells the replicas for which nodes to keep their logs.

mod absences;
mod bootstrap;
pub(super) mod check;
mod forked;
mod heal;
mod reconcile;
mod retain;
mod run;
mod transfer;
mod unreachable;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

pub use bootstrap::founding;
use bootstrap::voters;
use drover_catalog::{CatalogCommand, Version};
use drover_config::{Config, ReadMode};
use drover_coordinator::oracle::{OracleClient, OracleOptions};
use drover_coordinator::{Coordinator, GroupDirectory};
use drover_datadir::disk::DiskState;
use drover_datadir::untrusted::Untrusted;
use drover_datadir::{DataDir, RecordState, ReplicaRecords};
use drover_fsm::{DueRecords, ValidationLimits};
use drover_migrator::MigratorOptions;
use drover_mvcc::{StoreEnv, StoreEnvOptions};
use drover_raftgroup::{ClockLead, GroupOptions, SharedTimestamps, Sharing};
use drover_raftlog::NodeLog;
use drover_rafttypes::Node;
use drover_seams::blocking;
use drover_seams::files::Anchor;
use drover_transport::PeerPool;
use drover_types::{GroupId, NodeId, WallClock};
use parking_lot::Mutex;
pub use transfer::Successors;

use super::catalog::CatalogCaches;
use super::endpoint::RpcTracker;
use super::forks::ForkCheck;
use super::peers::PeerService;
use super::supervisor::Supervisor;
use super::trust::Reporter;
use super::{NodeError, catalog, millis};
use crate::planner::PlannerDriver;
use crate::status::resources::sizing;
use crate::status::{Faults, Nodes};

/// The components that replicas share with the rest of the node.
pub struct ReplicaParts {
    /// The node's supervisor. Each open replica has a child of it.
    pub supervisor: Supervisor,
    pub data: Arc<DataDir>,
    /// The directory of the stores, as it was when the node started.
    pub stores: Arc<Anchor>,
    pub records: Arc<ReplicaRecords>,
    /// The marks of the replicas that have failed.
    pub untrusted: Arc<Untrusted>,
    /// Fetches the status of the other nodes.
    pub nodes: Arc<Nodes>,
    /// The Raft log that all replicas share.
    pub log: Arc<NodeLog>,
    pub service: Arc<PeerService>,
    /// The registry through which requests find local replicas.
    pub directory: Arc<GroupDirectory>,
    /// Connections to the other nodes.
    pub peers: Arc<PeerPool>,
    /// This build's compatibility version.
    pub build_version: Version,
    /// Sends requests to the catalog.
    pub coordinator: Arc<Coordinator>,
    /// The cached routes and topology.
    pub caches: CatalogCaches,
    /// Whether the catalog has accepted this node's registration, and so its data directory.
    pub registered: tokio::sync::watch::Receiver<bool>,
    /// Runs on the leader of the default group.
    pub planner: Arc<PlannerDriver>,
    /// Receives evidence that the disk was restored, or that the catalog has forked.
    pub reporter: Reporter,
    pub time: TimeParts,
    /// Whether stores compact only during explicit flushes, for deterministic simulation.
    pub stores_in_step: bool,
    /// Whether this node founded the cluster alone, under an id that it generated.
    pub sole_founder: bool,
}

/// Clocks and timestamp sources.
pub struct TimeParts {
    /// The oracle client, to which the local oracle attaches.
    pub oracle: Arc<OracleClient>,
    /// The timestamp source for groups.
    pub timestamps: SharedTimestamps,
    pub wall: Arc<dyn WallClock>,
    /// Detects that the machine was suspended.
    pub clock_lead: ClockLead,
}

/// The handles needed to stop an open replica.
struct Opened {
    duties: Supervisor,
    rpcs: RpcTracker,
    /// Weak, because it would keep the store of a stopped replica open.
    forks: Weak<ForkCheck>,
}

/// The replicas of a node.
pub struct Replicas {
    node: NodeId,
    env: StoreEnv,
    options: GroupOptions,
    /// See [`Config::has_short_log`].
    has_short_log: bool,
    /// See [`Config::log_index_bytes`].
    log_index_bytes: u64,
    sharing: Arc<Sharing>,
    oracle: OracleOptions,
    migrator: MigratorOptions,
    parts: ReplicaParts,
    /// The command that creates the catalog; `None` on a node that joins an existing cluster.
    creation: Option<CatalogCommand>,
    /// The initial voters of each bootstrap group.
    founders: BTreeMap<GroupId, BTreeMap<u64, Node>>,
    /// Candidate peer addresses.
    seeds: Vec<String>,
    disk: tokio::sync::watch::Receiver<DiskState>,
    opened: Mutex<BTreeMap<GroupId, Opened>>,
    pub(super) short_of_space: Arc<super::kept_history::ShortOfSpace>,
}

impl Replicas {
    /// Sets up the shared resources without opening any replica.
    ///
    /// # Errors
    /// If the shared cache and threads, the `promise` file or the bootstrap command cannot be set up.
    pub fn new(config: &Config, seeds: Vec<String>, parts: ReplicaParts) -> Result<Self, NodeError> {
        let storage = &config.storage;
        let env = StoreEnv::new(StoreEnvOptions {
            block_cache_bytes: usize::try_from(storage.block_cache_bytes.0).unwrap_or(usize::MAX),
            write_buffer_bytes: usize::try_from(storage.write_buffer_bytes.0).unwrap_or(usize::MAX),
            background_threads: u32::try_from(storage.background_threads).unwrap_or(u32::MAX),
            background_bytes_per_second: storage.background_bytes_per_second.0,
            max_open_files: u32::try_from(storage.max_open_files).unwrap_or(u32::MAX),
            in_step: parts.stores_in_step,
        })?;
        if !config.has_flush_interval() {
            env.defer_small_flushes();
        }
        DueRecords::raise_budget(usize::try_from(storage.block_cache_bytes.0 / 4).unwrap_or(usize::MAX));
        let version = parts.sole_founder.then_some(parts.build_version);
        let joins = config.bootstrap.groups.is_empty();
        let options = group_options(config, parts.data.promised_ms(millis(config.raft.election_max))?);
        parts.peers.share_votes(&parts.log.votes(), &parts.time.wall);
        Ok(Self {
            node: config.node.id,
            env,
            sharing: Arc::new(Sharing::new(&options)),
            options,
            has_short_log: config.has_short_log(),
            log_index_bytes: config.log_index_bytes(&sizing::machine()),
            oracle: OracleOptions {
                ceiling_ahead_ms: millis(config.oracle.ceiling_ahead),
                max_clock_step_ms: millis(config.oracle.max_clock_step),
                renew_interval: config.oracle.ceiling_renew,
                election_ms: millis(config.raft.election_max + config.raft.election_min),
            },
            migrator: config.migrator_options(),
            disk: parts.nodes.view().disk.clone(),
            creation: if joins { None } else { Some(catalog::creation(config, version)?) },
            parts,
            founders: config.bootstrap.groups.iter().map(|group| (group.id, voters(config, group))).collect(),
            seeds,
            opened: Mutex::default(),
            short_of_space: Arc::default(),
        })
    }

    fn faults(&self) -> &Faults {
        &self.parts.nodes.repairs.faults
    }

    /// Lets the stores keep their spans on disk. Below the baseline, a release that lacks them may return.
    pub(super) fn persist_spans(&self) {
        self.env.persist_spans();
    }

    /// Opens all recorded replicas and finishes interrupted removals. A replica that fails to open is reported as
    /// stopped and does not affect the others.
    pub async fn open_all(self: &Arc<Self>) {
        let opened = self.parts.records.all().into_iter().map(|(group, record)| async move {
            match record.state {
                RecordState::Removing => {
                    if let Err(why) = self.remove(group, record.id).await {
                        tracing::error!(%group, %why, "cannot finish removing a replica yet");
                    }
                }
                // `open` logs a failure and reports it in the node's status.
                RecordState::Founding | RecordState::Held => drop(self.open(group, record).await),
                RecordState::Gone => {}
            }
        });
        futures::future::join_all(opened).await;
    }

    /// Records the configured lease once all leases that were granted under a previous, longer one have expired.
    pub async fn save_shorter_lease(self: Arc<Self>) {
        let options = &self.options;
        if options.promised_ms <= options.election_max_ms {
            return;
        }
        tokio::time::sleep(options.silence_after_restart()).await;
        if let Err(error) = blocking::here(|| self.parts.data.save_promise(options.election_max_ms)) {
            tracing::warn!(%error, "cannot save the shorter lease; the next start will wait longer than necessary");
        }
    }

    /// Stops every replica and makes its state durable, so that the next start replays little.
    pub async fn stop(&self) {
        // Close the peer connections first, so that no response arrives after Raft has shut down.
        self.parts.peers.close();
        let trackers: BTreeMap<GroupId, RpcTracker> =
            self.opened.lock().iter().map(|(group, opened)| (*group, opened.rpcs.clone())).collect();
        let trackers = &trackers;
        let stopped = self.parts.directory.all_running().map(|(id, group)| async move {
            self.parts.service.withdraw(id);
            if let Some(rpcs) = trackers.get(&id) {
                rpcs.drain().await;
            }
            group.shutdown().await;
            if let Err(error) = group.fsm().flush().await {
                tracing::warn!(
                    group = %id,
                    %error,
                    "the replica's state was not flushed; the next start replays the log"
                );
            }
        });
        futures::future::join_all(stopped).await;
    }
}

fn group_options(config: &Config, promised_ms: u64) -> GroupOptions {
    let raft = &config.raft;
    GroupOptions {
        heartbeat_ms: millis(raft.heartbeat),
        election_min_ms: millis(raft.election_min),
        election_max_ms: millis(raft.election_max),
        lease_margin_ms: millis(raft.lease_margin),
        promised_ms,
        read_index: raft.read_mode == ReadMode::ReadIndex,
        // The target needs at least one round trip.
        transfer_catch_up: GroupOptions::default().transfer_catch_up.max(raft.election_min),
        limits: config.request_limits(),
        max_inflight_bytes: u32::try_from(raft.max_inflight_bytes.0).unwrap_or(u32::MAX),
        flush_interval: config.storage.flush_interval,
        flush_entries: raft.snapshot_entries,
        sweep_bytes_per_second: config.storage.gc_bytes_per_second.0,
        log_keep_entries: raft.log_retention_entries,
        log_keep_bytes: raft.log_retention_bytes.0,
        purge_batch_entries: raft.purge_batch_entries,
        learner_max_lag: raft.learner_max_lag_entries,
        retention: config.storage.gc_retention,
        not_after_horizon: config.limits.not_after_horizon,
        validation: ValidationLimits {
            max_rows: config.txn.max_validated_rows,
            max_keys: config.txn.max_validated_keys,
        },
        txn_max_age: config.txn.max_age,
        watch: drover_raftgroup::WatchBudget::new(usize::try_from(config.watch.index_bytes.0).unwrap_or(usize::MAX)),
        load_window: config.statistics.enabled.then_some(config.statistics.window),
        ..GroupOptions::default()
    }
}
