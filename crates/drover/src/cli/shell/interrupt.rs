//! Cancels the running shell command on Ctrl-C, and in a script also on SIGTERM.

use std::task::{Context, Waker};

use tokio::signal::unix::{Signal, SignalKind, signal};

/// A read was interrupted.
#[derive(Debug, thiserror::Error)]
#[error("interrupted; the interrupted command changed nothing")]
pub struct Interrupted;

/// Catches Ctrl-C, and in a script also SIGTERM. Once it is created, those signals no longer terminate the process.
pub struct Interrupts {
    interrupt: Signal,
    terminate: Option<Signal>,
}

impl Interrupts {
    /// Installs the signal handlers.
    ///
    /// # Errors
    /// If a handler cannot be installed.
    pub fn listen(interactive: bool) -> std::io::Result<Self> {
        let terminate = if interactive { None } else { Some(signal(SignalKind::terminate())?) };
        Ok(Self { interrupt: signal(SignalKind::interrupt())?, terminate })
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
}

#[cfg(test)]
mod tests {
    use rustix::process::{Signal, getpid, kill_process};

    use super::*;

    #[tokio::test]
    async fn a_signal_cancels_work_unless_cleared_first() {
        let mut interrupts = Interrupts::listen(true).unwrap();
        assert_eq!(interrupts.run_cancellable(async { 1 }).await, Some(1));
        kill_process(getpid(), Signal::INT).unwrap();
        assert_eq!(interrupts.run_cancellable(std::future::pending::<()>()).await, None);
        let mut other = Interrupts::listen(true).unwrap();
        kill_process(getpid(), Signal::INT).unwrap();
        // Once `other` receives the signal, both listeners have it.
        other.next().await;
        interrupts.clear_pending();
        assert_eq!(interrupts.run_cancellable(tokio::task::yield_now()).await, Some(()));
    }
}
