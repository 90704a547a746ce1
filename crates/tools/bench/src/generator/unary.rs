//! Drover as a generated gRPC stub sees it: one call per request, to a fixed node, without idempotency keys or retries.

use bytes::Bytes;
use drover_wire::proto::v1::compare_and_set_request::Update;
use drover_wire::proto::v1::expectation::Expect;
use drover_wire::proto::v1::kv_client::KvClient;
use drover_wire::proto::v1::{
    CompareAndSetRequest, Expectation, GetRequest, KeyRange, Options, PutRequest, PutUpdate, ScanRequest, Unit,
};
use tonic::transport::Channel;

use super::channels::Channels;
use super::keys::END;

#[derive(Clone)]
pub struct Unary {
    channels: Channels,
    options: Option<Options>,
}

impl Unary {
    pub fn new(channels: Channels, keyspace_id: u32) -> Self {
        Self { channels, options: (keyspace_id != 0).then(|| Options { keyspace_id, ..Options::default() }) }
    }

    fn stub(&self, client: usize) -> KvClient<Channel> {
        KvClient::new(self.channels.of(client)).max_decoding_message_size(usize::MAX)
    }

    pub async fn put(&self, client: usize, key: Bytes, value: Bytes) -> anyhow::Result<()> {
        let request = PutRequest { key, value, ttl_ms: 0, options: self.options.clone() };
        self.channels.wait(self.stub(client).put(request)).await.map(drop)
    }

    /// Reads a key and returns its commit timestamp, or zero if it is absent.
    pub async fn version(&self, client: usize, key: Bytes) -> anyhow::Result<u64> {
        let request = GetRequest { key, options: self.options.clone() };
        Ok(self.channels.wait(self.stub(client).get(request)).await?.version.map_or(0, |version| version.commit_ts))
    }

    pub async fn compare_and_set(
        &self,
        client: usize,
        key: Bytes,
        version: u64,
        value: Bytes,
    ) -> anyhow::Result<Option<u64>> {
        let expect = if version == 0 { Expect::Absent(Unit {}) } else { Expect::CommitTs(version) };
        let request = CompareAndSetRequest {
            key,
            expect: Some(Expectation { expect: Some(expect) }),
            update: Some(Update::Put(PutUpdate { value, ttl_ms: 0 })),
            options: self.options.clone(),
        };
        let response = self.channels.wait(self.stub(client).compare_and_set(request)).await?;
        Ok(response.succeeded.then_some(response.commit_ts))
    }

    /// Reads up to `limit` rows from `start` and returns their number.
    pub async fn scan(&self, client: usize, start: Bytes, limit: u64) -> anyhow::Result<u64> {
        let range = Some(KeyRange { start, end: Some(END) });
        let mut request = ScanRequest { range, options: self.options.clone(), ..ScanRequest::default() };
        let mut rows = 0;
        loop {
            request.limit_rows = limit - rows;
            let page = self.channels.wait(self.stub(client).scan(request.clone())).await?;
            rows += page.count;
            if page.cursor.is_empty() || rows >= limit {
                return Ok(rows);
            }
            request.cursor = page.cursor;
        }
    }
}
