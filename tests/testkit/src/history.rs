//! Histories of client operations, in real-time order.

use std::collections::BTreeMap;
use std::fmt;
use std::io::Write;
use std::path::Path;
use std::sync::Mutex;

use serde::{Deserialize, Serialize};

/// A request on one key. Workloads write unique numbers, so that every stale read is detectable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Read the newest value.
    Read,
    /// Write a value.
    Write { value: u64 },
    /// Delete the key.
    Delete,
    /// Compare, then write (`Some`) or delete (`None`).
    Cas { expect: Expect, update: Option<u64> },
}

/// The condition of a compare-and-set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expect {
    /// No value.
    Absent,
    /// Any value.
    Present,
    /// This value.
    Value(u64),
    /// A value committed at this timestamp.
    Version(u64),
}

/// A version returned in a reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seen {
    /// The value, or `None` if the reply omitted it (a retried compare-and-set).
    pub value: Option<u64>,
    /// The raw 64-bit commit timestamp.
    pub commit_ts: u64,
}

/// The reply to an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// The result of a read. `None` means that the key is absent.
    Read(Option<Seen>),
    /// A write, delete or compare-and-set succeeded.
    Written { commit_ts: u64 },
    /// A compare-and-set failed, and found this version.
    CompareFailed(Option<Seen>),
}

/// How an operation completed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Completion {
    /// The client received a reply.
    Answered(Reply),
    /// The client received a definite error: the operation never takes effect.
    Refused,
    /// The operation may have taken effect, may do so later, or never.
    Unknown,
}

/// One operation on one key. Times are positions in the history's event order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    /// The client id.
    pub client: u64,
    /// The key.
    pub key: String,
    /// The request.
    pub action: Action,
    /// The time just before the request was sent.
    pub called: u64,
    /// The time just after the operation returned, or `None` if it was still in flight when the history was taken.
    pub returned: Option<u64>,
    /// The result, or `None` if the operation never returned.
    pub ended: Option<Completion>,
}

impl Operation {
    /// Returns the result. An operation that never returned has an unknown outcome.
    pub fn completion(&self) -> Completion {
        self.ended.unwrap_or(Completion::Unknown)
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let returned = self.returned.map_or("never".to_owned(), |at| at.to_string());
        write!(f, "[{}..{returned}] client {}: {:?} -> {:?}", self.called, self.client, self.action, self.completion())
    }
}

/// A recorded history.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct History {
    /// The operations, in call order.
    pub operations: Vec<Operation>,
}

impl History {
    /// Groups the operations by key, in call order.
    pub fn by_key(&self) -> BTreeMap<String, Vec<Operation>> {
        let mut keys: BTreeMap<String, Vec<Operation>> = BTreeMap::new();
        for operation in &self.operations {
            keys.entry(operation.key.clone()).or_default().push(operation.clone());
        }
        keys
    }

    /// Counts the operations by outcome.
    pub fn tally(&self) -> Tally {
        let mut tally = Tally::default();
        for operation in &self.operations {
            match operation.completion() {
                Completion::Answered(_) => tally.answered += 1,
                Completion::Refused => tally.refused += 1,
                Completion::Unknown => tally.unknown += 1,
            }
        }
        tally
    }

    /// Writes the history as one JSON object per line.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn save(&self, path: &Path) -> std::io::Result<()> {
        let mut file = std::io::BufWriter::new(std::fs::File::create(path)?);
        for operation in &self.operations {
            serde_json::to_writer(&mut file, operation)?;
            file.write_all(b"\n")?;
        }
        file.flush()
    }
}

/// Operation counts by outcome.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Tally {
    /// Operations that received a reply.
    pub answered: usize,
    /// Operations that failed with a definite error.
    pub refused: usize,
    /// Operations with an unknown outcome.
    pub unknown: usize,
}

/// Identifies an operation in flight.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Call(usize);

/// Records the operations of concurrent clients. Events are ordered by lock acquisition, so the history shows one
/// operation returning before another is called only if it really did.
#[derive(Debug, Default)]
pub struct Recorder {
    inner: Mutex<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    events: u64,
    answered: usize,
    operations: Vec<Operation>,
}

impl Recorder {
    /// Creates an empty recorder.
    pub fn new() -> Self {
        Self::default()
    }

    /// Records a call. Use this before sending the request.
    pub fn call(&self, client: u64, key: impl Into<String>, action: Action) -> Call {
        let key = key.into();
        let mut inner = self.lock();
        inner.events += 1;
        let called = inner.events;
        inner.operations.push(Operation { client, key, action, called, returned: None, ended: None });
        Call(inner.operations.len() - 1)
    }

    /// Records a return. Use this after receiving the response.
    pub fn end(&self, call: Call, completion: Completion) {
        let mut inner = self.lock();
        inner.events += 1;
        inner.answered += usize::from(matches!(completion, Completion::Answered(_)));
        let returned = inner.events;
        let operation = &mut inner.operations[call.0];
        operation.returned = Some(returned);
        operation.ended = Some(completion);
    }

    /// How many operations have been answered so far.
    pub fn answered(&self) -> usize {
        self.lock().answered
    }

    /// Returns the history so far. Operations in flight have an unknown outcome.
    pub fn history(&self) -> History {
        History { operations: self.lock().operations.clone() }
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Inner> {
        self.inner.lock().expect("nothing panics while it holds the lock")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unfinished_operations_are_unknown_and_event_times_are_distinct() {
        let recorder = Recorder::new();
        let a = recorder.call(1, "k", Action::Read);
        recorder.call(2, "k", Action::Write { value: 7 });
        recorder.end(a, Completion::Answered(Reply::Read(None)));
        let history = recorder.history();
        assert_eq!(history.tally(), Tally { answered: 1, refused: 0, unknown: 1 });
        let [read, write] = &history.operations[..] else { panic!("two operations") };
        assert_eq!((read.called, read.returned, write.called, write.returned), (1, Some(3), 2, None));
    }

    #[test]
    fn a_saved_history_has_one_json_line_per_operation() {
        let recorder = Recorder::new();
        let call = recorder.call(1, "k", Action::Cas { expect: Expect::Version(3), update: None });
        recorder.end(call, Completion::Answered(Reply::CompareFailed(Some(Seen { value: Some(1), commit_ts: 2 }))));
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("history.jsonl");
        recorder.history().save(&path).unwrap();
        let text = std::fs::read_to_string(path).unwrap();
        let read: Vec<Operation> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        assert_eq!(read, recorder.history().operations);
    }
}
