//! Lets the concurrent calls of a connection finish before the connection writes.
//!
//! tokio's LIFO slot runs a woken task next. Each response would therefore wake the connection and get a system call of
//! its own, although other calls are ready to respond.

use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};

use drover_front::pause::Hold;
use futures::future::BoxFuture;

/// Counts the calls of one connection that have no response yet, as weak references. Clones share the count.
#[derive(Clone, Default)]
pub(super) struct Calls(Arc<()>);

/// A call that is counted until it responds or is dropped.
pub(super) struct Call<T> {
    response: BoxFuture<'static, T>,
    counted: Option<Weak<()>>,
    hold: Hold,
}

impl Calls {
    pub(super) fn track<T>(&self, response: BoxFuture<'static, T>) -> Call<T> {
        Call { response, counted: Some(Arc::downgrade(&self.0)), hold: Hold::default() }
    }

    /// Runs `connection`. While several calls are in flight, it yields once after each wake-up, so that the ready calls
    /// run first.
    pub(super) fn run_last<T>(self, mut connection: BoxFuture<'static, T>) -> impl Future<Output = T> {
        let mut is_requeued = false;
        std::future::poll_fn(move |cx| {
            is_requeued = !is_requeued && Arc::weak_count(&self.0) > 1;
            if is_requeued {
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            connection.as_mut().poll(cx)
        })
    }
}

impl<T> Future for Call<T> {
    type Output = Result<T, !>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        // hyper checks for a reset stream only after it has polled the call. After a pause, that reset may also be unread.
        std::task::ready!(self.hold.poll(cx));
        let response = std::task::ready!(self.response.as_mut().poll(cx));
        self.counted = None;
        Poll::Ready(Ok(response))
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_connection_yields_only_to_concurrent_calls_and_never_waits_for_them() {
        let calls = Calls::default();
        let runs_at_once = || calls.clone().run_last(ready(()).boxed()).now_or_never().is_some();
        let _first = calls.track(ready(()).boxed());
        assert!(runs_at_once());
        let mut second = calls.track(ready(()).boxed());
        assert!(!runs_at_once());
        calls.clone().run_last(ready(()).boxed()).await;
        assert_eq!((&mut second).await, Ok(()));
        assert!(runs_at_once());
    }
}
