//! Follows one command from its start to its result. This is all that runs for a command that is not slow.
//!
//! While a [`Command`] polls its work, its notes are in a thread-local variable, so code at any depth can add to them.
//! Outside a command, as in a spawned task, the functions here do nothing. Each moment belongs to exactly one [`Phase`], so
//! the phases add up to the duration even if requests overlap.
//!
//! No function is inlined, so that a profile shows their cost.

use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_txn::is_conflict;
use drover_types::{Error, KeyspaceId, Reason};

use super::clients::User;
pub use crate::metrics::RequestResult;
use crate::{Memory, Session};

/// The protocol of Drover's own gRPC and HTTP APIs.
pub const NATIVE: &str = "native";
const KEY_BYTES: usize = 128;
/// A client that leaves after waiting this long has timed out. An earlier one has changed its mind.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(1);
const PHASES: usize = Phase::Blocked as usize + 1;

thread_local! {
    static CURRENT: RefCell<Notes> = const { RefCell::new(Notes::NONE) };
}

/// What a command spends its time on. Of several open phases, the last in this list gets the time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// Anything else, such as receiving and parsing the request.
    Other,
    /// Waiting for other commands.
    Queue,
    /// Computing within a transaction.
    Run,
    /// Reading rows or timestamps.
    Reads,
    /// Writing.
    Commit,
    /// Waiting for the node that runs the command.
    Forwarded,
    /// Waiting on purpose, which is not latency.
    Blocked,
}

/// What is known of a command so far.
pub(super) struct Notes {
    /// Up to when `nanos` is complete. `None` outside a command.
    since: Option<Instant>,
    open: [u16; PHASES],
    pub nanos: [u64; PHASES],
    pub name: &'static str,
    pub user: Option<Arc<User>>,
    /// Only a native command chooses one.
    pub keyspace: Option<KeyspaceId>,
    key: [u8; KEY_BYTES],
    key_bytes: u8,
    pub retries: u32,
    pub is_script: bool,
    is_native: bool,
    has_conflict: bool,
    has_server_error: bool,
}

impl Notes {
    const NONE: Self = Self {
        since: None,
        open: [0; PHASES],
        nanos: [0; PHASES],
        name: "",
        user: None,
        keyspace: None,
        key: [0; KEY_BYTES],
        key_bytes: 0,
        retries: 0,
        is_script: false,
        is_native: false,
        has_conflict: false,
        has_server_error: false,
    };

    pub fn key(&self) -> &[u8] {
        &self.key[..self.key_bytes.into()]
    }

    fn set_key(&mut self, key: &[u8]) {
        let bytes = key.len().min(KEY_BYTES);
        self.key[..bytes].copy_from_slice(&key[..bytes]);
        self.key_bytes = bytes as u8;
    }

    fn advance(&mut self) {
        let now = Instant::now();
        let phase = self.open.iter().rposition(|open| *open > 0);
        let since = self.since.replace(now).unwrap_or(now);
        self.nanos[phase.unwrap_or(Phase::Other as usize)] += (now - since).as_nanos() as u64;
    }

    fn latency(&mut self) -> Duration {
        self.advance();
        Duration::from_nanos(self.nanos[..Phase::Blocked as usize].iter().sum())
    }
}

/// A client's command. Dropping it unfinished records that the client left.
pub struct Command<'a> {
    memory: &'a Memory,
    protocol: &'static str,
    notes: Notes,
}

/// The number of a connection's database, and the name that its client gave it.
type Origin<'a> = &'a dyn Fn() -> (u8, Option<String>);

impl<'a> Command<'a> {
    /// Starts a command on the connection that owns `memory`. An empty `name` is filled in later. Its user is the one that
    /// authenticates, or is [identified](identify), while it runs.
    #[inline(never)]
    pub fn start(memory: &'a Memory, protocol: &'static str, name: &'static str) -> Self {
        let notes = Notes { since: Some(Instant::now()), name, is_native: protocol == NATIVE, ..Notes::NONE };
        Self { memory, protocol, notes }
    }

    /// Runs the command's work.
    pub fn run<F: Future>(&mut self, mut work: Pin<&mut F>) -> impl Future<Output = F::Output> {
        poll_fn(move |context| {
            swap(&mut self.notes);
            let _entered = Entered(&mut self.notes);
            work.as_mut().poll(context)
        })
    }

    /// Records the result.
    #[inline(never)]
    pub fn finish(&mut self, result: RequestResult) {
        self.finish_pipeline(&mut [result].into_iter(), &|| (0, None));
    }

    /// Records the results of commands that ran together. They share one entry of the slow log, for which `origin` returns
    /// the number of their database and the name of their client.
    #[inline(never)]
    pub fn finish_pipeline(&mut self, results: &mut dyn Iterator<Item = RequestResult>, origin: Origin<'_>) {
        let latency = self.notes.latency();
        let activity = &self.memory.ingress().activity;
        self.notes.since = None;
        let meter = activity.meters.get().and_then(|all| all.iter().find(|one| one.series.protocol == self.protocol));
        let (Some(meter), Some(client)) = (meter, self.memory.client()) else { return };
        let mut counts = [0; 3];
        let mut worst = RequestResult::Ok;
        for mut result in results {
            if result == RequestResult::ClientError && self.notes.has_server_error {
                result = RequestResult::ServerError;
            }
            meter.series.record(result, latency);
            counts[result as usize] += 1;
            worst = std::cmp::max_by_key(worst, result, |result| *result as usize);
        }
        let is_slow = activity.slow.threshold().is_some_and(|threshold| latency >= threshold);
        self.notes.user.as_ref().map_or(&client.anonymous, |user| &user.account).add(counts, latency, is_slow);
        if is_slow {
            let (database, client_name) = origin();
            let commands = counts.iter().sum();
            let entry = super::slow::entry(self.memory, meter, &self.notes, database, client_name, worst, commands);
            activity.slow.push(entry);
        }
    }
}

impl Drop for Command<'_> {
    #[inline(never)]
    fn drop(&mut self) {
        if self.notes.since.is_some() {
            let has_timed_out = self.notes.open[Phase::Blocked as usize] == 0 && self.notes.latency() >= CLIENT_TIMEOUT;
            self.finish(if has_timed_out { RequestResult::ServerError } else { RequestResult::ClientError });
        }
    }
}

/// Takes a command's notes back from the thread, also after a panic.
struct Entered<'a>(&'a mut Notes);

impl Drop for Entered<'_> {
    fn drop(&mut self) {
        swap(self.0);
    }
}

#[inline(never)]
fn swap(notes: &mut Notes) {
    CURRENT.with_borrow_mut(|current| std::mem::swap(current, notes));
}

#[inline(always)]
fn note(change: impl FnOnce(&mut Notes)) {
    // An exiting thread may drop a span after its variables.
    let _ = CURRENT.try_with(|current| {
        let mut notes = current.borrow_mut();
        if notes.since.is_some() {
            change(&mut notes);
        }
    });
}

/// Keeps a phase open until it is dropped.
#[must_use]
pub struct Span(Phase);

/// Opens a phase of the running command.
#[inline(never)]
pub fn span(phase: Phase) -> Span {
    note(|notes| {
        notes.advance();
        notes.open[phase as usize] = notes.open[phase as usize].saturating_add(1);
        if matches!(phase, Phase::Commit | Phase::Forwarded) {
            notes.retries += u32::from(std::mem::take(&mut notes.has_conflict));
        }
    });
    Span(phase)
}

impl Drop for Span {
    #[inline(never)]
    fn drop(&mut self) {
        note(|notes| {
            notes.advance();
            notes.open[self.0 as usize] = notes.open[self.0 as usize].saturating_sub(1);
        });
    }
}

/// Moves time out of a closed [`Phase::Queue`], once another task has reported what it did for the command meanwhile.
#[inline(never)]
pub fn explain_queue(parts: &[(Phase, Duration)], retries: u32) {
    note(|notes| {
        notes.retries += retries;
        for (phase, time) in parts {
            let nanos = notes.nanos[Phase::Queue as usize].min(time.as_nanos() as u64);
            notes.nanos[Phase::Queue as usize] -= nanos;
            notes.nanos[*phase as usize] += nanos;
        }
    });
}

/// Counts the session's connection, and the running command, for its user.
#[inline(never)]
pub fn identify(session: &Session) {
    identify_as(session.memory(), session.caller().name());
}

#[inline(never)]
pub(crate) fn identify_as(memory: &Memory, name: Option<&str>) {
    let accounts = &memory.ingress().activity.accounts;
    let user = memory.client().and_then(|client| client.user(accounts, name.unwrap_or_default()));
    note(|notes| notes.user = user);
}

/// Replaces the name and the key of a port's running command.
#[inline(never)]
pub fn describe(name: &'static str, key: &[u8], is_script: bool) {
    note(|notes| {
        if !notes.is_native {
            notes.name = name;
            notes.is_script = is_script;
            notes.set_key(key);
        }
    });
}

/// Names the key, table or queue of a port's running command, as its client does. The first one counts.
#[inline(never)]
pub fn key(key: &[u8]) {
    note(|notes| {
        if !notes.is_native && notes.key_bytes == 0 {
            notes.set_key(key);
        }
    });
}

/// Describes a native command by its first request.
#[inline(never)]
pub(crate) fn request(name: &'static str, keyspace: KeyspaceId, key: &[u8]) {
    note(|notes| {
        if notes.is_native && notes.keyspace.is_none() {
            notes.name = if notes.name.is_empty() { name } else { notes.name };
            notes.keyspace = Some(keyspace);
            notes.set_key(key);
        }
    });
}

/// Notes that a write lost a race, so that the next one is another attempt.
#[inline(never)]
pub fn conflict() {
    note(|notes| notes.has_conflict = true);
}

/// If the running command fails, the cluster is at fault. For errors that do not show it, as that of a detached keyspace.
#[inline(never)]
pub fn blame_server() {
    note(|notes| notes.has_server_error = true);
}

/// Whose fault an error of the native API is.
pub fn native_result(error: &Error) -> RequestResult {
    match error.reason {
        Reason::Timeout | Reason::DiskFull | Reason::Internal => RequestResult::ServerError,
        _ if error.is_unknown() || error.is_transient() => RequestResult::ServerError,
        _ => RequestResult::ClientError,
    }
}

/// The same on another port. The node retries conflicts there, so one that reaches the client is a timeout.
pub fn port_result(error: &Error) -> RequestResult {
    if is_conflict(error.reason) { RequestResult::ServerError } else { native_result(error) }
}
