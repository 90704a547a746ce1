//! Admits an ingestion, receives its rows, and passes them to the coordinator.
//!
//! A client first offers its rows, and sends them only once the node has their memory. A waiting ingestion therefore
//! buffers nothing.

use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_catalog::features;
use drover_coordinator::IngestTarget;
use drover_datadir::disk::DiskUse;
use drover_types::ingestion::{Declined, IngestOutcome, SortedRows};
use drover_types::{Error, Interval, KeyspaceId, Reason, Timestamp};
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, TryStreamExt};
use tokio::sync::OwnedSemaphorePermit;

use super::Session;
use crate::auth::Footprint;
use crate::describe::Keys;
use crate::trace::{self, Phase};

/// The `method` label of the metrics.
const METHOD: &str = "Ingest";
/// The rows stay in memory beside their table file, which is at most about as large.
const COPIES: usize = 2;
/// The bounds of the limit on one offer, which otherwise follows the memory budget.
const LOWEST_LIMIT_BYTES: usize = 4 << 20;
const HIGHEST_LIMIT_BYTES: usize = 64 << 20;

/// What a client says about its rows before it sends them.
#[derive(Debug, Clone)]
pub struct IngestOffer {
    /// The keyspace of the keys.
    pub keyspace: KeyspaceId,
    /// No key of `keys` may be live at this timestamp, or be written after it.
    pub snapshot: Timestamp,
    /// From the first key through the last.
    pub keys: Interval,
    /// The size of all chunks together.
    pub packed_bytes: usize,
}

/// The packed size and the outcome of each part, in key order.
type Outcomes = Vec<(usize, IngestOutcome)>;

impl Session {
    /// Ingests the rows of an offer. Polls `chunks` only once the offer is admitted. It needs the grants to read and to
    /// write the whole interval, because the outcome tells whether that has a key.
    ///
    /// # Errors
    /// All definite. [`Reason::BatchTooLarge`] if the rows do not fit the node's memory budget.
    pub fn ingest(
        &self,
        offer: IngestOffer,
        chunks: BoxStream<'static, Result<Bytes, Error>>,
        timeout: Option<Duration>,
    ) -> BoxFuture<'_, Result<Outcomes, Error>> {
        async move {
            let front = self.front()?;
            let deadline = Instant::now() + front.allowed(0, timeout).min(front.max_commit());
            trace::request(METHOD, offer.keyspace, offer.keys.start());
            let timer = front.metrics().requests.start(METHOD);
            let result = self.ingest_by(offer, chunks, deadline).await;
            timer.finish(result.as_ref().map(|_| ()).map_err(|error| error.reason));
            let mut outcomes = result.map_err(|error| self.caller.redact(error))?;
            for (packed_bytes, outcome) in &mut outcomes {
                front.metrics().requests.count_ingested(*packed_bytes, outcome);
                if let IngestOutcome::Failed(error) = outcome {
                    *error = self.caller.redact(error.clone());
                }
            }
            Ok(outcomes)
        }
        .boxed()
    }

    async fn ingest_by(
        &self,
        offer: IngestOffer,
        chunks: BoxStream<'static, Result<Bytes, Error>>,
        deadline: Instant,
    ) -> Result<Outcomes, Error> {
        let coordinator = self.front()?.coordinator();
        drop(self.admit_offer(&offer, deadline).await?);
        if !coordinator.cluster_version().check(features::INGESTION, deadline).await? {
            return Ok(vec![(offer.packed_bytes, IngestOutcome::Declined(Declined::Unsupported))]);
        }
        // Neither the wait for memory nor the client's pace is the node's latency.
        let waiting = trace::span(Phase::Blocked);
        let received = async {
            let memory = self.memory.receive_ingestion(COPIES * offer.packed_bytes).await?;
            Ok::<_, Error>((memory, receive(&offer, chunks).await?))
        };
        let received = tokio::time::timeout_at(deadline.into(), received).await;
        let (_memory, rows) = received.map_err(|_| late())??;
        drop(waiting);

        // A grant, the quota or the disk may have changed meanwhile.
        let _permit = self.admit_offer(&offer, deadline).await?;
        let _span = trace::span(Phase::Commit);
        let target = IngestTarget { sender: self.sender(), keyspace: offer.keyspace, snapshot: offer.snapshot };
        let parts = coordinator.ingest(target, rows, deadline).await;
        Ok(parts.into_iter().map(|part| (part.rows.packed_bytes(), part.outcome)).collect())
    }

    /// Checks an offer as a commit is checked. A stopping node waits for the permit.
    async fn admit_offer(&self, offer: &IngestOffer, deadline: Instant) -> Result<OwnedSemaphorePermit, Error> {
        let front = self.front()?;
        let keys = Keys::ReadWriteRange(&offer.keys);
        self.caller.authorize(Footprint::Keys(offer.keyspace, keys), deadline).await?;
        front.coordinator().limits().check_interval(&offer.keys)?;
        check_size(offer.packed_bytes, self.memory.request_capacity())?;
        front.admit(self.admit_to_groups(offer.keyspace, keys, DiskUse::Permanent, false)?)
    }
}

fn check_size(packed_bytes: usize, capacity: usize) -> Result<(), Error> {
    let limit = (capacity / COPIES).clamp(LOWEST_LIMIT_BYTES, HIGHEST_LIMIT_BYTES);
    if packed_bytes <= limit {
        return Ok(());
    }
    let message = format!(
        "the rows have {packed_bytes} bytes, and this node ingests {limit} at a time (limits.inflight_bytes); \
         nothing was changed; send fewer"
    );
    Err(Error::definite(Reason::BatchTooLarge, message))
}

/// Collects the rows. They must be those of the offer, which is all that was authorized and charged.
async fn receive(
    offer: &IngestOffer,
    mut chunks: BoxStream<'static, Result<Bytes, Error>>,
) -> Result<SortedRows, Error> {
    // Copy the chunks. Each would keep its whole message in memory, which may be far larger than its rows.
    let mut packed = Vec::with_capacity(offer.packed_bytes);
    while packed.len() < offer.packed_bytes {
        let missing = offer.packed_bytes - packed.len();
        let chunk = chunks.try_next().await?.filter(|chunk| chunk.len() <= missing).ok_or_else(differs)?;
        packed.extend_from_slice(&chunk);
    }
    let mut rows = SortedRows::default();
    rows.append(packed.into())?;
    if rows.interval().as_ref() == Some(&offer.keys) { Ok(rows) } else { Err(differs()) }
}

fn differs() -> Error {
    let message = "the rows differ from the offer in their size, first key or last key; nothing was changed";
    Error::definite(Reason::InvalidArgument, message)
}

fn late() -> Error {
    let message = "the deadline passed while the node waited for memory or for the rows; nothing was changed";
    Error::definite(Reason::Timeout, message)
}

#[cfg(test)]
mod tests {
    use drover_types::ingestion::RowPacker;
    use futures::{StreamExt, stream};

    use super::*;

    fn rows(keys: &[&str]) -> SortedRows {
        let mut packer = RowPacker::default();
        keys.iter().for_each(|key| packer.push(key.as_bytes(), b"v", None).unwrap());
        packer.take()
    }

    #[test]
    fn only_the_rows_of_the_offer_are_received() {
        let offered = rows(&["b", "c", "d"]);
        let offer = IngestOffer {
            keyspace: KeyspaceId::DEFAULT,
            snapshot: Timestamp::ZERO,
            keys: offered.interval().unwrap(),
            packed_bytes: offered.packed_bytes(),
        };
        let send = |rows: &SortedRows| {
            let chunks = stream::iter(rows.chunks().to_vec()).map(Ok).boxed();
            receive(&offer, chunks).now_or_never().unwrap()
        };
        let received = send(&offered).unwrap();
        assert_eq!(received, offered);
        assert_ne!(received.chunks()[0].as_ptr(), offered.chunks()[0].as_ptr(), "no message stays in memory");
        for other in [&["a", "c", "d"][..], &["b", "c", "e"], &["b", "d"], &["b", "c", "cc", "d"], &[]] {
            assert_eq!(send(&rows(other)).unwrap_err().reason, Reason::InvalidArgument, "{other:?}");
        }
    }

    #[test]
    fn the_limit_on_an_offer_follows_the_budget_within_bounds() {
        for (capacity_mib, limit_mib) in [(1, 4), (72, 36), (1_000, 64)] {
            assert!(check_size(limit_mib << 20, capacity_mib << 20).is_ok());
            let error = check_size((limit_mib << 20) + 1, capacity_mib << 20).unwrap_err();
            assert_eq!(error.reason, Reason::BatchTooLarge);
        }
    }
}
