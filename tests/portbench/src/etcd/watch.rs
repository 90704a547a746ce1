//! The time from a put to its event, with one watcher for each key.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use drover_etcdtypes::pb;
use drover_etcdtypes::pb::watch_request::RequestUnion;
use futures::{StreamExt, stream};
use serde_json::Value;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};
use tonic::Streaming;

use crate::{Load, TIMEOUT, join, key, report};

const DIRECTORY: &str = "watched";

/// Puts follow a schedule, and latencies count from it, so that a stall delays every put that is due meanwhile.
pub async fn measure(load: &Arc<Load>) -> Result<Value> {
    let options = &load.options;
    ensure!(options.clients <= options.keys, "each stream needs a watcher; lower --clients");
    let puts = (options.seconds * f64::from(options.rate)).round() as u32;
    let streams = load.each_client(|load, client| open(load, client, puts.into())).await?;
    let began = Instant::now();
    let interval = Duration::from_secs(1) / options.rate;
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

/// Creates a client's watchers on one stream. Also returns the number of events that they must get.
async fn open(load: Arc<Load>, client: u64, puts: u64) -> Result<(Streaming<pb::WatchResponse>, u64)> {
    let keys = load.options.keys;
    let watched: Vec<_> = load.share(client, keys).collect();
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
