//! Checks what a [`Revert`] promises to a view. Each step checks again, because a name can pass to another keyspace.

use drover_catalog::CatalogRow;
use drover_front::Session;
use drover_kit::objects::{Result, Revert, Snapshot};
use drover_types::protocols::RESTORE_MARK;
use drover_types::{Interval, ScanLimits};
use drover_wire::proto::v1::{RevertObjectsRequest, RevertObjectsResponse};
use drover_wire::{CatalogPart, ScanPageRequest};

use super::request::{optional, reverted_names, source};
use super::{ObjectsService, refuse};
use crate::services::versions::Row;

/// How many of the newest audit events are searched for the creation of a keyspace. Deletions can take 5,000.
const AUDIT_EVENTS: u32 = 6_000;

impl ObjectsService {
    pub async fn revert(&self, session: &Session, request: RevertObjectsRequest) -> Result<RevertObjectsResponse> {
        let [names, new_names] = reverted_names(&request)?;
        let from = source(&request);
        let name = &request.keyspace;
        let target = self.open(session, name, request.until).await?;
        target.authorize(&new_names, true).await?;
        target.check_item(&request.item)?;
        let old = self.open(session, from, request.to).await?;
        if old.protocol != target.protocol {
            let why =
                format!("keyspace {from} serves {}, but {name} serves {}", old.protocol.name, target.protocol.name);
            return Err(refuse(why, "name a restored backup of this keyspace"));
        }
        old.authorize(&names, false).await.map_err(|error| match error.is_permission_denied() && from != name {
            true => {
                let advice = format!("grant it with `drover role grant ROLE --keyspace {from} --read PREFIX`");
                error.reworded(|message| format!("{}; the source needs its own read grant: {advice}", message))
            }
            false => error,
        })?;
        if let Some(why) = self.why_incomplete(&old.snapshot, from, request.new_is_empty).await? {
            let advice = "choose a later --to, as `drover history` shows one, or restore a backup under another name and pass --from-keyspace";
            return Err(refuse(format!("keyspace {from} {why} after {}", old.snapshot.at), advice));
        }
        if !request.dry_run && request.cursor.is_empty() {
            session.audit_range("revert", target.snapshot.attachment.id(), &new_names, None).await?;
        }
        let revert = Revert::new(old.snapshot.clone(), target.snapshot.clone(), names, &request);
        let key = target.rows(&new_names)?.start().clone();
        let first = Row { session, keyspace: revert.target.attachment.id(), key };
        let is_until_collected = from != name && first.is_collected(revert.target.at).await?;
        let (objects, cursor) = target.view.revert(&revert, optional(request.cursor.clone())).await?;
        Ok(RevertObjectsResponse { objects, cursor: cursor.unwrap_or_default(), is_until_collected })
    }

    /// A keyspace reads as empty before its creation, and as partial during a restore. A revert to such a time would
    /// delete its objects.
    async fn why_incomplete(&self, old: &Snapshot, name: &str, new_is_empty: bool) -> Result<Option<&'static str>> {
        if let Some(revisions) = old.attachment.served().revisions {
            return Ok((old.at < revisions.origin).then_some("was created, imported or restored"));
        }
        let session = old.attachment.background();
        let reader = session.reader(old.attachment.id(), None);
        if let Some(mark) = reader.get(RESTORE_MARK.into()).await? {
            return Ok((old.at < mark.commit_ts).then_some("was restored"));
        }
        // Ids are never reused, so any row proves that it existed.
        let limits = ScanLimits { rows: 1, bytes: 0 };
        let mut scan = ScanPageRequest { keys_only: true, limits, ..reader.at(old.at).scan(Interval::all()) };
        if reader.page(&mut scan).await?.count > 0 {
            return Ok(None);
        }
        let deadline = self.front.deadline(0, None);
        let log = Box::pin(self.front.coordinator().catalog_rows(CatalogPart::Audit, AUDIT_EVENTS, deadline)).await?;
        let subject = format!("keyspace {name}");
        let at = old.at.physical();
        let events = || log.iter().filter_map(|row| if let CatalogRow::Audit(one) = row { Some(one) } else { None });
        let has = |action: &str| events().any(|one| one.at >= at && one.subject == subject && one.action == action);
        Ok(if has("drop-keyspace") {
            Some("was dropped")
        } else if has("create-keyspace") && !new_is_empty {
            Some("was created")
        } else {
            (!events().any(|one| one.seq == 1 || one.at < at)).then_some("may have been created")
        })
    }
}
