//! HTML output: a timeline of operations and a report of the run.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use drover_checkers::history::{Event, Op, Process, Type, operations};

use crate::analysis::Results;
use crate::check::{Finding, Valid};
use crate::run::Test;

/// The number of initial operations drawn.
const DRAWN: usize = 4_000;
/// The number of operations drawn before and after each one in a finding.
const AROUND: usize = 50;
/// Pixels per millisecond.
const SCALE: f64 = 0.2;

/// Escapes text for HTML.
pub fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

/// Whether `named` contains the index of one of the operation's events.
fn is_named(op: &Op<'_>, named: &BTreeSet<u64>) -> bool {
    named.contains(&op.invoke.index) || op.end.is_some_and(|end| named.contains(&end.index))
}

/// Returns the positions of the operations to draw.
fn drawn(ops: &[Op<'_>], named: &BTreeSet<u64>) -> BTreeSet<usize> {
    let mut drawn: BTreeSet<usize> = (0..ops.len().min(DRAWN)).collect();
    for (place, _) in ops.iter().enumerate().filter(|(_, op)| is_named(op, named)) {
        drawn.extend(place.saturating_sub(AROUND)..ops.len().min(place + AROUND + 1));
    }
    drawn
}

/// Renders an operation as a bar that ends at `until`, with an anchor for each event.
fn bar(op: &Op<'_>, until: u64, column: usize, is_found: bool) -> String {
    let top = millis(op.invoke.time) * SCALE;
    let height = (millis(until - op.invoke.time) * SCALE).max(9.0);
    let value = |event: &Event| event.value.to_string().chars().take(400).collect::<String>();
    let came = op.end.map_or_else(String::new, |end| {
        format!(" → {}{}", value(end), end.error.as_ref().map_or_else(String::new, |why| format!(" ({why})")))
    });
    let name = op.invoke.workload.clone().unwrap_or_default();
    let what = format!("process {} {name} {} {}{came}", op.invoke.process, op.invoke.f, value(op.invoke));
    format!(
        "<div class=\"op {}{}\" id=\"e{}\" style=\"left:{}px;top:{top:.1}px;height:{height:.1}px\" title=\"{}\">\
         {}{} {}</div>\n",
        op.kind().as_str(),
        if is_found { " found" } else { "" },
        op.invoke.index,
        70 + column * 104,
        escape(&what),
        op.end.map_or_else(String::new, |end| format!("<i id=\"e{}\"></i>", end.index)),
        op.invoke.process,
        escape(&op.invoke.f),
    )
}

/// Renders the count of omitted operations and links to the findings.
fn notes(all: usize, omitted: usize, findings: &[&Finding]) -> String {
    let mut notes = String::new();
    if omitted > 0 {
        let which = format!("the first {DRAWN} and those around findings are shown");
        notes = format!("<p>{omitted} of {all} operations are not drawn: only {which}.</p>");
    }
    let places = findings.iter().filter_map(|finding| Some((&finding.name, finding.events.first()?)));
    let links: String = places.map(|(name, event)| format!(" <a href=\"#e{event}\">{}</a>", escape(name))).collect();
    if !links.is_empty() {
        let _ = write!(notes, "<p>Found:{links}</p>");
    }
    notes
}

/// Renders the timeline of the first operations and those around findings.
pub fn page(title: &str, history: &[Event], findings: &[&Finding]) -> String {
    let mut body = String::new();
    let ops = operations(history);
    let named: BTreeSet<u64> = findings.iter().flat_map(|finding| finding.events.iter().copied()).collect();
    let drawn = drawn(&ops, &named);
    // Clients change process numbers, so put each operation in the first free column.
    let mut busy: Vec<u64> = Vec::new();
    for op in drawn.iter().map(|place| &ops[*place]) {
        let end = op.end.map_or(history.last().map_or(0, |event| event.time), |end| end.time);
        let column = match busy.iter().position(|until| *until <= op.invoke.time) {
            Some(column) => column,
            None => {
                busy.push(0);
                busy.len() - 1
            }
        };
        busy[column] = end;
        body.push_str(&bar(op, end, column, is_named(op, &named)));
    }
    for event in history.iter().filter(|event| matches!(event.process, Process::Nemesis(_))) {
        if event.value["asked"] == true {
            continue;
        }
        let top = millis(event.time) * SCALE;
        let text = escape(&format!("{} {}", event.f, event.value));
        let _ = writeln!(body, "<div class=\"nemesis\" style=\"top:{top:.1}px\" title=\"{text}\">{}</div>", event.f);
    }
    let notes = notes(ops.len(), ops.len() - drawn.len(), findings);
    format!(
        "<!doctype html><meta charset=\"utf-8\"><title>{title}</title><style>\
         body{{font:11px sans-serif}}#all{{position:relative}}\
         .op{{position:absolute;width:98px;overflow:hidden;border-radius:2px;padding:0 2px;white-space:nowrap}}\
         .ok{{background:#a9d2f5}}.info{{background:#ffd27f}}.fail{{background:#f5b0d5}}.found{{outline:2px solid #c00}}\
         .nemesis{{position:absolute;left:0;width:100%;border-top:1px solid #c00;color:#c00;pointer-events:auto}}\
         </style><h1>{title}</h1>{notes}<p>Point at a bar to see the operation.</p><div id=\"all\">{body}</div>\n"
    )
}

fn millis(ns: u64) -> f64 {
    ns as f64 / 1e6
}

/// Renders the run's report.
pub fn report(test: &Test, results: &Results) -> String {
    let word = match results.valid {
        Valid::True => "valid",
        Valid::Unknown => "unknown",
        Valid::False => "INVALID",
    };
    let mut rows = String::new();
    for (name, verdict) in &results.workloads {
        let counts: Vec<String> = verdict.counts.iter().map(|(what, count)| format!("{what}: {count}")).collect();
        let found: Vec<String> = verdict
            .findings
            .iter()
            .map(|f| format!("<h3>{}</h3><pre>{}</pre>", f.name, escape(&f.explanation)))
            .collect();
        let _ = write!(
            rows,
            "<tr><td>{name}</td><td>{:?}</td><td>{}</td><td>{}{}</td></tr>",
            verdict.valid,
            escape(&counts.join(", ")),
            escape(verdict.unknown.as_deref().unwrap_or("")),
            found.join("")
        );
    }
    let list = |items: Vec<String>| items.iter().map(|item| format!("<li>{}</li>", escape(item))).collect::<String>();
    let problems = list(results.problems.clone());
    let timestamps = list(results.timestamps.iter().map(|finding| finding.explanation.clone()).collect());
    let pauses = results.longest_unavailable_ms.iter();
    let pauses =
        list(pauses.map(|(what, [from, to])| format!("{what}: {} ms, from {from} ms on", to - from)).collect());
    let nemeses = list(results.nemeses.iter().map(|(name, actions)| format!("{name}: {actions:?}")).collect());
    let settings = escape(&serde_json::to_string_pretty(test).unwrap_or_default());
    format!(
        "<!doctype html><meta charset=\"utf-8\"><title>{name}</title><style>body{{font:14px sans-serif;max-width:70em}}\
         td{{border:1px solid #ccc;padding:4px;vertical-align:top}}pre{{white-space:pre-wrap}}</style>\
         <h1>{name}: {word}</h1><p><a href=\"timeline.html\">timeline</a> · <a href=\"history.edn\">history.edn</a> · \
         <a href=\"history.jsonl\">history.jsonl</a> · <a href=\"results.json\">results.json</a> · \
         <a href=\"explanations.txt\">explanations</a></p><table>{rows}</table>\
         <h2>Problems</h2><ul>{problems}{timestamps}</ul><h2>Nemeses</h2><ul>{nemeses}</ul>\
         <h2>Longest without a success</h2><ul>{pauses}</ul>\
         <img src=\"latency.svg\"><img src=\"rate.svg\"><h2>Test</h2><p>{network}</p><pre>{settings}</pre>\n",
        name = escape(&test.name()),
        network = escape(&results.network),
    )
}

/// Counts operations by outcome.
pub fn tally(history: &[Event]) -> BTreeMap<Type, u64> {
    let mut tally = BTreeMap::new();
    for op in operations(history) {
        *tally.entry(op.kind()).or_default() += 1;
    }
    tally
}

#[cfg(test)]
mod tests {
    use drover_checkers::history::{ClientInfo, Completion, Recorder};
    use serde_json::json;

    use super::*;

    #[test]
    fn concurrent_operations_get_separate_columns_and_text_is_escaped() {
        let recorder = Recorder::new();
        let who = |process| ClientInfo { process, workload: "set", node: None, in_keyspace: false };
        recorder.invoke(&who(0), "add", json!("<b>"));
        recorder.invoke(&who(1), "add", json!(2));
        recorder.end(&who(0), "add", Completion::ok(json!(1)));
        recorder.end(&who(1), "add", Completion::ok(json!(2)));
        recorder.invoke(&who(0), "add", json!(3));
        let page = page("t", &recorder.history(), &[]);
        assert_eq!(page.matches("left:70px").count(), 2, "{page}");
        assert_eq!(page.matches("left:174px").count(), 1);
        assert!(!page.contains("<b>") && page.contains("class=\"op info\""));
    }

    #[test]
    fn operations_around_findings_are_drawn() {
        let recorder = Recorder::new();
        let who = ClientInfo { process: 0, workload: "set", node: None, in_keyspace: false };
        for n in 0..DRAWN + 1_000 {
            recorder.invoke(&who, "add", json!(n));
            recorder.end(&who, "add", Completion::ok(json!(n)));
        }
        let page = |findings: &[&Finding]| page("t", &recorder.history(), findings);
        let bars = |page: &str| page.matches("class=\"op ").count();
        assert_eq!(bars(&page(&[])), DRAWN);
        assert!(page(&[]).contains("1000 of 5000 operations are not drawn"));
        let event = 2 * (DRAWN as u64 + 500) + 1;
        let found = page(&[&Finding::new("lost", "it is gone", vec![event])]);
        assert_eq!(bars(&found), DRAWN + 2 * AROUND + 1);
        assert!(found.contains(&format!("href=\"#e{event}\"")) && found.contains(&format!("id=\"e{event}\"")));
        assert_eq!(found.matches("class=\"op ok found\"").count(), 1);
    }
}
