//! Opens one replica, runs its background tasks, and stops it if it fails.
//!
//! The replica receives peer messages only after [`Group::run`] returns. After a restart, that call waits out any lease
//! that the replica may have granted.

use std::io;
use std::sync::Arc;

use drover_coordinator::Replica;
use drover_coordinator::oracle::Oracle;
use drover_datadir::untrusted::Cause;
use drover_datadir::{RecordState, ReplicaRecord};
use drover_fsm::{FsmHandle, FsmStateMachine, Severity};
use drover_guards::{self as guards, Guard};
use drover_migrator::{Cluster, ClusterParts, Migrator};
use drover_raftgroup::{AnyNetwork, Group, GroupParts, ReplicaPlan};
use drover_seams::blocking;
use drover_transport::NodeService;
use drover_types::healing::{Action, Grade};
use drover_types::{GroupId, ReplicaId};
use futures::FutureExt;
use openraft::async_runtime::WatchReceiver;
use openraft::storage::RaftLogStorage;
use tokio_util::sync::CancellationToken;

use super::{Opened, Replicas, check};
use crate::node::endpoint::{GuardedRaft, RpcTracker};
use crate::node::forks::{ForkCheck, mark_leaderships};
use crate::node::membership::CatalogPlan;
use crate::node::supervisor::Supervisor;
use crate::node::{aside, catalog, cluster_version, gc_floor, kept_history};
use crate::status::VersionGate;

impl Replicas {
    pub(super) async fn open(self: &Arc<Self>, group: GroupId, record: ReplicaRecord) -> Result<(), String> {
        // A replica that is tried again counts as stopped until it opens.
        let before = self.parts.directory.replica(group);
        if !matches!(before, Some(Replica::Stopped(_))) {
            self.parts.directory.set(group, Replica::Starting);
        }
        let duties = self.parts.supervisor.child();
        match self.try_open(group, record.id).await {
            Ok(running) => {
                self.parts.directory.set(group, Replica::Starting);
                let rpcs = RpcTracker::new(duties.stop_token());
                let log = Arc::clone(&self.parts.log);
                let peers = Arc::clone(&self.parts.peers);
                let check = Arc::new(ForkCheck::new(Arc::clone(&running), log, peers, Arc::clone(&self.parts.nodes)));
                let forks = Arc::downgrade(&check);
                let lifecycle = Arc::clone(self).run_replica(running, check, record, duties.clone(), rpcs.clone());
                duties.spawn_graceful("replica", lifecycle);
                self.opened.lock().insert(group, Opened { duties, rpcs, forks });
                Ok(())
            }
            Err(why) => {
                if !matches!(&before, Some(Replica::Stopped(known)) if *known == why) {
                    tracing::error!(%group, %why, "the replica cannot be opened and stays out of its group");
                }
                self.parts.directory.set(group, Replica::Stopped(why.clone()));
                Err(why)
            }
        }
    }

    async fn try_open(&self, id: GroupId, replica: ReplicaId) -> Result<Arc<Group>, String> {
        let env = self.env.clone();
        let dir = self.parts.data.group(id);
        self.preserve_fork(id, replica).await?;
        let damage = match self.parts.untrusted.get(id, replica) {
            Some(mark) if mark.cause != Cause::Damaged && guards::on(Guard::UntrustedStaysOut) => return Err(mark.why),
            mark => mark.map(|mark| mark.why),
        };
        let failed = |severity, error: &dyn std::fmt::Display| {
            self.note_stop(id, replica, severity);
            error.to_string()
        };
        self.check_location(id).await.map_err(|error| failed(Some(Severity::of(&error)), &error))?;
        env.pause_compactions(&dir, damage.is_some());
        let opened = aside(move || FsmStateMachine::open(env, &dir, id)).await;
        let (state_machine, fsm) = opened.map_err(|error| failed(Some(Severity::of(&error)), &error))?;
        // The replica may have stopped at a damaged entry that it no longer needs. The log can be rewritten without it.
        let flushed = *fsm.flushed_log_id().borrow();
        if let Some(flushed) = flushed.filter(|_| self.parts.log.failure().is_some()) {
            self.parts.log.group(id).purge(flushed).await.map_err(|error| failed(None, &error))?;
        }
        let floor = cluster_version::replication_floor(&self.parts.coordinator, self.parts.build_version, id, &fsm);
        let network = self.parts.peers.raft_network(id).with_version_floor(floor);
        if let Some(why) = damage {
            // A mark does not say how strong its evidence was. The store is read again to find that out.
            fsm.report_evidence(Grade::Suspicion, &why);
        }
        // Raft's replication tasks can outlive the replica, so the network must not keep its store open.
        let directory = Arc::clone(&self.parts.directory);
        let network =
            network.with_snapshot_check(move |file| check::verify_snapshot_file(directory.running(id), file).boxed());
        let acknowledgements = network.acknowledgements();
        let peers = Arc::clone(&self.parts.peers);
        let network = AnyNetwork::new(network)
            .with_lease_check(peers.lease_check())
            .with_vote_counts(acknowledgements, move |node| peers.poll_votes(node));
        let parts = GroupParts {
            group: id,
            node: self.node,
            log: self.parts.log.group(id),
            state_machine,
            fsm: fsm.clone(),
            network,
            timestamps: Arc::clone(&self.parts.time.timestamps),
            clock_lead: Arc::clone(&self.parts.time.clock_lead),
            options: self.options.clone(),
        };
        let opened = Group::open(parts, Arc::clone(&self.sharing)).await;
        let group = opened.map_err(|error| failed(severity(&fsm), &error))?;
        if fsm.failure().borrow().is_none() {
            self.faults().clear(id, replica);
        }
        Ok(group)
    }

    /// Refuses to open a store in the wrong place. Opening creates a missing one, and its volume may only be late.
    async fn check_location(&self, id: GroupId) -> io::Result<()> {
        let has_entries = self.parts.log.group(id).get_log_state().await?.last_log_id.is_some();
        let dir = self.parts.data.group(id);
        blocking::here(|| {
            self.parts.stores.check()?;
            match has_entries && !dir.try_exists()? {
                true => Err(io::Error::new(io::ErrorKind::NotFound, format!("{} is missing", dir.display()))),
                false => Ok(()),
            }
        })
    }

    /// Runs a replica and starts its duties. Returns once they are told to stop, which a failure of the replica does too.
    async fn run_replica(
        self: Arc<Self>,
        group: Arc<Group>,
        forks: Arc<ForkCheck>,
        record: ReplicaRecord,
        duties: Supervisor,
        rpcs: RpcTracker,
    ) {
        let id = group.id();
        let stop = duties.stop_token();
        if id == GroupId::DEFAULT {
            let caches = self.parts.caches.clone();
            duties.spawn_graceful(
                "catalog replica",
                catalog::follow_replica(Arc::clone(&group), self.node, caches, stop.clone()),
            );
        }
        let coordinator = Arc::clone(&self.parts.coordinator);
        let timestamps = Arc::clone(&self.parts.time.timestamps);
        group.keep_history(kept_history::source(id, coordinator, timestamps, Arc::clone(&self.short_of_space))).await;
        group.run().await;
        if stop.is_cancelled() {
            group.shutdown().await;
            return;
        }
        let endpoint = GuardedRaft::new(
            Arc::clone(&group),
            Arc::clone(&forks),
            Arc::clone(&self.parts.peers),
            self.disk.clone(),
            rpcs,
            self.parts.reporter.clone(),
        );
        self.parts.service.deliver(id, record.id, Arc::new(endpoint));
        self.parts.directory.set(id, Replica::Running(Arc::clone(&group)));
        if id == GroupId::DEFAULT {
            self.start_catalog_duties(&group, &duties);
        }
        self.start_duties(&group, record, &duties);
        tokio::select! {
            biased;
            evidence = forks.forked() => {
                self.stop_forked(&group, record.id, &evidence).await;
                stop.cancel();
            }
            () = self.watch(&group, record.id, &stop) => {}
        }
    }

    /// The duties that only a replica of the default group has.
    fn start_catalog_duties(&self, group: &Arc<Group>, duties: &Supervisor) {
        let stop = duties.stop_token();
        let gate = self.parts.nodes.view().gate.clone();
        let wall = Arc::clone(&self.parts.time.wall);
        let others = Arc::clone(&self.parts.nodes);
        let oracle = Oracle::new(Arc::clone(group), wall, Some(others), self.oracle.clone());
        self.parts.service.set_oracle(Some(Arc::clone(&oracle)));
        self.parts.time.oracle.attach(&oracle);
        duties.spawn_graceful("oracle", oracle.run(stop.clone()));
        let cluster = Cluster::new(ClusterParts {
            node: self.node,
            coordinator: Arc::clone(&self.parts.coordinator),
            peers: Arc::clone(&self.parts.peers),
            here: Arc::clone(&self.parts.service) as Arc<dyn NodeService>,
        });
        let migrating = Migrator::new(cluster, self.migrator.clone()).run(Arc::clone(group), stop.clone());
        duties.spawn_graceful("migrator", once_open(gate.clone(), stop.clone(), migrating));
        let planning = Arc::clone(&self.parts.planner).run(Arc::clone(group), stop.clone());
        duties.spawn_graceful("planner", once_open(gate, stop.clone(), planning));
        duties.spawn("first GC floor", gc_floor::initialize(Arc::clone(group), Arc::clone(&self.parts.coordinator)));
        if let Some(creation) = &self.creation {
            duties.spawn_graceful("catalog creation", catalog::create(Arc::clone(group), creation.clone(), stop));
        }
    }

    /// The duties of every replica.
    fn start_duties(self: &Arc<Self>, group: &Arc<Group>, record: ReplicaRecord, duties: &Supervisor) {
        let id = group.id();
        let stop = duties.stop_token();
        if let Some(voters) = self.founders.get(&id)
            && record.state == RecordState::Founding
            && voters.keys().next() == Some(&self.node.0)
            && !group.has_raft_state()
        {
            let founding = Arc::clone(self).found(Arc::clone(group), record.id, voters.clone(), stop.clone());
            duties.spawn_graceful("founding", founding);
        } else if record.state == RecordState::Held && !group.has_raft_state() {
            let founding = Arc::clone(self).found_if_asked(Arc::clone(group), record.id, stop.clone());
            duties.spawn_graceful("founding", founding);
        }
        let grants = catalog::founding_grants(id, Arc::clone(&self.parts.coordinator));
        let gate = self.parts.nodes.view().gate.clone();
        let floor = gc_floor::source(Arc::clone(&self.parts.coordinator), gate, &self.options);
        duties.spawn_graceful("group upkeep", Arc::clone(group).perform_duties(grants, floor, stop.clone()));
        let plan = CatalogPlan::new(id, self.node, Arc::clone(&self.parts.coordinator), &self.parts.caches.topology);
        let plan: Arc<dyn ReplicaPlan> = Arc::new(plan);
        duties.spawn_graceful("membership", Arc::clone(group).follow_plan(plan, stop));
        let marking =
            mark_leaderships(Arc::clone(group), Arc::clone(&self.parts.peers), Arc::clone(&self.parts.coordinator));
        duties.spawn("leadership marks", marking);
        duties.spawn("damage containment", Arc::clone(self).contain_damage(Arc::clone(group), record.id));
    }

    /// Stops this replica, and no other, if Raft exits after a log or apply failure, or if its rows may be wrong.
    async fn watch(&self, group: &Arc<Group>, replica: ReplicaId, stop: &CancellationToken) {
        // The metrics change with every entry. The vote rarely does, and its watch closes when Raft exits.
        let metrics = group.raft().metrics();
        let mut vote = group.raft().watch_vote_progress();
        let mut fatal = group.fsm().fatal_failure();
        let mut divergence = group.fsm().divergence();
        let store = group.fsm().failure();
        loop {
            let running = metrics.borrow_watched().running_state.clone();
            let why = match running {
                Ok(()) => tokio::select! {
                    () = stop.cancelled() => match group.fsm().divergence().borrow().clone() {
                        Some(why) => why,
                        None => return,
                    },
                    changed = vote.changed() => match changed {
                        Ok(()) => continue,
                        Err(_) if metrics.borrow_watched().running_state.is_err() => continue,
                        Err(_) => "its Raft task exited".to_owned(),
                    },
                    failed = fatal.wait_for(Option::is_some) => {
                        failed.ok().and_then(|found| found.clone()).map(|(_, why)| why).unwrap_or_default()
                    }
                    diverged = divergence.wait_for(Option::is_some) => match diverged.as_deref() {
                        Ok(Some(why)) => why.clone(),
                        Ok(None) | Err(_) => "its state machine exited".to_owned(),
                    },
                },
                // Prefer the state machine's error: Raft may know only that it stopped.
                Err(error) => {
                    let worst = fatal.borrow().clone().map(|(_, why)| why);
                    worst.or_else(|| store.borrow().clone()).unwrap_or_else(|| error.to_string())
                }
            };
            if divergence.borrow().is_some() {
                self.mark(group.id(), replica, Cause::Diverged, &why);
            }
            if !stop.is_cancelled() {
                let worst = if divergence.borrow().is_some() { Some(Severity::Fatal) } else { severity(group.fsm()) };
                let action = self.note_stop(group.id(), replica, worst);
                tracing::error!(group = %group.id(), %why, "the replica has stopped");
                self.parts.service.withdraw(group.id());
                self.parts.directory.set(group.id(), Replica::Stopped(why.clone()));
                group.shutdown().await;
                // Stop the replica's background tasks.
                stop.cancel();
                let has_failed_compaction = group.fsm().store().stats().background_errors > 0;
                if action == Action::Replace
                    && has_failed_compaction
                    && matches!(worst, None | Some(Severity::Files(_)))
                {
                    // Its group may need its vote, and the store may work without compactions.
                    self.mark(group.id(), replica, Cause::Damaged, &why);
                    self.faults().reopen_once(group.id(), replica);
                }
                // The log has failed, and not the store. Whatever the store has flushed, the log no longer needs.
                if worst.is_none() {
                    drop(group.fsm().flush().await);
                }
            }
            return;
        }
    }
}

/// Runs `work`, which ends by itself after `stop`, unless that comes before the gate opens.
async fn once_open(gate: VersionGate, stop: CancellationToken, work: impl Future<Output = ()>) {
    if stop.run_until_cancelled(gate.opened()).await.is_some() {
        work.await;
    }
}

/// The store's worst failure so far.
fn severity(fsm: &FsmHandle) -> Option<Severity> {
    let has_failed = fsm.failure().borrow().is_some();
    let fatal = fsm.fatal_failure().borrow().as_ref().map(|(severity, _)| *severity);
    fatal.or(has_failed.then(|| Severity::Files(fsm.failure_grade())))
}
