//! The calls of `drover.v1.History` on the last backup in each repository.

use drover_catalog::{CatalogCommandKind as Kind, CatalogRow, HoldCommand, LastBackup, RequestId};
use drover_front::{Front, op};
use drover_types::{Error, GroupId, Reason, Timestamp};
use drover_wire::proto::v1;
use drover_wire::{CatalogPart, WireError};

use super::command::{actor, deadline, request_id};
use crate::status::NodeView;

pub(super) async fn record(front: &Front, request: v1::RecordBackupRequest) -> Result<v1::BackupsChanged, Error> {
    let deadline = deadline(request.timeout_ms);
    let command = record_command(request, front.coordinator().next_timestamp(deadline).await?)?;
    let command = op::catalog::change(Kind::Hold(command));
    let changed = front.run_catalog(RequestId::default(), actor(String::new()), command, deadline).await?;
    Ok(v1::BackupsChanged { changed })
}

/// Refuses a time in the future, which would hide a stopped schedule.
pub(super) fn record_command(request: v1::RecordBackupRequest, now: Timestamp) -> Result<HoldCommand, Error> {
    let v1::LastBackup { repository, id, at, period_ms, scope } = request.backup.ok_or(WireError::Missing("backup"))?;
    let at = Timestamp::from_raw(at);
    if at > now {
        let message = format!("{at} is after the cluster's time, {now}; nothing was changed; send the snapshot's time");
        return Err(Error::definite(Reason::TimestampInFuture, message));
    }
    Ok(HoldCommand::RecordBackup(LastBackup::new(repository, id, at, period_ms, scope)))
}

pub(super) async fn retire(front: &Front, request: v1::RetireRepositoryRequest) -> Result<v1::BackupsChanged, Error> {
    let id = request_id(&request.request_id)?;
    let command = op::catalog::change(Kind::Hold(HoldCommand::RetireRepository(request.repository)));
    let changed = front.run_catalog(id, actor(request.actor), command, deadline(request.timeout_ms)).await?;
    Ok(v1::BackupsChanged { changed })
}

pub(crate) async fn list(front: &Front, timeout_ms: u32) -> Result<v1::ListLastBackupsResponse, Error> {
    let deadline = deadline(timeout_ms);
    let mut backups = Vec::new();
    for row in front.coordinator().catalog_rows(CatalogPart::LastBackups, u32::MAX, deadline).await? {
        if let CatalogRow::LastBackup(last) = row {
            backups.push(encode(last));
        }
    }
    Ok(v1::ListLastBackupsResponse { backups, now: front.coordinator().next_timestamp(deadline).await?.raw() })
}

/// What this node's replica of the catalog has applied, and the node's own time. Fails if it has no such replica.
pub(crate) fn last_known(view: &NodeView) -> Result<v1::ListLastBackupsResponse, Error> {
    let catalog = view.directory.serving(GroupId::DEFAULT)?.fsm().catalog();
    let backups = catalog.borrow().last_backups().cloned().map(encode).collect();
    Ok(v1::ListLastBackupsResponse { backups, now: Timestamp::new(view.clock.wall(), 0).raw() })
}

fn encode(LastBackup { repository, id, at, period_ms, scope, .. }: LastBackup) -> v1::LastBackup {
    v1::LastBackup { repository, id, at: at.raw(), period_ms, scope }
}
