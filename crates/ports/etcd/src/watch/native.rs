//! The native stream behind an etcd stream. It keeps each watch's cursor, so that it can create the watch again after
//! an outage. The state machine sees only a pause in the updates.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use drover_front::{WatchCommand, WatchRequest, WatchUpdates};
use drover_types::Interval;
use futures::channel::mpsc;
use futures::{StreamExt, stream};

use super::outage::BACKOFF;
use super::watches::{Command, NativeId, Update};
use crate::{Call, Result};

pub(super) struct NativeStream {
    /// The channel needs no bound, because the stream consumes commands even while its updates are not read. `None`
    /// while the whole stream is suspended.
    commands: Option<mpsc::UnboundedSender<WatchCommand>>,
    pub updates: WatchUpdates,
    cursors: BTreeMap<NativeId, Cursor>,
    /// The watches to create again.
    suspended: BTreeSet<NativeId>,
    /// When [`NativeStream::resume`] is due.
    pub resume_at: Option<Instant>,
}

struct Cursor {
    keys: Interval,
    previous: bool,
    progress: Duration,
    /// Every event up to this revision has arrived, and no later one.
    after: i64,
    has_started: bool,
}

impl NativeStream {
    pub(super) fn open(call: &Call) -> Result<Self> {
        let (cursors, suspended) = Default::default();
        let mut this = Self { commands: None, updates: stream::pending().boxed(), cursors, suspended, resume_at: None };
        this.resume(call)?;
        Ok(this)
    }

    pub(super) fn apply(&mut self, call: &Call, command: Command) {
        match command {
            Command::Create { native, keys, previous, progress, after, revision } => {
                self.cursors.insert(native, Cursor { keys, previous, progress, after, has_started: false });
                self.create(call, native, Some(revision));
            }
            Command::Cancel(native) => self.cancel(native),
            Command::Resolve(NativeId(id)) => self.send(WatchCommand::Progress(id)),
        }
    }

    pub(super) fn cancel(&mut self, native: NativeId) {
        self.cursors.remove(&native);
        self.send(WatchCommand::Cancel(native.0));
    }

    /// Moves a watch's cursor past an update.
    pub(super) fn advance(&mut self, update: &Update) {
        if let Some(cursor) = self.cursors.get_mut(&update.native) {
            cursor.after = cursor.after.max(update.resolved);
            cursor.has_started = true;
        }
    }

    pub(super) fn has_started(&self, native: NativeId) -> bool {
        self.cursors.get(&native).is_some_and(|cursor| cursor.has_started)
    }

    /// Schedules a failed watch to start again. It can keep its id, because its error was its last update.
    pub(super) fn suspend(&mut self, native: NativeId) {
        // The stream may not have freed the id yet.
        self.send(WatchCommand::Cancel(native.0));
        self.suspended.insert(native);
        self.resume_at.get_or_insert_with(|| Instant::now() + BACKOFF);
    }

    /// Schedules the failed stream to open again.
    pub(super) fn suspend_all(&mut self) {
        self.commands = None;
        self.updates = stream::pending().boxed();
        self.resume_at = Some(Instant::now() + BACKOFF);
    }

    /// Creates the suspended watches at their cursors.
    pub(super) fn resume(&mut self, call: &Call) -> Result<()> {
        self.resume_at = None;
        if self.commands.is_none() {
            let (commands, received) = mpsc::unbounded();
            self.updates = call.session.open_watches(received.map(Ok).boxed())?;
            self.commands = Some(commands);
            self.suspended = self.cursors.keys().copied().collect();
        }
        for native in std::mem::take(&mut self.suspended) {
            self.create(call, native, None);
            // A progress request may have been lost with the old watch.
            self.send(WatchCommand::Progress(native.0));
        }
        Ok(())
    }

    /// Starts a watch at its cursor, unless it has been cancelled. `now` is the current revision, if it was just read.
    fn create(&self, call: &Call, native: NativeId, now: Option<i64>) {
        let Some(cursor) = self.cursors.get(&native) else { return };
        let mut request = WatchRequest::range(cursor.keys.clone());
        request.keyspace = call.store.attachment.id();
        request.after = Some(call.store.revisions.timestamp(cursor.after));
        request.now = now.map(|revision| call.store.revisions.timestamp(revision));
        request.previous = cursor.previous;
        request.progress = Some(cursor.progress);
        request.whole_transactions = true;
        self.send(WatchCommand::Create(native.0, request));
        self.send(WatchCommand::Credit(native.0, u64::MAX));
    }

    fn send(&self, command: WatchCommand) {
        if let Some(commands) = &self.commands {
            // If the stream has ended, its updates say why.
            drop(commands.unbounded_send(command));
        }
    }
}
