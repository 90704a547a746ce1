//! Asks one peer for its [vote count](drover_rafttypes::VoteCounter) on behalf of all groups.
//!
//! A caller never joins a poll that is already in flight, so the peer always reads its count after the call began.
//! Callers that arrive during a poll share the next one.

use std::sync::Arc;
use std::time::Duration;

use drover_wire::proto::v1::{self, VoteCount};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};

use crate::connection::Connection;
use crate::pending::LinkBody;

/// The longest that a poll in flight delays the next one. On a high-latency link polls overlap, so that a caller waits
/// for only one round trip.
const SPACING: Duration = Duration::from_millis(1);
/// Timeout of a poll, which limits how many pile up for a paused peer. Callers ask other peers long before it expires.
const TIMEOUT: Duration = Duration::from_secs(1);

/// After this many polls in a row with a single caller, the task stops yielding to batch more callers. Yielding costs a
/// system call.
const LONE_POLLS: u32 = 8;
/// How many times the task yields before a poll, so that ready tasks and socket reads can add callers.
const MAX_YIELDS: usize = 4;

type Caller = oneshot::Sender<VoteCount>;

/// The polls of one peer.
pub(crate) struct VotePolls(mpsc::UnboundedSender<Caller>);

impl VotePolls {
    /// Starts the task that polls over the peer's current `connection`. It ends when this value is dropped.
    pub(crate) fn start(connection: impl Fn() -> Option<Arc<Connection>> + Send + 'static) -> Self {
        let (queue, mut waiting) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            let mut callers = Vec::new();
            let mut lone_polls = LONE_POLLS;
            while waiting.recv_many(&mut callers, usize::MAX).await > 0 {
                if lone_polls < LONE_POLLS {
                    gather(&mut waiting, &mut callers).await;
                }
                lone_polls = if callers.len() == 1 { lone_polls.saturating_add(1) } else { 0 };
                let mut poll = Box::pin(poll(connection(), std::mem::take(&mut callers)));
                if timeout(SPACING, &mut poll).await.is_err() {
                    tokio::spawn(poll);
                }
            }
        });
        Self(queue)
    }

    /// Joins the next poll. The receiver fails if the peer does not answer.
    pub(crate) fn join(&self) -> oneshot::Receiver<VoteCount> {
        let (caller, count) = oneshot::channel();
        // If the runtime is stopping, this drops the caller, which reports the failure.
        let _ = self.0.send(caller);
        count
    }
}

/// Yields to batch the callers that are about to arrive. tokio runs a woken task next, so the first caller would
/// otherwise get a poll to itself.
async fn gather(waiting: &mut mpsc::UnboundedReceiver<Caller>, callers: &mut Vec<Caller>) {
    for _ in 0..MAX_YIELDS {
        tokio::task::yield_now().await;
        if waiting.is_empty() {
            return;
        }
        callers.extend(std::iter::from_fn(|| waiting.try_recv().ok()));
    }
}

async fn poll(connection: Option<Arc<Connection>>, callers: Vec<Caller>) {
    let Some(connection) = connection else { return };
    let response = connection.control.call(LinkBody::VotePoll(v1::VotePoll {}), Instant::now() + TIMEOUT).await;
    if let Ok(LinkBody::VotePollResponse(v1::VotePollResponse { count: Some(count) })) = response {
        for caller in callers {
            // The caller may have found its quorum elsewhere.
            let _ = caller.send(count);
        }
    }
}
