//! Asks one peer for its [vote count](drover_rafttypes::VoteCounter) on behalf of all groups.
//!
//! A caller never joins a poll that has been sent, so its answer was read after its call. Callers that arrive during a
//! poll share the next one.

use std::sync::Arc;
use std::time::Duration;

use drover_wire::proto::v1::{self, VoteCount};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};

use crate::connection::Connection;
use crate::pending::LinkBody;

/// How long a poll delays the next one. On a long link polls overlap, so that a caller waits for only one round trip.
const SPACING: Duration = Duration::from_millis(1);
/// Callers turn to other peers long before. This bounds the polls that wait for a paused one.
const TIMEOUT: Duration = Duration::from_secs(1);

type Caller = oneshot::Sender<VoteCount>;

/// The polls of one peer.
pub(crate) struct VotePolls(mpsc::UnboundedSender<Caller>);

impl VotePolls {
    /// Starts the task that polls over the peer's current `connection`. It ends when this value is dropped.
    pub(crate) fn start(connection: impl Fn() -> Option<Arc<Connection>> + Send + 'static) -> Self {
        let (queue, mut waiting) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            let mut callers = Vec::new();
            while waiting.recv_many(&mut callers, usize::MAX).await > 0 {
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
