//! Final checks that run after the workloads finish.

use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Result, bail};
use drover_client::{GroupId, GroupReplica, JobAction, JobFilter, JobId, PreparedPage, ReplicaState, Role, has_ended};

use super::numbers::{WRITERS, keys, number};
use super::{WAIT_TIMEOUT, Worker};
use crate::history::EventKind;
use crate::machine::now;
use crate::node::{DATA_GROUPS, REPLICAS};

impl Worker {
    /// Waits for the cluster to quiesce, reads the workloads' data again, and compares the replicas.
    pub(super) async fn verify(&mut self) -> Result<()> {
        self.client = self.client.with_deadline(Duration::from_secs(20));
        while self.shared.active_clients.load(Ordering::SeqCst) > 0 {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        let until = now() + WAIT_TIMEOUT;
        loop {
            let live = self.client.jobs(&JobFilter { ended: Some(false), ..JobFilter::default() }).await;
            match live {
                Ok(jobs) if jobs.is_empty() => break,
                Ok(jobs) => {
                    let job = jobs.iter().filter_map(|status| status.job.as_ref()).find(|job| !has_ended(job.phase()));
                    let waits: Vec<_> = jobs.iter().filter_map(|status| status.progress.as_ref()).collect();
                    if now() > until {
                        bail!("a move did not finish: {job:?} {waits:?}");
                    }
                    if let Some(failed) = job.filter(|job| job.phase().as_str_name().ends_with("FAILED")) {
                        // A failed job waits for an operator. A rejection means that the job has already moved on.
                        let _ = self.client.change_job(JobId(failed.job_id), JobAction::Abandon, "sim").await;
                    }
                }
                Err(error) if now() > until => bail!("failed to list jobs: {error}"),
                Err(_) => {}
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        loop {
            let left = match self.client.prepared_transactions(None).await.and_then(PreparedPage::whole) {
                Ok(left) if left.is_empty() => break,
                Ok(left) => format!("{left:?}"),
                Err(error) => error.to_string(),
            };
            if now() > until {
                bail!("unresolved locks remain: {left}");
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        while !self.membership_is_stable().await {
            if now() > until {
                bail!("a membership change did not finish: {:?}", self.client.groups().await);
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        for key in (0..WRITERS).flat_map(keys) {
            let began = now();
            let found = self.client.get(key.clone()).await?;
            let number = found.map_or(Ok(0), |found| number(&found.value))?;
            self.record(began, EventKind::Read { key, number });
        }
        self.read_lists().await?;
        let began = now();
        let balances = self.balances().await??;
        self.record(began, EventKind::Audited(balances));
        for group in (1..=1 + DATA_GROUPS).map(GroupId) {
            let began = now();
            let mut found = self.client.compare_digests(group).await?;
            // A replica that catches up by snapshot skips the digest entry, and never computes that digest.
            while found.digests.iter().any(|digest| !digest.error.is_empty()) && now() < until {
                tokio::time::sleep(Duration::from_millis(200)).await;
                found = self.client.compare_digests(group).await?;
            }
            let digests = format!("{:?}", found.digests);
            self.record(began, EventKind::Compared { group, equal: found.equal, digests });
        }
        Ok(())
    }

    /// Returns whether every group has all its replicas, and each is a sound voter that neither joins nor leaves.
    async fn membership_is_stable(&self) -> bool {
        let is_voter = |replica: &GroupReplica| replica.state() == ReplicaState::Active && replica.votes;
        let (Ok(status), Ok(groups)) = (self.client.status().await, self.client.groups().await) else { return false };
        let held: Vec<_> = status.nodes.iter().flat_map(|node| &node.replicas).collect();
        held.len() == groups.iter().map(|group| group.replicas.len()).sum::<usize>()
            && held.iter().all(|replica| replica.role() != Role::Stopped && replica.damage.is_empty())
            && groups.iter().all(|group| group.replicas.len() >= REPLICAS && group.replicas.iter().all(is_voter))
    }
}
