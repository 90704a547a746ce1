//! Names from earlier releases, kept so that programs written against them still compile.
//!
//! An alias whose path includes a public module is declared in that module.

use crate::job::{JobEvent, NewJob, SplitJob};
use crate::{Catalog, CatalogCommand, CatalogCommandKind, CatalogRefusal, CatalogReply};

impl Catalog {
    #[doc(hidden)]
    pub fn judge(&self, command: &CatalogCommand) -> Result<(CatalogReply, bool), CatalogRefusal> {
        self.dry_run(command)
    }
}

impl CatalogCommandKind {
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
