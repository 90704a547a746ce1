//! Runs blocking work from async code.

use drover_guards::{Place, pauses_at};
use futures::future::{Either, Ready, ready};
use tokio::task::{JoinError, JoinHandle};

use crate::is_simulated;

/// A future for the result of work started with [`aside`].
pub type Aside<T> = Either<JoinHandle<T>, Ready<Result<T, JoinError>>>;

/// Runs `work` on the current thread and moves the thread's other tasks to another worker. See
/// [`tokio::task::block_in_place`].
pub fn here<T>(work: impl FnOnce() -> T) -> T {
    if is_simulated() { work() } else { tokio::task::block_in_place(work) }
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
    if is_simulated() { Either::Right(ready(Ok(work()))) } else { Either::Left(tokio::task::spawn_blocking(work)) }
}
