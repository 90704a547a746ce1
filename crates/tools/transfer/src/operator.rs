//! How an import that follows a running source learns when to cut over.

use std::io;
use std::time::Duration;

use futures::future::LocalBoxFuture;

/// How long an import waits for the confirmation before it copies the source's changes again.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Stops the source's clients, and confirms that the import may cut over.
pub trait Operator {
    /// Says that the import has caught up, and waits for the confirmation.
    fn announce(&mut self, following: Following);
    /// Completes when the source's clients have stopped. Nothing happens until the future is polled.
    fn confirmation(&self) -> LocalBoxFuture<'static, io::Result<()>>;
    /// Whether the operator can confirm again after a failed cut-over. Otherwise the failure ends the import.
    fn can_confirm_again(&self) -> bool;
}

/// The source that an import follows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Following {
    Redis,
    /// The keyspace has etcd's changes up to this revision.
    Etcd {
        revision: i64,
    },
}
