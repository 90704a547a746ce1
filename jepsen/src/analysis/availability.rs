//! Checks that every workload was served, and measures outages.

use std::collections::BTreeMap;

use drover_checkers::history::{Event, Op, Process, Type, operations};
use drover_client::Reason;
use serde_json::Value;

use crate::cluster::RANGES;

/// An operation attempted this many times must succeed at least once.
const MIN_ATTEMPTS: u64 = 50;
/// The shortest outage that is reported.
const UNAVAILABLE_NS: u64 = 1_000_000_000;

/// Returns all operations except the final reads, which use each workload's highest process number.
pub(super) fn by_clients(history: &[Event]) -> Vec<Op<'_>> {
    let mut ops = operations(history);
    let mut youngest: BTreeMap<&str, Process> = BTreeMap::new();
    for op in &ops {
        let process = youngest.entry(workload(op)).or_insert(op.invoke.process);
        *process = op.invoke.process.max(*process);
    }
    ops.retain(|op| youngest.get(workload(op)) != Some(&op.invoke.process));
    ops
}

fn workload<'a>(op: &Op<'a>) -> &'a str {
    op.invoke.workload.as_deref().unwrap_or_default()
}

/// Reports workloads that wrote nothing and operations that never succeeded. The checkers would accept both.
pub(super) fn never_served(workloads: &[String], ops: &[Op<'_>], has_timestamps: bool) -> Vec<String> {
    let wrote = |end: &Event| if has_timestamps { end.ts.is_some() } else { is_write(end) };
    let mut problems = Vec::new();
    for name in workloads {
        let own: Vec<&Op<'_>> = ops.iter().filter(|op| workload(op) == name).collect();
        if !own.iter().any(|op| op.ok().is_some_and(wrote)) {
            problems.push(format!("{name}: no client write was acknowledged"));
        }
        let mut counts: BTreeMap<&str, [u64; 2]> = BTreeMap::new();
        for op in own {
            let [requested, successes] = counts.entry(&op.invoke.f).or_default();
            *requested += 1;
            *successes += u64::from(has_succeeded(op));
        }
        let unsuccessful =
            counts.iter().filter(|(_, [requested, successes])| *requested >= MIN_ATTEMPTS && *successes == 0);
        let reported = unsuccessful.map(|(f, [requested, _])| format!("{name}: all {requested} {f} operations failed"));
        problems.extend(reported);
    }
    problems
}

/// Reports a run with fewer than `required` successful operations.
pub fn too_few_successes(history: &[Event], required: usize) -> Option<String> {
    let count = by_clients(history).iter().filter(|op| op.ok().is_some()).count();
    (count < required).then(|| format!("only {count} operations succeeded, but a valid run needs {required}"))
}

/// Recognizes the writes of the workloads that run without commit timestamps.
fn is_write(end: &Event) -> bool {
    match &*end.f {
        "txn" => end.value.as_array().into_iter().flatten().any(|step| step[0] != "r"),
        f => ["write", "transfer", "push", "send", "add", "create"].contains(&f),
    }
}

/// Whether the cluster served an operation. A failed condition counts as served; a rejection starts with a reason code.
fn has_succeeded(op: &Op<'_>) -> bool {
    let is_refusal = |why: &str| why.split(':').next().and_then(Reason::parse).is_some();
    op.end.is_some_and(|end| match end.kind {
        Type::Ok => true,
        Type::Fail => end.error.as_deref().is_some_and(|why| !is_refusal(why)),
        Type::Invoke | Type::Info => false,
    })
}

/// Returns the intervals, in milliseconds, in which no request succeeded for at least a second.
pub(super) fn unavailable(ops: &[Op<'_>], until: u64) -> Vec<[u64; 2]> {
    let long = pauses(ops, until).into_iter().filter(|[from, to]| to - from >= UNAVAILABLE_NS);
    long.map(|pause| pause.map(millis)).collect()
}

/// Returns the longest outage of each workload and each key prefix, in milliseconds.
pub(super) fn longest_unavailable(ops: &[Op<'_>], until: u64) -> BTreeMap<String, [u64; 2]> {
    let mut parts: BTreeMap<String, Vec<Op<'_>>> = BTreeMap::new();
    for op in ops {
        let names = std::iter::once(workload(op).to_owned()).chain(ranges(&op.invoke.value));
        names.for_each(|name| parts.entry(name).or_default().push(*op));
    }
    let longest = |ops: &[Op<'_>]| pauses(ops, until).into_iter().max_by_key(|[from, to]| to - from);
    parts.into_iter().filter_map(|(name, ops)| Some((name, longest(&ops)?.map(millis)))).collect()
}

/// Returns the key prefixes that an operation touches.
fn ranges(requested: &Value) -> Vec<String> {
    let of_transaction = requested.as_array().into_iter().flatten().map(|part| &part[1]);
    let keys: Vec<&str> =
        of_transaction.chain([&requested["key"], &requested["from"]]).filter_map(Value::as_str).collect();
    let mut ranges = RANGES.map(|range| format!("{range}/")).to_vec();
    ranges.retain(|range| keys.iter().any(|key| key.starts_with(range.as_str())));
    ranges
}

/// Returns the intervals, in nanoseconds, from the first request after a success to the next success or `until`.
fn pauses(ops: &[Op<'_>], until: u64) -> Vec<[u64; 2]> {
    let successes = ops.iter().filter(|op| has_succeeded(op)).filter_map(|op| Some((op.end?.time, true)));
    let requests = ops.iter().map(|op| (op.invoke.time, false));
    let mut moments: Vec<(u64, bool)> = requests.chain(successes).filter(|(time, _)| *time <= until).collect();
    moments.sort_unstable();
    let mut pauses: Vec<[u64; 2]> = Vec::new();
    let mut since: Option<u64> = None;
    for (time, is_success) in moments {
        if is_success {
            pauses.extend(since.take().map(|from| [from, time]));
        } else {
            since.get_or_insert(time);
        }
    }
    pauses.extend(since.map(|from| [from, until]));
    pauses
}

fn millis(ns: u64) -> u64 {
    ns / 1_000_000
}

#[cfg(test)]
mod tests {
    use drover_checkers::history::{ClientInfo, Completion, Recorder};
    use serde_json::json;

    use super::*;

    const SECOND: u64 = 1_000_000_000;

    /// Builds a history of one-second operations by one client, followed by a final read from another process.
    fn history(workload: &'static str, ops: &[(&str, Value, Completion)]) -> Vec<Event> {
        let recorder = Recorder::new();
        let who = |process| ClientInfo { process, workload, node: None, in_keyspace: false };
        for (f, requested, ended) in ops {
            recorder.invoke(&who(0), f, requested.clone());
            recorder.end(&who(0), f, ended.clone());
        }
        recorder.invoke(&who(9), "read", Value::Null);
        recorder.end(&who(9), "read", Completion::ok(Value::Null));
        let mut history = recorder.history();
        history.iter_mut().for_each(|event| event.time = event.index * SECOND);
        history
    }

    fn failed(why: &str) -> Completion {
        Completion { kind: Type::Fail, value: Value::Null, ts: None, error: Some(why.to_owned()) }
    }

    #[test]
    fn workloads_must_write_and_frequent_operations_must_succeed() {
        const NO_WRITE: &str = "bank: no client write was acknowledged";
        const ALL_FAILED: &str = "bank: all 50 transfer operations failed";
        let written = || Completion::ok(Value::Null).at(7);
        let refused = || failed("LOCKED: by another one");
        let unlucky = || failed("not enough money");
        let lost = || Completion { kind: Type::Info, ..failed("TIMEOUT_INDEFINITE: no answer") };
        // The first transfer's result, the others' result, their number, the expected problems.
        let table: [(Completion, Completion, usize, &[&str]); 7] = [
            (written(), refused(), 49, &[]),
            (refused(), refused(), 48, &[NO_WRITE]),
            (refused(), refused(), 49, &[NO_WRITE, ALL_FAILED]),
            (lost(), lost(), 49, &[NO_WRITE, ALL_FAILED]),
            (unlucky(), refused(), 49, &[NO_WRITE]),
            (written(), unlucky(), 49, &[]),
            (Completion::ok(Value::Null), refused(), 49, &[NO_WRITE]),
        ];
        for (first, others, count, expect) in table {
            let mut ops = vec![("transfer", Value::Null, first.clone())];
            ops.extend(std::iter::repeat_n(("transfer", Value::Null, others.clone()), count));
            let found = never_served(&["bank".to_owned()], &by_clients(&history("bank", &ops)), true);
            assert_eq!(found, expect, "{first:?}, {others:?}");
        }
        // The final read does not count as client traffic.
        assert_eq!(never_served(&["bank".to_owned()], &by_clients(&history("bank", &[])), true), [NO_WRITE]);
    }

    #[test]
    fn failures_and_final_reads_do_not_count_as_successes() {
        let history =
            history("bank", &[Completion::ok(Value::Null), failed("no")].map(|end| ("read", Value::Null, end)));
        assert_eq!([1, 2].map(|required| too_few_successes(&history, required).is_some()), [false, true]);
    }

    #[test]
    fn a_pause_lasts_from_the_first_request_to_the_next_success_or_to_healing() {
        let put = |key: &str, ended: Completion| ("write", json!({"key": key}), ended);
        let ok = || Completion::ok(Value::Null);
        let ops = [
            put("c/reg/1", ok()),
            put("k/reg/1", failed("UNAVAILABLE: no leader")),
            put("c/reg/1", ok()),
            put("k/reg/1", ok()),
            put("p/reg/1", failed("UNAVAILABLE: no leader")),
        ];
        let history = history("register", &ops);
        let ops = by_clients(&history);
        let longest = |until: u64| longest_unavailable(&ops, until * SECOND);
        let expect = |all: &[(&str, [u64; 2])]| -> BTreeMap<String, [u64; 2]> {
            all.iter().map(|(name, pause)| ((*name).to_owned(), *pause)).collect()
        };
        let c = ("c/", [4_000, 5_000]);
        let k = ("k/", [2_000, 7_000]);
        assert_eq!(longest(20), expect(&[c, k, ("p/", [8_000, 20_000]), ("register", [8_000, 20_000])]));
        assert_eq!(longest(7), expect(&[c, k, ("register", [2_000, 5_000])]));
        assert_eq!(unavailable(&ops, 8 * SECOND), [[0, 1_000], [2_000, 5_000], [6_000, 7_000]]);
    }

    #[test]
    fn transactions_lie_in_every_range_that_they_name() {
        let table: [(Value, &[&str]); 5] = [
            (json!([["r", "k/append/0", null], ["append", "c/append/0", 4]]), &["c/", "k/"]),
            (json!({"from": "p/expiry/0", "key": "c/expiry/0"}), &["c/", "p/"]),
            (json!({"from": 3, "to": 4}), &[]),
            (json!({"from": "c", "to": "d"}), &[]),
            (json!([0, 17]), &[]),
        ];
        for (requested, expect) in table {
            assert_eq!(ranges(&requested), expect, "{requested}");
        }
    }
}
