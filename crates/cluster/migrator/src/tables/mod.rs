//! Copies a range's versions as table files (`docs/internals/design/0009-moves.md`).
//!
//! The driver builds a file from exported chunks ([`build`]), sends it to the target's replicas ([`send`]), and proposes
//! a small entry that names it. It builds the next file meanwhile. [`choice`] decides when a copy uses files.

mod build;
mod choice;
mod send;

use std::sync::Arc;
use std::time::Instant;

use drover_fsm::MoveCommand;
use drover_fsm::moving::ImportJob;
use drover_mvcc::{CopyMarks, RowKind};
use drover_types::Error;
use futures::future::try_join;
use futures::{FutureExt, StreamExt};

use self::build::Table;
pub(crate) use self::choice::{Carrier, CarrierChoice};
use crate::chunk_size::ChunkSize;
use crate::copy::{CHUNK_TIMEOUT, Round, RoundResult};
use crate::measure::Measurements;

impl Round<'_> {
    /// Like [`Round::run`], for the remaining versions. Sets `failed` if it fails.
    ///
    /// # Errors
    /// As for [`Round::run`], or if a file does not reach the target's leader and a majority of its replicas.
    pub(crate) async fn run_tables(
        self,
        measures: &mut Measurements,
        failed: &mut bool,
        marks: &mut Arc<CopyMarks>,
        interrupted: impl Future<Output = ()>,
        on_progress: impl Fn(&Measurements, &ImportJob),
    ) -> Result<RoundResult, Error> {
        let copied = tokio::select! {
            biased;
            () = interrupted => Ok(()),
            copied = self.copy_tables(measures, marks, on_progress) => copied,
        };
        if let Err(error) = &copied {
            tracing::info!(job = %self.job.id, %error, "a table file was not imported; the next chunks use the log");
            *failed = true;
        }
        copied.map(|()| RoundResult::Finished)
    }

    #[expect(clippy::disallowed_methods, reason = "I/O driver: times the copy")]
    async fn copy_tables(
        &self,
        measures: &mut Measurements,
        marks: &mut Arc<CopyMarks>,
        on_progress: impl Fn(&Measurements, &ImportJob),
    ) -> Result<(), Error> {
        let bytes = ChunkSize::new(self.options.chunk_bytes).bytes();
        let mut began = Instant::now();
        let (_, chunks) = self.cluster.export(&self.export_request(bytes), self.prefer, self.lag).await?;
        let mut chunks = chunks.fuse().boxed();
        let mut next = self.build_table(&mut chunks).boxed().await?;
        while let Some(table) = next {
            let import;
            (import, next) = try_join(self.import_table(&table).boxed(), self.build_table(&mut chunks).boxed()).await?;
            for (from, mark) in table.marks {
                Arc::make_mut(marks).copied(RowKind::Version, &from, mark);
            }
            let took = std::mem::replace(&mut began, Instant::now()).elapsed();
            measures.backfilled(table.row_bytes, took, self.job.options.max_bytes_per_second);
            let worked = took * self.options.share(self.job.options.max_bytes_per_second) / 100;
            measures.copied(table.row_bytes, bytes as u64, worked);
            on_progress(measures, &import);
        }
        Ok(())
    }

    #[expect(clippy::disallowed_methods, reason = "I/O driver: sets request deadlines")]
    async fn import_table(&self, table: &Table) -> Result<ImportJob, Error> {
        if let Some((id, content)) = &table.file {
            self.send_table(*id, content).await?;
        }
        let command = MoveCommand { job: self.job.id, epoch: self.job.epoch, step: table.step.clone() };
        self.cluster.import(self.job.target, &command, Instant::now() + CHUNK_TIMEOUT).await
    }

    /// Waits out the duty cycle after work that started at `began`.
    #[expect(clippy::disallowed_methods, reason = "I/O driver: paces the copy")]
    async fn rest(&self, began: Instant) {
        let delay = self.pacing_delay(began.elapsed());
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
    }
}
