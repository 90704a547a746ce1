//! The time from sending a put to receiving its event.
//!
//! The loop is open: puts start at a fixed rate, whatever their latency. Each value holds the time at which it was sent.

use std::time::Duration;

use anyhow::{Context, bail};
use bytes::{Buf, Bytes};
use drover_client::{Interval, WatchBatch};
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use hdrhistogram::Histogram;
use tokio::time::Instant;

use super::{PREFILL_PARALLEL, Target};

const VALUE_BYTES: usize = 256;
const MAX_PUTS_IN_FLIGHT: usize = 4_096;

/// The values of the events in each response.
pub type Values = BoxStream<'static, anyhow::Result<Vec<Bytes>>>;

/// Established watches, each on its own key.
pub struct Watchers {
    target: Target,
    count: u32,
    streams: Vec<Values>,
}

impl Watchers {
    /// Opens `count` watches, at least one.
    pub async fn open(target: Target, count: u32) -> anyhow::Result<Watchers> {
        Ok(Watchers { streams: watch(&target, count).await?, target, count })
    }

    /// Sends `puts` puts at `rate` per second, and returns the delays of their events in microseconds.
    ///
    /// # Errors
    /// If a put or a watch fails, or no event arrives for `timeout`.
    pub async fn measure(&mut self, rate: u32, puts: u32, timeout: Duration) -> anyhow::Result<Histogram<u64>> {
        let mut values = stream::select_all(&mut self.streams);
        let start = Instant::now();
        let mut latencies_us = Histogram::<u64>::new(3)?;
        let receive = async {
            while latencies_us.len() < u64::from(puts) {
                let next = tokio::time::timeout(timeout, values.try_next()).await;
                for mut value in next.context("an event did not arrive in time")??.context("a watch ended")? {
                    latencies_us.record(micros_since(start).saturating_sub(value.try_get_u64()?))?;
                }
            }
            anyhow::Ok(())
        };
        tokio::try_join!(send(&self.target, self.count, rate, puts, start), receive)?;
        Ok(latencies_us)
    }
}

fn key(number: u32) -> Bytes {
    Bytes::from(format!("bench-watch/{number:07}"))
}

fn micros_since(start: Instant) -> u64 {
    u64::try_from(start.elapsed().as_micros()).unwrap_or(u64::MAX)
}

async fn watch(target: &Target, watchers: u32) -> anyhow::Result<Vec<Values>> {
    match target {
        Target::Drover(client) => {
            let values = |batch: WatchBatch| batch.events.into_iter().filter_map(|e| Some(e.version?.value)).collect();
            let watches = stream::iter(0..watchers).map(|number| client.watch(Interval::point(key(number))));
            let watches: Vec<_> = watches.buffer_unordered(PREFILL_PARALLEL as usize).try_collect().await?;
            Ok(watches.into_iter().map(|watch| watch.into_stream().map_ok(values).err_into().boxed()).collect())
        }
        Target::Etcd(etcd) => {
            let endpoints = etcd.0.count();
            let mut streams = Vec::new();
            for node in 0..endpoints.min(watchers as usize) {
                streams.push(etcd.watch(node, (0..watchers).skip(node).step_by(endpoints).map(key).collect()).await?);
            }
            Ok(streams)
        }
        Target::Unary(_) => bail!("watches need the native client"),
    }
}

async fn send(target: &Target, watchers: u32, rate: u32, puts: u32, start: Instant) -> anyhow::Result<()> {
    let due = stream::iter(0..puts).then(|number| async move {
        tokio::time::sleep_until(start + Duration::from_secs(number.into()) / rate).await;
        anyhow::Ok(number)
    });
    let put = |number: u32| async move {
        let mut value = micros_since(start).to_be_bytes().to_vec();
        value.resize(VALUE_BYTES, 0);
        target.put(number as usize, key(number % watchers), value.into()).await
    };
    due.try_for_each_concurrent(MAX_PUTS_IN_FLIGHT, put).await
}
