//! Names from earlier releases, kept so that programs written against them still compile.
//!
//! An alias whose path includes a public module is declared in that module.

use std::sync::Arc;
use std::time::Instant;

use drover_catalog::{CatalogCommandKind, CatalogReply, RequestId, RouteMap};
use drover_hlc::Timestamp;
use drover_kv::Error;
use drover_raftgroup::Group;

use crate::parking::{Interest, RouteStatus};
use crate::retry::Suspicion;
use crate::txn::LockSweep;
use crate::{Coordinator, Failure};

impl Coordinator {
    #[doc(hidden)]
    pub async fn judge_catalog(
        &self,
        request_id: RequestId,
        actor: String,
        kind: CatalogCommandKind,
        deadline: Instant,
    ) -> Result<(CatalogReply, bool), Error> {
        self.dry_run_catalog(request_id, actor, kind, deadline).await
    }

    #[doc(hidden)]
    pub async fn tend_locks(
        self: &Arc<Self>,
        group: &Group,
        sweep: &mut LockSweep,
        deadline: Instant,
    ) -> Result<(), Error> {
        self.sweep_locks(group, sweep, deadline).await
    }

    #[doc(hidden)]
    pub async fn fresh(&self, deadline: Instant) -> Result<Timestamp, Error> {
        self.fresh_timestamp(deadline).await
    }
}

impl Interest {
    #[doc(hidden)]
    pub fn look(&mut self, routes: &RouteMap) -> RouteStatus {
        self.observe(routes)
    }
}

impl Failure {
    #[doc(hidden)]
    pub fn doubt(&self) -> Option<Suspicion> {
        self.suspicion()
    }
}
