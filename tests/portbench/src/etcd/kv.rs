//! Closed loops of KV requests: each client sends its next request when the previous one returns.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use drover_etcdtypes::pb::compare::{CompareTarget, TargetUnion};
use drover_etcdtypes::{Method, pb};
use serde_json::Value;

use crate::{Load, key, list, report};

const DIRECTORY: &str = "bench";
const PAGE_ROWS: i64 = 500;
const FILL_BATCH: u64 = 100;

/// One client, and the latencies of its requests.
pub struct Worker {
    load: Arc<Load>,
    client: u64,
    began: Instant,
    latencies: Vec<Duration>,
}

impl Worker {
    fn has_time(&self) -> bool {
        self.latencies.is_empty() || self.began.elapsed() < self.load.duration
    }

    async fn timed<M: Method>(&mut self, request: M) -> Result<M::Response> {
        let sent = Instant::now();
        let response = self.load.node(self.client).call(request).await?;
        self.latencies.push(sent.elapsed());
        Ok(response)
    }

    fn random_key(&self) -> bytes::Bytes {
        key(DIRECTORY, rand::random_range(0..self.load.options.keys))
    }
}

pub async fn measure<F>(load: &Arc<Load>, run: impl Fn(Worker) -> F) -> Result<Value>
where
    F: Future<Output = Result<Worker>> + Send + 'static,
{
    let began = Instant::now();
    let workers = load.each_client(|load, client| run(Worker { load, client, began, latencies: Vec::new() })).await?;
    let elapsed = began.elapsed();
    report(workers.into_iter().flat_map(|worker| worker.latencies).collect(), elapsed)
}

pub async fn fill(load: &Arc<Load>) -> Result<Value> {
    let keys = load.options.keys;
    let run = |mut worker: Worker| async move {
        for batch in worker.load.share(worker.client, keys.div_ceil(FILL_BATCH)) {
            let numbers = (batch * FILL_BATCH..keys).take(FILL_BATCH as usize);
            let success = numbers.map(|number| worker.load.put(key(DIRECTORY, number)).into()).collect();
            worker.timed(pb::TxnRequest { success, ..Default::default() }).await?;
        }
        Ok(worker)
    };
    measure(load, run).await
}

pub async fn put(mut worker: Worker) -> Result<Worker> {
    while worker.has_time() {
        let key = [&worker.random_key()[..], &rand::random::<[u8; 8]>()].concat();
        worker.timed(worker.load.put(key.into())).await?;
    }
    Ok(worker)
}

pub async fn get(mut worker: Worker) -> Result<Worker> {
    while worker.has_time() {
        let found = worker.timed(pb::RangeRequest { key: worker.random_key(), ..Default::default() }).await?;
        ensure!(found.kvs.len() == 1, "a key is missing; run fill first");
    }
    Ok(worker)
}

/// Each key has one writer, which knows its revision as Kubernetes does from its cache.
pub async fn update(load: &Arc<Load>) -> Result<Value> {
    let mut rows = Vec::new();
    let mut more = true;
    let mut request = pb::RangeRequest { keys_only: true, limit: 10_000, ..list(DIRECTORY) };
    while more {
        let page = load.node(0).call(request.clone()).await?;
        more = advance(&mut request, &page)?;
        rows.extend(page.kvs);
    }
    ensure!(rows.len() as u64 >= load.options.clients, "each client needs a key; lower --clients");
    let share = |client| load.share(client, rows.len() as u64).map(|row| rows[row as usize].clone()).collect();
    measure(load, |worker| update_rows(share(worker.client), worker)).await
}

async fn update_rows(mut rows: Vec<pb::KeyValue>, mut worker: Worker) -> Result<Worker> {
    while worker.has_time() {
        let index = rand::random_range(0..rows.len());
        let pb::KeyValue { key, mod_revision, .. } = &mut rows[index];
        let target = CompareTarget::Mod.into();
        let target_union = Some(TargetUnion::ModRevision(*mod_revision));
        let request = pb::TxnRequest {
            compare: vec![pb::Compare { key: key.clone(), target, target_union, ..Default::default() }],
            success: vec![worker.load.put(key.clone()).into()],
            failure: vec![pb::RangeRequest { key: key.clone(), ..Default::default() }.into()],
        };
        let response = worker.timed(request).await?;
        ensure!(response.succeeded, "the compare of {key:?} failed, although no other client writes it");
        *mod_revision = response.header.unwrap_or_default().revision;
    }
    Ok(worker)
}

/// A list runs to its end, because a page's cost depends on its position.
pub async fn pages(mut worker: Worker) -> Result<Worker> {
    while worker.has_time() {
        // A live cluster's lists each start at a new revision, for which no count is cached.
        worker.load.node(worker.client).call(worker.load.put(worker.random_key())).await?;
        let mut request = pb::RangeRequest { limit: PAGE_ROWS, ..list(DIRECTORY) };
        let mut left = worker.load.options.keys.cast_signed();
        let mut more = true;
        while more {
            let page = worker.timed(request.clone()).await?;
            let found = (page.kvs.len() as i64, page.count, page.more);
            let expected = (left.min(PAGE_ROWS), left, left > PAGE_ROWS);
            ensure!(found == expected, "a page's rows, count and more are {found:?}, expected {expected:?}");
            left -= PAGE_ROWS;
            more = advance(&mut request, &page)?;
        }
    }
    Ok(worker)
}

/// Makes `request` read what follows `page`. Returns whether anything does.
fn advance(request: &mut pb::RangeRequest, page: &pb::RangeResponse) -> Result<bool> {
    request.key = [&page.kvs.last().context("there are no keys; run fill first")?.key[..], b"\0"].concat().into();
    if request.revision == 0 {
        request.revision = page.header.unwrap_or_default().revision;
    }
    Ok(page.more)
}
