//! Sends a table file to the target's replicas ahead of its entry, so that clients' entries do not wait behind a fetch.

use std::time::Instant;

use bytes::Bytes;
use drover_fsm::codec::table::encode_id;
use drover_mvcc::TableId;
use drover_transport::RateLimit;
use drover_types::{Error, NodeId, Reason};
use drover_wire::proto::v1::WriteTableRequest;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};

use crate::copy::{CHUNK_TIMEOUT, Round};

/// The bytes per request and stream.
const PART_BYTES: usize = 256 << 10;

impl Round<'_> {
    /// Returns once the file is durable on the leader and a majority. The other replicas get as long again, and then
    /// fetch the rest themselves.
    #[expect(clippy::disallowed_methods, reason = "I/O driver: times the transfer")]
    pub(super) async fn send_table(&self, id: TableId, content: &Bytes) -> Result<(), Error> {
        let began = Instant::now();
        let group = self.job.target;
        let parts = &self.cluster.parts;
        let members = self.cluster.directory().members(group).to_vec();
        let mut sends = FuturesUnordered::new();
        for &node in &members {
            if node == parts.node || parts.peers.is_connected(node) {
                sends.push(self.send_to(node, id, content).boxed());
            }
        }
        let message = format!("the leader or a majority of group {group} is not connected; nothing was changed");
        let mut holders = Vec::new();
        let mut failure = Error::definite(Reason::Unavailable, message);
        while !is_enough(&holders, members.len(), parts.coordinator.dispatcher().believed_leader(group)) {
            match sends.next().await {
                Some(Ok(node)) => holders.push(node),
                Some(Err(error)) => failure = error,
                None => return Err(failure),
            }
        }
        let _ = tokio::time::timeout(began.elapsed(), sends.count()).await;
        Ok(())
    }

    #[expect(clippy::disallowed_methods, reason = "I/O driver: paces the transfer")]
    async fn send_to(&self, node: NodeId, id: TableId, content: &Bytes) -> Result<NodeId, Error> {
        let parts = &self.cluster.parts;
        let rate = RateLimit::new(self.rate.bytes_per_second());
        let streams = self.options.streams_for(PART_BYTES, self.job.options.max_bytes_per_second);
        let mut offset = 0;
        while offset < id.bytes {
            let mut data = content.slice(offset as usize..);
            data.truncate(PART_BYTES * streams);
            rate.pass(data.len()).await;
            let request = WriteTableRequest { group_id: self.job.target.0, file: Some(encode_id(id)), offset, data };
            let began = Instant::now();
            let deadline = (began + CHUNK_TIMEOUT * streams as u32).into();
            let response = match node == parts.node {
                true => tokio::time::timeout_at(deadline, parts.here.write_table(request)).await.unwrap_or_else(|_| {
                    Err(Error::definite(Reason::Timeout, "writing a table file timed out; no row was changed"))
                }),
                false => parts.peers.write_table_part(node, request, deadline).await,
            };
            offset = response?.received_bytes;
            if offset < id.bytes {
                self.rest(began).await;
            }
        }
        Ok(node)
    }
}

fn is_enough(holders: &[NodeId], members: usize, leader: Option<NodeId>) -> bool {
    holders.len() > members / 2 && leader.is_none_or(|leader| holders.contains(&leader))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_must_reach_the_leader_and_a_majority() {
        let holders = [NodeId(1), NodeId(2)];
        for (members, leader, expect) in [(3, Some(1), true), (3, None, true), (3, Some(3), false), (4, Some(1), false)]
        {
            assert_eq!(is_enough(&holders, members, leader.map(NodeId)), expect, "{members}, {leader:?}");
        }
    }
}
