//! Names from earlier releases, kept so that programs written against them still compile.
//!
//! An alias whose path includes a public module is declared in that module.

use crate::job::{JobEvent, NewJob, SplitJob};
use crate::node::{Change, Operation, Refusal, Row};
use crate::{
    Catalog, CatalogCommand, CatalogCommandKind, CatalogRefusal, CatalogReply, CatalogRow, InvalidCatalog, RowKey,
};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CatalogChange {
    Put(CatalogRow),
    Delete(RowKey),
}

/// A later refusal keeps its text.
fn released(refusal: Refusal) -> CatalogRefusal {
    refusal.base().cloned().unwrap_or_else(|| CatalogRefusal::BadCommand { why: refusal.to_string() })
}

/// These list only the kinds of rows that release 0.5 has.
#[doc(hidden)]
impl Catalog {
    pub fn apply(&mut self, command: &CatalogCommand) -> Result<(CatalogReply, Vec<CatalogChange>), CatalogRefusal> {
        let (reply, changes) = self.run(&command.clone().into()).map_err(released)?;
        Ok((reply, changes.into_iter().filter_map(Change::into_base).collect()))
    }

    pub fn dry_run(&self, command: &CatalogCommand) -> Result<(CatalogReply, bool), CatalogRefusal> {
        self.preview(&command.clone().into()).map_err(released)
    }

    pub fn check_loggable(&self, kind: &CatalogCommandKind) -> Result<(), CatalogRefusal> {
        self.check_version(&Operation::Base(kind.clone()))
    }

    pub fn rows(&self) -> impl Iterator<Item = CatalogRow> {
        self.all_rows().filter_map(Row::into_base)
    }

    pub fn from_rows(rows: impl IntoIterator<Item = CatalogRow>) -> Result<Self, InvalidCatalog> {
        Self::load(rows.into_iter().map(Row::Base))
    }

    pub fn judge(&self, command: &CatalogCommand) -> Result<(CatalogReply, bool), CatalogRefusal> {
        self.dry_run(command)
    }
}

impl CatalogCommandKind {
    /// Every command is.
    #[doc(hidden)]
    pub fn is_allowed_on_full_disk(&self) -> bool {
        true
    }

    #[doc(hidden)]
    pub fn is_upkeep(&self) -> bool {
        self.is_allowed_on_full_disk()
    }
}

impl JobEvent {
    #[doc(hidden)]
    pub fn is_asked(&self) -> bool {
        self.is_operator_event()
    }
}

impl SplitJob {
    #[doc(hidden)]
    pub fn begun(new: NewJob) -> Self {
        Self::new(new)
    }
}
