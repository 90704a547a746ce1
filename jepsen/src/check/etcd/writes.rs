//! Checks each put's `version` and `create_revision`, and that a write is applied once at most, or never if refused.

use std::collections::BTreeMap;

use drover_checkers::Finding;
use drover_checkers::history::{Op, Type, indices};
use serde_json::Value;

use super::Arrival;
use crate::check::watch::Change;

pub(super) fn check(ops: &[Op<'_>], events: &[Arrival<'_>]) -> Vec<Finding> {
    let mut found = Vec::new();
    let mut commits = BTreeMap::<_, Vec<u64>>::new();
    for (_, Change { version, previous }) in events {
        let Some(value) = &version.value else { continue };
        commits.entry((version.key.as_str(), value.clone())).or_default().push(version.ts);
        let old = previous.as_ref().and_then(|previous| previous.etcd);
        let expected = old.map_or((version.ts, 1), |old| (old.created, old.version + 1));
        if version.etcd.map(|new| (new.created, new.version)) != Some(expected) {
            found.push(Finding::new("wrong-version", format!("{version:?} followed {previous:?}"), Vec::new()));
        }
    }
    for op in ops {
        let is_refused = op.kind() == Type::Fail
            || op
                .ok()
                .is_some_and(|end| end.value["found"] == false || end.value["answer"].get("CompareFailed").is_some());
        for (key, value) in unique_writes(&op.invoke.value) {
            let at = commits.get(&(key, value.to_string())).map_or(&[][..], Vec::as_slice);
            let name = match at {
                [_, _, ..] => "applied-twice",
                [_] if is_refused => "refused-but-applied",
                _ if op.ok().and_then(|end| end.ts).is_some_and(|ts| at != [ts]) => "wrong-revision",
                _ => continue,
            };
            found.push(Finding::new(name, format!("{value} was written to {key} at {at:?}"), indices(op)));
        }
    }
    found
}

/// The last value that a request writes to each register or leased key. No other request writes it.
fn unique_writes(request: &Value) -> BTreeMap<&str, u64> {
    let steps = request.as_array().into_iter().flatten().filter(|step| step[0] == "w");
    let values = [&request["value"], &request["action"]["Write"]["value"], &request["action"]["Cas"]["update"]];
    let writes = steps.map(|step| (&step[1], &step[2])).chain(values.map(|value| (&request["key"], value)));
    writes.filter_map(|(key, value)| Some((key.as_str()?, value.as_u64()?))).collect()
}
