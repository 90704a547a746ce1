//! Makes a follower hold every table file that an entry names before it appends the entry.
//!
//! A move sends the files ahead, so only a replica that was slow, down or not yet a member fetches one.

use std::sync::Arc;
use std::time::Duration;

use drover_datadir::disk::DiskState;
use drover_front::disk_full;
use drover_fsm::codec::table;
use drover_keys::NodeId;
use drover_kv::Error;
use drover_mvcc::TableId;
use drover_raftgroup::Group;
use drover_rafttypes::TypeConfig;
use drover_transport::{EndpointError, PeerPool};
use drover_wire::proto::v1;
use openraft::raft::AppendEntriesRequest;
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;

const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// Fetches one replica's missing files from its leader.
pub struct TableFetcher {
    group: Arc<Group>,
    peers: Arc<PeerPool>,
    disk: watch::Receiver<DiskState>,
    /// A leader resends a request that takes long, and both requests would fetch the same file.
    fetching: Mutex<()>,
}

impl TableFetcher {
    pub fn new(group: Arc<Group>, peers: Arc<PeerPool>, disk: watch::Receiver<DiskState>) -> Self {
        Self { group, peers, disk, fetching: Mutex::default() }
    }

    /// Returns once the request's files are durable here, and kept until their entries are purged.
    pub async fn fetch_for(&self, request: &AppendEntriesRequest<TypeConfig>) -> Result<(), EndpointError> {
        for entry in &request.entries {
            let Some(id) = self.group.fsm().missing_table(entry) else { continue };
            let (index, leader) = (entry.log_id.index, NodeId(request.vote.leader_id.voted_for));
            let fetched = Box::pin(self.fetch(leader, id, index)).await;
            fetched.map_err(|error| EndpointError(format!("entry {index} was not appended: {error}")))?;
        }
        Ok(())
    }

    async fn fetch(&self, leader: NodeId, id: TableId, entry_index: u64) -> Result<(), Error> {
        let _alone = self.fetching.lock().await;
        let (group_id, file) = (self.group.id().0, Some(table::encode_id(id)));
        let mut offset = self.group.fsm().tables().keep_through(id, entry_index);
        while offset < id.bytes {
            if self.disk.borrow().exhausted {
                return Err(disk_full());
            }
            let request = v1::ReadTableRequest { group_id, file, offset, entry_index };
            let response = self.peers.read_table(leader, request, Instant::now() + READ_TIMEOUT).await?;
            offset = self.group.write_table(id, offset, response.data).await?;
        }
        Ok(())
    }
}
