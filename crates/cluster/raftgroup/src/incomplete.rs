//! Entries that a replica has logged without their table files.
//!
//! Release 0.3 acknowledged such an entry without knowing of the file, and a disk can lose one. Apply would have to stop
//! there. Instead, the replica *holds back*: it applies nothing and does not campaign, until it has
//! fetched the files or a snapshot has replaced the entries. It keeps its log and votes, so it forgets no promise.

use std::io;

use drover_fsm::codec::table;
use drover_guards::{self as guards, Guard};
use drover_mvcc::TableId;
use drover_seams::blocking;
use openraft::RaftLogReader;
use openraft::storage::{RaftLogStorage, RaftStateMachine};

use crate::duties::index;
use crate::group::{Group, GroupParts};

/// Returns the indexes of the incomplete entries, and keeps Raft from applying any entry at its start if there is one.
pub(crate) async fn find(parts: &mut GroupParts) -> io::Result<Vec<u64>> {
    let (applied, membership) = parts.state_machine.applied_state().await?;
    let log = parts.log.get_log_state().await?;
    let mut reader = parts.log.get_log_reader().await;
    let mut next = index(applied.max(log.last_purged_log_id)) + 1;
    let end = index(log.last_log_id) + 1;
    let mut found = Vec::new();
    let mut is_sole_voter = membership.voter_ids().eq([parts.node.0]);
    while next < end && guards::on(Guard::IncompleteEntriesWait) {
        let entries = reader.limited_get_log_entries(next, end).await?;
        next = entries.last().map_or(end, |last| last.log_id.index + 1);
        for entry in entries {
            if let drover_rafttypes::Payload::Membership(later) = &entry.payload {
                is_sole_voter = later.voter_ids().eq([parts.node.0]);
            }
            let Some(id) = table::named_by(&entry) else { continue };
            let fsm = parts.fsm.clone();
            if !blocking::aside(move || fsm.tables().check(id)).await.map_err(io::Error::other)?? {
                found.push(entry.log_id.index);
            }
        }
    }
    // The only voter has no leader to fetch from, so apply reports the damage.
    if found.is_empty() || is_sole_voter {
        return Ok(Vec::new());
    }
    tracing::warn!(group = %parts.group, entries = ?found, "table files are missing; the replica waits for them or for a snapshot");
    parts.log.save_committed(applied).await?;
    Ok(found)
}

impl Group {
    /// Whether the replica holds back. It must then learn of no commit, and take no leadership.
    pub fn holds_back(&self) -> bool {
        !self.incomplete.lock().is_empty()
    }

    /// The next file that a logged entry lacks, and the entry's index. The replica stops holding back once there is none.
    ///
    /// # Errors
    /// If the log cannot be read.
    pub async fn next_missing_table(&self) -> io::Result<Option<(TableId, u64)>> {
        loop {
            let Some(at) = self.incomplete.lock().last().copied() else { return Ok(None) };
            // A snapshot may have covered the entry, or a leader truncated it.
            if at > index(*self.fsm.applied_log_id().borrow()) {
                let entries = self.log.clone().try_get_log_entries(at..=at).await?;
                if let Some(id) = entries.first().and_then(|entry| self.fsm.missing_table(entry)) {
                    return Ok(Some((id, at)));
                }
            }
            self.incomplete.lock().retain(|other| *other != at);
            self.update_candidacy();
        }
    }

    /// Lets the replica campaign unless it holds back, has withdrawn or follows a sleeping leader.
    pub(crate) fn update_candidacy(&self) {
        let incomplete = self.incomplete.lock();
        let has_notice = self.notice_until.lock().is_some();
        self.raft.runtime_config().elect(incomplete.is_empty() && !self.is_withdrawn() && !has_notice);
    }
}
