//! Makes a follower hold every table file that an entry names before it appends the entry.
//!
//! A move sends the files ahead, so only a replica that was slow, down or not yet a member fetches one. Linked files
//! cannot be fetched, so a replica that lacks them asks for a snapshot.

use std::sync::Arc;
use std::time::Duration;

use drover_datadir::disk::DiskState;
use drover_front::disk_full;
use drover_fsm::codec::table;
use drover_mvcc::TableId;
use drover_raftgroup::Group;
use drover_rafttypes::TypeConfig;
use drover_transport::{EndpointError, PeerPool};
use drover_types::{Error, NodeId};
use drover_wire::proto::v1;
use drover_wire::{GroupCall, GroupOp, encode_group_request};
use openraft::raft::AppendEntriesRequest;
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;

const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// A replica that holds back refuses uncommitted entries for this long at the start of each period.
const REFUSAL: Duration = Duration::from_secs(2);
const PERIOD: Duration = Duration::from_secs(20);

/// Fetches one replica's missing files from its leader.
pub struct TableFetcher {
    group: Arc<Group>,
    peers: Arc<PeerPool>,
    disk: watch::Receiver<DiskState>,
    /// A leader resends a request that takes long, and both requests would fetch the same file.
    fetching: Mutex<()>,
    period_start: parking_lot::Mutex<Option<Instant>>,
}

impl TableFetcher {
    pub fn new(group: Arc<Group>, peers: Arc<PeerPool>, disk: watch::Receiver<DiskState>) -> Self {
        Self { group, peers, disk, fetching: Mutex::default(), period_start: None.into() }
    }

    /// Returns once the request's files are durable here, and kept until their entries are purged. The files of
    /// logged entries come first, and a request commits nothing while one of those is missing.
    pub async fn fetch_for(&self, request: &mut AppendEntriesRequest<TypeConfig>) -> Result<(), EndpointError> {
        let leader = NodeId(request.vote.leader_id.voted_for);
        let fetch = async |id, index| {
            let fetched = Box::pin(self.fetch(leader, id, index)).await;
            fetched.map_err(|error| EndpointError(format!("entry {index} was not appended: {error}")))
        };
        let unreadable = |error| EndpointError(format!("the log cannot be read: {error}; nothing was appended"));
        while let Some((id, index)) = self.group.next_missing_table().await.map_err(unreadable)? {
            let Some(first) = request.entries.first().filter(|first| self.may_refuse(first.log_id.index, request))
            else {
                request.leader_commit = None;
                break;
            };
            // A leader without the file purges through this index. It sends a snapshot only if that is a new entry.
            fetch(id, index.max(first.log_id.index)).await?;
        }
        for entry in &request.entries {
            if self.group.fsm().lacks_link_of(entry) {
                return Err(Box::pin(self.ask_for_snapshot(leader, entry.log_id.index)).await);
            }
            if let Some(id) = self.group.fsm().missing_table(entry) {
                fetch(id, entry.log_id.index).await?;
            }
        }
        Ok(())
    }

    /// Asks the leader to purge the entry at `index`, and returns the refusal of that entry.
    async fn ask_for_snapshot(&self, leader: NodeId, index: u64) -> EndpointError {
        let op = GroupOp::PurgeThrough { index };
        let request = encode_group_request(&GroupCall { group: self.group.id(), timeout_ms: 0, pass_on: false, op });
        // If this fails, the leader sends the entry again, and the replica asks again.
        drop(self.peers.group_call(leader, request, false, Instant::now() + READ_TIMEOUT).await);
        EndpointError(format!(
            "entry {index} was not appended: the replica lacks its linked files, and needs a snapshot"
        ))
    }

    /// Only an entry that commits without this replica leads to a snapshot. If none does, the majority needs it to append.
    fn may_refuse(&self, index: u64, request: &AppendEntriesRequest<TypeConfig>) -> bool {
        let is_committed = request.leader_commit.is_some_and(|commit| commit.index >= index);
        is_committed || refuses_at(Instant::now(), &mut self.period_start.lock())
    }

    async fn fetch(&self, leader: NodeId, id: TableId, entry_index: u64) -> Result<(), Error> {
        let _alone = self.fetching.lock().await;
        let group_id = self.group.id().0;
        let file = Some(table::encode_id(id));
        let mut offset = self.group.fsm().tables().keep_through(id, entry_index);
        while offset < id.bytes {
            if self.disk.borrow().exhausted {
                return Err(disk_full());
            }
            let request = v1::ReadTableRequest { group_id, file, offset, entry_index };
            let response = self.peers.read_table_part(leader, request, Instant::now() + READ_TIMEOUT).await?;
            offset = self.group.write_table_part(id, offset, response.data).await?;
        }
        Ok(())
    }
}

/// A period starts with an entry. On a fixed schedule, the regular entries of an idle group could miss every refusal.
fn refuses_at(now: Instant, period_start: &mut Option<Instant>) -> bool {
    period_start.take_if(|start| now - *start >= PERIOD);
    now - *period_start.get_or_insert(now) < REFUSAL
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_that_come_every_ten_seconds_are_refused_again() {
        let first = Instant::now();
        let mut period_start = None;
        let mut seconds = vec![0, 1, 3, 13, 23, 24, 25, 35, 45];
        seconds.retain(|second| refuses_at(first + Duration::from_secs(*second), &mut period_start));
        assert_eq!(seconds, [0, 1, 23, 24, 45]);
    }
}
