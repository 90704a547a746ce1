//! Refuses a backup whose rows the cluster would refuse, before the first of them is written.

use std::sync::Arc;

use drover_client::Interval;

use super::source::Source;
use crate::cluster::retry;
use crate::plan::fit::{Fit, Quota};
use crate::{RestoreJob, Result, Runner};

impl Runner {
    /// Reads the cluster's limits, and the quotas of the keyspaces for which `stays` returns true. `adds` means that
    /// every row is new, so current usage counts against the quota too. Returns `None` if the cluster does not report
    /// its limits.
    pub(crate) async fn read_fit(&self, stays: impl Fn(&str) -> bool, adds: bool) -> Result<Option<Arc<Fit>>> {
        let Some(connection) = self.cluster.connection() else { return Ok(None) };
        let status = retry!(connection.client.keyspaces(false))?;
        let quotas = status.keyspaces.into_iter().filter(|one| stays(&one.name)).filter_map(|one| {
            let quota = one.quota?;
            let is_forwarded = !one.prefix.is_empty() && !one.refuse;
            Some(Quota {
                keyspace: one.name,
                forwarded: is_forwarded.then(|| Interval::under(&one.prefix)),
                bytes: quota.bytes,
                used: quota.used_bytes.filter(|_| adds).unwrap_or(0).into(),
            })
        });
        let key_bytes = status.max_key_bytes;
        let value_bytes = status.max_value_bytes;
        let batch_bytes = status.max_batch_bytes;
        let fit = Fit { key_bytes, value_bytes, batch_bytes, quotas: quotas.collect(), now: self.cluster.now().await? };
        Ok((key_bytes > 0).then(|| Arc::new(fit)))
    }

    /// Checks in a dry run each source whose indexes do not prove that it fits. Then resets the progress counters for
    /// the real writes. The rate limit applies to the dry run only if `is_paced`.
    pub(crate) async fn check_fit(
        &self,
        job: &RestoreJob,
        sources: &[Source],
        fit: Option<Arc<Fit>>,
        is_paced: bool,
    ) -> Result<()> {
        let may_fail = |one: &&Source| fit.as_ref().is_some_and(|fit| fit.may_refuse(job, &one.piece, one.extent));
        let unproven: Vec<_> = sources.iter().filter(may_fail).cloned().collect();
        if !unproven.is_empty() {
            let mut runner = if is_paced { self.clone() } else { self.clone().max_rate(0) };
            runner.fit = fit;
            runner.is_dry_run = true;
            runner.repository.is_read_only = true;
            self.start_progress(&unproven);
            runner.write_rows(&RestoreJob { in_place: None, ..job.clone() }, unproven).await?;
        }
        self.start_progress(sources);
        Ok(())
    }

    pub(super) fn start_progress(&self, sources: &[Source]) {
        let total = sources.iter().flat_map(|source| &source.parts).map(|part| part.entry.bytes).sum();
        self.progress.update(|status| {
            status.done = 0;
            status.rows = 0;
            status.total = total;
        });
    }
}
