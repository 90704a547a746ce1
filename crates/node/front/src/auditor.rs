//! Adds the events that a node reports to the cluster's audit log.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_catalog::{Audit, CatalogCommandKind, RequestId};
use drover_types::Error;
use parking_lot::Mutex;

use crate::audit::LocalEvent;
use crate::{Front, Ingress};

/// Subjects are truncated to this size. A subject can quote a request, and every catalog replica keeps thousands of
/// them in memory.
const MAX_SUBJECT_BYTES: usize = 384;
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Token bucket per source: `BURST` range deletes are audited at once, then one more per `REFILL`.
const BURST: u32 = 20;
const REFILL: Duration = Duration::from_secs(600);

/// Rate-limits range-delete events in the cluster's audit log. A program may send many a second, which would displace
/// all other events. Maps each source to the time at which its token bucket is full again.
#[derive(Default)]
pub(crate) struct RangeDeletes(Mutex<HashMap<String, Instant>>);

impl RangeDeletes {
    pub fn allows(&self, source: String, now: Instant) -> bool {
        let mut sources = self.0.lock();
        if !sources.contains_key(&source) {
            sources.retain(|_, whole_at| *whole_at > now);
        }
        let whole_at = sources.entry(source).or_insert(now);
        let is_allowed = *whole_at <= now + REFILL * (BURST - 1);
        if is_allowed {
            *whole_at = now.max(*whole_at) + REFILL;
        }
        is_allowed
    }
}

impl Ingress {
    /// Adds `event` to the audit log. Its details must be unique.
    pub(crate) async fn audit(&self, mut event: LocalEvent, deadline: Instant) -> Result<(), Error> {
        event.subject.truncate(event.subject.floor_char_boundary(MAX_SUBJECT_BYTES));
        let front = self.front()?;
        let LocalEvent { action, actor, subject, details, .. } = event;
        debug_assert!(Audit::is_reported(action), "{action} is an action of the catalog");
        let audit = CatalogCommandKind::Audit(Audit { action: action.to_owned(), subject, details });
        front.run_catalog(RequestId::default(), actor, audit, deadline).await
    }

    /// Records a change that the node has found in its own files. It neither waits nor needs a quorum.
    pub fn audit_node_change(self: &Arc<Self>, action: &'static str, subject: String) {
        tracing::info!(action, subject, "the node's security state has changed");
        self.audit_later(LocalEvent { address: None, action, actor: "node".into(), subject, details: String::new() });
    }

    /// Adds `event` to the audit log in the background. The caller must bound how often it does that.
    pub(crate) fn audit_later(self: &Arc<Self>, event: LocalEvent) {
        let ingress = Arc::clone(self);
        tokio::spawn(async move {
            let front = ingress.front.wait().await;
            let mut details = None;
            let mut result = ingress.attempt(front, &event, &mut details).await;
            // Write the event to the local audit file now, because the node may stop before the catalog is available
            // again.
            if result.is_err() {
                ingress.events().record(event.clone());
            }
            while result.is_err() && !front.is_draining() {
                tokio::time::sleep(RETRY_DELAY).await;
                result = ingress.attempt(front, &event, &mut details).await;
            }
        });
    }

    /// Keeps the `details` for the next attempt, because the catalog recognizes a retry by them.
    async fn attempt(&self, front: &Front, event: &LocalEvent, details: &mut Option<String>) -> Result<(), Error> {
        let deadline = front.deadline(0, None);
        let details = match details {
            Some(details) => details,
            None => {
                let from = event.address.map(|address| format!(" from {address}")).unwrap_or_default();
                details.insert(format!("at {}{from}", front.coordinator().next_timestamp(deadline).await?))
            }
        };
        self.audit(LocalEvent { details: details.clone(), ..event.clone() }, deadline).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_range_deletes_gets_few_events_and_hides_no_other_source() {
        let deletes = RangeDeletes::default();
        let start = Instant::now();
        let allowed = (0..=3_600).filter(|second| deletes.allows("cache".into(), start + Duration::from_secs(*second)));
        assert_eq!(allowed.count(), 26);
        assert!(deletes.allows("ada".into(), start + Duration::from_secs(3_600)));
    }
}
