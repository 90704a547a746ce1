//! Owns a node's background tasks, its *duties*: names them, reports their failures, stops them and joins them.
//!
//! | started with | at the stop | [`Supervisor::join_within_grace`] waits |
//! |---|---|---|
//! | [`Supervisor::spawn`], [`Supervisor::spawn_fallible`] | it is dropped at its next `await` | for [`GRACE`] |
//! | [`Supervisor::spawn_graceful_within`] | it sees the stop token, and ends by itself | for its own grace period |
//! | [`Supervisor::spawn_graceful`] | the same | until it ends |
//!
//! # Invariants
//!
//! - A duty may finish early. Only an error or a panic fails the node.
//! - A duty that panics is never restarted, because it may have left shared state inconsistent. In the `drover` binary,
//!   the [panic hook](crate::lifecycle::abort_on_panic) aborts the process first. Elsewhere the node stops with an error.
//! - Dropping a supervisor stops nothing. A node whose stores have moved relies on that to exit without closing them.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::NodeError;

/// How long a stopping node waits for a duty that has nothing to save. Such a duty is late only if it is blocked, for
/// example on a stalled disk, and that must not delay the stop.
pub const GRACE: Duration = Duration::from_millis(100);

/// A set of duties that stop together. Clones share it.
#[derive(Clone, Default)]
pub struct Supervisor {
    stop: CancellationToken,
    duties: Arc<Mutex<Vec<Duty>>>,
    failure: Arc<FirstFailure>,
}

struct Duty {
    name: &'static str,
    /// `None` if the node waits until the duty ends.
    grace: Option<Duration>,
    task: JoinHandle<()>,
}

#[derive(Default)]
struct FirstFailure {
    error: Mutex<Option<NodeError>>,
    reported: Notify,
}

impl Supervisor {
    /// A supervisor for the duties of one replica, which can stop before the node does. It also stops with this one, and
    /// reports its failures here. Joining this one does not join the child.
    pub fn child(&self) -> Self {
        Self { stop: self.stop.child_token(), duties: Arc::default(), failure: Arc::clone(&self.failure) }
    }

    /// Is cancelled by [`Self::stop`].
    pub fn stop_token(&self) -> CancellationToken {
        self.stop.clone()
    }

    /// Runs a duty that is safe to drop at any `await`.
    pub fn spawn(&self, name: &'static str, duty: impl Future<Output = ()> + Send + 'static) {
        self.spawn_fallible(name, duty.map(Ok));
    }

    /// Like [`Self::spawn`], for a duty whose error fails the node.
    pub fn spawn_fallible(
        &self,
        name: &'static str,
        duty: impl Future<Output = Result<(), NodeError>> + Send + 'static,
    ) {
        let until_stop = self.stop_token().run_until_cancelled_owned(duty.boxed());
        self.add(name, Some(GRACE), until_stop.map(|ended| ended.unwrap_or(Ok(()))).boxed());
    }

    /// Runs a duty that watches [`Self::stop_token`], and must finish before the node has stopped cleanly.
    pub fn spawn_graceful(&self, name: &'static str, duty: impl Future<Output = ()> + Send + 'static) {
        self.add(name, None, duty.map(Ok).boxed());
    }

    /// Like [`Self::spawn_graceful`], but a stopping node waits no longer than `grace`.
    pub fn spawn_graceful_within(
        &self,
        name: &'static str,
        grace: Duration,
        duty: impl Future<Output = ()> + Send + 'static,
    ) {
        self.add(name, Some(grace), duty.map(Ok).boxed());
    }

    fn add(&self, name: &'static str, grace: Option<Duration>, duty: BoxFuture<'static, Result<(), NodeError>>) {
        let failure = Arc::clone(&self.failure);
        let task = tokio::spawn(async move {
            let error = match AssertUnwindSafe(duty).catch_unwind().await {
                Ok(Ok(())) => return,
                Ok(Err(error)) => error,
                Err(_) => NodeError::Failed(format!("the node's task \"{name}\" panicked")),
            };
            failure.error.lock().get_or_insert(error);
            failure.reported.notify_one();
        });
        self.duties.lock().push(Duty { name, grace, task });
    }

    /// Waits for the first error or panic of a duty, and takes it.
    pub async fn failure(&self) -> NodeError {
        loop {
            let error = self.failure.error.lock().take();
            match error {
                Some(error) => return error,
                None => self.failure.reported.notified().await,
            }
        }
    }

    /// Tells all duties to stop, and does not wait for them.
    pub fn stop(&self) {
        self.stop.cancel();
    }

    /// Waits until every duty has ended and released what it holds, however long that takes. That includes the duties
    /// that they start meanwhile.
    pub async fn join(&self) {
        loop {
            let Some(duty) = self.duties.lock().pop() else { return };
            // The task catches panics, so this fails only while the runtime shuts down.
            let _ = duty.task.await;
        }
    }

    /// Like [`Self::join`], but gives up on each duty after its grace period. Returns the names of those duties.
    pub async fn join_within_grace(&self) -> Vec<&'static str> {
        let duties = std::mem::take(&mut *self.duties.lock());
        join_all(duties.into_iter().map(Duty::join_within_grace)).await.into_iter().flatten().collect()
    }
}

impl Duty {
    /// Returns the duty's name if it is still running.
    async fn join_within_grace(self) -> Option<&'static str> {
        let Some(grace) = self.grace else {
            let _ = self.task.await;
            return None;
        };
        tokio::time::timeout(grace, self.task).await.is_err().then_some(self.name)
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::sync::oneshot;
    use tokio::task::yield_now;

    use super::*;

    /// A duty that never ends, and keeps a reference to `resource`.
    fn holding(resource: &Arc<()>) -> impl Future<Output = ()> + use<> {
        let held = Arc::clone(resource);
        async move {
            pending::<()>().await;
            drop(held);
        }
    }

    async fn failing(why: &'static str) -> Result<(), NodeError> {
        Err(NodeError::Failed(why.to_owned()))
    }

    async fn panicking() {
        panic!("a bug");
    }

    #[tokio::test]
    async fn joined_duties_have_released_what_they_held() {
        let supervisor = Supervisor::default();
        let resource = Arc::new(());
        supervisor.spawn("holder", holding(&resource));
        yield_now().await;
        supervisor.stop();
        assert_eq!(Arc::strong_count(&resource), 2);
        assert!(supervisor.join_within_grace().await.is_empty());
        assert_eq!(Arc::strong_count(&resource), 1);
    }

    #[tokio::test]
    async fn a_join_covers_the_duties_that_a_duty_starts() {
        let supervisor = Supervisor::default();
        let (saved, mut outcome) = oneshot::channel();
        let shared = supervisor.clone();
        supervisor.spawn_graceful("replica", async move {
            shared.spawn_graceful("oracle", async move {
                tokio::time::sleep(Duration::from_millis(1)).await;
                saved.send(()).unwrap();
            });
        });
        supervisor.join().await;
        assert_eq!(outcome.try_recv(), Ok(()));
    }

    #[tokio::test]
    async fn a_stop_waits_for_the_last_step_of_a_graceful_duty() {
        let supervisor = Supervisor::default();
        let (saved, mut outcome) = oneshot::channel();
        let stop = supervisor.stop_token();
        supervisor.spawn_graceful("saver", async move {
            stop.cancelled().await;
            tokio::time::sleep(GRACE + Duration::from_millis(20)).await;
            saved.send(()).unwrap();
        });
        supervisor.stop();
        assert!(supervisor.join_within_grace().await.is_empty());
        assert_eq!(outcome.try_recv(), Ok(()));
    }

    #[tokio::test]
    async fn a_duty_that_outlasts_its_grace_period_is_named_and_does_not_hang_the_stop() {
        let supervisor = Supervisor::default();
        supervisor.spawn_graceful_within("stuck", Duration::from_millis(1), pending());
        supervisor.spawn("idle", pending());
        supervisor.stop();
        assert_eq!(supervisor.join_within_grace().await, ["stuck"]);
    }

    #[tokio::test]
    async fn a_duty_that_finishes_or_is_stopped_does_not_fail_the_node() {
        let supervisor = Supervisor::default();
        supervisor.spawn("finished", async {});
        supervisor.spawn_fallible("stopped", pending());
        yield_now().await;
        supervisor.stop();
        supervisor.join().await;
        assert!(supervisor.failure().now_or_never().is_none());
    }

    #[tokio::test]
    async fn the_first_error_fails_the_node() {
        let supervisor = Supervisor::default();
        supervisor.spawn_fallible("first", failing("the cause"));
        supervisor.join().await;
        supervisor.spawn_fallible("second", failing("a consequence"));
        supervisor.join().await;
        assert_eq!(supervisor.failure().await.to_string(), "the cause");
    }

    #[tokio::test]
    async fn a_panic_in_a_duty_of_a_replica_fails_the_node_and_names_the_duty() {
        let supervisor = Supervisor::default();
        supervisor.child().spawn("oracle", panicking());
        assert_eq!(supervisor.failure().await.to_string(), "the node's task \"oracle\" panicked");
    }

    #[tokio::test]
    async fn a_child_stops_alone_or_with_its_parent() {
        let parent = Supervisor::default();
        let first = parent.child();
        let second = parent.child();
        first.stop();
        assert!(!parent.stop_token().is_cancelled());
        assert!(!second.stop_token().is_cancelled());
        parent.stop();
        assert!(second.stop_token().is_cancelled());
    }

    #[tokio::test]
    async fn dropping_the_supervisor_leaves_its_duties_running() {
        let supervisor = Supervisor::default();
        let resource = Arc::new(());
        supervisor.spawn("holder", holding(&resource));
        drop(supervisor);
        yield_now().await;
        assert_eq!(Arc::strong_count(&resource), 2);
    }
}
