//! The history of clients and nemeses in Jepsen's format, with one event per invocation and one per completion.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::{BufRead, Write};
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The type of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Type {
    /// The operation was invoked.
    Invoke,
    /// The operation took effect.
    Ok,
    /// The operation did not take effect and never will.
    Fail,
    /// The outcome is unknown. All nemesis events have this type.
    Info,
}

impl Type {
    /// Returns the Jepsen keyword.
    pub fn as_str(self) -> &'static str {
        match self {
            Type::Invoke => "invoke",
            Type::Ok => "ok",
            Type::Fail => "fail",
            Type::Info => "info",
        }
    }
}

/// The process that caused an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Process {
    /// A client. After an unknown outcome it continues with a new number.
    Client(u64),
    /// A nemesis.
    Nemesis(Nemesis),
}

/// The name of the process that injects faults.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Nemesis {
    /// All nemeses share this name.
    Nemesis,
}

impl fmt::Display for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Process::Client(number) => write!(f, "{number}"),
            Process::Nemesis(_) => write!(f, "nemesis"),
        }
    }
}

/// One line of a history.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Event {
    /// The position in the history.
    pub index: u64,
    /// Nanoseconds since the run began.
    pub time: u64,
    /// The event type.
    #[serde(rename = "type")]
    pub kind: Type,
    /// The client or nemesis.
    pub process: Process,
    /// The operation name.
    pub f: String,
    /// The request or response.
    pub value: Value,
    /// The workload; none for a nemesis.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workload: Option<String>,
    /// The node that the client is pinned to, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<u64>,
    /// Whether the client uses the adopting keyspace instead of its prefix.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub in_keyspace: bool,
    /// The commit timestamp of a write.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ts: Option<u64>,
    /// The error, if the operation did not succeed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// The result of an operation.
#[derive(Debug, Clone, PartialEq)]
pub struct Completion {
    /// `Ok`, `Fail` or `Info`.
    pub kind: Type,
    /// The response.
    pub value: Value,
    /// Commit timestamp.
    pub ts: Option<u64>,
    /// The error, if any.
    pub error: Option<String>,
}

impl Completion {
    /// Creates a successful completion.
    pub fn ok(value: Value) -> Self {
        Self { kind: Type::Ok, value, ts: None, error: None }
    }

    /// Sets the commit timestamp, unless it is zero.
    #[must_use]
    pub fn at(mut self, ts: u64) -> Self {
        self.ts = (ts > 0).then_some(ts);
        self
    }
}

/// Records a history. It assigns indices and times under one lock, so their orders agree.
#[derive(Debug)]
pub struct Recorder {
    began: Instant,
    events: Mutex<Vec<Event>>,
    acknowledged: AtomicUsize,
    /// Maps each pinned client with a transaction in flight to its node.
    coordinators: Mutex<BTreeMap<u64, u64>>,
}

impl Default for Recorder {
    fn default() -> Self {
        let events = Mutex::default();
        let acknowledged = AtomicUsize::new(0);
        Self { began: Instant::now(), events, acknowledged, coordinators: Mutex::default() }
    }
}

/// Identifies a client in its events.
#[derive(Debug, Clone)]
pub struct ClientInfo {
    /// The process number.
    pub process: u64,
    /// The workload name.
    pub workload: &'static str,
    /// The node that the client is pinned to, if any.
    pub node: Option<u64>,
    /// Whether the client uses the adopting keyspace instead of its prefix.
    pub in_keyspace: bool,
}

impl ClientInfo {
    /// Describes a client without naming a node or a keyspace.
    pub fn new(process: u64, workload: &'static str) -> Self {
        Self { process, workload, node: None, in_keyspace: false }
    }
}

impl Recorder {
    /// Creates an empty recorder whose clock starts now.
    pub fn new() -> Self {
        Self::default()
    }

    fn push(&self, mut event: Event) {
        let mut events = self.events.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        event.index = events.len() as u64;
        event.time = self.now();
        events.push(event);
    }

    /// Records an invocation.
    pub fn invoke(&self, who: &ClientInfo, f: &str, value: Value) {
        self.client(who, f, Completion { kind: Type::Invoke, value, ts: None, error: None });
    }

    /// Records a completion.
    pub fn end(&self, who: &ClientInfo, f: &str, ended: Completion) {
        if ended.kind == Type::Ok {
            self.acknowledged.fetch_add(1, Ordering::Relaxed);
        }
        self.client(who, f, ended);
    }

    fn client(&self, who: &ClientInfo, f: &str, ended: Completion) {
        {
            let mut coordinators = self.coordinators.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
            match who.node.filter(|_| ended.kind == Type::Invoke && is_transaction(f)) {
                Some(node) => coordinators.insert(who.process, node),
                None => coordinators.remove(&who.process),
            };
        }
        self.push(Event {
            index: 0,
            time: 0,
            kind: ended.kind,
            process: Process::Client(who.process),
            f: f.to_owned(),
            value: ended.value,
            workload: Some(who.workload.to_owned()),
            node: who.node,
            in_keyspace: who.in_keyspace,
            ts: ended.ts,
            error: ended.error,
        });
    }

    /// Records a nemesis event.
    pub fn nemesis(&self, f: &str, value: Value) {
        self.push(Event {
            index: 0,
            time: 0,
            kind: Type::Info,
            process: Process::Nemesis(Nemesis::Nemesis),
            f: f.to_owned(),
            value,
            workload: None,
            node: None,
            in_keyspace: false,
            ts: None,
            error: None,
        });
    }

    /// Returns the nodes known to be coordinating a transaction.
    pub fn coordinators(&self) -> BTreeSet<u64> {
        self.coordinators.lock().unwrap_or_else(std::sync::PoisonError::into_inner).values().copied().collect()
    }

    /// Returns the number of successful operations.
    pub fn acknowledged(&self) -> usize {
        self.acknowledged.load(Ordering::Relaxed)
    }

    /// Counts the events of one type.
    pub fn count(&self, kind: Type) -> usize {
        let events = self.events.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        events.iter().filter(|event| event.kind == kind).count()
    }

    /// Returns the nanoseconds since the run began.
    pub fn now(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    /// Returns a copy of the history.
    pub fn history(&self) -> Vec<Event> {
        self.events.lock().unwrap_or_else(std::sync::PoisonError::into_inner).clone()
    }
}

/// Whether `f` names a transaction that may write.
pub fn is_transaction(f: &str) -> bool {
    matches!(f, "txn" | "transfer" | "insert" | "copy")
}

/// An invocation paired with its completion.
#[derive(Debug, Clone, Copy)]
pub struct Op<'a> {
    /// The invocation.
    pub invoke: &'a Event,
    /// The completion, or `None` if the operation was still in flight.
    pub end: Option<&'a Event>,
}

impl<'a> Op<'a> {
    /// Returns the outcome.
    pub fn kind(&self) -> Type {
        self.end.map_or(Type::Info, |end| end.kind)
    }

    /// Returns the completion if the operation succeeded.
    pub fn ok(&self) -> Option<&'a Event> {
        self.end.filter(|end| end.kind == Type::Ok)
    }
}

/// Pairs invocations with completions, in invocation order.
pub fn operations(events: &[Event]) -> Vec<Op<'_>> {
    let mut open: BTreeMap<u64, usize> = BTreeMap::new();
    let mut operations: Vec<Op<'_>> = Vec::new();
    for event in events {
        let Process::Client(process) = event.process else { continue };
        match event.kind {
            Type::Invoke => {
                open.insert(process, operations.len());
                operations.push(Op { invoke: event, end: None });
            }
            Type::Ok | Type::Fail | Type::Info => {
                if let Some(at) = open.remove(&process) {
                    operations[at].end = Some(event);
                }
            }
        }
    }
    operations
}

/// The indices of an operation's events.
pub fn indices(op: &Op<'_>) -> Vec<u64> {
    std::iter::once(op.invoke.index).chain(op.end.map(|end| end.index)).collect()
}

/// Whether an operation may have had an effect.
pub fn may_have_happened(op: &Op<'_>) -> bool {
    matches!(op.kind(), Type::Ok | Type::Info)
}

/// A finished operation with known start and end times.
#[derive(Debug)]
pub struct Span {
    /// When the operation began and ended.
    pub times: [Duration; 2],
    /// The request.
    pub request: Value,
    /// The result.
    pub completion: Completion,
}

/// Builds a history of operations named `f`, each with its own process. Operations whose times touch are concurrent.
pub fn from_spans(f: &'static str, spans: &[Span]) -> Vec<Event> {
    let ends = spans.iter().enumerate().flat_map(|(n, span)| [(span.times[0], false, n), (span.times[1], true, n)]);
    let ends = BTreeSet::from_iter(ends);
    let recorder = Recorder::new();
    for &(_, is_end, n) in &ends {
        let who = ClientInfo::new(n as u64, f);
        match is_end {
            false => recorder.invoke(&who, f, spans[n].request.clone()),
            true => recorder.end(&who, f, spans[n].completion.clone()),
        }
    }
    let events = recorder.history().into_iter().zip(ends);
    events.map(|(event, (time, ..))| Event { time: time.as_nanos() as u64, ..event }).collect()
}

/// Writes a history, one JSON object per line.
///
/// # Errors
/// If the file cannot be written.
pub fn save(path: &Path, events: &[Event]) -> Result<()> {
    let file = std::fs::File::create(path).with_context(|| path.display().to_string())?;
    let mut file = std::io::BufWriter::new(file);
    for event in events {
        serde_json::to_writer(&mut file, event)?;
        file.write_all(b"\n")?;
    }
    Ok(file.flush()?)
}

/// Reads what [`save`] wrote.
///
/// # Errors
/// If the file cannot be read or a line is not an event.
pub fn load(path: &Path) -> Result<Vec<Event>> {
    let file = std::fs::File::open(path).with_context(|| path.display().to_string())?;
    let lines = std::io::BufReader::new(file).lines().enumerate();
    lines
        .map(|(number, line)| {
            serde_json::from_str(&line?).with_context(|| format!("{} line {}", path.display(), number + 1))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn histories_round_trip_with_jepsen_fields() {
        let recorder = Recorder::new();
        let who = ClientInfo { process: 3, workload: "append", node: Some(2), in_keyspace: false };
        recorder.invoke(&who, "txn", json!([["r", "x", null]]));
        recorder.nemesis("start-kill", json!({"nodes": [1]}));
        recorder.end(&who, "txn", Completion::ok(json!([["r", "x", [1]]])).at(7));
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("history.jsonl");
        save(&path, &recorder.history()).unwrap();
        assert_eq!(load(&path).unwrap(), recorder.history());
        let text = std::fs::read_to_string(&path).unwrap();
        let lines: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        let seen: Vec<_> = lines.iter().map(|line| (&line["type"], &line["process"], &line["index"])).collect();
        let expect = [
            (&json!("invoke"), &json!(3), &json!(0)),
            (&json!("info"), &json!("nemesis"), &json!(1)),
            (&json!("ok"), &json!(3), &json!(2)),
        ];
        assert_eq!(seen, expect);
    }

    #[test]
    fn coordinators_are_tracked_while_transactions_are_in_flight() {
        let recorder = Recorder::new();
        let who = |process, node| ClientInfo { process, workload: "bank", node, in_keyspace: false };
        recorder.invoke(&who(0, Some(3)), "transfer", json!(1));
        recorder.invoke(&who(1, None), "transfer", json!(1));
        recorder.invoke(&who(2, Some(4)), "read", json!(1));
        assert_eq!(recorder.coordinators(), BTreeSet::from([3]));
        recorder.end(&who(0, Some(3)), "transfer", Completion::ok(json!(1)));
        assert_eq!(recorder.coordinators(), BTreeSet::new());
    }

    #[test]
    fn operations_are_paired_by_their_process() {
        let recorder = Recorder::new();
        let who = |process| ClientInfo { process, workload: "set", node: None, in_keyspace: false };
        recorder.invoke(&who(0), "add", json!(1));
        recorder.invoke(&who(1), "add", json!(2));
        recorder.end(&who(1), "add", Completion::ok(json!(2)));
        recorder.invoke(&who(1), "add", json!(3));
        let history = recorder.history();
        let found: Vec<_> = operations(&history).iter().map(|op| (op.invoke.value.clone(), op.kind())).collect();
        assert_eq!(found, [(json!(1), Type::Info), (json!(2), Type::Ok), (json!(3), Type::Info)]);
    }
}
