//! Detects that the process was paused, so that it starts no request whose client has left meanwhile.
//!
//! # Model
//!
//! The kernel of a paused process keeps accepting connections and bytes. A request that its client gave up on a minute
//! ago then looks like one that was just sent. After a pause the node therefore *catches up*: for a moment, every
//! connection reads its backlog and starts nothing. That reveals the closed connections and the reset streams, whose
//! requests are dropped. Raft's messages on open links are not delayed.
//!
//! | request | while the node catches up |
//! |---|---|
//! | Redis and HTTP/1 | the connection only reads ahead |
//! | an HTTP/2 call | waits in a [`Hold`] |
//! | work that another task does for a client, such as a batch | awaits [`caught_up`], then checks for its client |
//! | a write on a shared stream, whose sender gives up silently | fails [`check`]; a sender that still waits retries |
//!
//! Deadlines keep running during a pause, but a client that still waits expects its command to succeed. Work without a
//! deadline from its client therefore uses [`retry`] and [`extend`].
//!
//! # Invariants
//!
//! - A thread renews a deadline, and a pause lets it lapse. Whichever thread resumes first thus sees the pause.
//! - That thread does nothing else, so a busy runtime or a slow disk does not look like a pause.
//! - A simulation has no such thread, and reads no real clock here.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};
use std::{io, thread};

use drover_txn::is_conflict;
use drover_types::{Error, Reason};
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::time;

/// The process counts as paused if the thread does not run for this long.
const MIN_PAUSE_MS: u64 = 1000;
const RENEWAL_PERIOD: Duration = Duration::from_millis(100);
/// Catching up takes this many rounds. Each lasts at least one tick, and until the runtime has polled its sockets and
/// worked through its queue, so a node with a large backlog takes longer.
const ROUNDS: u32 = 20;
const TICK: Duration = Duration::from_millis(10);
/// Bounds the time that an overloaded node serves no client.
const MAX_TICKS: u32 = 200;

/// When the thread started.
static ORIGIN: OnceLock<Instant> = OnceLock::new();
/// Counted from [`ORIGIN`].
static DEADLINE_MS: AtomicU64 = AtomicU64::new(MIN_PAUSE_MS);
/// When the node last finished catching up, counted from [`ORIGIN`]. It is zero until the first pause.
static RESUMED_MS: AtomicU64 = AtomicU64::new(0);
static HAS_BACKLOG: AtomicBool = AtomicBool::new(false);
static RENEWED: Notify = Notify::const_new();

/// Starts to detect pauses, unless the process already does. Call it on the runtime that serves the ports.
///
/// # Errors
/// If no thread can be started.
pub fn detect() -> io::Result<()> {
    if !drover_seams::is_simulated() {
        let runtime = Handle::current();
        thread::Builder::new().name("pause".to_owned()).spawn(move || {
            if ORIGIN.set(Instant::now()).is_ok() {
                renew_forever(&runtime);
            }
        })?;
    }
    Ok(())
}

fn now_ms() -> u64 {
    ORIGIN.get().map_or(0, |origin| origin.elapsed().as_millis() as u64)
}

fn renew_forever(runtime: &Handle) {
    let mut renewed_ms = 0;
    loop {
        thread::sleep(RENEWAL_PERIOD);
        let gap_ms = now_ms() - renewed_ms;
        renewed_ms += gap_ms;
        if gap_ms >= MIN_PAUSE_MS {
            // Log on the runtime, because writing the log can block.
            runtime.spawn(async move {
                tracing::info!(gap_ms, "this node was paused; dropping the requests of clients that have left");
            });
            renewed_ms = catch_up(runtime);
            RESUMED_MS.store(renewed_ms, Ordering::SeqCst);
        }
        DEADLINE_MS.store(renewed_ms + MIN_PAUSE_MS, Ordering::SeqCst);
        RENEWED.notify_waiters();
    }
}

/// Waits while the connections read their backlogs, and returns when that ended. Another pause restarts the wait.
fn catch_up(runtime: &Handle) -> u64 {
    let mut rounds = 0;
    let mut ticks = 0;
    let mut tick_ms = now_ms();
    let mut round = runtime.spawn(tokio::task::yield_now());
    while rounds < ROUNDS && ticks < MAX_TICKS {
        thread::sleep(TICK);
        ticks += 1;
        if round.is_finished() {
            rounds += 1;
            round = runtime.spawn(tokio::task::yield_now());
        }
        if HAS_BACKLOG.swap(false, Ordering::Relaxed) {
            rounds = 0;
        }
        let previous_ms = std::mem::replace(&mut tick_ms, now_ms());
        if tick_ms - previous_ms >= MIN_PAUSE_MS {
            rounds = 0;
            ticks = 0;
        }
    }
    tick_ms
}

fn is_catching_up() -> bool {
    now_ms() >= DEADLINE_MS.load(Ordering::SeqCst)
}

/// Reports that a connection has read a lot and may have more. If the node is catching up, it starts its rounds again.
pub fn note_backlog() {
    HAS_BACKLOG.store(true, Ordering::Relaxed);
}

/// Waits while the node catches up.
pub async fn caught_up() {
    while is_catching_up() {
        let renewed = RENEWED.notified();
        if is_catching_up() {
            renewed.await;
        }
    }
}

/// When the latest pause ended. While the node catches up, that is the current time.
fn resumed_at() -> Option<time::Instant> {
    let resumed_ms = if is_catching_up() { now_ms() } else { RESUMED_MS.load(Ordering::SeqCst) };
    let origin = ORIGIN.get().filter(|_| resumed_ms > 0)?;
    Some(time::Instant::from_std(*origin + Duration::from_millis(resumed_ms)))
}

/// Returns `deadline`, or the time `timeout` after the latest pause if that is later.
pub fn extend(deadline: time::Instant, timeout: Duration) -> time::Instant {
    resumed_at().map_or(deadline, |resumed| deadline.max(resumed + timeout))
}

/// Whether `error` is definite and temporary, and a pause overlapped its attempt, which began at `started`. Await
/// [`caught_up`] before the next attempt, because the client may have left.
pub fn explains(error: &Error, started: time::Instant) -> bool {
    let is_late = matches!(error.reason, Reason::Timeout | Reason::SnapshotTooOld);
    let is_temporary = is_late || error.is_transient() || is_conflict(error.reason);
    !error.is_unknown() && is_temporary && resumed_at().is_some_and(|resumed| resumed > started)
}

/// Runs `attempt`, and repeats it once for each pause that [`explains`] its failure. Call it in the client's task, which
/// is dropped if the client has left.
///
/// # Errors
/// That of the last attempt.
pub async fn retry<T, F: Future<Output = Result<T, Error>> + Send>(mut attempt: impl FnMut() -> F) -> Result<T, Error> {
    loop {
        let started = time::Instant::now();
        match attempt().boxed().await {
            Err(error) if explains(&error, started) => {}
            result => return result,
        }
        caught_up().await;
    }
}

/// Refuses a request while the node catches up.
///
/// # Errors
/// Definite and transient.
pub fn check() -> Result<(), Error> {
    let message = "this node was paused, and the request may have timed out meanwhile; nothing was changed; retry";
    if is_catching_up() { Err(Error::definite(Reason::Unavailable, message)) } else { Ok(()) }
}

/// A reusable [`caught_up`], for a future that checks before each of its polls.
#[derive(Default)]
pub struct Hold(Option<BoxFuture<'static, ()>>);

impl Hold {
    /// Is pending while the node catches up.
    pub fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if is_catching_up() {
            ready!(self.0.get_or_insert_with(|| caught_up().boxed()).poll_unpin(cx));
        }
        self.0 = None;
        Poll::Ready(())
    }
}
