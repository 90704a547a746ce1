//! Holds back key roles, and the primaries of markers, until every replica understands them.

use std::time::Instant;

use drover_catalog::Version;
use drover_guards::{self as guards, Guard};
use drover_types::{Error, GroupId, KeyRole, TxnWrite};

use crate::coordinator::Coordinator;

const KEY_ROLES_SINCE: Version = Version::new(0, 6);

impl Coordinator {
    /// Reports the cluster version. The node polls it, so that transactions need not read the catalog.
    pub fn note_cluster_version(&self, version: Version) {
        let mut known = self.cluster_version.lock();
        *known = Some(version).max(*known);
    }

    /// Removes from `step` what an older replica would ignore.
    pub(super) async fn fit_to_cluster(&self, step: &mut TxnWrite, deadline: Instant) -> Result<(), Error> {
        match step {
            TxnWrite::Rollback(rollback) if !self.has_key_roles(deadline).await? => rollback.role = KeyRole::Unchecked,
            // A resolution must not depend on the default group, and is safe without its primary.
            TxnWrite::Resolve(resolve) if self.known_key_roles() != Some(true) => resolve.primary = None,
            _ => {}
        }
        Ok(())
    }

    /// Whether the cluster version allows key roles. Only a node that has just started, and has no replica of the
    /// catalog, must read it.
    pub(super) async fn has_key_roles(&self, deadline: Instant) -> Result<bool, Error> {
        if let Some(known) = self.known_key_roles() {
            return Ok(known);
        }
        let meta = Box::pin(self.read_meta(deadline)).await?;
        let version = meta.and_then(|meta| meta.cluster_version).unwrap_or_default();
        self.note_cluster_version(version);
        Ok(version >= KEY_ROLES_SINCE)
    }

    /// Like [`Coordinator::has_key_roles`], but returns `None` instead of reading the catalog.
    pub(super) fn known_key_roles(&self) -> Option<bool> {
        let polled = *self.cluster_version.lock();
        if polled >= Some(KEY_ROLES_SINCE) || !guards::on(Guard::TxnRolesWaitForVersion) {
            return Some(true);
        }
        let directory = self.dispatcher().directory();
        let replica = directory.running(GroupId::DEFAULT);
        let local = replica.and_then(|group| group.fsm().catalog().borrow().meta()?.cluster_version);
        let Some(version) = polled.max(local) else {
            // A coordinator over fixed routes has no catalog, and so no cluster version.
            return directory.members(GroupId::DEFAULT).is_empty().then_some(false);
        };
        self.note_cluster_version(version);
        Some(version >= KEY_ROLES_SINCE)
    }
}
