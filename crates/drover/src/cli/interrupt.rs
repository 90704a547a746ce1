//! Handles Ctrl-C and SIGTERM while a change to the cluster is in flight.
//!
//! With no change in flight, the signals terminate the process as usual. Once a command has sent a change, or is about
//! to, it catches them, reports the unknown outcome and explains how to settle it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use drover_client::{Error, Reason};
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag::register_conditional_default;
use tokio::signal::unix::{Signal, SignalKind, signal};

use super::settle::Settle;

/// The error for an interrupted request that may have been sent.
pub fn interrupted_error() -> Error {
    Error::unknown(
        Reason::TimeoutIndefinite,
        "interrupted before the response arrived; it may have happened or may still happen",
    )
}

/// Tracks whether a request that may change the cluster is in flight.
#[derive(Debug, Clone, Copy)]
pub struct InFlight(&'static AtomicBool);

impl InFlight {
    /// Marks a change as in flight: signals go to [`Signals`] instead of terminating the process.
    pub fn set(self) {
        self.0.store(false, Ordering::SeqCst);
    }

    /// Marks the change as finished: signals have their default effect again.
    pub fn clear(self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

/// Receives the signals that arrive while [`InFlight`] is set.
#[derive(Debug)]
pub struct Signals {
    interrupt: Signal,
    terminate: Signal,
}

impl Signals {
    /// Installs the signal handlers. The process has one [`InFlight`] flag, initially clear.
    ///
    /// # Errors
    /// If a handler cannot be installed.
    pub fn listen() -> std::io::Result<(InFlight, Self)> {
        static IDLE: OnceLock<Arc<AtomicBool>> = OnceLock::new();
        let idle = match IDLE.get() {
            Some(idle) => idle,
            None => {
                let idle = IDLE.get_or_init(|| Arc::new(AtomicBool::new(true)));
                register_conditional_default(SIGINT, Arc::clone(idle))?;
                register_conditional_default(SIGTERM, Arc::clone(idle))?;
                idle
            }
        };
        let this = Self { interrupt: signal(SignalKind::interrupt())?, terminate: signal(SignalKind::terminate())? };
        Ok((InFlight(idle), this))
    }

    /// Runs `work` to completion, or cancels it and returns `None` on a signal.
    pub async fn run_cancellable<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            done = work => Some(done),
            _ = self.interrupt.recv() => None,
            _ = self.terminate.recv() => None,
        }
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
pub async fn unless_interrupted<T>(
    request: impl Future<Output = Result<T, Error>>,
) -> std::io::Result<Result<T, Error>> {
    Ok(until_signal(request).await?.unwrap_or_else(|| Err(interrupted_error())))
}

/// Runs `work` as a change in flight. Returns `None` if a signal has cancelled it.
///
/// # Errors
/// If a signal handler cannot be installed. `work` has not begun.
pub async fn until_signal<T>(work: impl Future<Output = T>) -> std::io::Result<Option<T>> {
    let (in_flight, mut signals) = Signals::listen()?;
    in_flight.set();
    let done = signals.run_cancellable(Box::pin(work)).await;
    in_flight.clear();
    Ok(done)
}
