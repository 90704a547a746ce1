//! `drover.v1.Keyspaces`: creates, adopts, attaches, drops and describes keyspaces.
//!
//! # Model
//!
//! Each change is one catalog command. The catalog validates it, and the driver in `migrator` carries it out after the
//! call has returned. Reads combine the catalog's records (`status`) with the groups' estimates (`sizes`). `routes`
//! translates keys for the services that work on routes.
//!
//! # Invariants
//!
//! - A change to a keyspace returns only once this node routes by it, so the caller can use it at once.
//! - Any failure after the catalog has recorded a change has an unknown outcome.
//! - Only a caller who sees all keys receives cursors, row counts, attempts, sizes and quotas.

pub(crate) mod change;
mod grpc;
pub(super) mod routes;
pub(crate) mod sizes;
pub(crate) mod standby;
mod status;

use std::sync::Arc;
use std::time::Instant;

use change::Change;
use drover_catalog::keyspace::{KeyspaceCommand, KeyspaceRecord, Keyspaces as Map, ServedCommand, check_name};
use drover_catalog::{CatalogCommandKind, RouteMap};
use drover_front::op::catalog::Command;
use drover_front::{Caller, Front, op};
use drover_types::{Error, Reason};
use drover_wire::proto::v1;

use crate::services::command::{actor, invalid, request_id};
use crate::services::mask::{Mask, check_prefix};

pub(crate) struct KeyspacesService(pub(crate) Arc<Front>);

impl KeyspacesService {
    /// Proposes a change. `typed` names the reply of its command.
    async fn propose<R>(
        &self,
        change: Change,
        typed: fn(CatalogCommandKind) -> Command<R>,
        deadline: Instant,
    ) -> Result<R, Error> {
        let id = request_id(&change.request_id)?;
        let actor = actor(change.actor);
        let coordinator = self.0.coordinator();
        let kind = match change.command {
            KeyspaceCommand::Served(command) => {
                self.0.check_serving()?;
                coordinator.served_command(id, actor.clone(), command, deadline).await?
            }
            command => CatalogCommandKind::Keyspace(command),
        };
        self.0.run_catalog(id, actor, typed(kind), deadline).await
    }

    pub async fn change(&self, change: Change, deadline: Instant) -> Result<v1::Keyspace, Error> {
        let command = match &change.command {
            KeyspaceCommand::If { command, .. } => &**command,
            command => command,
        };
        let sets_quota = matches!(command, KeyspaceCommand::Served(ServedCommand::SetQuota { .. }));
        let awaits_all =
            !sets_quota && matches!(command, KeyspaceCommand::SetLegacy { .. } | KeyspaceCommand::Served(_));
        let record = self.propose(change, op::catalog::keyspace, deadline).await?;
        // The record's version does not show that change.
        if sets_quota {
            self.0.coordinator().confirmed_routes(deadline).await.map_err(after_change)?;
        }
        let map = self.map_with(&record, awaits_all, deadline).await.map_err(after_change)?;
        let now = self.0.coordinator().next_timestamp(deadline).await.map_err(after_change)?;
        let mut keyspace = status::progress(&record, map.keyspaces(), now.physical());
        if let Some(served) = keyspace.served.as_mut().filter(|_| awaits_all) {
            served.pending = false;
        }
        self.add_usage(std::slice::from_mut(&mut keyspace));
        Ok(keyspace)
    }

    pub async fn create_for(
        &self,
        caller: &Caller,
        request: v1::CreateKeyspaceRequest,
        deadline: Instant,
    ) -> Result<v1::Keyspace, Error> {
        check_prefix(caller, &request.prefix).await?;
        self.change(request.into(), deadline).await
    }

    fn add_usage(&self, keyspaces: &mut [v1::Keyspace]) {
        let usage = self.0.quota_usage();
        for v1::Keyspace { id, quota, .. } in keyspaces {
            quota.iter_mut().for_each(|quota| quota.used_bytes = usage.get(id).copied());
        }
    }

    pub async fn change_policy(&self, change: Change, deadline: Instant) -> Result<v1::KeyspacesStatus, Error> {
        self.propose(change, Command::<()>::from, deadline).await?;
        self.all(false, deadline).await.map_err(after_change)
    }

    /// Waits until this node routes by `record` or a later state. A cluster's first keyspace also needs the marker.
    /// With `awaits_all`, also waits until all nodes agree on whether the prefix is forwarded, or the keyspace attached.
    async fn map_with(
        &self,
        record: &KeyspaceRecord,
        awaits_all: bool,
        deadline: Instant,
    ) -> Result<Arc<RouteMap>, Error> {
        let cache = self.0.coordinator().routes();
        let keyspace = &record.keyspace;
        let is_ready = |map: &Map| {
            map.get(keyspace.id).is_none_or(|found| map.is_reserved() && !(awaits_all && found.is_legacy_pending()))
        };
        loop {
            let map = cache.current();
            if map.version() >= keyspace.version && is_ready(map.keyspaces()) {
                return Ok(map);
            }
            if !cache.newer_than(map.version(), deadline).await {
                let message = format!(
                    "keyspace {:?} is not served yet; nothing was changed; check `drover status`",
                    keyspace.name
                );
                return Err(Error::definite(Reason::Timeout, message));
            }
        }
    }

    async fn one(
        &self,
        caller: &Caller,
        request: v1::GetKeyspaceRequest,
        deadline: Instant,
    ) -> Result<v1::Keyspace, Error> {
        let coordinator = self.0.coordinator();
        let permissions = caller.refreshed_permissions().await?;
        let mut found = status::default_keyspace();
        if request.name != found.name {
            let record = self.record(&request.name, deadline).await?;
            // This node must already enforce what it reports.
            if record.keyspace.quota.is_some() {
                coordinator.confirmed_routes(deadline).await?;
            }
            let map = self.map_with(&record, false, deadline).await?;
            found = match permissions.sees_all_routes() {
                true => {
                    status::progress(&record, map.keyspaces(), coordinator.next_timestamp(deadline).await?.physical())
                }
                false => status::location(&record.keyspace, map.keyspaces()),
            };
            if !routes::is_visible(&record.keyspace, &map, &permissions) {
                found.prefix.clear();
            }
        }
        self.add_usage(std::slice::from_mut(&mut found));
        if request.with_sizes && permissions.sees_all_routes() {
            sizes::add(&self.0, std::slice::from_mut(&mut found), deadline).await?;
        }
        Ok(Mask::new(permissions, coordinator.routes().current()).apply(found))
    }

    async fn record(&self, name: &str, deadline: Instant) -> Result<Arc<KeyspaceRecord>, Error> {
        check_name(name).map_err(invalid)?;
        let (_, records) = self.0.coordinator().read_keyspaces(deadline).await?;
        records.into_iter().find(|record| record.keyspace.name == name).ok_or_else(|| {
            let message = format!("there is no keyspace {name:?}; nothing was changed; see `drover keyspace list`");
            Error::definite(Reason::FailedPrecondition, message)
        })
    }

    pub async fn list(
        &self,
        caller: &Caller,
        with_sizes: bool,
        deadline: Instant,
    ) -> Result<v1::KeyspacesStatus, Error> {
        // The backup grant alone shows no keys, and no sizes. A backup records the limit of each quota.
        let sees_all_routes = caller.sees_all_routes();
        let mask = Mask::of(caller, &self.0)?;
        let mut status = self.all(with_sizes && sees_all_routes, deadline).await?;
        for keyspace in status.keyspaces.iter_mut().filter(|_| !sees_all_routes) {
            (keyspace.cursor, keyspace.rows, keyspace.tries) = Default::default();
            keyspace.quota.iter_mut().for_each(|quota| quota.used_bytes = None);
        }
        Ok(mask.apply(status))
    }

    async fn all(&self, with_sizes: bool, deadline: Instant) -> Result<v1::KeyspacesStatus, Error> {
        let coordinator = self.0.coordinator();
        let (registry, records) = coordinator.read_keyspaces(deadline).await?;
        let mut status = status::all(
            &registry,
            &records,
            coordinator.limits(),
            coordinator.next_timestamp(deadline).await?.physical(),
        );
        self.add_usage(&mut status.keyspaces);
        if with_sizes {
            sizes::add(&self.0, &mut status.keyspaces, deadline).await?;
        }
        Ok(status)
    }
}

/// A definite error would claim that nothing was changed.
fn after_change(error: Error) -> Error {
    let message =
        format!("the change was recorded, but could not be confirmed ({}); check `drover status`", error.name());
    Error::unknown(Reason::TimeoutIndefinite, message)
}
