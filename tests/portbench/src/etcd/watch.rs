//! The workloads of watches.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use drover_etcdtypes::pb::{self, watch_request::RequestUnion};
use futures::{StreamExt, stream};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tonic::Streaming;

use crate::{Load, TIMEOUT, join, key, report};

const DIRECTORY: &str = "watched";

/// Measures the time from a put to its events. Puts follow a schedule, and latencies count from it, so that a stall
/// delays every put that is due meanwhile.
pub async fn measure(load: &Arc<Load>) -> Result<Value> {
    let options = &load.options;
    ensure!(options.clients <= options.keys * options.watchers, "each stream needs a watcher; lower --clients");
    let puts = (options.seconds * f64::from(options.rate)).round() as u32;
    let streams = load.each_client(|load, client| open(load, client, puts.into())).await?;
    let (began, interval) = (Instant::now(), Duration::from_secs(1) / options.rate);
    let due = move |number: u32| began + interval * number;
    let readers = streams.into_iter().map(|(responses, events)| receive(responses, events, due)).collect();
    let mut writers = JoinSet::new();
    for number in 0..puts {
        sleep_until(due(number)).await;
        let mut put = load.put(key(DIRECTORY, u64::from(number) % options.keys));
        put.value = [&number.to_be_bytes(), put.value.get(size_of_val(&number)..).unwrap_or_default()].concat().into();
        let node = load.node(rand::random()).clone();
        writers.spawn(async move { Ok(node.call(put).await?) });
    }
    join(writers).await?;
    report(join(readers).await?.concat(), began.elapsed())
}

pub async fn measure_opening(load: &Arc<Load>) -> Result<Value> {
    let (began, mut latencies) = (Instant::now(), Vec::new());
    while began.elapsed() < load.duration {
        let sent = Instant::now();
        open(Arc::clone(load), 0, 0).await?;
        latencies.push(sent.elapsed());
        pause().await;
    }
    report(latencies, began.elapsed())
}

/// An event that arrives before its put's response counts as zero.
pub async fn measure_trail(load: &Arc<Load>) -> Result<Value> {
    let (mut responses, _) = open(Arc::clone(load), 0, 0).await?;
    let writer = load.nodes.last().context("there is no endpoint")?;
    let (began, mut latencies) = (Instant::now(), Vec::new());
    while began.elapsed() < load.duration {
        pause().await;
        writer.call(load.put(key(DIRECTORY, 0))).await?;
        let answered = Instant::now();
        ensure!(next(&mut responses).await?.events.len() == 1, "a put must have one event");
        latencies.push(answered.elapsed());
    }
    report(latencies, began.elapsed())
}

pub async fn stay_idle(load: &Arc<Load>) -> Result<Value> {
    let streams = load.each_client(|load, client| open(load, client, 0)).await?;
    println!("ready");
    sleep(load.duration).await;
    for (mut responses, _) in streams {
        let response = timeout(Duration::ZERO, responses.message()).await;
        ensure!(response.is_err(), "an idle watch responded: {response:?}");
    }
    Ok(json!({"count": load.options.keys * load.options.watchers}))
}

/// Waits for a random time, so that requests do not fall into step with a node's timers.
async fn pause() {
    sleep(Duration::from_millis(rand::random_range(50..250))).await;
}

/// Creates a client's watchers on one stream. Also returns the number of events that they must get.
async fn open(load: Arc<Load>, client: u64, puts: u64) -> Result<(Streaming<pb::WatchResponse>, u64)> {
    let keys = load.options.keys;
    let watched: Vec<_> = load.share(client, keys * load.options.watchers).map(|watcher| watcher % keys).collect();
    let create = |number| {
        let request = pb::WatchCreateRequest { key: key(DIRECTORY, number), ..Default::default() };
        pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(request)) }
    };
    let requests = stream::iter(watched.clone()).map(create).chain(stream::pending());
    let mut responses = load.node(client).stream(requests).await?;
    for _ in &watched {
        ensure!(next(&mut responses).await?.created, "a watch responded before the first put");
    }
    Ok((responses, watched.iter().map(|number| puts.saturating_sub(*number).div_ceil(keys)).sum()))
}

async fn receive(
    mut responses: Streaming<pb::WatchResponse>,
    events: u64,
    due: impl Fn(u32) -> Instant,
) -> Result<Vec<Duration>> {
    let mut latencies = Vec::new();
    while (latencies.len() as u64) < events {
        for event in next(&mut responses).await?.events {
            let number = event.kv.and_then(|kv| kv.value.first_chunk().copied()).context("an event has no value")?;
            latencies.push(due(u32::from_be_bytes(number)).elapsed());
        }
    }
    Ok(latencies)
}

async fn next(responses: &mut Streaming<pb::WatchResponse>) -> Result<pb::WatchResponse> {
    let response = timeout(TIMEOUT, responses.message()).await.context("a watch response is missing")??;
    let response = response.context("a watch stream ended")?;
    ensure!(!response.canceled, "a watch was canceled: {response:?}");
    Ok(response)
}
