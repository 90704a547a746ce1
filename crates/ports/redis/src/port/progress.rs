//! Detects slow clients by their rate of progress, so that a large but steady transfer does not time out.

use std::io;
use std::time::Duration;

use drover_kit::socket::MIN_PROGRESS_BYTES;
use tokio::time::{Instant, sleep_until};

/// The progress of one direction.
pub(super) struct ProgressTimer {
    timeout: Duration,
    bytes: usize,
    /// The deadline for the next `MIN_PROGRESS_BYTES`. It is set when a transfer first has to wait.
    due: Option<Instant>,
}

impl ProgressTimer {
    pub fn new(timeout: Duration) -> Self {
        Self { timeout, bytes: 0, due: None }
    }

    pub fn restart(&mut self) {
        *self = Self::new(self.timeout);
    }

    /// Extends the deadline by a wait that was the node's fault.
    pub fn extend(&mut self, wait: Duration) {
        self.due = self.due.map(|due| due + wait);
    }

    /// Runs a read or a write. Returns `None` each time that the client has transferred too little for a whole timeout.
    pub async fn run(&mut self, transfer: impl Future<Output = io::Result<usize>>) -> io::Result<Option<usize>> {
        let overdue = async { sleep_until(*self.due.get_or_insert_with(|| Instant::now() + self.timeout)).await };
        let bytes = tokio::select! {
            biased;
            bytes = transfer => Some(bytes?),
            () = overdue => None,
        };
        match bytes {
            Some(bytes) if self.bytes + bytes < MIN_PROGRESS_BYTES => self.bytes += bytes,
            Some(_) | None => self.restart(),
        }
        Ok(bytes)
    }
}
