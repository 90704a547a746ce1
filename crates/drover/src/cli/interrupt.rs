//! Handles Ctrl-C and SIGTERM while a change to the cluster is in flight.
//!
//! With no change in flight, the signals terminate the process as usual. Once a command has sent a change, or is about
//! to, it catches them, reports the unknown outcome and explains how to settle it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Waker};

use drover_client::{Error, Reason};
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag::register_conditional_default;
use tokio::signal::unix::{Signal, SignalKind, signal};

use super::Settle;
use super::settle::Unsettled;

/// The error for an interrupted request that may have been sent.
pub fn interrupted_error() -> Error {
    Error::unknown(
        Reason::TimeoutIndefinite,
        "interrupted before the response arrived; it may have happened or may still happen",
    )
}

/// A signal stopped a bulk operation between its writes. Scripts see an unknown outcome, as for any interrupted change.
/// The text omits that cause, because no request has timed out.
#[derive(Debug, thiserror::Error)]
#[error("interrupted; no write is in flight")]
pub struct InterruptedBetweenWrites(#[source] Unsettled);

impl Default for InterruptedBetweenWrites {
    fn default() -> Self {
        Self(Unsettled { error: Error::unknown(Reason::TimeoutIndefinite, "interrupted"), settle: Settle::Again })
    }
}

/// A read was interrupted.
#[derive(Debug, thiserror::Error)]
#[error("interrupted; the interrupted command changed nothing")]
pub struct Interrupted;

/// Tracks whether a request that may change the cluster is in flight.
#[derive(Debug, Clone, Copy)]
pub struct InFlight(&'static AtomicBool);

impl InFlight {
    /// Installs the signal handlers. The process has one flag, initially clear.
    ///
    /// # Errors
    /// If a handler cannot be installed.
    pub fn listen() -> std::io::Result<(Self, Interrupts)> {
        static IDLE: OnceLock<Arc<AtomicBool>> = OnceLock::new();
        let is_first = IDLE.get().is_none();
        let idle = IDLE.get_or_init(|| Arc::new(AtomicBool::new(true)));
        if is_first {
            register_conditional_default(SIGINT, Arc::clone(idle))?;
            register_conditional_default(SIGTERM, Arc::clone(idle))?;
        }
        Ok((Self(idle), Interrupts::listen()?))
    }

    /// Marks a change as in flight: signals go to [`Interrupts`] instead of terminating the process.
    pub fn set(self) {
        self.0.store(false, Ordering::SeqCst);
    }

    /// Marks the change as finished: signals have their default effect again.
    pub fn clear(self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

/// Catches Ctrl-C, and usually SIGTERM. They then terminate the process only while an [`InFlight`] flag is clear.
#[derive(Debug)]
pub struct Interrupts {
    interrupt: Signal,
    terminate: Option<Signal>,
}

impl Interrupts {
    /// Installs the handlers of both signals.
    ///
    /// # Errors
    /// If a handler cannot be installed.
    pub fn listen() -> std::io::Result<Self> {
        Ok(Self { terminate: Some(signal(SignalKind::terminate())?), ..Self::listen_for_ctrl_c()? })
    }

    /// Like [`Interrupts::listen`], but SIGTERM keeps its default effect.
    pub fn listen_for_ctrl_c() -> std::io::Result<Self> {
        Ok(Self { interrupt: signal(SignalKind::interrupt())?, terminate: None })
    }

    /// Discards any Ctrl-C that arrived while no command was running.
    pub fn clear_pending(&mut self) {
        let mut context = Context::from_waker(Waker::noop());
        while self.interrupt.poll_recv(&mut context).is_ready() {}
    }

    /// Waits for the next signal.
    pub async fn next(&mut self) {
        match &mut self.terminate {
            None => drop(self.interrupt.recv().await),
            Some(terminate) => tokio::select! {
                _ = self.interrupt.recv() => {}
                _ = terminate.recv() => {}
            },
        }
    }

    /// Runs `work` to completion, or cancels it and returns `None` on a signal.
    pub async fn run_cancellable<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            done = work => Some(done),
            () = self.next() => None,
        }
    }

    /// Runs work that changes nothing. A signal cancels it with [`Interrupted`].
    pub async fn read<T>(&mut self, work: impl Future<Output = Result<T, Error>>) -> anyhow::Result<T> {
        Ok(self.run_cancellable(work).await.ok_or(Interrupted)??)
    }

    /// Runs a request that may change the cluster. A signal cancels the wait and leaves the outcome unknown.
    pub async fn write<T>(&mut self, request: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        self.run_cancellable(request).await.unwrap_or_else(|| Err(interrupted_error()))
    }
}

/// Runs a request that may change the cluster. A signal cancels the wait and leaves the outcome unknown.
///
/// # Errors
/// If the request fails or is interrupted. An error with an unknown outcome carries `settle` as advice.
pub async fn change<T>(settle: Settle, request: impl Future<Output = Result<T, Error>>) -> anyhow::Result<T> {
    unless_interrupted(request).await?.map_err(|error| settle.add_to(error))
}

/// Like [`change`], for callers that inspect the error first.
///
/// # Errors
/// If a signal handler cannot be installed. The request was not sent.
pub async fn unless_interrupted<T, E: From<Error>>(
    request: impl Future<Output = Result<T, E>>,
) -> std::io::Result<Result<T, E>> {
    Ok(until_signal(request).await?.unwrap_or_else(|| Err(interrupted_error().into())))
}

/// Runs `work` as a change in flight. Returns `None` if a signal has cancelled it.
///
/// # Errors
/// If a signal handler cannot be installed. `work` has not begun.
pub async fn until_signal<T>(work: impl Future<Output = T>) -> std::io::Result<Option<T>> {
    let (in_flight, mut signals) = InFlight::listen()?;
    in_flight.set();
    let done = signals.run_cancellable(Box::pin(work)).await;
    in_flight.clear();
    Ok(done)
}

#[cfg(test)]
mod tests {
    use rustix::process::{Signal, getpid, kill_process};

    use super::*;

    #[tokio::test]
    async fn a_signal_cancels_work_unless_cleared_first() {
        let mut interrupts = Interrupts::listen_for_ctrl_c().unwrap();
        assert_eq!(interrupts.run_cancellable(async { 1 }).await, Some(1));
        kill_process(getpid(), Signal::INT).unwrap();
        assert_eq!(interrupts.run_cancellable(std::future::pending::<()>()).await, None);
        let mut other = Interrupts::listen_for_ctrl_c().unwrap();
        kill_process(getpid(), Signal::INT).unwrap();
        // Once `other` receives the signal, both listeners have it.
        other.next().await;
        interrupts.clear_pending();
        assert_eq!(interrupts.run_cancellable(tokio::task::yield_now()).await, Some(()));
    }
}
