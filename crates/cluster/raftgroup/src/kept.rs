//! Proposes the commands that raise safe points, together with the history that they must keep.

use std::sync::Arc;
use std::time::Instant;

use drover_fsm::Command;
use drover_mvcc::KeptHistory;
use drover_rafttypes::ControlReply;
use drover_types::{Error, Interval, Timestamp};
use futures::future::BoxFuture;

use crate::duties::before;
use crate::group::Group;
use crate::leadership::Leadership;

/// Reads, within a deadline, the history that the group should keep.
pub type HistorySource = Arc<dyn Fn(Instant) -> BoxFuture<'static, Result<KeptHistory, Error>> + Send + Sync>;

impl Group {
    /// Makes the group keep the history that `source` asks for. Call it before the group runs.
    pub async fn keep_history(&self, source: HistorySource) {
        *self.history_source.lock().await = Some(source);
    }

    /// Whether the group keeps more than half a retention of history that is no longer wanted. The slack is for an age
    /// limit, which moves all the time. History that is newly wanted can wait, because the next safe point carries it.
    pub(crate) async fn keeps_too_much(&self, deadline: Instant) -> Result<bool, Error> {
        let kept = self.fsm.store().kept();
        let source = self.history_source.lock().await.clone();
        let Some(source) = source.filter(|_| !kept.is_empty()) else { return Ok(!kept.is_empty()) };
        let wanted = source(deadline).await?;
        let all = Interval::all();
        let slack = self.options.retention / 2;
        Ok(kept
            .within(&all)
            .any(|(span, from)| wanted.pieces(&span, Timestamp::MAX).iter().any(|(_, at)| before(*at, slack) > from)))
    }

    /// The caller has already chosen its safe point, so that lies below any keyspace that the source does not know yet.
    pub(crate) async fn raise_safe_points(
        &self,
        leadership: &Leadership,
        command: &Command,
        deadline: Instant,
    ) -> Result<ControlReply, Error> {
        // Held until the entry is logged, so that an older list never follows a newer one.
        let source = self.history_source.lock().await;
        let wanted = match &*source {
            Some(source) => source(deadline).await.map_err(Error::for_read)?,
            None => KeptHistory::default(),
        };
        let is_needed = !wanted.is_empty() || !self.fsm.store().kept().is_empty();
        let command = command.encode_keeping(leadership.term, is_needed.then_some(&wanted))?;
        self.propose_control(leadership, command, deadline).await
    }
}
