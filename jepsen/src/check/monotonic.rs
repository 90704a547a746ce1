//! Checks the final versions of the `monotonic` workload.

use drover_checkers::history::Op;

use super::{Finding, indices};

/// Finds acknowledged writes that the final read misses: the key has an older version or none.
pub fn lost(ops: &[Op<'_>]) -> Vec<Finding> {
    let mut found = Vec::new();
    for read in ops.iter().filter(|op| op.invoke.f == "versions") {
        let Some(versions) = read.ok().map(|end| &end.value["versions"]) else { continue };
        for op in ops.iter().filter(|op| op.invoke.f == "write") {
            let Some(end) = op.ok().filter(|end| end.index < read.invoke.index) else { continue };
            let key = op.invoke.value["key"].as_str().unwrap_or_default();
            let ts = end.ts.unwrap_or(0);
            if versions[key].as_u64().is_none_or(|version| version < ts) {
                let what = format!("{key} was written at {ts}, but its final version is {}", versions[key]);
                found.push(Finding::new("lost", what, [indices(op), indices(read)].concat()));
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use drover_checkers::history::Type::Ok;
    use drover_checkers::testing::sequence;
    use serde_json::json;

    use crate::check::{BUDGET, Valid, workload};
    use crate::workload::Kind;

    #[test]
    fn acknowledged_writes_appear_in_the_final_read() {
        let write = |ts: u64| (Ok, "write", json!({"key": "c"}), json!({"key": "c"}), ts);
        let read =
            |versions: serde_json::Value| (Ok, "versions", json!(null), json!({"read_ts": 9, "versions": versions}), 0);
        let table = [
            (read(json!({"c": 3})), Valid::True),
            (read(json!({"c": 4})), Valid::True),
            (read(json!({"c": 2})), Valid::False),
            (read(json!({})), Valid::False),
        ];
        for (read, valid) in table {
            let ops = [write(2), write(3), read.clone()];
            assert_eq!(workload(Kind::Monotonic, &sequence("monotonic", &ops), BUDGET).valid, valid, "{read:?}");
        }
    }
}
