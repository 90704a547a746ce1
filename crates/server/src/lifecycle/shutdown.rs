use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use super::FORCED_EXIT_STATUS;

/// How a node stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ended<E> {
    /// The drain completed.
    Drained,
    /// The drain timed out.
    TimedOut,
    /// A second stop request interrupted the drain.
    Forced,
    /// The node failed.
    Failed(E),
}

/// Requests shutdown from inside the process.
#[derive(Debug, Clone)]
pub struct ShutdownTrigger {
    requests: Arc<watch::Sender<u32>>,
}

impl ShutdownTrigger {
    /// Requests shutdown. A second request interrupts the drain.
    pub fn request(&self) {
        self.requests.send_modify(|count| *count = count.saturating_add(1));
    }
}

/// Waits for a stop request and enforces the drain timeout.
#[derive(Debug)]
pub struct Shutdown {
    requests: watch::Receiver<u32>,
    trigger: ShutdownTrigger,
    drain_timeout: Duration,
}

impl Shutdown {
    /// Creates a shutdown that only its trigger can start.
    pub fn new(drain_timeout: Duration) -> Self {
        let (sender, requests) = watch::channel(0);
        Self { requests, trigger: ShutdownTrigger { requests: Arc::new(sender) }, drain_timeout }
    }

    /// Creates a shutdown that SIGTERM, SIGINT or its trigger can start. A second signal exits with
    /// [`FORCED_EXIT_STATUS`] from the signal handler, which works even if the process is stuck. Needs a tokio runtime.
    ///
    /// # Errors
    /// If the signal handlers cannot be installed.
    pub fn on_signals(drain_timeout: Duration) -> io::Result<Self> {
        let shutdown = Self::new(drain_timeout);
        let signalled = Arc::new(AtomicBool::new(false));
        for number in [SIGTERM, SIGINT] {
            // Order matters: the first handler must check the flag before the second one sets it.
            flag::register_conditional_shutdown(number, FORCED_EXIT_STATUS, signalled.clone())?;
            flag::register(number, signalled.clone())?;
        }
        for (kind, name) in [(SignalKind::terminate(), "SIGTERM"), (SignalKind::interrupt(), "SIGINT")] {
            let mut signals = signal(kind)?;
            let trigger = shutdown.trigger();
            tokio::spawn(async move {
                while signals.recv().await.is_some() {
                    tracing::info!(signal = name, "shutdown requested; a second signal exits without draining");
                    trigger.request();
                }
            });
        }
        Ok(shutdown)
    }

    /// Returns a handle that requests shutdown from inside the process.
    pub fn trigger(&self) -> ShutdownTrigger {
        self.trigger.clone()
    }

    /// Completes when shutdown is requested. Use it to cancel work that precedes [`Shutdown::run`].
    pub fn requested(&self) -> impl Future<Output = ()> + Send + 'static {
        let requests = self.requests.clone();
        async move { at_least(requests, 1).await }
    }

    /// Waits for a stop request, runs `drain` and returns the outcome. `failure` completes on a fatal error.
    pub async fn run<E>(self, drain: impl Future<Output = ()>, failure: impl Future<Output = E>) -> Ended<E> {
        let mut failure = pin!(failure);
        tokio::select! {
            biased;
            error = &mut failure => return Ended::Failed(error),
            () = at_least(self.requests.clone(), 1) => {}
        }
        tracing::info!(timeout_ms = self.drain_timeout.as_millis() as u64, "draining");
        tokio::select! {
            biased;
            () = at_least(self.requests.clone(), 2) => Ended::Forced,
            () = drain => Ended::Drained,
            error = &mut failure => Ended::Failed(error),
            () = tokio::time::sleep(self.drain_timeout) => {
                tracing::warn!("drain timed out; aborting unfinished requests");
                Ended::TimedOut
            }
        }
    }
}

async fn at_least(mut requests: watch::Receiver<u32>, count: u32) {
    if requests.wait_for(|&found| found >= count).await.is_err() {
        // All triggers were dropped, so no request can arrive.
        std::future::pending::<()>().await;
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use futures::FutureExt;

    use super::*;

    const LONG: Duration = Duration::from_secs(3600);

    #[tokio::test]
    async fn a_node_that_is_asked_to_stop_drains() {
        let shutdown = Shutdown::new(LONG);
        shutdown.trigger().request();
        shutdown.requested().await;
        assert_eq!(shutdown.run(async {}, pending::<()>()).await, Ended::Drained);
    }

    #[tokio::test]
    async fn nothing_drains_without_a_stop_request() {
        let shutdown = Shutdown::new(LONG);
        assert!(shutdown.requested().now_or_never().is_none());
        assert_eq!(shutdown.run(async {}, pending::<()>()).now_or_never(), None);
    }

    #[tokio::test]
    async fn a_second_request_ends_a_drain_that_is_stuck() {
        let shutdown = Shutdown::new(LONG);
        let trigger = shutdown.trigger();
        trigger.request();
        let stuck = async {
            trigger.request();
            pending().await
        };
        assert_eq!(shutdown.run(stuck, pending::<()>()).await, Ended::Forced);
    }

    #[tokio::test]
    async fn a_stuck_drain_times_out() {
        let shutdown = Shutdown::new(Duration::from_millis(1));
        shutdown.trigger().request();
        assert_eq!(shutdown.run(pending(), pending::<()>()).await, Ended::TimedOut);
    }

    #[tokio::test]
    async fn a_node_that_fails_ends_with_its_error_while_running_and_while_draining() {
        assert_eq!(Shutdown::new(LONG).run(async {}, async { 7 }).await, Ended::Failed(7));
        let shutdown = Shutdown::new(LONG);
        shutdown.trigger().request();
        let failure = async {
            tokio::task::yield_now().await;
            8
        };
        assert_eq!(shutdown.run(pending(), failure).await, Ended::Failed(8));
    }
}
