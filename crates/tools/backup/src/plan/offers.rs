//! Decides whether the next table file is worth sending, from the outcomes of earlier ones.

use drover_client::{Declined, IngestOutcome};

/// After this many failures in a row, most files are skipped. Each failure may have taken a minute.
const MAX_FAILURES: u32 = 4;
/// One in this many files is still sent then, so that an outage does not slow down the rest of a long job.
const RETRY_EVERY: u32 = 16;

#[derive(Debug, Default)]
pub struct OfferPolicy {
    /// The cluster is too old, or the user lacks a grant. The node logs each denial.
    is_refused: bool,
    /// Since the last part that was ingested.
    failures: u32,
    skipped: u32,
}

impl OfferPolicy {
    /// Returns the reason not to send the next file, if there is one.
    pub fn skip_next(&mut self) -> Option<Declined> {
        if self.is_refused {
            return Some(Declined::Unsupported);
        }
        if self.failures < MAX_FAILURES {
            return None;
        }
        self.skipped = (self.skipped + 1) % RETRY_EVERY;
        (self.skipped > 0).then_some(Declined::Interrupted)
    }

    pub fn observe(&mut self, outcome: &IngestOutcome) {
        match outcome {
            IngestOutcome::Ingested { .. } => self.failures = 0,
            IngestOutcome::Declined(Declined::Unsupported) => self.is_refused = true,
            IngestOutcome::Failed(error) if error.is_permission_denied() => self.is_refused = true,
            IngestOutcome::Failed(_) | IngestOutcome::Declined(Declined::Interrupted) => self.failures += 1,
            // These say nothing about other intervals.
            IngestOutcome::Declined(Declined::Occupied | Declined::Moving | Declined::TooFew) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use drover_client::Timestamp;

    use super::*;

    /// How many of 100 files are sent if each that is sent has this outcome.
    fn sent(policy: &mut OfferPolicy, outcome: IngestOutcome) -> usize {
        let mut sent = 0;
        for _ in 0..100 {
            if policy.skip_next().is_none() {
                policy.observe(&outcome);
                sent += 1;
            }
        }
        sent
    }

    #[test]
    fn failures_make_offers_rare_until_one_succeeds_and_an_old_cluster_ends_them() {
        let policy = &mut OfferPolicy::default();
        let ingested = IngestOutcome::Ingested { commit_ts: Timestamp::ZERO };
        assert_eq!(sent(policy, IngestOutcome::Declined(Declined::Occupied)), 100);
        assert_eq!(sent(policy, IngestOutcome::Declined(Declined::Interrupted)), 4 + 96 / 16);
        assert_eq!(sent(policy, ingested.clone()), 100 - 15);
        assert_eq!(sent(policy, IngestOutcome::Declined(Declined::Unsupported)), 1);
        assert_eq!(sent(policy, ingested), 0);
    }
}
