//! Sends a table file to a group's replicas ahead of its entry, so that clients' entries do not wait behind a fetch.

use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_fsm::codec::table::encode_id;
use drover_mvcc::TableId;
use drover_types::{Error, GroupId, NodeId, Reason};
use drover_wire::proto::v1::WriteTableRequest;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};

use crate::dispatch::Dispatcher;

/// The bytes per request of a file that is not paced.
const PART_BYTES: usize = 1 << 20;
const PART_TIMEOUT: Duration = Duration::from_secs(10);

impl Dispatcher {
    /// Runs `send_to` for each connected replica of `group`, and returns once the file is durable on the leader and a
    /// majority. The other replicas get as long again, and then fetch the rest themselves.
    ///
    /// # Errors
    /// If the file does not reach the leader and a majority. No row was changed.
    #[expect(clippy::disallowed_methods, reason = "I/O driver: times the transfer")]
    pub fn send_table<'a>(
        &'a self,
        group: GroupId,
        send_to: impl Fn(NodeId) -> BoxFuture<'a, Result<(), Error>>,
    ) -> BoxFuture<'a, Result<(), Error>> {
        let began = Instant::now();
        let members = self.directory().members(group);
        let mut sends = FuturesUnordered::new();
        for &node in members.iter() {
            if node == self.node() || self.peers().is_connected(node) {
                let send = send_to(node);
                sends.push(async move { send.await.map(|()| node) }.boxed());
            }
        }
        async move {
            let message = format!("the leader or a majority of group {group} is not connected; nothing was changed");
            let mut holders = Vec::new();
            let mut failure = Error::definite(Reason::Unavailable, message);
            while !is_enough(&holders, members.len(), self.believed_leader(group)) {
                match sends.next().await {
                    Some(Ok(node)) => holders.push(node),
                    Some(Err(error)) => failure = error,
                    None => return Err(failure),
                }
            }
            let _ = tokio::time::timeout(began.elapsed(), sends.count()).await;
            Ok(())
        }
        .boxed()
    }

    /// Sends a file to one replica as fast as that takes it.
    #[expect(clippy::disallowed_methods, reason = "I/O driver: sets request deadlines")]
    pub(crate) async fn send_table_to(
        &self,
        node: NodeId,
        group: GroupId,
        id: TableId,
        content: &Bytes,
    ) -> Result<(), Error> {
        let mut offset = 0;
        while offset < id.bytes {
            let mut data = content.slice(offset as usize..);
            data.truncate(PART_BYTES);
            offset = if node == self.node() {
                let replica = self.directory().serving(group)?;
                replica.write_table_part(id, offset, data).await?
            } else {
                let request = WriteTableRequest { group_id: group.0, file: Some(encode_id(id)), offset, data };
                let deadline = (Instant::now() + PART_TIMEOUT).into();
                self.peers().write_table_part(node, request, deadline).await?.received_bytes
            };
        }
        Ok(())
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
