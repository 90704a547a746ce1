//! A backup that several workers share. Each runs the steps of a manual backup, and they agree on every job in it.

use serde_json::json;

use super::{CreateOptions, Created};
use crate::format::fact::Fact;
use crate::format::shared::SharedJob;
use crate::format::text::Text;
use crate::share::{Share, Stage};
use crate::{Result, Runner, Status, Worker};

impl Runner {
    /// Like [`Runner::create_without_gap`], as one of several workers. It returns when the backup is complete, whichever
    /// workers copied it, so it is safe to repeat.
    pub async fn create_shared(
        &self,
        worker: Worker,
        options: &CreateOptions,
        note: impl Fn(String),
    ) -> Result<Created> {
        let catalog = self.repository.catalog().await?;
        let draft = self.draft(&catalog, options, self.cluster.holds().await?.now).await?;
        let arguments = json!([
            draft.keyspace,
            draft.range_digest.as_ref().map_or_else(|| json!(draft.range.to_json()), |digest| json!(digest)),
            draft.recipients,
            draft.tokens,
            options.incremental,
            options.at.to_json(),
        ]);
        let mut runner = self.clone();
        runner.share = Some(Share { worker, source: draft.source(), arguments: arguments.to_string() });
        Box::pin(runner.create_without_gap(options, note)).await
    }

    /// Takes a new backup. A worker joins the backup of this stage instead, if another has already defined it.
    pub(super) async fn create_stage(&self, stage: Stage, options: &CreateOptions) -> Result<Created> {
        let Some(share) = &self.share else { return Box::pin(self.create(options)).await };
        self.progress.update(|status| *status = Status::default());
        let job = self.agree(share, stage, Box::pin(self.propose_backup(share, options))).await?;
        Box::pin(self.resume(&job.id, options.hold)).await
    }

    async fn propose_backup(&self, share: &Share, options: &CreateOptions) -> Result<SharedJob> {
        let job = self.define_backup(options).await?;
        let fact = Fact::Begun(job.stored());
        Ok(SharedJob { id: job.id, arguments: share.arguments.clone(), fact, note: None })
    }
}
