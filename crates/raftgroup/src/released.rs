//! Names from earlier releases, kept so that programs written against them still compile.

use std::time::Instant;

use bytes::Bytes;
use drover_catalog::job::BaseChecksum;
use drover_hlc::Timestamp;
use drover_keys::JobId;
use drover_kv::Error;

use crate::{Group, PendingWrite};

impl Group {
    #[doc(hidden)]
    pub async fn judge_catalog(&self, command: Bytes, deadline: Instant) -> Result<(Bytes, bool), Error> {
        self.dry_run_catalog(command, deadline).await
    }

    #[doc(hidden)]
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
