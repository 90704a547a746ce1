//! Queries and settles a transaction by its primary, given as a user key.
//!
//! A client may name another of the transaction's keys. Its group then replies with the primary, and the request
//! continues there. That needs no further grant, because each user has its own transaction ids.

use std::time::Instant;

use bytes::Bytes;
use drover_types::{
    Attempt, Error, KeyRole, KeyspaceId, Reason, RollbackCause, Timestamp, TxnHeartbeat, TxnId, TxnRef, TxnRollback,
    TxnStatus,
};

use crate::coordinator::Coordinator;
use crate::dispatch::{Attempts, CallError};
use crate::keyspace::{Layout, Scope};
use crate::op;
use crate::op::read::TxnLookup;
use crate::op::write::{Claim, Decision, Locking};
use crate::routing::{Backoff, Reader};

impl Coordinator {
    /// Reads a transaction's status from its primary's group.
    ///
    /// # Errors
    /// All errors are definite.
    pub async fn read_txn_status(
        &self,
        keyspace: KeyspaceId,
        id: TxnId,
        primary: &Bytes,
        deadline: Instant,
    ) -> Result<TxnStatus, Error> {
        self.routes_for(keyspace, deadline).await?;
        Ok(self.find_txn(Scope::Keyspace(keyspace), id, primary, deadline).await?.0)
    }

    /// Reads the status under a route key.
    pub(super) async fn stored_status(
        &self,
        id: TxnId,
        primary: &Bytes,
        deadline: Instant,
    ) -> Result<TxnStatus, Error> {
        Ok(self.find_txn(Scope::RouteKeys, id, primary, deadline).await?.0)
    }

    /// Rolls back all attempts of a transaction unless it has committed, and returns its status.
    ///
    /// # Errors
    /// The same errors as a write. The call is safe to retry.
    pub async fn abort_txn(
        &self,
        keyspace: KeyspaceId,
        id: TxnId,
        primary: Bytes,
        start_ts: Timestamp,
        deadline: Instant,
    ) -> Result<TxnStatus, Error> {
        self.limits().check_key(&primary)?;
        self.routes_for(keyspace, deadline).await?;
        self.admit(Some(start_ts), deadline).await?;
        let txn = TxnRef { id, attempt: Attempt::MAX };
        let rollback = |primary, role| TxnRollback { txn, start_ts, primary, cause: RollbackCause::Asked, role };
        // This read checks the map's version, which apply skips when it answers from a record.
        Box::pin(self.find_txn(Scope::Keyspace(keyspace), id, &primary, deadline)).await?;
        let claimed = op::write::roll_back_claimed(rollback(primary.clone(), KeyRole::Claimed));
        match self.roll_back(keyspace, claimed, deadline).await? {
            Claim::OtherPrimary(primary) => {
                self.txn_step(op::write::roll_back(rollback(primary.clone(), KeyRole::Primary)), deadline).await?;
                self.stored_status(id, &primary, deadline).await
            }
            Claim::Decided(Decision::RolledBack) => Ok(TxnStatus::RolledBack { through: Attempt::MAX }),
            Claim::Decided(Decision::Committed(_)) => self.read_txn_status(keyspace, id, &primary, deadline).await,
        }
    }

    /// Extends the lock TTL of a transaction if its commit is in flight, and returns its status.
    ///
    /// # Errors
    /// The same errors as a write. The call is safe to retry.
    pub async fn extend_txn(
        &self,
        keyspace: KeyspaceId,
        id: TxnId,
        primary: Bytes,
        deadline: Instant,
    ) -> Result<TxnStatus, Error> {
        self.limits().check_key(&primary)?;
        self.routes_for(keyspace, deadline).await?;
        let (status, primary) = self.find_txn(Scope::Keyspace(keyspace), id, &primary, deadline).await?;
        let TxnStatus::Prepared { attempt, start_ts, .. } = status else { return Ok(status) };
        let txn = TxnRef { id, attempt };
        let heartbeat = TxnHeartbeat { txn, primary: primary.clone(), ttl_ms: self.lock_ttl_ms() };
        match self.txn_step(op::write::heartbeat(heartbeat), deadline).await {
            Ok(Locking::Locked { expire_at, .. }) => Ok(TxnStatus::Prepared { attempt, start_ts, expire_at }),
            Ok(Locking::Committed(_)) => self.stored_status(id, &primary, deadline).await,
            Err(error) if error.reason == Reason::TxnAborted => self.stored_status(id, &primary, deadline).await,
            Err(error) => Err(error),
        }
    }

    /// Returns a transaction's status, and the route key that has it. A user key comes from a client, and a route key
    /// from a lock or a commit.
    async fn find_txn(
        &self,
        scope: Scope,
        id: TxnId,
        primary: &Bytes,
        deadline: Instant,
    ) -> Result<(TxnStatus, Bytes), Error> {
        let role = match scope {
            Scope::Keyspace(_) => KeyRole::Claimed,
            Scope::RouteKeys => KeyRole::Primary,
        };
        let mut attempts = Attempts::default();
        let mut backoff = Backoff::default();
        loop {
            let routes = self.routes().current();
            match self.reader(&routes, &mut attempts, deadline).find_txn(scope, id, primary, role).await {
                Ok(found) => return Ok(found),
                Err(error) => self.before_retry(error, routes.version(), &mut backoff, &mut attempts, deadline).await?,
            }
        }
    }
}

impl Reader<'_> {
    /// Adoptions and drops leave records in place, so the outcome of an earlier transaction is under a former route key.
    async fn find_txn(
        &mut self,
        scope: Scope,
        id: TxnId,
        primary: &Bytes,
        role: KeyRole,
    ) -> Result<(TxnStatus, Bytes), CallError> {
        let layout = Layout::of(self.routes, scope)?;
        let location = layout.locate(primary);
        location.check_settle()?;
        let mut found = self.txn_status(id, location.mapping.route_key(primary), role).await?;
        for earlier in layout.dropped(primary, Timestamp::ZERO).into_iter().chain(location.former()) {
            if found.0 != TxnStatus::Nothing {
                break;
            }
            found = self.txn_status(id, earlier.route_key(primary), role).await?;
        }
        Ok(found)
    }

    /// Reads the status under a route key, or under the primary that it leads to. Only a claimed key leads to another.
    async fn txn_status(
        &mut self,
        id: TxnId,
        mut key: Bytes,
        mut role: KeyRole,
    ) -> Result<(TxnStatus, Bytes), CallError> {
        loop {
            match self.read(&key, op::read::txn_status(id, key.clone(), role)).await? {
                TxnLookup::Status(status) => return Ok((status, key)),
                TxnLookup::OtherPrimary(primary) => {
                    key = primary;
                    role = KeyRole::Primary;
                }
            }
        }
    }
}
