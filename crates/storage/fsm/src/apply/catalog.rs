//! Applies catalog commands.

use std::sync::Arc;

use drover_catalog::node::{Change, Command};
use drover_catalog::{CatalogCommandKind, CatalogRefusal};
use drover_guards::{
    Guard, {self as guards},
};
use drover_rafttypes::ControlReply;
use drover_types::GroupId;

use super::Prepared;
use crate::codec::catalog::node::{encode_key, encode_row};
use crate::ownership::OwnershipChange;
use crate::reply::Reply;

impl Prepared<'_> {
    /// Applies the catalog command logged at `term` and `index` and writes the changed rows. Only the default group accepts
    /// catalog commands.
    pub(super) fn catalog_command(&mut self, term: u64, index: u64, command: &Command) -> Reply {
        if self.applied.group != GroupId::DEFAULT {
            let why = format!("group {} has no catalog; nothing was changed", self.applied.group);
            return Reply::Control(ControlReply::Refused(why));
        }
        if matches!(command.kind.base(), Some(CatalogCommandKind::Planned(planned)) if planned.term != term)
            && guards::on(Guard::PlanIsCurrent)
        {
            let stale = CatalogRefusal::StalePlan { changed: "the leader".to_owned() };
            return Reply::Catalog(Box::new(Err(stale.into())));
        }
        let (reply, changes) = match Arc::make_mut(&mut self.catalog).run(command) {
            Ok(applied) => applied,
            Err(refusal) => return Reply::Catalog(Box::new(Err(refusal))),
        };
        for change in changes {
            match change {
                Change::Put(changed) => {
                    self.batch.put_catalog_row(&encode_key(&changed.key()), Some(encode_row(&changed)));
                }
                Change::Delete(key) => self.batch.put_catalog_row(&encode_key(&key), None),
            }
        }
        self.changes.extend(command.kind.base().and_then(|kind| OwnershipChange::scanned(index, kind, &self.catalog)));
        Reply::Catalog(Box::new(Ok(reply)))
    }
}
