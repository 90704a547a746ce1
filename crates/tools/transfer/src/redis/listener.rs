//! Learns which keys of the source change, from Redis's broadcast tracking.
//!
//! A task reads the connection all the time, because Redis would otherwise buffer its messages without a limit.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use drover_resp::{Client, Reply};
use tokio::sync::{mpsc, oneshot};

use super::inventory::CHANGES;
use super::reply::{self, Result, bulk, refusal};
use super::server::{Info, Server, parse_info};
use crate::error::local;

/// A save resets the source's counter of writes, so it is read often.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Beyond this much memory for names, the listener gives up.
const MAX_BYTES: usize = 256 << 20;
const BYTES_PER_NAME: usize = 64;

#[derive(Default)]
pub struct Changes {
    /// These keys were written or expired, in any of the databases.
    pub names: BTreeSet<Bytes>,
    /// Whether a client wrote. That includes consumer groups, which `names` leaves out.
    pub was_written: bool,
    /// Why any other key may have changed too.
    pub gap: Option<&'static str>,
    bytes: usize,
}

pub struct Listener(mpsc::Sender<oneshot::Sender<Changes>>);

impl Listener {
    pub async fn start(source: &Server) -> Result<Self> {
        let mut client = source.open().await?;
        let replies =
            source.timed(client.pipeline(["HELLO 3", "CLIENT TRACKING ON BCAST"].map(|line| line.split(' '))));
        if let Some(error) = replies.await?.iter().find_map(reply::error) {
            return Err(source.refused(&format!("{error}; --follow needs HELLO and CLIENT TRACKING")));
        }
        let mut tracker = Tracker { client, changes: Changes::default(), writes: 0, swaps: None };
        source.timed(tracker.poll()).await?;
        tracker.changes = Changes::default();
        let (sender, requests) = mpsc::channel(1);
        tokio::spawn(tracker.run(requests, source.timeout));
        Ok(Self(sender))
    }

    /// Returns all that changed between the last call and this one. Replaces a lost connection.
    pub async fn take(&mut self, source: &Server) -> Result<Changes> {
        let (sender, response) = oneshot::channel();
        if self.0.send(sender).await.is_ok()
            && let Ok(changes) = response.await
        {
            return Ok(changes);
        }
        *self = Self::start(source).await?;
        Ok(Changes { gap: Some("the tracking of the source was interrupted"), ..Changes::default() })
    }
}

struct Tracker {
    client: Client,
    changes: Changes,
    writes: u64,
    /// The statistics of `SWAPDB`, which tracking does not report.
    swaps: Option<String>,
}

impl Tracker {
    async fn run(mut self, mut requests: mpsc::Receiver<oneshot::Sender<Changes>>, timeout: Duration) -> Option<()> {
        while self.changes.bytes <= MAX_BYTES {
            let request = match tokio::time::timeout(POLL_INTERVAL, requests.recv()).await {
                Ok(request) => Some(request?),
                Err(_) => None,
            };
            tokio::time::timeout(timeout, self.poll()).await.ok()?.ok()?;
            if let Some(request) = request {
                request.send(std::mem::take(&mut self.changes)).ok()?;
            }
        }
        None
    }

    /// Redis reports changes after its replies, so only the second round trip proves that all earlier ones have arrived.
    async fn poll(&mut self) -> crate::Result<()> {
        let info = self.info("persistence").await?;
        let writes = info.get(CHANGES).ok_or_else(|| refusal(format!("its INFO lacks {CHANGES}")))?;
        let writes: u64 = writes.parse().map_err(local)?;
        let swaps = self.info("commandstats").await?.remove("cmdstat_swapdb");
        self.changes.was_written |= writes > self.writes;
        if swaps != self.swaps {
            self.changes.gap = Some("the source swapped databases");
        }
        self.writes = writes;
        self.swaps = swaps;
        Ok(())
    }

    async fn info(&mut self, section: &str) -> crate::Result<Info> {
        self.client.send(["INFO", section]).await?;
        loop {
            let reply = self.client.receive().await?;
            let Reply::Push(message) = reply else { return Ok(parse_info(&reply)?) };
            let [_, Reply::Array(names)] = &message[..] else {
                self.changes.gap = Some("the source flushed a database");
                continue;
            };
            for name in names {
                let name = bulk(name)?;
                if self.changes.names.insert(name.clone()) {
                    self.changes.bytes += name.len() + BYTES_PER_NAME;
                }
            }
        }
    }
}
