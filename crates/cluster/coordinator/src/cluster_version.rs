//! What a node knows of the cluster version, which decides whether it may use one of the [`drover_catalog::features`].
//!
//! # Model
//!
//! Each node has one published value: the highest version that the catalog's leader has reported to it. Every
//! [`Coordinator::read_meta`] updates it, and the node polls while the cluster is below its own release.
//!
//! The version of a cluster never falls. A freeze only keeps it from rising, a rollback returns to a release that
//! supports it, and a recovery creates a new cluster. So "yes" is final, and only "no" can be stale:
//!
//! | method | a stale "no" | use it |
//! |---|---|---|
//! | [`ClusterVersion::has`] | is possible until the next poll | to choose between two correct ways |
//! | [`ClusterVersion::check`], [`ClusterVersion::require`] | is impossible, at the cost of one read | if a client sees the difference |
//! | [`ClusterVersion::wait_for`] | only delays the caller | in a background task |
//!
//! The exception is a majority that was restored from disk images older than the upgrade. That forks the catalog, and a
//! node that kept running has the higher version until it restarts.
//!
//! Apply never uses this value, because replicas must agree. It reads the version in the replicated catalog.

use std::time::Instant;

use drover_catalog::Version;
use drover_types::{Error, Reason};
use futures::FutureExt;
use tokio::sync::watch;

use crate::Coordinator;

/// The cluster version, as [`Coordinator::cluster_version`] publishes it.
#[derive(Clone, Copy)]
pub struct ClusterVersion<'a> {
    pub(crate) known: &'a watch::Sender<Option<Version>>,
    pub(crate) coordinator: &'a Coordinator,
}

impl ClusterVersion<'_> {
    /// Whether the cluster is known to have reached `version`.
    pub fn has(self, version: Version) -> bool {
        *self.known.borrow() >= Some(version)
    }

    /// Like [`Self::has`], but asks the catalog's leader before it answers no. A client that has seen an upgrade finish
    /// through one node therefore sees it through every node.
    ///
    /// # Errors
    /// If the catalog cannot be read; definite.
    pub async fn check(self, version: Version, deadline: Instant) -> Result<bool, Error> {
        if !self.has(version) {
            self.read(deadline).await?;
        }
        Ok(self.has(version))
    }

    /// Refuses `operation` unless [`Self::check`] confirms `version`. `alternative` says what the client can do instead.
    ///
    /// # Errors
    /// [`Reason::FailedPrecondition`] if the version is too low, or the error of the read; definite.
    pub async fn require(
        self,
        version: Version,
        operation: &str,
        alternative: &str,
        deadline: Instant,
    ) -> Result<(), Error> {
        if self.check(version, deadline).await? {
            return Ok(());
        }
        let message = format!(
            "{operation} needs cluster version {version}; nothing was changed; finish the upgrade (see `drover compat \
             show`), or {alternative}"
        );
        Err(Error::definite(Reason::FailedPrecondition, message))
    }

    /// Completes once the cluster is known to have reached `version`.
    pub async fn wait_for(self, version: Version) {
        let mut known = self.subscribe();
        known.wait_for(|known| *known >= Some(version)).await.expect("the coordinator keeps the channel open");
    }

    /// Follows the published value, without keeping the coordinator alive. The value is `None` until the leader's first
    /// answer, and 0.0 while the cluster has no version.
    pub fn subscribe(self) -> watch::Receiver<Option<Version>> {
        self.known.subscribe()
    }

    /// Asks the catalog's leader, and publishes its answer. A new cluster may have no version yet.
    ///
    /// # Errors
    /// If the catalog cannot be read; definite.
    pub async fn read(self, deadline: Instant) -> Result<Option<Version>, Error> {
        let meta = self.coordinator.read_meta(deadline).boxed().await?;
        Ok(meta.and_then(|meta| meta.cluster_version))
    }

    /// Publishes a version that the catalog's leader has reported. Answers may arrive out of order, so a lower one is ignored.
    pub fn publish(self, version: Version) {
        self.known.send_if_modified(|known| {
            let is_higher = Some(version) > *known;
            if is_higher {
                *known = Some(version);
            }
            is_higher
        });
    }
}
