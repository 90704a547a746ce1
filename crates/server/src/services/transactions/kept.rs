//! The memory that one run holds: its limits, its charges, and when other requests may take it.

use std::pin::pin;
use std::time::Duration;

use drover_front::{Memory, Received};
use drover_kit::socket::MIN_PROGRESS_BYTES;
use drover_types::{Error, Limits, Reason};
use tokio::time::{Instant, timeout};

/// The memory of a key in the read set or the buffer, besides its bytes.
const KEY_BYTES: usize = 256;

/// What the current run holds.
pub(super) struct Kept<'a> {
    memory: &'a Memory,
    limits: Limits,
    slow_client_timeout: Duration,
    usage: Usage,
}

#[derive(Default)]
struct Usage {
    charges: Vec<Received>,
    charged_bytes: usize,
    keys: usize,
    bytes: usize,
    /// The time spent waiting for the client since it last completed [`MIN_PROGRESS_BYTES`]. Small requests do not
    /// reset it, or one a second would keep any amount of memory.
    waited: Duration,
}

impl<'a> Kept<'a> {
    pub fn new(memory: &'a Memory, limits: Limits, slow_client_timeout: Duration) -> Self {
        Self { memory, limits, slow_client_timeout, usage: Usage::default() }
    }

    /// Releases everything, for the next run.
    pub fn clear(&mut self) {
        self.usage = Usage::default();
    }

    /// Charges what the run holds until it ends. A key that is sent again counts again, because the buffer may keep
    /// every request in memory. The commit checks the exact limits.
    pub fn add(&mut self, keys: usize, bytes: usize) -> Result<(), Error> {
        let usage = &mut self.usage;
        if (usage.bytes + bytes) / MIN_PROGRESS_BYTES > usage.bytes / MIN_PROGRESS_BYTES {
            usage.waited = Duration::ZERO;
        }
        usage.keys += keys;
        usage.bytes += bytes;
        let max_keys = self.limits.txn_mutations + self.limits.txn_reads;
        let max_bytes = 2 * self.limits.batch_bytes;
        if usage.keys > max_keys || usage.bytes > max_bytes {
            let message = format!(
                "the transaction's requests exceed {max_keys} keys or {max_bytes} bytes; nothing was changed; divide it"
            );
            return Err(Error::definite(Reason::BatchTooLarge, message));
        }
        self.memory.admit_queued()?;
        let charged_bytes = bytes + keys.max(1) * KEY_BYTES;
        usage.charges.push(self.memory.receive(charged_bytes)?);
        usage.charged_bytes += charged_bytes;
        Ok(())
    }

    /// Awaits the `client`. Once it counts as slow, the run ends if another request needs its memory.
    pub async fn wait_for<T>(&mut self, client: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        let usage = &mut self.usage;
        if usage.charges.is_empty() {
            return client.await;
        }
        let mut client = pin!(client);
        let began = Instant::now();
        let result = match timeout(self.slow_client_timeout.saturating_sub(usage.waited), &mut client).await {
            Ok(result) => Some(result),
            Err(_) => self.memory.while_idle(&mut usage.charges, usage.charged_bytes, client).await,
        };
        usage.waited += began.elapsed();
        result.unwrap_or_else(|| {
            let message = "the transaction was idle while this node needed its memory (server.slow_client_timeout_ms); \
                           nothing was changed; run it again";
            Err(Error::definite(Reason::Overloaded, message))
        })
    }
}
