//! Queries and settles a transaction by its primary, given as a user key.

use std::time::Instant;

use bytes::Bytes;
use drover_hlc::Timestamp;
use drover_keys::KeyspaceId;
use drover_kv::node::{Error, Outcome, ReadOp, ReadReply, TxnRollback, TxnWrite};
use drover_kv::{Attempt, Reason, RollbackCause, TxnHeartbeat, TxnId, TxnRef, TxnStatus};

use crate::coordinator::{Coordinator, unexpected_response};
use crate::dispatch::{Attempts, CallError};
use crate::keyspace::{Layout, Scope};
use crate::routing::{Backoff, Reader, unexpected};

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
        let rollback = TxnRollback { txn, start_ts, primary: primary.clone(), cause: RollbackCause::Asked };
        // A rollback under another of its keys would remove that key's lock, even after the commit point.
        if let Some(primary) = Box::pin(self.other_primary(keyspace, id, &primary, deadline)).await? {
            self.txn_step(TxnWrite::Rollback(TxnRollback { primary: primary.clone(), ..rollback }), deadline).await?;
            return self.stored_status(id, &primary, deadline).await;
        }
        match self.roll_back(keyspace, rollback, deadline).await? {
            Outcome::TxnRolledBack => Ok(TxnStatus::RolledBack { through: Attempt::MAX }),
            Outcome::TxnCommitted { .. } => self.read_txn_status(keyspace, id, &primary, deadline).await,
            other => Err(unexpected_response(&other)),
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
        match self.txn_step(TxnWrite::Heartbeat(heartbeat), deadline).await {
            Ok(Outcome::TxnLocked { expire_at, .. }) => Ok(TxnStatus::Prepared { attempt, start_ts, expire_at }),
            Ok(Outcome::TxnCommitted { .. }) => self.stored_status(id, &primary, deadline).await,
            Ok(other) => Err(unexpected_response(&other)),
            Err(error) if error.reason == Reason::TxnAborted => self.stored_status(id, &primary, deadline).await,
            Err(error) => Err(error),
        }
    }

    /// Returns the route key of the transaction's primary, if it has locked `key` and that is not its primary.
    async fn other_primary(
        &self,
        keyspace: KeyspaceId,
        id: TxnId,
        key: &Bytes,
        deadline: Instant,
    ) -> Result<Option<Bytes>, Error> {
        let (TxnStatus::Prepared { .. }, key) = self.find_txn(Scope::Keyspace(keyspace), id, key, deadline).await?
        else {
            return Ok(None);
        };
        let (locks, _) = self.locks(key.clone(), 1, deadline).await?;
        Ok(locks
            .into_iter()
            .find(|lock| lock.txn.id == id && lock.key == key && lock.primary != key)
            .map(|lock| lock.primary))
    }

    /// Returns a transaction's status, and the route key that has it.
    async fn find_txn(
        &self,
        scope: Scope,
        id: TxnId,
        primary: &Bytes,
        deadline: Instant,
    ) -> Result<(TxnStatus, Bytes), Error> {
        let (mut attempts, mut backoff) = (Attempts::default(), Backoff::default());
        loop {
            let routes = self.routes().current();
            match self.reader(&routes, &mut attempts, deadline).find_txn(scope, id, primary).await {
                Ok(found) => return Ok(found),
                Err(error) => self.before_retry(error, routes.version(), &mut backoff, &mut attempts, deadline).await?,
            }
        }
    }
}

impl Reader<'_> {
    /// Adoptions and drops leave records in place, so the outcome of an earlier transaction is under a former route key.
    async fn find_txn(&mut self, scope: Scope, id: TxnId, primary: &Bytes) -> Result<(TxnStatus, Bytes), CallError> {
        let layout = Layout::of(self.routes, scope)?;
        let location = layout.locate(primary);
        location.check_settle()?;
        let mut found = self.txn_status(id, location.mapping.route_key(primary)).await?;
        for earlier in layout.dropped(primary, Timestamp::ZERO).into_iter().chain(location.former()) {
            if found.0 != TxnStatus::Nothing {
                break;
            }
            found = self.txn_status(id, earlier.route_key(primary)).await?;
        }
        Ok(found)
    }

    async fn txn_status(&mut self, id: TxnId, primary: Bytes) -> Result<(TxnStatus, Bytes), CallError> {
        match self.read(&primary, ReadOp::TxnStatus { id, primary: primary.clone() }).await? {
            ReadReply::TxnStatus(status) => Ok((status, primary)),
            other => Err(unexpected(&other)),
        }
    }
}
