//! What a watch stream does while its node is cut off or a group is unavailable.

use std::time::Duration;

use crate::{Error, Result};

/// The pause before a failed step runs again.
pub(super) const BACKOFF: Duration = Duration::from_secs(1);

/// How a stream treats a transient failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OnOutage {
    /// The stream ends, so that its client can resume on another node.
    End,
    /// The stream stays open, as in etcd, and continues afterwards.
    Wait,
}

impl OnOutage {
    /// Whether the stream outlasts `error`.
    pub(crate) fn outlasts(self, error: &Error) -> bool {
        self == Self::Wait && error.is_transient()
    }

    /// Pauses before a retry, or returns `error` if it ends the stream.
    pub(super) async fn back_off(self, error: Error) -> Result<()> {
        if !self.outlasts(&error) {
            return Err(error);
        }
        tokio::time::sleep(BACKOFF).await;
        Ok(())
    }
}
