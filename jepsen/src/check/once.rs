//! Checks keys that a single client writes once: the write never finds an existing value, and the final state matches
//! the reported outcome.

use std::collections::BTreeSet;

use drover_checkers::history::{Op, Type};

use super::Finding;

pub fn check(ops: &[Op<'_>]) -> Vec<Finding> {
    let last = ops.iter().filter(|op| op.invoke.f == "holds").find_map(Op::ok);
    let there: Option<BTreeSet<&str>> =
        last.and_then(|end| end.value.as_array()).map(|keys| keys.iter().filter_map(|key| key.as_str()).collect());
    let mut found = Vec::new();
    for op in ops.iter().filter(|op| op.invoke.f == "once") {
        let (Some(key), Some(end)) = (op.invoke.value["key"].as_str(), op.end) else { continue };
        let exists = there.as_ref().map(|there| there.contains(key));
        let reported = match (end.kind, end.value["written"].as_bool(), exists) {
            (Type::Ok, Some(false), _) => ("applied-again", "found its own value"),
            (Type::Ok, Some(true), Some(false)) => ("lost", "was written but is missing"),
            (Type::Fail, _, Some(true)) => ("refused-and-there", "was rejected but exists"),
            _ => continue,
        };
        found.push(Finding::new(reported.0, format!("{key} {}", reported.1), vec![op.invoke.index, end.index]));
    }
    found
}

#[cfg(test)]
mod tests {
    use drover_checkers::history::Type::{Fail, Info, Ok};
    use drover_checkers::testing::sequence;
    use serde_json::json;

    use crate::check::{BUDGET, workload};
    use crate::workload::Kind;

    #[test]
    fn a_key_exists_exactly_if_its_put_succeeded() {
        let request = json!({"key": "k"});
        let reported = |written: bool| json!({"key": "k", "written": written});
        // The put's outcome, whether the key exists, the expected finding.
        let table = [
            ((Ok, reported(true)), true, None),
            ((Ok, reported(true)), false, Some("lost")),
            ((Ok, reported(false)), true, Some("applied-again")),
            ((Ok, reported(false)), false, Some("applied-again")),
            ((Fail, request.clone()), false, None),
            ((Fail, request.clone()), true, Some("refused-and-there")),
            ((Info, request.clone()), true, None),
            ((Info, request.clone()), false, None),
        ];
        for ((kind, end), exists, expect) in table {
            let there = if exists { json!(["k"]) } else { json!([]) };
            let ops = [(kind, "once", request.clone(), end, 0), (Ok, "holds", json!(null), there, 0)];
            let found = workload(Kind::Once, &sequence("once", &ops), BUDGET).findings;
            assert_eq!(found.first().map(|finding| &finding.name[..]), expect, "{ops:?}");
        }
    }
}
