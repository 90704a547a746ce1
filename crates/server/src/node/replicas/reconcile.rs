//! Adds and removes local replicas to match the catalog.
//!
//! [`hosting_steps`] decides what to change. The node updates a replica's durable record before it opens or deletes the
//! replica, so a restart can finish an interrupted step.

use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_catalog::{Holding, HostingStep, Topology, hosting_steps};
use drover_coordinator::Replica;
use drover_datadir::untrusted::Cause;
use drover_datadir::{RecordState, ReplicaRecord};
use drover_fsm::Severity;
use drover_guards::{Place, crash_point};
use drover_seams::blocking;
use drover_types::advice::REPLACE_REPLICA;
use drover_types::{GroupId, ReplicaId};

use super::Replicas;

/// How long one removal attempt waits for the store to close. Other replica changes wait meanwhile.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// Interval between checks that the store has closed.
const CLOSE_POLL: Duration = Duration::from_millis(10);
/// Delay before retrying an incomplete replica change.
const RETRY_DELAY: Duration = Duration::from_secs(1);

impl Replicas {
    /// Adds and removes local replicas as the catalog changes, until the node stops.
    pub async fn reconcile_loop(self: Arc<Self>) {
        let stop = self.parts.supervisor.stop_token();
        let mut topology = self.parts.caches.topology.subscribe();
        let mut faults = self.faults().subscribe();
        loop {
            let seen = Arc::clone(&topology.borrow_and_update());
            let done = self.reconcile(&seen).await & self.reopen().await;
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                changed = topology.changed() => if changed.is_err() { return },
                _ = faults.changed() => {}
                () = tokio::time::sleep(RETRY_DELAY), if !done => {}
            }
        }
    }

    /// Reconciles the local replicas with `topology`. Returns false if another pass is needed.
    async fn reconcile(self: &Arc<Self>, topology: &Topology) -> bool {
        let holding = |(group, record): (GroupId, ReplicaRecord)| match record.state {
            RecordState::Gone => (group, Holding::Gone(record.id)),
            RecordState::Founding | RecordState::Held | RecordState::Removing => (group, Holding::Held(record.id)),
        };
        let have = self.parts.records.all().into_iter().map(holding).collect();
        // Each step affects a different group, so they can run concurrently.
        let mut steps = hosting_steps(self.node, &have, topology);
        // The catalog never drops a replica of a group that only a lost timeline has created.
        for (group, ReplicaRecord { id: replica, .. }) in self.parts.records.here() {
            if self.is_forked(group, replica) && topology.revision > 0 && !topology.groups.contains_key(&group) {
                steps.push(HostingStep::Destroy { group, replica });
            }
        }
        // The catalog may have dropped a replica long ago, and its group may have lost the others since.
        let destroyed = |step: &HostingStep| match step {
            HostingStep::Destroy { group, .. } => Some(*group),
            HostingStep::Open { .. } | HostingStep::Found { .. } | HostingStep::Lost { .. } => None,
        };
        let removed = Vec::from_iter(steps.iter().filter_map(destroyed));
        let compared = futures::future::join_all(removed.iter().map(|group| self.may_delete(*group))).await;
        let mut needed = self.unable_to_commit(topology, &removed).await;
        // A node that stops has closed its connections, so it may have missed the evidence that keeps a replica.
        if self.parts.supervisor.stop_token().is_cancelled() {
            return false;
        }
        needed.extend(removed.into_iter().zip(compared).filter(|(_, may_delete)| !may_delete).map(|(group, _)| group));
        steps.retain(|step| destroyed(step).is_none_or(|group| !needed.contains(&group)));
        let results = futures::future::join_all(steps.into_iter().map(|step| self.run_step(step))).await;
        self.report_stopped(topology);
        needed.is_empty() && results.into_iter().all(|done| done)
    }

    /// Opens the replicas again whose reopening is due. Returns false while any is still to come.
    async fn reopen(self: &Arc<Self>) -> bool {
        let faults = self.faults().subscribe().borrow().clone();
        let disk = *self.disk.borrow();
        // Do not wait for the whole reserve: consumers may need the replica to free it.
        let has_space = !disk.exhausted && disk.free_bytes > 0;
        let due = faults.iter().filter(|(_, fault)| {
            fault.reopen_at.is_some_and(|at| at <= Instant::now())
                && (has_space || fault.severity != Some(Severity::NoSpace))
        });
        futures::future::join_all(due.map(|(group, fault)| self.reopen_one(*group, fault.replica))).await;
        faults.values().all(|fault| fault.reopen_at.is_none())
    }

    /// Leaves the reopening due if the store has not closed yet.
    async fn reopen_one(self: &Arc<Self>, group: GroupId, id: ReplicaId) {
        let record = self.parts.records.here().remove(&group);
        let Some(record) = record.filter(|record| record.id == id && record.state != RecordState::Removing) else {
            return self.faults().remove(group);
        };
        // Closing a store deletes files by name.
        if blocking::here(|| self.parts.stores.check()).is_err() {
            return;
        }
        self.close(group).await;
        if self.parts.directory.replica(group).is_none() {
            self.parts.directory.set(group, Replica::Starting);
        }
        if self.wait_closed(group).await.is_ok() {
            self.faults().begin_reopening(group, id);
            // `open` logs a failure and reports it in the node's status.
            if self.open(group, record).await.is_ok() {
                tracing::info!(%group, "opened the stopped replica again");
            }
        }
    }

    /// Runs one step. Returns false if the group needs another pass.
    async fn run_step(self: &Arc<Self>, step: HostingStep) -> bool {
        match step {
            // Only the registered data directory may found a group: a wiped one cannot know that it already did.
            HostingStep::Found { .. } if !*self.parts.registered.borrow() => false,
            HostingStep::Open { group, replica } | HostingStep::Found { group, replica } => {
                tracing::info!(%group, %replica, "adding a local replica");
                let opened = self.add(group, replica).await;
                opened.inspect_err(|why| tracing::error!(%group, %why, "cannot add the replica; will retry")).is_ok()
            }
            HostingStep::Destroy { group, replica } => {
                tracing::info!(%group, %replica, "removing the local replica, which has left its group");
                let removed = self.remove(group, replica).await;
                if let Err(why) = removed {
                    tracing::warn!(%group, %why, "cannot remove the replica yet");
                }
                // The catalog may assign a new replica of the same group to this node.
                false
            }
            HostingStep::Lost { group, replica } => {
                let why = format!(
                    "replica {replica} of group {group} is assigned to this node but its data is gone; \
                     {REPLACE_REPLICA}"
                );
                if self.parts.directory.replica(group).is_none() {
                    tracing::error!(%group, %why, "a replica is lost");
                    self.parts.directory.set(group, Replica::Stopped(why));
                }
                true
            }
        }
    }

    /// Reports a replica that is gone as stopped for as long as the catalog assigns it to this node.
    fn report_stopped(&self, topology: &Topology) {
        let records = self.parts.records.here();
        for group in topology.groups.values().filter(|group| !records.contains_key(&group.id)) {
            let listed = group.replicas.get(&self.node);
            if let Some(mark) = listed.and_then(|listed| self.parts.untrusted.get(group.id, listed.id)) {
                self.parts.directory.set(group.id, Replica::Stopped(mark.why));
            }
        }
        for (id, replica) in self.parts.directory.replicas() {
            let listed = topology.groups.get(&id).is_some_and(|group| group.replicas.contains_key(&self.node));
            if matches!(replica, Replica::Stopped(_)) && !records.contains_key(&id) && !listed {
                self.parts.directory.remove(id);
            }
        }
    }

    /// Creates and opens an empty replica.
    async fn add(self: &Arc<Self>, group: GroupId, id: ReplicaId) -> Result<(), String> {
        let before = self.parts.records.all().get(&group).copied();
        // Data without a record never participated in a group, so deleting it is safe.
        self.clear(group).await?;
        crash_point(Place::ReplicaAddCleared);
        let record = ReplicaRecord { id, state: RecordState::Held };
        blocking::here(|| self.parts.records.set(group, record)).map_err(|error| error.to_string())?;
        crash_point(Place::ReplicaAddRecorded);
        if let Err(why) = self.open(group, record).await {
            // The replica never participated, so restore the previous record and let a retry start from scratch.
            return Err(match blocking::here(|| self.parts.records.put(group, before)) {
                Ok(()) => why,
                Err(error) => format!("{why}; the replica stays stopped until the node restarts: {error}"),
            });
        }
        crash_point(Place::ReplicaAddOpened);
        Ok(())
    }

    /// Stops a replica if it is running and deletes its data. Safe to repeat after a crash at any point.
    pub(super) async fn remove(&self, group: GroupId, id: ReplicaId) -> Result<(), String> {
        blocking::here(|| self.check_own_files()).map_err(|error| error.to_string())?;
        let is_damaged = self.faults().blames_files(group, id);
        if let Some(Replica::Stopped(why)) = self.parts.directory.replica(group)
            && self.parts.untrusted.get(group, id).is_none()
        {
            self.mark(group, id, if is_damaged { Cause::Damaged } else { Cause::Stopped }, &why);
        }
        let record = ReplicaRecord { id, state: RecordState::Removing };
        blocking::here(|| self.parts.records.set(group, record)).map_err(|error| error.to_string())?;
        crash_point(Place::ReplicaRemoveRecorded);
        self.close(group).await;
        self.parts.directory.remove(group);
        self.faults().remove(group);
        self.clear(group).await?;
        crash_point(Place::ReplicaRemoveCleared);
        let record = ReplicaRecord { id, state: RecordState::Gone };
        blocking::here(|| self.parts.records.set(group, record)).map_err(|error| error.to_string())
    }

    /// Stops a replica if it is running, and waits for its tasks.
    async fn close(&self, group: GroupId) {
        self.parts.service.withdraw(group);
        if group == GroupId::DEFAULT {
            self.parts.service.set_oracle(None);
            self.parts.time.oracle.detach();
        }
        let opened = self.opened.lock().remove(&group);
        if let Some(opened) = &opened {
            opened.duties.stop();
            opened.rpcs.drain().await;
        }
        if let Some(running) = self.parts.directory.running(group) {
            self.parts.directory.remove(group);
            running.shutdown().await;
        }
        if let Some(opened) = opened {
            opened.duties.join().await;
        }
    }

    pub(super) async fn wait_closed(&self, group: GroupId) -> Result<(), String> {
        let closed = async {
            // Poll instead of blocking: the remaining readers may run on this thread.
            while !self.env.wait_closed(&self.parts.data.group(group), Duration::ZERO) {
                tokio::time::sleep(CLOSE_POLL).await;
            }
        };
        let closed = tokio::time::timeout(CLOSE_TIMEOUT, closed).await;
        closed.map_err(|_| "its store still has readers".to_owned())
    }

    /// Waits for a group's store to close, then deletes the store and the log. An untrusted store is set aside instead.
    async fn clear(&self, group: GroupId) -> Result<(), String> {
        self.wait_closed(group).await?;
        blocking::here(|| self.check_own_files()).map_err(|error| error.to_string())?;
        if let Some(record) = self.parts.records.all().get(&group) {
            self.preserve_fork(group, record.id).await?;
            blocking::here(|| self.parts.untrusted.set_aside(group, record.id)).map_err(|error| error.to_string())?;
        }
        let data = Arc::clone(&self.parts.data);
        let cleared = blocking::aside(move || data.remove_group(group).map_err(|error| error.to_string()));
        cleared.await.map_err(|error| error.to_string())??;
        crash_point(Place::ReplicaClearStore);
        self.parts.log.remove_group(group).await.map_err(|error| error.to_string())
    }
}
