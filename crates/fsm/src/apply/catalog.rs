//! Applies catalog commands.

use std::sync::Arc;

use drover_catalog::{CatalogChange, CatalogCommand, CatalogCommandKind, CatalogRefusal};
use drover_guards::{self as guards, Guard};
use drover_keys::GroupId;
use drover_rafttypes::ControlReply;

use super::Prepared;
use crate::codec::catalog::row;
use crate::ownership::OwnershipChange;

impl Prepared<'_> {
    /// Applies the catalog command logged at `term` and `index` and writes the changed rows. Only the default group accepts
    /// catalog commands.
    pub(super) fn catalog_command(&mut self, term: u64, index: u64, command: &CatalogCommand) -> ControlReply {
        if self.applied.group != GroupId::DEFAULT {
            let why = format!("group {} has no catalog; nothing was changed", self.applied.group);
            return ControlReply::Refused(why);
        }
        if matches!(&command.kind, CatalogCommandKind::Planned(planned) if planned.term != term)
            && guards::on(Guard::PlanIsCurrent)
        {
            let stale = CatalogRefusal::StalePlan { changed: "the leader".to_owned() };
            return ControlReply::Catalog(Box::new(Err(stale)));
        }
        let applied = Arc::make_mut(&mut self.catalog).apply(command);
        let result = applied.map(|(reply, changes)| {
            for change in changes {
                match change {
                    CatalogChange::Put(changed) => {
                        self.batch.put_catalog_row(&row::encode_key(&changed.key()), Some(row::encode(&changed)));
                    }
                    CatalogChange::Delete(key) => self.batch.put_catalog_row(&row::encode_key(&key), None),
                }
            }
            reply
        });
        if result.is_ok() {
            self.changes.extend(OwnershipChange::scanned(index, command, &self.catalog));
        }
        ControlReply::Catalog(Box::new(result))
    }
}
