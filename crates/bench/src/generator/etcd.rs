//! The subset of etcd's gRPC API that the benchmark needs: `Put`, `Range`, `Txn` and `Watch`. The messages
//! follow `rpc.proto` and `kv.proto` of etcd 3.5 and omit unused fields.

use anyhow::{Context, anyhow, ensure};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;
use tonic_prost::ProstCodec;

use super::channels::Channels;
use super::keys::END;
use super::watch::Values;

#[derive(Clone, PartialEq, prost::Message)]
struct PutRequest {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    value: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
struct PutResponse {}

/// Reads are linearizable by default.
#[derive(Clone, PartialEq, prost::Message)]
struct RangeRequest {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    range_end: Bytes,
    #[prost(uint64, tag = "3")]
    limit: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct RangeResponse {
    #[prost(message, repeated, tag = "2")]
    kvs: Vec<KeyValue>,
    #[prost(int64, tag = "4")]
    count: i64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct KeyValue {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(int64, tag = "3")]
    mod_revision: i64,
    #[prost(bytes = "bytes", tag = "5")]
    value: Bytes,
}

/// Compares a key's revision. `result` and `target` hold etcd's enum values for `EQUAL` and `MOD`.
#[derive(Clone, PartialEq, prost::Message)]
struct Compare {
    #[prost(int32, tag = "1")]
    result: i32,
    #[prost(int32, tag = "2")]
    target: i32,
    #[prost(bytes = "bytes", tag = "3")]
    key: Bytes,
    /// Part of a `oneof`, so it is encoded even if zero.
    #[prost(int64, optional, tag = "6")]
    mod_revision: Option<i64>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct RequestOp {
    #[prost(message, optional, tag = "2")]
    request_put: Option<PutRequest>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct TxnRequest {
    #[prost(message, repeated, tag = "1")]
    compare: Vec<Compare>,
    #[prost(message, repeated, tag = "2")]
    success: Vec<RequestOp>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct TxnResponse {
    #[prost(message, optional, tag = "1")]
    header: Option<ResponseHeader>,
    #[prost(bool, tag = "2")]
    succeeded: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
struct ResponseHeader {
    #[prost(int64, tag = "3")]
    revision: i64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct WatchRequest {
    #[prost(message, optional, tag = "1")]
    create: Option<WatchCreateRequest>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct WatchCreateRequest {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
struct WatchResponse {
    #[prost(bool, tag = "3")]
    created: bool,
    #[prost(message, repeated, tag = "11")]
    events: Vec<Event>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Event {
    #[prost(message, optional, tag = "2")]
    kv: Option<KeyValue>,
}

impl TxnRequest {
    /// Puts if the key was last modified at `mod_revision`. Zero requires the key to be absent.
    fn put_if(key: Bytes, mod_revision: i64, value: Bytes) -> TxnRequest {
        const EQUAL: i32 = 0;
        const MOD: i32 = 2;
        let compare = Compare { result: EQUAL, target: MOD, key: key.clone(), mod_revision: Some(mod_revision) };
        let success = RequestOp { request_put: Some(PutRequest { key, value }) };
        TxnRequest { compare: vec![compare], success: vec![success] }
    }
}

/// An etcd cluster.
#[derive(Clone)]
pub struct Etcd(pub Channels);

impl Etcd {
    async fn stub(&self, client: usize) -> anyhow::Result<Grpc<Channel>> {
        let mut grpc = Grpc::new(self.0.of(client)).max_decoding_message_size(usize::MAX);
        grpc.ready().await.map_err(|error| anyhow!("etcd cannot be reached: {error}"))?;
        Ok(grpc)
    }

    async fn call<Q, A>(&self, client: usize, path: &'static str, request: Q) -> anyhow::Result<A>
    where
        Q: prost::Message + Send + Sync + 'static,
        A: prost::Message + Default + Send + Sync + 'static,
    {
        let (mut grpc, path) = (self.stub(client).await?, PathAndQuery::from_static(path));
        self.0.wait(grpc.unary(tonic::Request::new(request), path, ProstCodec::<Q, A>::default())).await
    }

    pub async fn put(&self, client: usize, key: Bytes, value: Bytes) -> anyhow::Result<()> {
        let _: PutResponse = self.call(client, "/etcdserverpb.KV/Put", PutRequest { key, value }).await?;
        Ok(())
    }

    /// Reads up to `limit` rows from `key` and returns their number.
    pub async fn scan(&self, client: usize, key: Bytes, limit: u64) -> anyhow::Result<u64> {
        let request = RangeRequest { key, range_end: END, limit };
        let response: RangeResponse = self.call(client, "/etcdserverpb.KV/Range", request).await?;
        Ok(response.kvs.len() as u64)
    }

    /// Watches each key on one stream. Returns the written values, once etcd has confirmed every watch.
    pub async fn watch(&self, client: usize, keys: Vec<Bytes>) -> anyhow::Result<Values> {
        let count = keys.len();
        let requests = keys.into_iter().map(|key| WatchRequest { create: Some(WatchCreateRequest { key }) });
        let requests = tonic::Request::new(stream::iter(requests.collect::<Vec<_>>()).chain(stream::pending()));
        let (mut grpc, path) = (self.stub(client).await?, PathAndQuery::from_static("/etcdserverpb.Watch/Watch"));
        let codec = ProstCodec::<WatchRequest, WatchResponse>::default();
        let mut responses = self.0.wait(grpc.streaming(requests, path, codec)).await?;
        for _ in 0..count {
            ensure!(responses.message().await?.is_some_and(|response| response.created), "etcd refused a watch");
        }
        let values = |response: WatchResponse| response.events.into_iter().filter_map(|e| Some(e.kv?.value)).collect();
        Ok(responses.map_ok(values).err_into().boxed())
    }

    /// Reads a key's modification revision linearizably. Returns zero if the key is absent.
    pub async fn revision(&self, client: usize, key: Bytes) -> anyhow::Result<i64> {
        let request = RangeRequest { key, ..RangeRequest::default() };
        let response: RangeResponse = self.call(client, "/etcdserverpb.KV/Range", request).await?;
        Ok(response.kvs.first().map_or(0, |pair| pair.mod_revision))
    }

    /// Writes a key if it was last modified at `revision`. Returns the new revision on success.
    pub async fn put_if_revision(
        &self,
        client: usize,
        key: Bytes,
        revision: i64,
        value: Bytes,
    ) -> anyhow::Result<Option<i64>> {
        let request = TxnRequest::put_if(key, revision, value);
        let response: TxnResponse = self.call(client, "/etcdserverpb.KV/Txn", request).await?;
        let header = response.header.context("etcd's response has no header")?;
        Ok(response.succeeded.then_some(header.revision))
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;

    #[test]
    fn messages_match_golden_bytes() {
        let put = PutRequest { key: "k".into(), value: "v".into() };
        assert_eq!(put.encode_to_vec(), b"\x0a\x01k\x12\x01v");
        let range = RangeRequest { key: "k".into(), ..RangeRequest::default() };
        assert_eq!(range.encode_to_vec(), b"\x0a\x01k");
        let txn = TxnRequest::put_if("k".into(), 0, "v".into());
        assert_eq!(txn.encode_to_vec(), b"\x0a\x07\x10\x02\x1a\x01k\x30\x00\x12\x08\x12\x06\x0a\x01k\x12\x01v");
        // Header {cluster_id: 1}, one pair with all of etcd's fields, count 1.
        let response = b"\x0a\x02\x08\x01\x12\x0e\x0a\x01k\x10\x02\x18\x03\x20\x01\x2a\x01v\x30\x00\x20\x01";
        let decoded = RangeResponse::decode(&response[..]).unwrap();
        assert_eq!(decoded.count, 1);
        assert_eq!(decoded.kvs, [KeyValue { key: "k".into(), mod_revision: 3, value: "v".into() }]);
        // Header {cluster_id: 1, revision: 300}, succeeded, one put response.
        let response = b"\x0a\x05\x08\x01\x18\xac\x02\x10\x01\x1a\x02\x12\x00";
        let decoded = TxnResponse::decode(&response[..]).unwrap();
        assert_eq!(decoded, TxnResponse { header: Some(ResponseHeader { revision: 300 }), succeeded: true });
    }
}
