//! Keeps a streaming call open on a node that makes progress. Watches and feeds share this loop.
//!
//! The owner decides where a new call resumes, and which responses count as progress. This module picks the node,
//! detects stalls, and backs off. It keeps all state outside the future of [`Reconnector::next`], so the owner may
//! cancel that at any point.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_types::{Error, Reason};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::connection::Epoch;
use crate::node::Node;
use crate::retry::is_temporary;
use crate::{Client, RetryPolicy};

/// Timeouts double with each stall, up to this many times. A long catch-up looks like a stall, and would otherwise
/// restart forever.
const MAX_DOUBLINGS: u32 = 8;
const BACKOFF: RetryPolicy =
    RetryPolicy { max_attempts: None, first_backoff: Duration::from_millis(10), max_backoff: Duration::from_secs(1) };

/// A streaming call to one node. Dropping it cancels the call.
pub(crate) trait Call {
    type Response;

    /// How long a node may take to make progress on a new call.
    const FIRST_TIMEOUT: Duration;

    /// Waits for the next response. It must be cancel-safe, and an error ends the call.
    fn receive(&mut self) -> impl Future<Output = Result<Self::Response, Error>> + Send;

    /// The error for a call that has timed out.
    fn stalled() -> Error;

    /// Converts an error to the form in which the application sees it.
    fn reported(error: Error) -> Error {
        error
    }
}

/// Replaces a call whenever it fails or stalls.
#[derive(Debug)]
pub(crate) struct Reconnector<C> {
    client: Client,
    state: State<C>,
    /// The node of the current or the last call, and its epoch when that call was opened. The next call avoids it.
    node: Option<(Arc<Node>, Epoch)>,
    /// The number of calls that have failed since the stream last advanced.
    failures: u32,
    /// How many of those calls stalled, up to [`MAX_DOUBLINGS`].
    stalls: u32,
    interruption: Option<Error>,
}

#[derive(Debug)]
enum State<C> {
    /// The next call can be opened at once.
    Closed,
    /// The call counts as stalled at `due`.
    Open { call: C, due: Instant },
    /// The last call has failed.
    Failed,
    /// The next call waits until `due`, and for the search for another node behind the only address.
    BackingOff { due: Instant, redial: Option<JoinHandle<()>> },
}

impl<C: Call> Reconnector<C> {
    pub(crate) fn new(client: Client) -> Self {
        Self { client, state: State::Closed, node: None, failures: 0, stalls: 0, interruption: None }
    }

    /// Why the stream is reconnecting, if it is.
    pub(crate) fn interruption(&self) -> Option<&Error> {
        self.interruption.as_ref()
    }

    /// The open call, if there is one.
    pub(crate) fn call(&self) -> Option<&C> {
        if let State::Open { call, .. } = &self.state { Some(call) } else { None }
    }

    /// Cancels the open call, if there is one. Its node has not failed, so the next call may use it again.
    pub(crate) fn close(&mut self) {
        if self.call().is_some() {
            self.state = State::Closed;
            self.node = None;
        }
    }

    /// Gives the open call `timeout` from now to make progress, doubled for each stall.
    pub(crate) fn extend(&mut self, timeout: Duration) {
        if let State::Open { due, .. } = &mut self.state {
            *due = Instant::now() + timeout * (1 << self.stalls);
        }
    }

    /// Records that the stream has advanced, which resets the backoff and the timeouts.
    pub(crate) fn advanced(&mut self) {
        self.failures = 0;
        self.stalls = 0;
        self.interruption = None;
    }

    /// Waits for a response. Whenever there is no call, `open` starts one, preferably on the leader of `key`.
    ///
    /// # Errors
    /// If no other node would accept the call either. Calling this again makes a new attempt.
    pub(crate) async fn next(
        &mut self,
        key: &Bytes,
        mut open: impl FnMut(&Arc<Node>) -> C,
    ) -> Result<C::Response, Error> {
        loop {
            self.client.inner.check_current()?;
            match &mut self.state {
                State::Closed => {
                    let last = self.node.as_ref().map(|(node, _)| node);
                    let node = self.client.inner.pick(&self.client.route_key(key), last)?;
                    let epoch = node.epoch();
                    self.state = State::Open { call: open(&node), due: Instant::now() };
                    self.node = Some((node, epoch));
                    self.extend(C::FIRST_TIMEOUT);
                }
                State::Open { call, due } => {
                    let received = timeout_at(*due, call.receive()).await;
                    match received {
                        Ok(Ok(response)) => return Ok(response),
                        Ok(Err(error)) => self.fail(error)?,
                        Err(_) => {
                            self.stalls = MAX_DOUBLINGS.min(self.stalls + 1);
                            self.fail(C::stalled())?;
                        }
                    }
                }
                State::Failed => self.back_off(),
                State::BackingOff { due, redial } => {
                    sleep_until(*due).await;
                    if let Some(redial) = redial {
                        // This fails only when the runtime shuts down.
                        let _ = redial.await;
                    }
                    self.state = State::Closed;
                }
            }
        }
    }

    /// Drops the failed call. Returns the error if no node would accept another.
    fn fail(&mut self, error: Error) -> Result<(), Error> {
        let inner = &self.client.inner;
        if self.node.as_ref().is_some_and(|(_, epoch)| inner.caller.has_newer_token(&error, *epoch)) {
            self.state = State::Closed;
            return Ok(());
        }
        self.state = State::Failed;
        inner.refresh.notify_one();
        self.failures = self.failures.saturating_add(1);
        // Another cluster may have taken over only this node's address, so try the other nodes first.
        let has_untried_nodes = (self.failures as usize) < inner.topology.load().nodes().len();
        if !(is_temporary(&error) || (error.reason == Reason::WrongCluster && has_untried_nodes)) {
            return Err(C::reported(error));
        }
        tracing::debug!(%error, node = ?self.node, "a stream was interrupted; resuming");
        self.interruption = Some(C::reported(error));
        Ok(())
    }

    fn back_off(&mut self) {
        // The failed address may be a load balancer's. Wait for the redial only if there is no other address to try.
        let has_one_address = self.client.inner.topology.load().nodes().len() == 1;
        let redial = self.node.as_ref().and_then(|(node, epoch)| node.start_redial(*epoch));
        let due = Instant::now() + BACKOFF.backoff(self.failures, rand::random());
        self.state = State::BackingOff { due, redial: redial.filter(|_| has_one_address) };
    }
}
