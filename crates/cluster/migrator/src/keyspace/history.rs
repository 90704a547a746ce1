//! Finds where an adoption's history can start. A recovery drops the history of damaged ranges, so for a while the
//! garbage collection floor lies below what they can read.

use drover_types::{Error, Timestamp};

use super::steps::Steps;

impl Steps<'_> {
    /// The oldest snapshot that both sides serve, if it is above the keyspace's `history_start`. Any later one would end
    /// the backup chains and watches that have started since the recovery.
    pub(super) async fn later_history_start(&self) -> Result<Option<Timestamp>, Error> {
        let mut refused = self.record.keyspace.history_start;
        if self.has_history(refused).await? {
            return Ok(None);
        }
        let mut served = self.driver.fresh_timestamp().await?;
        while refused.raw() + 1 < served.raw() {
            let middle = Timestamp::from_raw(refused.raw().midpoint(served.raw()));
            match self.has_history(middle).await? {
                true => served = middle,
                false => refused = middle,
            }
        }
        Ok(Some(served))
    }

    async fn has_history(&self, at: Timestamp) -> Result<bool, Error> {
        let fallback = self.fallback()?;
        Ok(self.requests.has_history(&fallback, at).await? && self.requests.has_history(&self.primary, at).await?)
    }
}
