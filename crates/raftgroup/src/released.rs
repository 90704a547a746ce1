//! Methods and names of earlier releases, kept so that programs written against them still work.

use std::time::Instant;

use bytes::Bytes;
use drover_catalog::job::BaseChecksum;
use drover_hlc::Timestamp;
use drover_keys::{CatalogVersion, JobId};
use drover_kv::{Error, Outcome, ReadOp, ReadReply, Reservation, WriteOp, released_methods};
use drover_wire::Released;
use futures::future::BoxFuture;

use crate::{Group, PendingWrite};

#[doc(hidden)]
impl Group {
    released_methods! {
        boxed fn reserve(self: &Self, wanted: Reservation, observed: Option<CatalogVersion>, deadline: Instant)
            -> () = serve_reservation;
    }

    pub fn write(&self, op: WriteOp, deadline: Instant) -> BoxFuture<'_, Result<Outcome, Error>> {
        Box::pin(async move { Ok(Outcome::from_node(self.serve_write(op.into_node(), deadline).await?)?) })
    }

    pub fn read(
        &self,
        op: ReadOp,
        observed: Option<CatalogVersion>,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<ReadReply, Error>> {
        Box::pin(async move { Ok(ReadReply::from_node(self.serve_read(op.into_node(), observed, deadline).await?)?) })
    }

    pub async fn judge_catalog(&self, command: Bytes, deadline: Instant) -> Result<(Bytes, bool), Error> {
        self.dry_run_catalog(command, deadline).await
    }

    pub async fn sum_range(&self, job: JobId, armed_at: u64) -> Result<BaseChecksum, Error> {
        self.checksum_range(job, armed_at).await
    }
}

impl PendingWrite {
    #[doc(hidden)]
    pub async fn settled(&self, at: Option<Timestamp>) {
        self.resolved(at).await;
    }
}
