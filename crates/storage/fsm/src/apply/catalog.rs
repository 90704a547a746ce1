//! Applies catalog commands.

use std::sync::Arc;

use drover_catalog::{CatalogChange, CatalogCommand, CatalogCommandKind, CatalogRefusal};
use drover_guards::{self as guards, Guard};
use drover_rafttypes::{ApplyReply, ControlReply};
use drover_types::GroupId;

use super::Prepared;
use crate::codec::catalog::row;
use crate::ownership::OwnershipChange;

impl Prepared<'_> {
    /// Applies the catalog command logged at `term` and `index` and writes the changed rows. Only the default group accepts
    /// catalog commands.
    pub(super) fn catalog_command(&mut self, term: u64, index: u64, command: &CatalogCommand) -> ApplyReply {
        if self.applied.group != GroupId::DEFAULT {
            let why = format!("group {} has no catalog; nothing was changed", self.applied.group);
            return ApplyReply::Control(ControlReply::Refused(why));
        }
        if matches!(&command.kind, CatalogCommandKind::Planned(planned) if planned.term != term)
            && guards::on(Guard::PlanIsCurrent)
        {
            let stale = CatalogRefusal::StalePlan { changed: "the leader".to_owned() };
            return ApplyReply::Catalog(Box::new(Err(stale)));
        }
        let (reply, changes) = match Arc::make_mut(&mut self.catalog).apply(command) {
            Ok(applied) => applied,
            Err(refusal) => return ApplyReply::Catalog(Box::new(Err(refusal))),
        };
        for change in changes {
            match change {
                CatalogChange::Put(changed) => {
                    self.batch.put_catalog_row(&row::encode_key(&changed.key()), Some(row::encode(&changed)));
                }
                CatalogChange::Delete(key) => self.batch.put_catalog_row(&row::encode_key(&key), None),
            }
        }
        self.changes.extend(OwnershipChange::scanned(index, &command.kind, &self.catalog));
        ApplyReply::Catalog(Box::new(Ok(reply)))
    }
}
