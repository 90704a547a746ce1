//! The benchmark's calls to etcd.

use anyhow::{Context, ensure};
use bytes::Bytes;
use drover_etcdtypes::pb::compare::{CompareTarget, TargetUnion};
use drover_etcdtypes::pb::watch_request::RequestUnion;
use drover_etcdtypes::{Client, Method, pb};
use futures::{StreamExt, TryFutureExt, TryStreamExt, stream};
use tonic::Response;

use super::channels::Channels;
use super::keys::END;
use super::watch::Values;

/// An etcd cluster.
#[derive(Clone)]
pub struct Etcd(pub Channels);

impl Etcd {
    async fn call<M: Method>(&self, client: usize, request: M) -> anyhow::Result<M::Response> {
        self.0.wait(Client::new(self.0.of(client)).call(request).map_ok(Response::new)).await
    }

    pub async fn put(&self, client: usize, key: Bytes, value: Bytes) -> anyhow::Result<()> {
        self.call(client, pb::PutRequest { key, value, ..Default::default() }).await.map(drop)
    }

    /// Reads up to `limit` rows from `key` and returns their number.
    pub async fn scan(&self, client: usize, key: Bytes, limit: u64) -> anyhow::Result<u64> {
        let request = pb::RangeRequest { key, range_end: END, limit: limit.try_into()?, ..Default::default() };
        Ok(self.call(client, request).await?.kvs.len() as u64)
    }

    /// Watches each key on one stream. Returns the written values, once etcd has confirmed every watch.
    pub async fn watch(&self, client: usize, keys: Vec<Bytes>) -> anyhow::Result<Values> {
        let count = keys.len();
        let client = Client::new(self.0.of(client));
        let create = |key| RequestUnion::CreateRequest(pb::WatchCreateRequest { key, ..Default::default() });
        let requests: Vec<_> =
            keys.into_iter().map(|key| pb::WatchRequest { request_union: Some(create(key)) }).collect();
        let requests = stream::iter(requests).chain(stream::pending());
        let mut responses = self.0.wait(client.stream(requests).map_ok(Response::new)).await?;
        for _ in 0..count {
            ensure!(responses.message().await?.is_some_and(|response| response.created), "etcd refused a watch");
        }
        let values =
            |response: pb::WatchResponse| response.events.into_iter().filter_map(|e| Some(e.kv?.value)).collect();
        Ok(responses.map_ok(values).err_into().boxed())
    }

    /// Reads a key's modification revision linearizably. Returns zero if the key is absent.
    pub async fn revision(&self, client: usize, key: Bytes) -> anyhow::Result<u64> {
        let response = self.call(client, pb::RangeRequest { key, ..Default::default() }).await?;
        Ok(response.kvs.first().map_or(0, |pair| pair.mod_revision).try_into()?)
    }

    /// Writes a key if it was last modified at `revision`, or is absent for zero. Returns the new revision on success.
    pub async fn put_if_revision(
        &self,
        client: usize,
        key: Bytes,
        revision: u64,
        value: Bytes,
    ) -> anyhow::Result<Option<u64>> {
        let target = CompareTarget::Mod.into();
        let target_union = Some(TargetUnion::ModRevision(revision.try_into()?));
        let compare = vec![pb::Compare { key: key.clone(), target, target_union, ..Default::default() }];
        let success = vec![pb::PutRequest { key, value, ..Default::default() }.into()];
        let response = self.call(client, pb::TxnRequest { compare, success, failure: Vec::new() }).await?;
        let header = response.header.context("etcd's response has no header")?;
        Ok(response.succeeded.then_some(header.revision.try_into()?))
    }
}
