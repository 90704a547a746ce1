//! `drover.v1.History`: garbage collection holds, and reads of changes.

use std::sync::Arc;
use std::time::Instant;

use drover_catalog::{CatalogCommandKind as Kind, Hold, HoldCommand, RequestId};
use drover_front::{Front, op};
use drover_types::{ClusterId, Error, Reason, Timestamp};
use drover_wire::proto::v1;
use drover_wire::proto::v1::history_server::History;
use drover_wire::{encode_changes_page, encode_cluster_history};
use tonic::Request;

use super::call::{self, Reply, grpc_timeout, respond};
use super::command::{actor, request_id};
use super::{last_backups, lineage};

pub(crate) struct HistoryService(pub(crate) Arc<Front>, pub(crate) ClusterId);

impl HistoryService {
    async fn set(&self, request: v1::SetHoldRequest, deadline: Instant) -> Result<v1::Hold, Error> {
        let id = request_id(&request.request_id)?;
        let mut command = set_command(&request, self.0.coordinator().next_timestamp(deadline).await?)?;
        if let HoldCommand::Set { at, or_later: true, .. } = &mut command {
            *at = self.0.coordinator().standby_snapshot(deadline).await?.unwrap_or(*at);
        }
        let hold = self.0.run_catalog(id, actor(request.actor), op::catalog::set_hold(command), deadline).await?;
        Ok(encode(&hold))
    }

    async fn renew(&self, request: v1::RenewHoldRequest, deadline: Instant) -> Result<v1::RenewHoldResponse, Error> {
        let command = renew_command(request, self.0.coordinator().next_timestamp(deadline).await?)?;
        let command = op::catalog::renew_hold(command);
        let hold = self.0.run_catalog(RequestId::default(), actor(String::new()), command, deadline).await?;
        Ok(v1::RenewHoldResponse { hold: hold.as_deref().map(encode) })
    }

    async fn release(
        &self,
        request: v1::ReleaseHoldRequest,
        deadline: Instant,
    ) -> Result<v1::ReleaseHoldResponse, Error> {
        let id = request_id(&request.request_id)?;
        let command = op::catalog::change(Kind::Hold(HoldCommand::Release { name: request.name }));
        let released = self.0.run_catalog(id, actor(request.actor), command, deadline).await?;
        Ok(v1::ReleaseHoldResponse { released })
    }

    pub(crate) async fn list(&self, deadline: Instant) -> Result<v1::ListHoldsResponse, Error> {
        let now = self.0.coordinator().next_timestamp(deadline).await?;
        let (floor, mut holds) = self.0.coordinator().read_holds(u32::MAX, deadline).await?;
        holds.sort_by(|a, b| a.name.cmp(&b.name));
        // The catalog's clock advances only with its commands.
        let holds = holds.iter().filter(|hold| hold.is_live(now.physical())).map(|hold| encode(hold)).collect();
        Ok(v1::ListHoldsResponse { holds, gc_floor: floor.raw(), now: now.raw() })
    }
}

pub(super) fn set_command(request: &v1::SetHoldRequest, now: Timestamp) -> Result<HoldCommand, Error> {
    let or_later = request.at == 0;
    let at = if or_later { now } else { issued(request.at, now)? };
    let name = request.name.clone();
    let keyspaces = request.keyspaces.clone();
    Ok(HoldCommand::Set { name, at, or_later, lease_ms: request.lease_ms, keyspaces })
}

pub(super) fn renew_command(request: v1::RenewHoldRequest, now: Timestamp) -> Result<HoldCommand, Error> {
    let raise_to = request.raise_to.map(|raw| issued(raw, now)).transpose()?;
    Ok(HoldCommand::Renew { name: request.name, raise_to, lease_ms: request.lease_ms })
}

fn issued(raw: u64, now: Timestamp) -> Result<Timestamp, Error> {
    let at = Timestamp::from_raw(raw);
    if at > now {
        let message = format!("{at} is after the cluster's time, {now}; nothing was changed; hold an older snapshot");
        return Err(Error::definite(Reason::TimestampInFuture, message));
    }
    Ok(at)
}

fn encode(hold: &Hold) -> v1::Hold {
    let Hold { name, at, expires_at, actor, keyspaces, .. } = hold.clone();
    v1::Hold { name, at: at.raw(), expires_at: Timestamp::new(expires_at, 0).raw(), actor, keyspaces }
}

#[tonic::async_trait]
impl History for HistoryService {
    async fn set_hold(&self, request: Request<v1::SetHoldRequest>) -> Reply<v1::Hold> {
        let deadline = self.0.deadline(request.get_ref().timeout_ms, grpc_timeout(request.metadata()));
        respond(self.set(request.into_inner(), deadline).await)
    }

    async fn renew_hold(&self, request: Request<v1::RenewHoldRequest>) -> Reply<v1::RenewHoldResponse> {
        let deadline = self.0.deadline(request.get_ref().timeout_ms, grpc_timeout(request.metadata()));
        respond(self.renew(request.into_inner(), deadline).await)
    }

    async fn release_hold(&self, request: Request<v1::ReleaseHoldRequest>) -> Reply<v1::ReleaseHoldResponse> {
        let deadline = self.0.deadline(request.get_ref().timeout_ms, grpc_timeout(request.metadata()));
        respond(self.release(request.into_inner(), deadline).await)
    }

    async fn list_holds(&self, request: Request<v1::ListHoldsRequest>) -> Reply<v1::ListHoldsResponse> {
        let deadline = self.0.deadline(request.get_ref().timeout_ms, grpc_timeout(request.metadata()));
        respond(self.list(deadline).await)
    }

    async fn record_backup(&self, request: Request<v1::RecordBackupRequest>) -> Reply<v1::BackupsChanged> {
        respond(last_backups::record(&self.0, request.into_inner()).await)
    }

    async fn retire_repository(&self, request: Request<v1::RetireRepositoryRequest>) -> Reply<v1::BackupsChanged> {
        respond(last_backups::retire(&self.0, request.into_inner()).await)
    }

    async fn list_last_backups(
        &self,
        request: Request<v1::ListLastBackupsRequest>,
    ) -> Reply<v1::ListLastBackupsResponse> {
        respond(last_backups::list(&self.0, request.get_ref().timeout_ms).await)
    }

    async fn get_history(&self, request: Request<v1::GetHistoryRequest>) -> Reply<v1::ClusterHistory> {
        let deadline = self.0.deadline(request.get_ref().timeout_ms, grpc_timeout(request.metadata()));
        respond(lineage::read(&self.0, self.1, deadline).await.map(|history| encode_cluster_history(&history)))
    }

    async fn get_backup_secret(&self, request: Request<v1::GetHistoryRequest>) -> Reply<v1::BackupSecret> {
        let deadline = self.0.deadline(request.get_ref().timeout_ms, grpc_timeout(request.metadata()));
        respond(lineage::backup_secret(&self.0, deadline).await)
    }

    async fn record_descent(&self, request: Request<v1::RecordDescentRequest>) -> Reply<v1::RecordDescentResponse> {
        let session = call::session_of(&request)?;
        respond(lineage::record(&self.0, &session, request.into_inner()).await.map(|()| v1::RecordDescentResponse {}))
    }

    async fn changes(&self, request: Request<v1::ChangesRequest>) -> Reply<v1::ChangesResponse> {
        call::execute(request, |answer| op::request::CHANGES.check(answer).map(encode_changes_page)).await
    }
}
