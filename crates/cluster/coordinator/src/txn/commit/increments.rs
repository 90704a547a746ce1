//! The extra steps of a commit with increments, which depend on values that the transaction has not read.

use std::time::Instant;

use bytes::Bytes;
use drover_catalog::{RouteMap, features};
use drover_types::{Error, KeyspaceId, Mutation, Reason, Timestamp};

use super::CommitAttempt;
use crate::coordinator::Coordinator;
use crate::dispatch::{Attempts, CallError};
use crate::keyspace::Layout;

/// The keys that `mutations` increment.
pub(super) fn counters(mutations: &[Mutation]) -> impl Iterator<Item = &Bytes> {
    mutations.iter().filter(|mutation| mutation.update.increments_by().is_some()).map(|mutation| &mutation.key)
}

impl Coordinator {
    /// Refuses an increment with a TTL while a replica may run a release that applies it differently.
    pub(super) async fn check_increment(&self, ttl_ms: Option<u64>, deadline: Instant) -> Result<(), Error> {
        self.check_ttl_ms(ttl_ms)?;
        if ttl_ms.is_none() {
            return Ok(());
        }
        let operation = "an increment with a TTL in a transaction";
        self.cluster_version().require(features::TXN_INCREMENT_TTLS, operation, "read and put the key", deadline).await
    }

    /// Copies the counters that an adoption has not reached yet. Apply would count them as zero otherwise.
    pub(super) async fn copy_counters(
        &self,
        routes: &RouteMap,
        keyspace: KeyspaceId,
        mutations: &[Mutation],
        deadline: Instant,
    ) -> Result<(), CallError> {
        let layout = Layout::new(routes, keyspace).map_err(CallError::Failed)?;
        let mut attempts = Attempts::default();
        for key in counters(mutations) {
            let location = layout.locate(key);
            if location.fallback().is_some() {
                Box::pin(self.reader(routes, &mut attempts, deadline).copy_value(&location, key)).await?;
            }
        }
        Ok(())
    }
}

impl CommitAttempt<'_> {
    /// Refuses a commit timestamp at which a counter may have expired. The locked sum would expire with it, although
    /// the increment must then start a new counter. `changes_at` is the earliest expiry that the prepares found.
    pub(super) fn check_sums(&self, commit_ts: Timestamp, changes_at: Option<Timestamp>) -> Result<(), Error> {
        if changes_at.is_some_and(|expiry| expiry <= commit_ts) && counters(&self.request.mutations).next().is_some() {
            let message = "a key expired while the transaction committed; nothing was changed; run it again";
            return Err(Error::definite(Reason::TxnConflict, message));
        }
        Ok(())
    }
}
