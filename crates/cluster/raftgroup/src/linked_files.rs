//! The linked files that a replica's log entries name (`docs/internals/design/0061-links.md`).
//!
//! Like a table file, they are part of their entry. But they differ between nodes and can be as large as a store, so a
//! replica that lacks them cannot fetch them. It refuses the entry, and gets a snapshot instead.

use std::time::{Duration, Instant};

use drover_fsm::moving::{Link, LinkId};
use drover_fsm::{Command, MoveCommand};
use drover_rafttypes::{ApplyReply, ControlReply};
use drover_types::{Error, Reason};
use openraft::async_runtime::WatchReceiver;
use openraft::raft::WriteOption;

use crate::duties::index;
use crate::group::Group;
use crate::leadership::Leadership;
use crate::proposal::{mismatch, propose_if};

/// How long a replica of the source may take to apply a mark that its leader has applied.
const MARK_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a replica keeps the view of a mark. The driver asks for it at once, unless it has given up the link.
const MARK_TTL: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

impl Group {
    /// Links an incoming range's files from this node's replica of the `source`, as of its entry at `marked_at`. Returns
    /// false if that is done already or no longer useful.
    ///
    /// # Errors
    /// [`Reason::FailedPrecondition`] if this node cannot link them. The move can still copy the rows.
    pub async fn stage_link(
        &self,
        source: &Group,
        id: LinkId,
        marked_at: u64,
        deadline: Instant,
    ) -> Result<bool, Error> {
        let failed = |why: String| {
            let message = format!("node {} cannot link the files of group {}: {why}", self.node, source.id);
            Error::definite(Reason::FailedPrecondition, message)
        };
        let mut applied = source.fsm.applied_log_id();
        let marked = async { applied.wait_for(|applied| index(*applied) >= marked_at).await.is_ok() };
        let deadline = deadline.min(Instant::now() + MARK_TIMEOUT);
        if !tokio::time::timeout_at(deadline.into(), marked).await.unwrap_or(false) {
            return Err(failed("its replica lags".to_owned()));
        }
        // A link reads no row, so the target would inherit the damage.
        let damage = source.fsm.failure().borrow().clone();
        if let Some(why) = damage {
            return Err(failed(format!("its replica is damaged: {why}")));
        }
        self.fsm.stage_link(&source.fsm, id).await.map_err(|error| failed(error.to_string()))
    }

    /// Proposes the `command` that imports `link`, unless this replica or a new member lacks the files. Such members
    /// refuse the entry, and a majority of them would keep the group from ever committing again.
    pub(crate) async fn propose_link(
        &self,
        leadership: &Leadership,
        command: &MoveCommand,
        link: Link,
        deadline: Instant,
    ) -> Result<ControlReply, Error> {
        let refused = |who: &str| {
            let message = format!("{who} of group {} has not linked the files; nothing was changed", self.id);
            Error::definite(Reason::FailedPrecondition, message)
        };
        if self.fsm.lacks_link(LinkId { job: command.job, reserved: link.reserved }) {
            return Err(refused("the leader"));
        }
        let checked = self.fsm.last_entry_unless_joined(&link).ok_or_else(|| refused("a new replica"))?;
        // No member can join in between. One that joins later votes only once a majority with it has the whole log.
        let condition = WriteOption::expect_last_log_id(checked);
        let command = Command::Move(Box::new(command.clone())).encode(leadership.term)?;
        match propose_if(self, leadership, command, condition, deadline, || ()).await? {
            (_, ApplyReply::Control(reply)) => Ok(reply),
            (_, other) => Err(mismatch(&other)),
        }
    }

    /// Purges the log through an applied entry that a follower cannot append, so that it gets a snapshot instead.
    /// Returns whether a purge has started.
    pub async fn purge_for_follower(&self, entry_index: u64) -> bool {
        let purged = index(self.raft.metrics().borrow_watched().purged);
        entry_index > purged && self.purge_now(entry_index).await
    }

    /// Removes linked files once their entry is applied, or can no longer be.
    pub(crate) async fn link_removal_loop(&self) {
        let mut staged = self.fsm.staged_links();
        // The sender lives as long as `self`.
        while staged.wait_for(|staged| !staged.is_empty()).await.is_ok() {
            tokio::time::sleep(POLL_INTERVAL).await;
            if let Err(error) = self.fsm.remove_unused_links().await {
                tracing::warn!(group = %self.id, %error, "failed to remove linked files; they still use disk space");
            }
        }
    }

    /// Drops the views of marks that no target has asked for.
    pub(crate) async fn mark_expiry_loop(&self) {
        loop {
            self.fsm.link_marked().await;
            while tokio::time::timeout(MARK_TTL, self.fsm.link_marked()).await.is_ok() {}
            self.fsm.drop_link_marks();
        }
    }
}
