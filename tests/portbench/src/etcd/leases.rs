//! Keeps leases alive as etcd's Go client does: each one a third of its TTL after the last response, on shared streams.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Result, bail};
use drover_etcdtypes::{Client, pb};
use futures::channel::mpsc::{UnboundedReceiver, UnboundedSender, unbounded};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::{Load, key, list};

const DIRECTORY: &str = "leased";
const TTL_SECONDS: i64 = 10;
const RENEW_AFTER: Duration = Duration::from_millis(TTL_SECONDS as u64 * 1_000 / 3);

type Queue = UnboundedSender<pb::LeaseKeepAliveRequest>;

pub async fn measure(load: &Arc<Load>) -> Result<Value> {
    let (mut streams, mut queues, renewals) = (JoinSet::new(), Vec::new(), Arc::new(AtomicU64::new(0)));
    for client in 0..load.options.clients {
        let (queue, requests) = unbounded();
        streams.spawn(keep_alive(load.node(client).clone(), queue.clone(), requests, Arc::clone(&renewals)));
        queues.push(queue);
    }
    load.each_client(|load, client| grant(load, client, queues[client as usize].clone())).await?;
    renewals.store(0, Ordering::Relaxed);
    sleep(load.duration).await;
    let per_second = renewals.load(Ordering::Relaxed) as f64 / load.options.seconds;
    let count = load.node(0).call(pb::RangeRequest { count_only: true, ..list(DIRECTORY) }).await?.count;
    if let Some(ended) = streams.try_join_next() {
        ended??;
    }
    Ok(json!({"count": count, "lost": load.options.keys.cast_signed() - count, "per_second": per_second}))
}

async fn grant(load: Arc<Load>, client: u64, queue: Queue) -> Result<()> {
    for number in load.share(client, load.options.keys) {
        let lease = load.node(client).call(pb::LeaseGrantRequest { id: 0, ttl: TTL_SECONDS }).await?.id;
        renew_later(queue.clone(), lease);
        load.node(client).call(pb::PutRequest { lease, ..load.put(key(DIRECTORY, number)) }).await?;
    }
    Ok(())
}

async fn keep_alive(
    node: Client,
    queue: Queue,
    requests: UnboundedReceiver<pb::LeaseKeepAliveRequest>,
    renewals: Arc<AtomicU64>,
) -> Result<()> {
    let mut responses = node.stream(requests).await?;
    while let Some(response) = responses.message().await? {
        if response.ttl > 0 {
            renewals.fetch_add(1, Ordering::Relaxed);
            renew_later(queue.clone(), response.id);
        }
    }
    bail!("a keep-alive stream ended")
}

fn renew_later(queue: Queue, id: i64) {
    tokio::spawn(async move {
        sleep(RENEW_AFTER).await;
        // `keep_alive` reports a closed stream.
        let _ = queue.unbounded_send(pb::LeaseKeepAliveRequest { id });
    });
}
