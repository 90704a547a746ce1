//! Lets reads that arrive together without a valid lease share one request to the Raft task.
//!
//! A read joins a proof only before that proof begins, so the result is as fresh as one of its own. Proofs do not wait
//! for each other. Each runs in its own task, so a caller that is cancelled or busy delays no other.

use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;

/// A caller, and the longest lease that it accepts.
type Caller<T> = (oneshot::Sender<T>, Duration);

/// The callers of the proof that has not begun yet.
pub(crate) struct SharedProof<T>(Arc<Mutex<Vec<Caller<T>>>>);

impl<T: Clone + Send + 'static> SharedProof<T> {
    pub fn new() -> Self {
        Self(Arc::default())
    }

    /// Joins the next proof. It runs the `prove` of its first caller, with the shortest lease of all.
    pub fn join<F: Future<Output = T> + Send>(
        &self,
        lease: Duration,
        prove: impl FnOnce(Duration) -> F + Send + 'static,
    ) -> oneshot::Receiver<T> {
        let (reply, result) = oneshot::channel();
        let is_first = {
            let mut callers = self.0.lock();
            callers.push((reply, lease));
            callers.len() == 1
        };
        if is_first {
            let callers = Arc::clone(&self.0);
            tokio::spawn(async move {
                requeue().await;
                let callers = std::mem::take(&mut *callers.lock());
                let lease = callers.iter().map(|(_, lease)| *lease).fold(lease, Duration::min);
                let proof = prove(lease).await;
                for (reply, _) in callers {
                    // The caller may have timed out.
                    let _ = reply.send(proof.clone());
                }
            });
        }
        result
    }
}

/// Moves this task behind those that are ready. Unlike tokio's `yield_now`, it does not wait for a poll of the sockets.
async fn requeue() {
    let mut is_requeued = false;
    std::future::poll_fn(|cx| {
        if std::mem::replace(&mut is_requeued, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    const LEASE: Duration = Duration::from_millis(500);

    #[tokio::test]
    async fn callers_share_a_proof_with_their_shortest_lease_even_if_the_first_leaves() {
        let proofs = SharedProof::new();
        drop(proofs.join(LEASE, |lease| ready(("first", lease))));
        let second = proofs.join(Duration::ZERO, |lease| ready(("second", lease)));
        assert_eq!(second.await, Ok(("first", Duration::ZERO)));
    }

    #[tokio::test]
    async fn a_caller_neither_joins_nor_awaits_a_proof_that_has_begun() {
        let proofs = SharedProof::new();
        let (begin, begun) = oneshot::channel();
        let _first = proofs.join(LEASE, |_| {
            begin.send(()).unwrap();
            pending()
        });
        begun.await.unwrap();
        assert_eq!(proofs.join(LEASE, |_| ready("second")).await, Ok("second"));
    }
}
