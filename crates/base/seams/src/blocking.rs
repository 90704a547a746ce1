//! Runs blocking work from async code.

use std::cell::Cell;

use drover_guards::{Place, pauses_at};
use futures::future::{Either, Ready, ready};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::{JoinError, JoinHandle};

use crate::is_simulated;

/// A future for the result of work started with [`aside`].
pub type Aside<T> = Either<JoinHandle<T>, Ready<Result<T, JoinError>>>;

thread_local! {
    static IS_BLOCKING: Cell<bool> = const { Cell::new(false) };
}

/// Whether the caller runs in [`here`], in [`aside`] or in a simulation, where it need not avoid blocking.
pub fn may_block() -> bool {
    IS_BLOCKING.get() || is_simulated()
}

/// Marks the thread as blocking until `work` returns or panics. It may be a worker afterwards.
fn marked<T>(work: impl FnOnce() -> T) -> T {
    struct Restore(bool);
    impl Drop for Restore {
        fn drop(&mut self) {
            IS_BLOCKING.set(self.0);
        }
    }
    let _restore = Restore(IS_BLOCKING.replace(true));
    work()
}

/// Runs `work` on the current thread and moves the thread's other tasks to another worker. See
/// [`tokio::task::block_in_place`].
pub fn here<T>(work: impl FnOnce() -> T) -> T {
    if is_simulated() { work() } else { tokio::task::block_in_place(|| marked(work)) }
}

/// Like [`here`], for code that tools and tests also call on a single-threaded runtime, which it blocks.
pub fn anywhere<T>(work: impl FnOnce() -> T) -> T {
    let has_workers = |runtime: Handle| runtime.runtime_flavor() == RuntimeFlavor::MultiThread;
    if !may_block() && Handle::try_current().is_ok_and(has_workers) { here(work) } else { work() }
}

/// Marks a crash point in code that cannot yield. Aborts the process if a test has armed the point, or blocks while a
/// test holds it.
#[inline]
pub fn reached(place: Place) {
    if let Some(pauses) = pauses_at(place.into()) {
        here(|| pauses.for_each(std::thread::sleep));
    }
}

/// Runs `work` on the blocking thread pool. Dropping the returned future does not cancel it. See
/// [`tokio::task::spawn_blocking`].
pub fn aside<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Aside<T> {
    if is_simulated() {
        Either::Right(ready(Ok(work())))
    } else {
        Either::Left(tokio::task::spawn_blocking(|| marked(work)))
    }
}
