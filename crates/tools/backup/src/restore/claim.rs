//! The fence for everything that a restore changes other than rows: keyspaces, quotas, groups, routes and settings.
//!
//! A runner may stall between reading the repository and its next call, so the cluster must refuse that call. A *claim*
//! is a hold with a new timestamp, under a name that all runners of the job share. Each call names that timestamp, and
//! the cluster refuses it once the claim has expired, or another runner has replaced or released it. No timestamp is
//! issued twice, so a claim never becomes valid again.
//!
//! # Invariants
//!
//! - A runner takes its claim before it checks that the job is unfinished. A runner that reports the job as complete
//!   first releases the claims. So either the check fails, or the claim ends.
//! - Steps under a claim read the cluster's state themselves, and are safe to repeat from their start.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;

use crate::cluster::is_temporary;
use crate::{Error, Id, Result, Runner};

/// How long the claim of a dead or suspended runner lasts, unless another runner ends it.
const LEASE: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// What a claim is for. A placement can take minutes, and must not stop because another worker sets up the keyspaces.
#[derive(Debug, Clone, Copy)]
pub(super) enum Claim {
    Setup,
    Placement,
}

impl Claim {
    fn hold(self, id: &Id) -> String {
        let purpose = match self {
            Self::Setup => "setup",
            Self::Placement => "placement",
        };
        format!("{}/{purpose}", id.restore_hold())
    }
}

impl Runner {
    /// Runs `steps` with a runner whose calls depend on a new claim. If they fail because the claim has ended, this
    /// repeats them, unless the job has ended too.
    ///
    /// A read-only restore takes no claim, because its runs share no id and cannot see that one of them has finished.
    pub(super) async fn with_claim<'a, T>(
        &self,
        id: &Id,
        claim: Claim,
        steps: impl Fn(Runner) -> BoxFuture<'a, Result<T>>,
    ) -> Result<T> {
        if self.repository.is_read_only {
            return steps(self.clone()).await;
        }
        let hold = claim.hold(id);
        loop {
            let at = self.cluster.set_hold(&[], &hold, None, LEASE).await?;
            let fenced = self.cluster.while_held(at)?;
            let mut runner = self.clone();
            runner.cluster = Arc::clone(&fenced);
            let result = self.run_claimed(id, &hold, steps(runner)).await;
            let is_lost = match &result {
                Ok(_) => false,
                // The cluster is unavailable, so leave the claim to its lease.
                Err(Error::Cluster(error)) if is_temporary(error) => return result,
                Err(_) => self.cluster.holds().await.is_ok_and(|holds| holds.at.get(&hold) != Some(&at)),
            };
            if !is_lost {
                // The fence spares another runner's claim. If this fails otherwise, the lease ends the hold.
                let _ = fenced.release_hold(&hold).await;
                return result;
            }
            // Taking the claim back at once could keep two runners from ever finishing.
            self.wait_for_release(id, &hold).await?;
        }
    }

    /// Renews `hold` while `steps` run.
    async fn run_claimed<T>(&self, id: &Id, hold: &str, steps: BoxFuture<'_, Result<T>>) -> Result<T> {
        self.check_open(id).await?;
        let renew = async {
            self.cluster.keep_hold(hold, LEASE).await;
            // The next call of the steps fails, unless they have made their last one.
            std::future::pending::<()>().await;
        };
        tokio::select! {
            result = steps => result,
            () = renew => unreachable!("it never ends"),
        }
    }

    async fn wait_for_release(&self, id: &Id, hold: &str) -> Result<()> {
        loop {
            self.check_open(id).await?;
            if !self.cluster.holds().await?.at.contains_key(hold) {
                return Ok(());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Ends the claims of all runners. The repository must already show the restore as complete.
    pub(super) async fn end_claims(&self, id: &Id) {
        if self.repository.is_read_only {
            return;
        }
        for claim in [Claim::Setup, Claim::Placement] {
            // The restored settings may have revoked the caller's grant. The lease then ends the hold.
            let _ = self.cluster.release_hold(&claim.hold(id)).await;
        }
    }
}
