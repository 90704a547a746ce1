//! A replica's part in the periodic comparison: it hashes spans, and stops if it was outvoted.
//!
//! No entry names a replica. Each checks its own digest against the majority's, so an entry that is replayed, or that
//! reaches the replica's replacement, stops no intact store.

use std::sync::Arc;

use bytes::Bytes;
use drover_mvcc::{Digest, GroupStore};
use drover_seams::blocking::aside;
use drover_wire::proto::storage::v1::Comparison;
use prost::Message;
use tokio::sync::watch;

use crate::ApplyError;
use crate::handle::{FsmHandle, Shared};

/// The size of a span. All replicas must use the same, so a change needs a new command.
const SPAN_BYTES: usize = 4 << 20;

/// Receives a span's digest and the next cursor. Closes without them if the replica abstains.
type SpanResult = watch::Receiver<Option<(Digest, Vec<u8>)>>;

/// The comparison, as the live store knows it.
pub(crate) struct Compared {
    recorded: Comparison,
    /// The last span, and its log index.
    span: Option<(u64, SpanResult)>,
}

impl Compared {
    pub fn load(store: &GroupStore) -> Result<Self, ApplyError> {
        let recorded = Comparison::decode(store.comparison()?.unwrap_or_default())
            .map_err(|error| ApplyError::Corrupt { what: "comparison", why: error.to_string() })?;
        Ok(Self { recorded, span: None })
    }
}

impl FsmHandle {
    /// Returns the progress and the findings that the group's leader recorded last.
    pub fn comparison(&self) -> Comparison {
        self.shared.compared.lock().recorded.clone()
    }

    /// Waits for the digest of the applied `DigestSpan` at `index`, and returns it with the next cursor. Returns `None`
    /// if the replica abstains, or has begun a later span.
    pub async fn span_digest(&self, index: u64) -> Option<(Digest, Vec<u8>)> {
        let (_, mut result) = self.shared.compared.lock().span.clone().filter(|(at, _)| *at == index)?;
        result.wait_for(Option::is_some).await.ok()?.clone()
    }
}

impl Shared {
    /// Starts hashing the span after `cursor`, right after the entry at `index`.
    pub(crate) fn digest_span(self: &Arc<Self>, index: u64, cursor: Bytes) {
        self.durable_imports.lock().clear();
        // A replica that catches up would otherwise hash hours of spans at once.
        let is_running = |(_, result): &(u64, SpanResult)| result.borrow().is_none() && result.has_changed().is_ok();
        if self.compared.lock().span.as_ref().is_some_and(is_running) {
            return;
        }
        let (done, result) = watch::channel(None);
        self.compared.lock().span = Some((index, result));
        let shared = Arc::clone(self);
        let view = self.cell.view();
        aside(move || {
            let hashed = shared.hash(&view, &cursor, SPAN_BYTES);
            drop((view, shared));
            done.send_replace(hashed.ok());
        });
    }

    /// Publishes an applied comparison, and fails the store if it was outvoted.
    pub(crate) fn note_comparison(&self, comparison: &Comparison) {
        let mut compared = self.compared.lock();
        compared.recorded.clone_from(comparison);
        if let Some((index, result)) = &compared.span
            && *index == comparison.majority_index
            && let Some((own, _)) = &*result.borrow()
            && comparison.majority_digest != own.hash.to_be_bytes()[..]
        {
            self.report_divergence(&format!("its data differs from that of the majority at log index {index}"));
        }
    }
}
