//! Records failed calls of the compatibility routes in the audit log.
//!
//! Failures are counted in memory and written once the catalog responds. The audit log has a fixed length, so failures
//! may take only a share of its newest events. Further ones keep being counted until other events make way for them.
//! Anonymous callers have their own share, so they can neither flush the log nor hide a user's failure.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use drover_catalog::{Audit, CatalogCommandKind, RequestId};
use drover_types::Error;
use drover_wire::proto::v1::{AuditEvent, ListAuditEventsRequest};
use parking_lot::Mutex;

use super::api::Services;
use crate::services::failed_attempt::{self, FailedAttempt};

/// Each of the two kinds of caller may have `SHARE` failures among the newest `WINDOW` events.
const WINDOW: u32 = 100;
const SHARE: usize = 20;
/// Beyond this many counters, further users share one name.
const MAX_COUNTERS: usize = 256;
const ANONYMOUS: &str = "(anonymous)";
const OTHERS: &str = "(other users)";
const INTERVAL: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(5);

/// The failures that the audit log does not have yet, with their counts.
#[derive(Default)]
pub(super) struct Attempts(Mutex<BTreeMap<FailedAttempt, u64>>);

/// A call in flight. It is counted when dropped, which includes a caller that disconnects.
pub(super) struct Attempt<'a> {
    attempts: &'a Attempts,
    action: &'static str,
    /// `None` until the caller is authenticated.
    pub actor: Option<String>,
    /// `None` once the call has succeeded.
    pub failure: Option<&'static str>,
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        let Some(reason) = self.failure else { return };
        let actor = self.actor.take().unwrap_or_else(|| ANONYMOUS.to_owned());
        let mut failure = FailedAttempt { actor, action: self.action, reason };
        let mut counts = self.attempts.0.lock();
        if counts.len() >= MAX_COUNTERS && failure.actor != ANONYMOUS && !counts.contains_key(&failure) {
            failure.actor = OTHERS.to_owned();
        }
        let count = counts.entry(failure.clone()).or_default();
        *count += 1;
        // The server's log has the failure even if the node stops before the audit log does.
        if count.is_power_of_two() {
            tracing::info!(actor = failure.actor, action = failure.action, reason, count, "an HTTP call failed");
        }
    }
}

impl Attempts {
    pub fn begin(&self, action: &'static str) -> Attempt<'_> {
        Attempt { attempts: self, action, actor: None, failure: Some("CANCELLED") }
    }

    /// Moves the counts to the audit log. Never returns.
    pub async fn record(&self, services: &Services) {
        let mut in_flight = None;
        loop {
            tokio::time::sleep(INTERVAL).await;
            if let Err(error) = self.flush(services, &mut in_flight).await {
                tracing::debug!(%error, "cannot record failed HTTP calls yet");
            }
        }
    }

    /// Leaves an unconfirmed event in `in_flight`, so that its retry does not record it twice.
    async fn flush(&self, services: &Services, in_flight: &mut Option<(RequestId, String)>) -> Result<(), Error> {
        for _ in 0..SHARE {
            if in_flight.is_none() && !self.0.lock().is_empty() {
                let recent = recent_events(services).await?;
                *in_flight = self.take(&recent).map(|text| (RequestId(rand::random()), text));
            }
            let Some((id, text)) = in_flight.clone() else { break };
            let front = &services.nodes.view().front;
            front.run_catalog(id, text, CatalogCommandKind::ReadCompat, Instant::now() + TIMEOUT).await?;
            *in_flight = None;
        }
        Ok(())
    }

    /// Removes and encodes a failure whose kind of caller has not used up its share of the `recent` events. The rarest
    /// goes first, so that a flood does not hold up the others.
    fn take(&self, recent: &[AuditEvent]) -> Option<String> {
        let failed = || recent.iter().filter(|event| failed_attempt::is_failure(event));
        let used = |anonymous| failed().filter(|event| (event.actor == ANONYMOUS) == anonymous).count();
        let mut counts = self.0.lock();
        let allowed = counts.iter().filter(|(failure, _)| used(failure.actor == ANONYMOUS) < SHARE);
        let next = allowed.min_by_key(|(_, count)| **count)?.0.clone();
        counts.remove(&next).map(|count| next.encode(count))
    }
}

/// The newest [`WINDOW`] events, without clients' deletions, which would make way for any number of failures.
async fn recent_events(services: &Services) -> Result<Vec<AuditEvent>, Error> {
    let read = |limit| services.cluster.audit_events(ListAuditEventsRequest { limit, timeout_ms: 0 });
    let is_deletion = |event: &AuditEvent| Audit::is_reported(&event.action) && !failed_attempt::is_failure(event);
    let mut events = read(WINDOW).await?.events;
    if events.iter().any(is_deletion) {
        events = read(u32::MAX).await?.events;
    }
    Ok(events.into_iter().rev().filter(|event| !is_deletion(event)).take(WINDOW as usize).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flush(attempts: &Attempts, log: &mut Vec<AuditEvent>) {
        while let Some(actor) = attempts.take(&log[log.len().saturating_sub(WINDOW as usize)..]) {
            log.push(failed_attempt::decode(AuditEvent { actor, action: "read-compat".into(), ..Default::default() }));
        }
    }

    #[test]
    fn an_anonymous_flood_is_counted_but_neither_fills_the_log_nor_hides_a_user() {
        let attempts = Attempts::default();
        let mut log = Vec::new();
        for _ in 0..1_000 {
            drop(attempts.begin("freeze"));
            flush(&attempts, &mut log);
        }
        attempts.begin("freeze").failure = None;
        attempts.begin("unfreeze").actor = Some("ada".to_owned());
        flush(&attempts, &mut log);
        assert_eq!((log.len(), log[SHARE].actor.as_str()), (SHARE + 1, "ada"));
        log.extend(vec![AuditEvent::default(); WINDOW as usize]);
        flush(&attempts, &mut log);
        assert_eq!(log.last().unwrap().details, "CANCELLED, 980 times");
    }

    #[test]
    fn many_users_take_bounded_memory() {
        let attempts = Attempts::default();
        (0..1_000).for_each(|user| attempts.begin("freeze").actor = Some(format!("user{user}")));
        let counts = attempts.0.lock();
        assert_eq!((counts.len(), counts.values().sum()), (MAX_COUNTERS + 1, 1_000));
    }
}
