//! Sends a table file to the target's replicas at the copy's pace.

use std::time::Instant;

use bytes::Bytes;
use drover_fsm::codec::table::encode_id;
use drover_mvcc::TableId;
use drover_transport::RateLimit;
use drover_types::{Error, NodeId, Reason};
use drover_wire::proto::v1::WriteTableRequest;
use futures::FutureExt;

use crate::copy::{CHUNK_TIMEOUT, Round};

/// The bytes per request and stream.
const PART_BYTES: usize = 256 << 10;

impl Round<'_> {
    /// Returns once the file is durable on the target's leader and a majority.
    pub(super) async fn send_table(&self, id: TableId, content: &Bytes) -> Result<(), Error> {
        let dispatcher = self.cluster.parts.coordinator.dispatcher();
        dispatcher.send_table(self.job.target, |node| self.send_to(node, id, content).boxed()).await
    }

    #[expect(clippy::disallowed_methods, reason = "I/O driver: paces the transfer")]
    async fn send_to(&self, node: NodeId, id: TableId, content: &Bytes) -> Result<(), Error> {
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
        Ok(())
    }
}
