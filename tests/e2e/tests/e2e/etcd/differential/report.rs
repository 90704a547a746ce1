//! Collects differences by kind, and counts what was compared.

use std::collections::BTreeMap;
use std::fmt::Debug;

use super::message::Outcome;

#[derive(Default)]
pub struct Report {
    /// The number of requests by method and etcd's outcome.
    compared: BTreeMap<String, usize>,
    /// The descriptions of the differences, by kind.
    differences: BTreeMap<String, Vec<String>>,
}

impl Report {
    /// Returns whether the outcomes are equal.
    pub fn compare<T: Debug + PartialEq>(
        &mut self,
        method: &str,
        request: &str,
        [etcd, drover]: [Outcome<T>; 2],
    ) -> bool {
        *self.compared.entry(format!("{method}: {}", summary(&etcd))).or_default() += 1;
        if etcd != drover {
            let kind = match (&etcd, &drover) {
                (Ok(etcd), Ok(drover)) => first_difference(&format!("{etcd:#?}"), &format!("{drover:#?}")),
                _ => format!("{}, but Drover: {}", summary(&etcd), summary(&drover)),
            };
            self.add(format!("{method}: {kind}"), format!("{request}\n  etcd:   {etcd:?}\n  Drover: {drover:?}"));
        }
        etcd == drover
    }

    pub fn add(&mut self, kind: String, description: String) {
        self.differences.entry(kind).or_default().push(description);
    }

    /// Panics if anything differed, or if one of `methods` never succeeded.
    pub fn assert_equal(&self, methods: &[&str]) {
        eprintln!("compared: {:#?}", self.compared);
        for (kind, examples) in &self.differences {
            let shortest = examples.iter().min_by_key(|example| example.len()).unwrap();
            eprintln!("\n{kind} ({} times)\n  {shortest}", examples.len());
        }
        assert!(self.differences.is_empty(), "Drover differs from etcd: {:#?}", self.differences.keys());
        for method in methods {
            assert!(self.compared.contains_key(&format!("{method}: ok")), "no {method} succeeded");
        }
    }
}

fn summary<T>(outcome: &Outcome<T>) -> String {
    outcome.as_ref().map_or_else(|(code, text)| format!("{code:?} {text}"), |_| "ok".to_owned())
}

/// The path of the field in which two pretty-printed values first differ.
fn first_difference(one: &str, other: &str) -> String {
    let mut path: Vec<(usize, &str)> = Vec::new();
    for (line, other) in one.lines().zip(other.lines()) {
        let field = line.trim_start();
        if let Some((name, _)) = field.split_once(": ") {
            let indent = line.len() - field.len();
            path.retain(|(outer, _)| *outer < indent);
            path.push((indent, name));
        }
        if line != other {
            break;
        }
    }
    path.iter().map(|(_, name)| *name).collect::<Vec<_>>().join(".")
}

#[test]
fn differences_are_grouped_by_field_and_by_error() {
    use drover_etcdtypes::pb::{KeyValue, PutResponse};
    let put = |version| Ok(PutResponse { header: None, prev_kv: Some(KeyValue { version, ..Default::default() }) });
    let mut report = Report::default();
    let outcomes = [put(1), put(2), put(3), Err((tonic::Code::NotFound, "no lease".to_owned()))];
    assert_eq!(outcomes.map(|drover| report.compare("Put", "", [put(1), drover])), [true, false, false, false]);
    let kinds: Vec<_> = report.differences.iter().map(|(kind, examples)| (&kind[..], examples.len())).collect();
    assert_eq!(kinds, [("Put: ok, but Drover: NotFound no lease", 1), ("Put: prev_kv.version", 2)]);
}
