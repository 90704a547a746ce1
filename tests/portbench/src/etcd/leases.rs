//! Keeps leases alive as etcd's Go client does, on one stream per node.
//!
//! A lease is due a third of its TTL after the last response. Every 500 ms the client sends a request for each due
//! lease, even if an earlier one is unanswered. It abandons a lease that has had no response for its TTL.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Result, bail};
use drover_etcdtypes::{Client, pb};
use futures::StreamExt;
use futures::channel::mpsc::{UnboundedReceiver, UnboundedSender, unbounded};
use serde_json::{Value, json};
use tokio::task::{JoinSet, yield_now};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use crate::{Load, key, list};

const DIRECTORY: &str = "leased";
const TTL_SECONDS: i64 = 10;
const TTL: Duration = Duration::from_secs(TTL_SECONDS as u64);
const SEND_INTERVAL: Duration = Duration::from_millis(500);

pub async fn measure(load: &Arc<Load>) -> Result<Value> {
    let mut streams = JoinSet::new();
    let mut queues = Vec::new();
    let renewals = Arc::new(AtomicU64::new(0));
    for client in 0..load.nodes.len() as u64 {
        let (queue, granted) = unbounded();
        streams.spawn(keep_alive(load.node(client).clone(), granted, Arc::clone(&renewals)));
        queues.push(queue);
    }
    load.each_client(|load, client| grant(load, client, queues[client as usize % queues.len()].clone())).await?;
    renewals.store(0, Ordering::Relaxed);
    sleep(load.duration).await;
    let per_second = renewals.load(Ordering::Relaxed) as f64 / load.options.seconds;
    let count = load.node(0).call(pb::RangeRequest { count_only: true, ..list(DIRECTORY) }).await?.count;
    if let Some(ended) = streams.try_join_next() {
        ended??;
    }
    Ok(json!({"count": count, "lost": load.options.keys.cast_signed() - count, "per_second": per_second}))
}

async fn grant(load: Arc<Load>, client: u64, queue: UnboundedSender<i64>) -> Result<()> {
    for number in load.share(client, load.options.keys) {
        let lease = load.node(client).call(pb::LeaseGrantRequest { id: 0, ttl: TTL_SECONDS }).await?.id;
        // `measure` reports why a stream has ended.
        let _ = queue.unbounded_send(lease);
        load.node(client).call(pb::PutRequest { lease, ..load.put(key(DIRECTORY, number)) }).await?;
    }
    Ok(())
}

async fn keep_alive(node: Client, mut granted: UnboundedReceiver<i64>, renewals: Arc<AtomicU64>) -> Result<()> {
    let (sender, ids) = unbounded();
    let mut answered = HashMap::new();
    // etcd sends its response headers only after a request.
    let Some(first) = granted.next().await else { return Ok(()) };
    answered.insert(first, Instant::now());
    sender.unbounded_send(first)?;
    // Go sends a frame for each request, while tonic would join those that are ready.
    let requests = ids.then(|id| async move {
        yield_now().await;
        pb::LeaseKeepAliveRequest { id }
    });
    let mut responses = node.stream(requests).await?;
    let mut ticks = interval(SEND_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            Some(id) = granted.next() => {
                answered.insert(id, Instant::now());
            }
            response = responses.message() => {
                let Some(response) = response? else { bail!("a keep-alive stream ended") };
                if response.ttl <= 0 {
                    answered.remove(&response.id);
                } else if let Some(at) = answered.get_mut(&response.id) {
                    // The responses to repeated requests do not count.
                    renewals.fetch_add((at.elapsed() >= TTL / 3).into(), Ordering::Relaxed);
                    *at = Instant::now();
                }
            }
            _ = ticks.tick() => {
                answered.retain(|_, at| at.elapsed() < TTL);
                for (id, _) in answered.iter().filter(|(_, at)| at.elapsed() >= TTL / 3) {
                    sender.unbounded_send(*id)?;
                }
            }
        }
    }
}
