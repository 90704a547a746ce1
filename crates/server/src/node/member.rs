//! The `drover.v1.Init` service of a running node.
//!
//! A node that founded a cluster only because its directory was empty may have lost its real directory while its peers
//! were down. If one of them calls before a second node joins, the founder refuses clients until `drover init`.

use std::path::PathBuf;
use std::sync::Arc;

use drover_catalog::Topology;
use drover_datadir::{DataDir, DataDirError, Role, StartRecord};
use drover_front::{DISPUTED, Front};
use drover_seams::blocking;
use drover_transport::PeerPool;
use drover_types::{ClusterId, Error, Reason};
use drover_wire::error_to_status;
use drover_wire::proto::v1;
use drover_wire::proto::v1::init_server::Init;
use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::{Request, Response};

use crate::services::Reply;

pub(crate) struct Member {
    cluster: ClusterId,
    root: PathBuf,
    record: Option<Mutex<StartRecord>>,
    front: Arc<Front>,
}

impl Member {
    /// Resumes a saved dispute, so it must run before `front` receives requests.
    pub fn new(data: &DataDir, record: Option<StartRecord>, front: Arc<Front>) -> Arc<Self> {
        let cluster = data.identity().cluster;
        let root = data.root().to_owned();
        let member = Self { cluster, root, record: record.map(Mutex::new), front };
        if member.role() == Some(Role::Disputed) {
            member.refuse_clients();
        }
        Arc::new(member)
    }

    /// `None` if the node has configured ids.
    pub fn role(&self) -> Option<Role> {
        self.record.as_ref().map(|record| record.lock().role)
    }

    /// Writes the record again, which undoes any damage to its file. Blocks.
    pub fn rewrite(&self) -> Result<(), DataDirError> {
        self.record.as_ref().map_or(Ok(()), |record| record.lock().save(&self.root))
    }

    /// Waits until a second node confirms an unconfirmed founder, or a node of another cluster disputes it.
    pub async fn watch(self: Arc<Self>, peers: Arc<PeerPool>, mut topology: watch::Receiver<Arc<Topology>>) {
        let role = tokio::select! {
            biased;
            Ok(_) = topology.wait_for(|topology| topology.nodes.len() > 1) => Role::Founder,
            () = peers.called_by_other_cluster() => Role::Disputed,
        };
        if let Err(error) = blocking::here(|| self.change(&[Role::Unconfirmed], role)) {
            tracing::error!(%error, ?role, "cannot save the founder's state");
        }
    }

    /// Changes the role if it is one of `from`. A dispute begins even if it cannot be saved, but ends only durably.
    fn change(&self, from: &[Role], to: Role) -> Result<(), DataDirError> {
        let record = self.record.as_ref().map(Mutex::lock);
        let Some(mut record) = record.filter(|record| from.contains(&record.role)) else { return Ok(()) };
        if to == Role::Disputed {
            self.refuse_clients();
        }
        let mut next = record.clone();
        next.role = to;
        next.save(&self.root)?;
        *record = next;
        self.front.set_disputed(to == Role::Disputed);
        Ok(())
    }

    fn refuse_clients(&self) {
        self.front.set_disputed(true);
        tracing::error!("{DISPUTED}");
    }
}

#[tonic::async_trait]
impl Init for Member {
    async fn init_cluster(&self, _request: Request<v1::InitClusterRequest>) -> Reply<v1::InitClusterResponse> {
        blocking::here(|| self.change(&[Role::Unconfirmed, Role::Disputed], Role::Founder)).map_err(|error| {
            error_to_status(&Error::unknown(Reason::Internal, format!("{error}; fix the node's disk and retry")))
        })?;
        Ok(Response::new(v1::InitClusterResponse { cluster_id: self.cluster.to_string(), created: false }))
    }

    async fn get_start_state(&self, _request: Request<v1::GetStartStateRequest>) -> Reply<v1::GetStartStateResponse> {
        Ok(Response::new(v1::GetStartStateResponse { cluster_id: self.cluster.to_string(), ..Default::default() }))
    }
}
